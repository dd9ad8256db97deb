//! Drives the state machine of the target (the secondary's side of replication) and executes its
//! actions.

use havre_core::{
    effect::VolumeEvent,
    ids::{OpId, Seq},
    machine::{Machine as _, Out},
    replication::{
        stream::{ItemKey, StreamElement, ToSource, in_messages},
        target::{ReplicationTarget, TargetAction, TargetCommand, TargetInput},
    },
    time::Instant,
};

use super::RoleReports;
use crate::ReplicationError;

/// The connection to the source.
pub trait TargetLink {
    /// Starts to connect. The state machine receives an input when the connection is established.
    fn connect(&mut self, now: Instant) -> Result<(), ReplicationError>;
    /// Sends a message if the source is connected.
    fn send(&mut self, message: &ToSource);
    /// Closes the connection after the queued messages have been sent.
    fn disconnect(&mut self, now: Instant);
    /// Adopts the link of the latest membership change, if there is a newer one. Returns the
    /// module's new signature in that case.
    fn renew(&mut self) -> Option<u64> {
        None
    }
}

#[derive(Debug, Clone)]
pub struct TargetDriverState {
    pub machine: ReplicationTarget,
    /// The pending actions of the state machine. Executing them can produce further actions, so
    /// this list is swapped with the empty list `spare` during execution.
    out: Out<TargetAction>,
    spare: Out<TargetAction>,
    /// Whether the state machine has asked to apply the most recently received element.
    is_wanted: bool,
    pub reports: RoleReports,
}

impl TargetDriverState {
    pub fn new(machine: ReplicationTarget) -> Self {
        let reports = RoleReports::default();
        Self { machine, out: Out::new(), spare: Out::new(), is_wanted: false, reports }
    }
}

/// A store (directories or block volumes) in the target role. Each required method executes the
/// [`TargetAction`] of the same name. The method reports its result with [`feed`](Self::feed),
/// either immediately or later.
pub trait TargetDriver {
    fn state(&mut self) -> &mut TargetDriverState;
    fn link(&mut self) -> &mut impl TargetLink;
    fn now(&self) -> Instant;

    /// Called when a resync begins. The store must call
    /// [`send_dirty_regions`](Self::send_dirty_regions), either immediately or later.
    fn begin_stream(&mut self);
    fn forget_dirty_regions(&mut self);
    fn mark(&mut self, items: &[ItemKey]);
    fn unmark(&mut self, items: &[ItemKey]);
    fn sync_all(&mut self);
    /// Lets the store inspect an event before the control loop receives it.
    fn observe(&mut self, _: &VolumeEvent) {}

    fn command(&mut self, op: OpId, command: TargetCommand) {
        self.input(TargetInput::Command { op, command });
    }

    /// Moves the stream to the addresses of the latest membership change.
    fn relink(&mut self) {
        if let Some(signature) = self.link().renew() {
            self.input(TargetInput::Relink { signature });
        }
    }

    /// Passes an input to the state machine. The caller must call [`run`](Self::run) afterwards,
    /// unless `run` is already executing.
    #[inline]
    fn feed(&mut self, input: TargetInput) {
        let now = self.now();
        let TargetDriverState { machine, out, .. } = self.state();
        machine.handle(now, input, out);
    }

    #[inline]
    fn input(&mut self, input: TargetInput) {
        self.feed(input);
        self.run();
    }

    fn event(&mut self, event: VolumeEvent) {
        self.state().reports.events.push(event);
    }

    fn handle_timeout(&mut self, now: Instant) {
        let TargetDriverState { machine, out, .. } = self.state();
        machine.handle_timeout(now, out);
        self.run();
    }

    /// Reports a received element to the state machine, and returns whether the element must be
    /// applied. A duplicate or out-of-sequence element is not applied.
    fn accepts(&mut self, seq: Seq, element: &StreamElement) -> bool {
        self.input(TargetInput::Received { seq, kind: element.into() });
        std::mem::take(&mut self.state().is_wanted)
    }

    /// Sends the source the list of items in which this node's copy may differ.
    fn send_dirty_regions(&mut self, items: Vec<ItemKey>, everything: bool) {
        for items in in_messages(items) {
            self.link().send(&ToSource::DirtyRegions { items, everything: false, last: false });
        }
        self.link().send(&ToSource::DirtyRegions { items: Vec::new(), everything, last: true });
    }

    /// Executes all pending actions, including the actions that they cause.
    fn run(&mut self) {
        loop {
            let TargetDriverState { out, spare, .. } = self.state();
            if out.is_empty() {
                return;
            }
            let mut actions = std::mem::replace(out, std::mem::take(spare));
            actions.drain().for_each(|action| act(self, action));
            self.state().spare = actions;
        }
    }
}

#[inline]
fn act<D: TargetDriver + ?Sized>(driver: &mut D, action: TargetAction) {
    match action {
        TargetAction::Connect => {
            let now = driver.now();
            if let Err(reason) = driver.link().connect(now) {
                driver.feed(TargetInput::Disconnected { reason: reason.to_string() });
            }
        }
        TargetAction::Disconnect => {
            let now = driver.now();
            driver.link().disconnect(now);
        }
        TargetAction::Send(message) => driver.link().send(&message),
        TargetAction::SendDirtyRegions => driver.begin_stream(),
        TargetAction::ForgetDirtyRegions => driver.forget_dirty_regions(),
        TargetAction::Mark(items) => driver.mark(&items),
        TargetAction::Unmark(items) => driver.unmark(&items),
        TargetAction::Apply { .. } => driver.state().is_wanted = true,
        TargetAction::SyncAll => driver.sync_all(),
        TargetAction::Event(event) => {
            driver.observe(&event);
            driver.event(event);
        }
        TargetAction::Finished { op, outcome } => {
            driver.state().reports.finished.push((op, outcome));
        }
    }
}
