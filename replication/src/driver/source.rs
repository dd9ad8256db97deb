//! Drives the state machine of the source (the primary's side of replication). The driver executes
//! the machine's actions and passes the target's messages to the machine.

use std::collections::BTreeSet;

use havre_core::{
    effect::{Outcome, VolumeEvent},
    ids::{NodeId, OpId, Seq},
    machine::{Machine as _, Out},
    mutant::{self, Mutant},
    replication::{
        intent::{BatchId, DirtyRegionId},
        source::{
            ApplyOutcome, PeerInput, ReplicationSource, RequestDisposition, RequestTicket,
            SourceAction, SourceCommand, SourceInput,
        },
        stream::{ItemKey, ToSource, ToTarget, in_messages},
    },
    status::ResyncProgress,
    time::Instant,
};

use super::{PrecopySender, RoleReports, SourceMeter, precopy};
use crate::ReplicationError;

/// The connection to the target, with a buffer of the elements that the target has not yet
/// received.
pub trait SourceLink {
    /// Starts to accept connections from the target.
    fn listen(&mut self) -> Result<(), ReplicationError>;
    /// Adopts the addresses and certificates of a membership change, if there has been one since
    /// the last call. Returns the module's new signature in that case.
    fn renew(&mut self) -> Option<u64> {
        None
    }
    /// Sends a message if the target is connected. If the message is an element, it is also
    /// buffered for retransmission.
    fn send(&mut self, message: &ToTarget);
    /// Retransmits the buffered elements that follow `after`.
    fn resend(&mut self, after: Seq);
    /// Drops the buffered elements up to and including `received`.
    fn release(&mut self, received: Seq);
    /// Closes the connection, if there is one, after the queued messages have been sent.
    fn disconnect(&mut self);
    /// Returns the way to a third node, if there is one.
    fn precopy(&mut self) -> Option<&mut dyn PrecopySender> {
        None
    }
}

#[derive(Debug, Clone)]
pub struct SourceDriverState {
    pub machine: ReplicationSource,
    /// The pending actions of the state machine. Executing them can produce further actions, so
    /// this list is swapped with the empty list `spare` during execution.
    out: Out<SourceAction>,
    spare: Out<SourceAction>,
    pub reports: RoleReports,
    pub meter: SourceMeter,
}

impl SourceDriverState {
    pub fn new(machine: ReplicationSource) -> Self {
        let (reports, meter) = (RoleReports::default(), SourceMeter::default());
        Self { machine, out: Out::new(), spare: Out::new(), reports, meter }
    }
}

/// A store (directories or block volumes) in the source role. Each required method executes the
/// [`SourceAction`] of the same name. The method reports its result with [`feed`](Self::feed),
/// either immediately or later.
pub trait SourceDriver {
    fn state(&mut self) -> &mut SourceDriverState;
    fn link(&mut self) -> &mut impl SourceLink;
    fn now(&self) -> Instant;

    /// Returns the key that identifies a dirty region in the stream.
    fn key_of(&self, dirty_region: DirtyRegionId) -> Option<ItemKey>;
    /// Converts the keys of the target's dirty regions to this node's identifiers.
    fn dirty_regions_of_target(
        &mut self,
        items: &[ItemKey],
    ) -> Result<Vec<DirtyRegionId>, ReplicationError>;
    fn persist_dirty_regions(&mut self, batch: BatchId, dirty_regions: Vec<DirtyRegionId>);
    fn clear_dirty_regions(&mut self, dirty_regions: Vec<DirtyRegionId>);

    fn apply(&mut self, ticket: RequestTicket);
    fn flush(&mut self, ticket: RequestTicket);
    fn ship(&mut self, ticket: RequestTicket, seq: Seq, sync: bool);
    fn complete(&mut self, ticket: RequestTicket, verdict: RequestDisposition);
    fn sync_all(&mut self);

    fn enumerate(&mut self, restart: bool);
    fn copy_item(&mut self, item: DirtyRegionId);
    fn ship_item(&mut self, seq: Seq);
    /// Handles the target's reply to a step of the resync.
    fn step_answered(&mut self, item: &ItemKey, body: &[u8]) -> Result<(), ReplicationError>;
    /// Adds the amounts that only the store knows to the state machine's progress figures.
    fn progress(&self, counted: ResyncProgress) -> ResyncProgress;
    /// Called when the stream is abandoned. A resync that is in progress is abandoned too.
    fn discard(&mut self);
    /// Called when the target is in sync.
    fn caught_up(&mut self);

    /// Handles the target's reply to a verification request.
    fn verified(&mut self, body: &[u8]) -> Result<(), ReplicationError>;
    /// Handles the target's reply to [`ToTarget::RoomWanted`].
    fn room_reported(&mut self, _free_bytes: u64) {}
    /// Handles the target's request for the size of the source's copy. The target asks before it
    /// allows its own copy to be replaced.
    fn sizes_wanted(&mut self) -> Result<(), ReplicationError> {
        Err(ReplicationError::Protocol(
            "the other node asked for the sizes of the replicated directories, but this volume \
             has no directories",
        ))
    }

    /// Returns the dirty regions that came from the former primary. It is called for a new source
    /// whose node was an in-sync secondary.
    fn inherited_regions(&mut self) -> BTreeSet<DirtyRegionId> {
        BTreeSet::new()
    }

    /// Forgets what the store knows about the target's copy, apart from the dirty regions.
    fn forget_target(&mut self) {}

    /// Lets `peer` connect. A pre-copy to that node makes a full resync unnecessary.
    fn admit_peer(&mut self, op: OpId, peer: NodeId, full: bool) {
        let is_precopied = self.state().machine.adopt_precopy(peer);
        if is_precopied {
            self.forget_target();
        }
        self.command(op, SourceCommand::Admit { full: full && !is_precopied });
    }

    fn continue_precopy(&mut self, node: NodeId, certificate_name: &str) -> Outcome {
        precopy::advance(self, node, certificate_name)
    }

    fn cancel_precopy(&mut self) {
        self.state().machine.end_precopy();
        if let Some(sender) = self.link().precopy() {
            sender.cancel_pass();
        }
    }

    /// Handles a command from the control loop. A store can override this method to prepare for a
    /// command, and must then finish by calling [`obey`](Self::obey).
    fn command(&mut self, op: OpId, command: SourceCommand) {
        self.obey(op, command);
    }

    /// Accepts connections at the address of the latest membership change.
    fn relink(&mut self) -> Result<(), ReplicationError> {
        if let Some(signature) = self.link().renew() {
            self.input(SourceInput::Signature(signature));
        }
        self.link().listen()
    }

    fn obey(&mut self, op: OpId, command: SourceCommand) {
        if let SourceCommand::Admit { .. } = command
            && let Err(error) = self.relink()
        {
            return self.state().reports.finished.push((op, Outcome::Failed(error.to_string())));
        }
        self.input(SourceInput::Command { op, command });
    }

    /// Passes an input to the state machine. The caller must call [`run`](Self::run) afterwards,
    /// unless `run` is already executing.
    #[inline]
    fn feed(&mut self, input: SourceInput) {
        let now = self.now();
        let SourceDriverState { machine, out, meter, .. } = self.state();
        meter.now = Some(now);
        if let SourceInput::Flushed { ticket, .. } = &input
            && machine.ships()
        {
            meter.flushed(*ticket);
        }
        machine.handle(now, input, out);
    }

    #[inline]
    fn input(&mut self, input: SourceInput) {
        self.feed(input);
        self.run();
    }

    fn event(&mut self, event: VolumeEvent) {
        self.state().reports.events.push(event);
    }

    /// Handles the state machine's timeout if its deadline has passed. Returns whether the deadline
    /// had passed.
    fn handle_timeout(&mut self, now: Instant) -> bool {
        let SourceDriverState { machine, out, meter, .. } = self.state();
        let is_due = machine.deadline().is_some_and(|deadline| deadline <= now);
        if is_due {
            meter.now = Some(now);
            machine.handle_timeout(now, out);
            self.run();
        }
        is_due
    }

    /// Executes all pending actions, including the actions that they cause.
    fn run(&mut self) {
        loop {
            let SourceDriverState { out, spare, .. } = self.state();
            if out.is_empty() {
                break;
            }
            let mut actions = std::mem::replace(out, std::mem::take(spare));
            actions.drain().for_each(|action| act(self, action));
            self.state().spare = actions;
        }
        let received = self.state().machine.received();
        self.link().release(received);
    }

    /// Reports the loss of the target and closes the connection. The caller must call
    /// [`run`](Self::run) afterwards, as with [`feed`](Self::feed).
    fn lose_peer(&mut self, reason: String) {
        self.feed(SourceInput::Peer(PeerInput::Gone { reason }));
        self.link().disconnect();
    }

    /// Abandons the stream because a change could not be sent in it. The target is disconnected and
    /// must not resume the stream, because only a resync can make the copies equal again.
    fn give_up_stream(&mut self, reason: String) {
        if mutant::active(Mutant::FileResumesAfterGap) {
            return self.lose_peer(reason);
        }
        self.feed(SourceInput::Marked { dirty_regions: Vec::new(), reason });
        self.link().disconnect();
    }

    /// Reports how a change was applied. If its effect is unknown, the stream cannot carry it. A
    /// resync that is running continues, because its next pass compares the change's regions.
    fn report_applied(&mut self, ticket: RequestTicket, applied: ApplyOutcome) {
        let is_lost = applied == ApplyOutcome::Unsure && self.state().machine.ships();
        self.feed(SourceInput::Applied { ticket, applied });
        if is_lost {
            self.give_up_stream("an operation failed halfway".into());
        }
    }

    /// Handles a message from the target.
    fn receive(&mut self, message: ToSource) {
        match translate(self, message) {
            Ok(Some(input)) => self.feed(SourceInput::Peer(input)),
            Ok(None) => {}
            Err(reason) => self.lose_peer(reason.to_string()),
        }
        self.run();
    }
}

fn translate<D: SourceDriver + ?Sized>(
    driver: &mut D,
    message: ToSource,
) -> Result<Option<PeerInput>, ReplicationError> {
    match message {
        ToSource::Hello(hello) => Ok(Some(PeerInput::Connected(hello))),
        ToSource::DirtyRegions { items, everything, last } => {
            let mut dirty_regions = driver.dirty_regions_of_target(&items)?;
            dirty_regions.extend(everything.then_some(DirtyRegionId::EVERYTHING));
            Ok(Some(PeerInput::DirtyRegions { dirty_regions, last }))
        }
        ToSource::Ack { received, durable } => Ok(Some(PeerInput::Ack { received, durable })),
        ToSource::Answer { item, body } => driver.step_answered(&item, &body).map(|()| None),
        ToSource::Verified(body) => driver.verified(&body).map(|()| None),
        ToSource::SizesWanted => driver.sizes_wanted().map(|()| None),
        ToSource::Room { free_bytes } => {
            driver.room_reported(free_bytes);
            Ok(None)
        }
        ToSource::Failed { reason } => {
            let error = ReplicationError::Peer(reason);
            driver.event(VolumeEvent::Trouble { reason: error.to_string() });
            Err(error)
        }
    }
}

#[inline]
fn act<D: SourceDriver + ?Sized>(driver: &mut D, action: SourceAction) {
    match action {
        SourceAction::PersistDirtyRegions { batch, dirty_regions } => {
            tell_dirty_regions(driver, &dirty_regions, false);
            driver.persist_dirty_regions(batch, dirty_regions);
        }
        SourceAction::TellDirtyRegions { dirty_regions } => {
            tell_dirty_regions(driver, &dirty_regions, false)
        }
        SourceAction::ClearDirtyRegions { dirty_regions } => {
            tell_dirty_regions(driver, &dirty_regions, true);
            driver.clear_dirty_regions(dirty_regions);
        }
        SourceAction::Apply { ticket } => driver.apply(ticket),
        SourceAction::Flush { ticket } => driver.flush(ticket),
        SourceAction::Ship { ticket, seq, sync } => driver.ship(ticket, seq, sync),
        SourceAction::Complete { ticket, verdict } => {
            driver.state().meter.completed(ticket);
            driver.complete(ticket, verdict);
        }
        SourceAction::SyncAll => driver.sync_all(),
        SourceAction::Send(mut message) => {
            if let ToTarget::Progress(progress) = &mut message {
                *progress = driver.progress(*progress);
            }
            driver.link().send(&message);
        }
        SourceAction::ShipItem { seq, .. } => driver.ship_item(seq),
        SourceAction::Resend { after } => driver.link().resend(after),
        SourceAction::Discard => {
            driver.link().release(Seq(u64::MAX));
            driver.discard();
        }
        SourceAction::CopyItem { item } => driver.copy_item(item),
        SourceAction::Enumerate { restart } => driver.enumerate(restart),
        SourceAction::Disconnect => driver.link().disconnect(),
        SourceAction::Event(mut event) => {
            match &mut event {
                VolumeEvent::CaughtUp { .. } => driver.caught_up(),
                VolumeEvent::Progress(progress) => *progress = driver.progress(*progress),
                _ => {}
            }
            driver.event(event);
        }
        SourceAction::Finished { op, outcome } => {
            driver.state().reports.finished.push((op, outcome));
        }
    }
}

fn tell_dirty_regions<D: SourceDriver + ?Sized>(
    driver: &mut D,
    dirty_regions: &[DirtyRegionId],
    cleared: bool,
) {
    if !driver.state().machine.tells_dirty_regions() {
        return;
    }
    let items =
        in_messages(dirty_regions.iter().filter_map(|dirty_region| driver.key_of(*dirty_region)));
    items.into_iter().for_each(|items| driver.link().send(&ToTarget::Marked { items, cleared }));
}
