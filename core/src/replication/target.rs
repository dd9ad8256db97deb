//! The state machine of the replication *target*, which is the node that receives the changes from
//! the *source*. It decides in which order elements of the stream are applied, what is
//! acknowledged, and when the local copy equals the source's copy.
//!
//! ```text
//!   Connecting <--> Greeting --> Syncing --(CaughtUp, durable)--> Following
//!        ^             |            |                                 |
//!        |-------------|------------|------- connection lost ---------|
//!   any --(command to end)--> Draining --> Ended        any --(disk fails)--> Failed
//! ```
//!
//! Elements are applied strictly in the order of their numbers. An element is acknowledged as
//! received when it has arrived and the backlog is short. It is acknowledged as durable only after
//! the disk has synced it. Before a target is promoted, it applies all received elements and makes
//! them durable.
//!
//! The data path manages the connection, holds the content of the elements, and applies them.

use std::time::Duration;

use crate::{
    config::module::BarrierAcknowledgement,
    effect::{Outcome, OverwriteRight, VolumeEvent},
    generation::Generation,
    ids::{OpId, Seq},
    machine::{Machine, Out, earliest},
    mutant::{Mutant, active},
    replication::{
        StoreFailure,
        stream::{self, STREAM_PROTOCOL, STREAM_PROTOCOL_OLDEST, ToSource, ToTarget},
    },
    time::Instant,
};

mod connection;
#[cfg(test)]
mod tests;
mod vocabulary;

pub use vocabulary::*;

/// The delay between two attempts to connect.
pub const RECONNECT_PERIOD: Duration = Duration::from_millis(500);
/// The same in a switchover, where the application waits for the target.
const REJOIN_PERIOD: Duration = Duration::from_millis(25);
/// If attempts to connect to the source keep failing for this long, the failure is reported.
pub const TROUBLE_DELAY: Duration = Duration::from_secs(2);
/// An applied change is synced within this time, even if the source requests no sync.
pub const SYNC_PERIOD: Duration = Duration::from_secs(1);
/// If nothing arrives for this long after the last sync, the target reports that it is flushed.
pub const IDLE_DELAY: Duration = Duration::from_secs(3);
/// The maximum number of elements that are acknowledged as received but not yet applied. Further
/// elements are not acknowledged, so that the source's window fills and the source slows down.
pub const BACKLOG_MAX: u64 = 8_192;

/// The state of a target, for display and for tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TargetState {
    /// The target has no connection.
    Connecting,
    /// The target is connected, and is waiting for the source to accept it.
    Greeting,
    /// The target is being resynchronised.
    Syncing,
    /// The copy equals the source's copy, except for the changes in transit.
    Following,
    /// The target is applying the remaining received changes before it ends.
    Draining,
    /// A command has ended the target.
    Ended,
    /// The local disk failed.
    Failed,
}

/// When the target acknowledges the receipt of an element. The module may record a copy as flushed
/// only while every acknowledged element is durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReceiptTiming {
    OnArrival,
    /// When the element is durable, because [`VolumeEvent::Flushed`] was reported.
    Flushed,
    /// The same, but [`VolumeEvent::Receiving`] has been reported since.
    Waking,
}

#[derive(Debug, Clone, Copy)]
struct TargetDrain {
    op: OpId,
    syncing: bool,
}

/// The state machine of a target.
#[derive(Debug, Clone)]
pub struct ReplicationTarget {
    config: TargetConfig,
    state: TargetState,
    connected: bool,
    retry_at: Instant,
    greeted_at: Instant,
    session: Option<u64>,
    /// Whether the copy has become equal to the source's copy in this session. If so, an
    /// interrupted stream can be resumed.
    caught_up: bool,
    overwrites: OverwriteRight,
    received: Seq,
    applied: Seq,
    durable: Seq,
    /// The position up to which the source has requested a sync.
    sync_wanted: Seq,
    /// The position up to which the running sync makes the stream durable.
    syncing: Option<Seq>,
    sync_at: Instant,
    acknowledged: (Seq, Seq),
    receipts: ReceiptTiming,
    /// A received `CaughtUp` element. It is reported when all earlier elements are durable.
    announcement: Option<(Seq, Generation, u64)>,
    drain: Option<TargetDrain>,
    /// The last reported reason for having no connection. It is stored so that the same reason is
    /// not reported twice.
    refusal: Option<String>,
    /// When the current series of failed attempts to connect began.
    failing_since: Option<Instant>,
}

impl ReplicationTarget {
    /// Creates a target. It requests the first connection at its first timeout, which is due
    /// immediately.
    pub fn new(config: TargetConfig, now: Instant) -> Self {
        Self {
            config,
            state: TargetState::Connecting,
            connected: false,
            retry_at: now,
            greeted_at: now,
            session: None,
            caught_up: false,
            overwrites: OverwriteRight::Always,
            received: Seq(0),
            applied: Seq(0),
            durable: Seq(0),
            sync_wanted: Seq(0),
            syncing: None,
            sync_at: now,
            acknowledged: (Seq(0), Seq(0)),
            receipts: ReceiptTiming::OnArrival,
            announcement: None,
            drain: None,
            refusal: None,
            failing_since: None,
        }
    }

    pub const fn state(&self) -> TargetState {
        self.state
    }

    /// Call this before the target has connected.
    pub const fn limit_overwrites(&mut self, overwrites: OverwriteRight) {
        self.overwrites = overwrites;
    }

    /// Returns the source's generation.
    pub const fn generation(&self) -> Generation {
        self.config.generation
    }

    fn has_ended(&self) -> bool {
        use TargetState::{Draining, Ended, Failed};
        matches!(self.state, Draining | Ended | Failed)
    }

    fn message(&mut self, now: Instant, message: ToTarget, out: &mut Out<TargetAction>) {
        if self.has_ended() || !self.connected {
            return;
        }
        match message {
            ToTarget::Accept { protocol, session, after, resumed, .. } => {
                if (STREAM_PROTOCOL_OLDEST..=STREAM_PROTOCOL).contains(&protocol) {
                    self.accepted(now, session, after, resumed, out);
                } else {
                    let reason = stream::mismatch(STREAM_PROTOCOL, protocol);
                    self.hang_up(now, reason, out);
                }
            }
            ToTarget::Refused { reason } => {
                // Each attempt is refused with the same reason, so report that reason only once.
                if self.refusal.as_ref() != Some(&reason) {
                    self.refusal = Some(reason.clone());
                    out.push(TargetAction::Event(VolumeEvent::PeerLost { reason: reason.clone() }));
                }
                self.hang_up(now, reason, out);
            }
            ToTarget::DirtyRegionsHeld => {
                out.push(TargetAction::ForgetDirtyRegions);
                if active(Mutant::CaughtUpTooEarly) {
                    let generation = self.config.generation;
                    let event = VolumeEvent::CaughtUp { generation, bytes_copied: 0 };
                    out.push(TargetAction::Event(event));
                }
            }
            ToTarget::Element { seq, element } => {
                self.received(now, seq, ElementKind::from(&element), out);
            }
            ToTarget::Progress(progress) => {
                out.push(TargetAction::Event(VolumeEvent::Progress(progress)));
            }
            // The data path itself deals with sizes and free space.
            ToTarget::Sizes(_) | ToTarget::RoomWanted => {}
            ToTarget::Marked { .. } if active(Mutant::SourceDirtyRegionsForgotten) => {}
            ToTarget::Marked { items, cleared: false } => out.push(TargetAction::Mark(items)),
            ToTarget::Marked { items, cleared: true } => out.push(TargetAction::Unmark(items)),
        }
    }

    fn accepted(
        &mut self,
        now: Instant,
        session: u64,
        after: Seq,
        resumed: bool,
        out: &mut Out<TargetAction>,
    ) {
        let expected =
            !resumed || (self.caught_up && self.session == Some(session) && after == self.received);
        if self.state != TargetState::Greeting || !expected {
            self.hang_up(
                now,
                "the other node sent an unexpected reply to this node's connection request".into(),
                out,
            );
            return;
        }
        self.refusal = None;
        self.failing_since = None;
        self.acknowledged = (Seq(0), Seq(0));
        self.state = TargetState::Syncing;
        if resumed {
            return;
        }
        self.begin_stream(session, after);
        out.push(TargetAction::SendDirtyRegions);
    }

    /// Begins a new stream after the position `after`. No element of an earlier stream is pending,
    /// because the target connects only after it has applied everything.
    fn begin_stream(&mut self, session: u64, after: Seq) {
        self.session = Some(session);
        self.caught_up = false;
        self.announcement = None;
        self.received = after;
        self.applied = after;
        self.durable = after;
        self.sync_wanted = after;
    }

    /// Returns whether an operation on the local disk is still in progress.
    fn is_busy(&self) -> bool {
        self.applied < self.received || self.syncing.is_some()
    }

    fn received(&mut self, now: Instant, seq: Seq, kind: ElementKind, out: &mut Out<TargetAction>) {
        if !matches!(self.state, TargetState::Syncing | TargetState::Following) {
            return;
        }
        if seq <= self.received {
            // Skip an element that had already arrived and was retransmitted when the stream
            // resumed.
            return;
        }
        if seq != self.received.next() {
            let reason = format!("element {seq} follows {}: the stream has a gap", self.received);
            self.hang_up(now, reason, out);
            return;
        }
        let is_resync = matches!(kind, ElementKind::Work { .. })
            && !(self.caught_up || self.announcement.is_some());
        if is_resync && self.overwrites == OverwriteRight::Never {
            return self.hang_up(now, "the copies may differ, and need a resync".into(), out);
        }
        if self.durable == self.received {
            self.sync_at = now + SYNC_PERIOD;
        }
        self.received = seq;
        if self.receipts != ReceiptTiming::OnArrival {
            self.sync_wanted = seq;
            if std::mem::replace(&mut self.receipts, ReceiptTiming::Waking)
                == ReceiptTiming::Flushed
            {
                out.push(TargetAction::Event(VolumeEvent::Receiving));
            }
        }
        match kind {
            ElementKind::Work { sync } => {
                if sync {
                    self.sync_wanted = seq;
                }
            }
            ElementKind::SyncPoint => self.sync_wanted = seq,
            ElementKind::CaughtUp { generation, bytes_copied } => {
                self.sync_wanted = seq;
                self.announcement = Some((seq, generation, bytes_copied));
            }
        }
        // Elements without content are passed to the data path too, so that every position is
        // reported as applied in order.
        out.push(TargetAction::Apply { seq });
        self.announce(out);
    }

    fn applied(&mut self, seq: Seq, result: Result<(), StoreFailure>, out: &mut Out<TargetAction>) {
        if self.state == TargetState::Failed {
            return;
        }
        if let Err(error) = result {
            self.fail(error.to_string(), out);
            return;
        }
        assert_eq!(seq, self.applied.next(), "elements must be applied in order");
        self.applied = seq;
        self.sync_if_wanted(out);
        self.advance_drain(out);
    }

    fn sync_if_wanted(&mut self, out: &mut Out<TargetAction>) {
        let wanted = self.sync_wanted > self.durable && self.applied >= self.sync_wanted;
        if wanted && self.syncing.is_none() && self.drain.is_none() {
            self.start_sync(out);
        }
    }

    fn start_sync(&mut self, out: &mut Out<TargetAction>) {
        self.syncing = Some(self.applied);
        out.push(TargetAction::SyncAll);
        if active(Mutant::TargetAcksBeforeSync) {
            self.durable = self.applied;
            self.acknowledge(out);
        }
    }

    fn synced(&mut self, now: Instant, ok: bool, out: &mut Out<TargetAction>) {
        let Some(upto) = self.syncing.take() else { return };
        if !ok {
            self.fail("the local disk failed to flush all pending writes".into(), out);
            return;
        }
        self.durable = self.durable.max(upto);
        self.sync_at = now + SYNC_PERIOD;
        self.announce(out);
        self.acknowledge(out);
        self.sync_if_wanted(out);
        self.advance_drain(out);
    }

    /// Reports that the copy equals the source's copy, if everything before the `CaughtUp` element
    /// is durable.
    fn announce(&mut self, out: &mut Out<TargetAction>) {
        let Some((seq, generation, bytes_copied)) = self.announcement else { return };
        if self.durable < seq {
            return;
        }
        self.announcement = None;
        self.caught_up = true;
        if self.overwrites == OverwriteRight::UntilCaughtUp {
            self.overwrites = OverwriteRight::Never;
        }
        if self.state == TargetState::Syncing {
            self.state = TargetState::Following;
        }
        out.push(TargetAction::Event(VolumeEvent::CaughtUp { generation, bytes_copied }));
    }

    fn acknowledge(&mut self, out: &mut Out<TargetAction>) {
        if !self.connected || !matches!(self.state, TargetState::Syncing | TargetState::Following) {
            return;
        }
        let limit = match self.receipts == ReceiptTiming::OnArrival
            || active(Mutant::FlushedTargetAcksEarly)
        {
            true => Seq(self.applied.0.saturating_add(BACKLOG_MAX)),
            false => self.durable,
        };
        let received = self.received.min(limit);
        if (received, self.durable) == self.acknowledged {
            return;
        }
        self.acknowledged = (received, self.durable);
        let durable = self.durable;
        out.push(TargetAction::Send(ToSource::Ack { received, durable }));
    }

    fn fail(&mut self, error: String, out: &mut Out<TargetAction>) {
        if self.state == TargetState::Failed {
            return;
        }
        self.caught_up = false;
        self.announcement = None;
        if self.connected {
            out.push(TargetAction::Send(ToSource::Failed { reason: error.clone() }));
            out.push(TargetAction::Disconnect);
            self.connected = false;
        }
        self.state = TargetState::Failed;
        if let Some(drain) = self.drain.take() {
            let outcome = Outcome::Failed(error.clone());
            out.push(TargetAction::Finished { op: drain.op, outcome });
        }
        out.push(TargetAction::Event(VolumeEvent::Failed { error }));
    }

    fn command(&mut self, op: OpId, out: &mut Out<TargetAction>) {
        if self.state == TargetState::Ended {
            out.push(TargetAction::Finished { op, outcome: Outcome::Done });
            return;
        }
        if self.state == TargetState::Failed || self.drain.is_some() {
            let outcome = Outcome::Failed(match self.state {
                TargetState::Failed => "this node's copy is unusable until the next resync".into(),
                _ => "the data path is already closing".into(),
            });
            out.push(TargetAction::Finished { op, outcome });
            return;
        }
        if self.connected {
            self.connected = false;
            out.push(TargetAction::Disconnect);
        }
        if self.session.is_none() && self.overwrites == OverwriteRight::UntilCaughtUp {
            out.push(TargetAction::Event(VolumeEvent::Untouched));
        }
        self.state = TargetState::Draining;
        self.announcement = None;
        self.drain = Some(TargetDrain { op, syncing: false });
        self.advance_drain(out);
    }

    fn advance_drain(&mut self, out: &mut Out<TargetAction>) {
        let (busy, undrained) = (self.is_busy(), active(Mutant::PromoteWithoutDrain));
        let Some(drain) = &mut self.drain else { return };
        if self.state != TargetState::Draining || (busy && !undrained) {
            return;
        }
        if drain.syncing || undrained {
            self.state = TargetState::Ended;
            let op = drain.op;
            out.push(TargetAction::Finished { op, outcome: Outcome::Done });
        } else {
            drain.syncing = true;
            self.start_sync(out);
        }
    }

    fn sync_deadline(&self) -> Option<Instant> {
        let behind = self.applied > self.durable && self.syncing.is_none();
        (behind && !self.has_ended()).then_some(self.sync_at)
    }

    fn idle_deadline(&self) -> Option<Instant> {
        let is_idle = self.config.contract == BarrierAcknowledgement::Received
            && self.receipts == ReceiptTiming::OnArrival
            && self.state == TargetState::Following
            && self.durable == self.received;
        is_idle.then(|| self.sync_at + IDLE_DELAY)
    }

    fn connection_deadline(&self) -> Option<Instant> {
        match self.state {
            TargetState::Connecting => (!self.is_busy()).then_some(self.retry_at),
            TargetState::Greeting => Some(self.greeted_at + self.config.answer_timeout),
            _ => None,
        }
    }
}

impl Machine for ReplicationTarget {
    type Input = TargetInput;
    type Action = TargetAction;

    fn handle(&mut self, now: Instant, input: TargetInput, out: &mut Out<TargetAction>) {
        match input {
            TargetInput::Connected => self.connected(now, out),
            TargetInput::Disconnected { reason } => self.disconnected(now, reason, out),
            TargetInput::Message(message) => self.message(now, message, out),
            TargetInput::Received { seq, kind } => self.received(now, seq, kind, out),
            TargetInput::BatchEnd => self.acknowledge(out),
            TargetInput::Applied { seq, result } => self.applied(seq, result, out),
            TargetInput::Synced { ok } => self.synced(now, ok, out),
            TargetInput::Spoiled { error } => {
                // Fail even if the stream is disconnected. Otherwise the copy would still count as
                // in sync, and could resume the stream or take over. The last sync before a
                // takeover waits for the latest findings, so they count while the target drains.
                let counts = self.state == TargetState::Syncing
                    || self.caught_up
                    || self.overwrites == OverwriteRight::Never;
                if (counts || self.state == TargetState::Following)
                    && self.state != TargetState::Ended
                {
                    self.fail(error, out);
                }
            }
            TargetInput::AcknowledgeReceipt if self.receipts == ReceiptTiming::Waking => {
                self.receipts = ReceiptTiming::OnArrival;
                self.sync_at = self.sync_at.max(now);
                self.acknowledge(out);
            }
            TargetInput::AcknowledgeReceipt => {}
            TargetInput::Relink { signature } => self.relink(now, signature, out),
            TargetInput::Command { op, .. } => self.command(op, out),
        }
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<TargetAction>) {
        if self.connection_deadline().is_some_and(|due| due <= now) {
            if self.state == TargetState::Connecting {
                self.retry_at = now + self.config.answer_timeout.max(RECONNECT_PERIOD);
                self.failing_since.get_or_insert(now);
                out.push(TargetAction::Connect);
            } else {
                self.hang_up(now, "the primary's data path does not answer".into(), out);
            }
        }
        if self.sync_deadline().is_some_and(|due| due <= now) {
            self.start_sync(out);
        }
        if self.idle_deadline().is_some_and(|due| due <= now) {
            self.receipts = ReceiptTiming::Flushed;
            out.push(TargetAction::Event(VolumeEvent::Flushed));
        }
    }

    fn deadline(&self) -> Option<Instant> {
        earliest(earliest(self.connection_deadline(), self.sync_deadline()), self.idle_deadline())
    }
}
