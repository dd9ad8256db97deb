//! Carries out the actions of the source's machine, and tells it what the target says.

use havre_core::{
    effect::{Outcome, VolumeEvent},
    ids::{OpId, Seq},
    machine::{Machine as _, Out},
    mutant::{self, Mutant},
    replication::{
        intent::{BatchId, DirtyRegionId},
        source::{
            PeerInput, ReplicationSource, RequestDisposition, RequestTicket, SourceAction,
            SourceCommand, SourceInput,
        },
        stream::{ItemKey, ToSource, ToTarget, in_messages},
    },
    status::ResyncProgress,
    time::Instant,
};

use super::RoleReports;
use crate::ReplicationError;

/// The connection to the target, and the elements that the target has not received.
pub trait SourceLink {
    /// Lets the target connect.
    fn listen(&mut self) -> Result<(), ReplicationError>;
    /// Sends a message if the target is connected. An element is also kept.
    fn send(&mut self, message: &ToTarget);
    /// Sends the kept elements after this one again.
    fn resend(&mut self, after: Seq);
    /// Drops the kept elements up to this one.
    fn release(&mut self, received: Seq);
    /// Closes the connection, if there is one, after what was sent on it.
    fn disconnect(&mut self);
}

#[derive(Debug, Clone)]
pub struct SourceDriverState {
    pub machine: ReplicationSource,
    /// The machine's actions, and the room for those that follow from carrying them out.
    out: Out<SourceAction>,
    spare: Out<SourceAction>,
    pub reports: RoleReports,
}

impl SourceDriverState {
    pub fn new(machine: ReplicationSource) -> Self {
        Self { machine, out: Out::new(), spare: Out::new(), reports: RoleReports::default() }
    }
}

/// A store in the role of source. Each required method carries out the [`SourceAction`] of its
/// name, and reports with [`tell`](Self::tell), at once or later.
pub trait SourceDriver {
    fn state(&mut self) -> &mut SourceDriverState;
    fn link(&mut self) -> &mut impl SourceLink;
    fn now(&self) -> Instant;

    /// The name of a dirty region in the stream.
    fn key_of(&self, dirty_region: DirtyRegionId) -> Option<ItemKey>;
    /// The target's dirty regions, by the names that they have here.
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
    /// Takes the target's answer to a step of the resync.
    fn step_answered(&mut self, item: &ItemKey, body: &[u8]) -> Result<(), ReplicationError>;
    /// Adds what the machine does not know to its count.
    fn progress(&self, counted: ResyncProgress) -> ResyncProgress;
    /// The stream is given up, and with it a resync that is under way.
    fn discard(&mut self);
    /// The target is in sync.
    fn caught_up(&mut self);

    /// Takes the target's answer to a question of a verification.
    fn verified(&mut self, body: &[u8]) -> Result<(), ReplicationError>;
    /// The target asks how large the copy is, before it lets its own be replaced.
    fn sizes_wanted(&mut self) -> Result<(), ReplicationError> {
        Err(ReplicationError::Protocol(
            "the other node asks for the sizes of directories, and there are none",
        ))
    }

    /// Takes a command of the control loop. A store that prepares some of them ends with
    /// [`obey`](Self::obey).
    fn command(&mut self, op: OpId, command: SourceCommand) {
        self.obey(op, command);
    }

    fn obey(&mut self, op: OpId, command: SourceCommand) {
        if let SourceCommand::Admit { .. } = command
            && let Err(error) = self.link().listen()
        {
            return self.state().reports.finished.push((op, Outcome::Failed(error.to_string())));
        }
        self.input(SourceInput::Command { op, command });
    }

    /// Tells the machine something. [`run`](Self::run) must follow, unless that is the caller.
    #[inline]
    fn tell(&mut self, input: SourceInput) {
        let now = self.now();
        let SourceDriverState { machine, out, .. } = self.state();
        machine.handle(now, input, out);
    }

    #[inline]
    fn input(&mut self, input: SourceInput) {
        self.tell(input);
        self.run();
    }

    fn event(&mut self, event: VolumeEvent) {
        self.state().reports.events.push(event);
    }

    /// Returns whether the machine's deadline had come.
    fn handle_timeout(&mut self, now: Instant) -> bool {
        let SourceDriverState { machine, out, .. } = self.state();
        let is_due = machine.deadline().is_some_and(|deadline| deadline <= now);
        if is_due {
            machine.handle_timeout(now, out);
            self.run();
        }
        is_due
    }

    /// Carries out every action, and those that follow from them.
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

    /// Like [`tell`](Self::tell), it leaves the actions to [`run`](Self::run).
    fn lose_peer(&mut self, reason: String) {
        self.tell(SourceInput::Peer(PeerInput::Gone { reason }));
        self.link().disconnect();
    }

    /// A change was made that the stream does not carry. The target is dropped, and must not resume
    /// the stream: only a resync makes the copies equal.
    fn give_up_stream(&mut self, reason: String) {
        if mutant::active(Mutant::FileResumesAfterGap) {
            return self.lose_peer(reason);
        }
        self.tell(SourceInput::Marked { dirty_regions: Vec::new(), reason });
        self.link().disconnect();
    }

    /// Takes a message of the target.
    fn receive(&mut self, message: ToSource) {
        match translate(self, message) {
            Ok(Some(input)) => self.tell(SourceInput::Peer(input)),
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
        SourceAction::Complete { ticket, verdict } => driver.complete(ticket, verdict),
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
