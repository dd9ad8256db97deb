//! The state machine of the replication *source*, which is the node where the application writes.
//! It decides when a change is applied, shipped to the *target* and completed, and which regions
//! are dirty. A *barrier* is a request that returns only when earlier changes are safe, such as
//! `fsync`.
//!
//! ```text
//!                target connects              last pass durable at the target
//!   Standalone ----------------------> Resyncing ----------------------------> InSync
//!    ^  ^--- target lost (*) ------------|  ^                                   |  ^
//!    |                                      |--- target cannot resume stream    |  | stream
//!    |                                      |                                   |  | resumed
//!    |------ command Standalone -------- PeerLost <------- target lost ---------|--|
//! ```
//! (*) A resync that began in `PeerLost` returns to `PeerLost`. No barrier completes without the
//! target until the command `Standalone` arrives. The module's state machine sends that command
//! after it has durably recorded a new generation (a new period in the copy's history).
//!
//! - In `Standalone`, changes are only marked as dirty, and barriers wait only for the local disk.
//! - `Resyncing` is like `Standalone`, except that the dirty items are copied in passes
//!   ([`resync`]).
//! - In `InSync`, every change is shipped in one ordered stream, and barriers also wait for the
//!   target.
//! - `PeerLost` is like `InSync` without a connection. Barriers block, and other changes continue
//!   until the window of unacknowledged data is full.
//!
//! In every mode, a change is applied only after its dirty regions are durable ([`super::intent`]).
//!
//! This state machine does not know the content of changes or items. The data path handles the
//! content, and must not submit two changes to the same bytes or names concurrently.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use crate::{
    effect::{Outcome, SourceActivity, VolumeEvent},
    generation::Generation,
    ids::{OpId, Seq},
    machine::{Machine, Out, earliest},
    mutant::{Mutant, active},
    replication::{
        intent::{BatchId, DirtyRegionId, Intent},
        stream::{STREAM_PROTOCOL_VERIFY, StreamElement, ToTarget},
        window::ShippingWindow,
    },
    rng::Rng,
    time::Instant,
};

mod checkpoint;
mod closing;
mod failures;
mod foreground;
mod peer;
mod precopy;
mod resync;
#[cfg(test)]
mod tests;
mod vocabulary;

use checkpoint::Checkpoint;
use closing::{Closing, ClosingStep};
use precopy::Precopy;
pub use precopy::{PRECOPY_LEASE, PassReport, PrecopyStep};
use resync::Resync;
pub use vocabulary::*;

/// The mode of a source, for display and for tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SourceMode {
    /// Changes are only marked as dirty.
    Standalone,
    /// The dirty items are being copied to the target.
    Resyncing,
    /// Changes are shipped, and barriers wait for the target.
    InSync,
    /// The target is lost, and barriers block.
    PeerLost,
}

#[derive(Debug, Clone)]
enum SourceState {
    Standalone,
    Resyncing(Box<Resync>),
    InSync,
    PeerLost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SourceHealth {
    Sound,
    Fenced,
    /// The local disk or the write-intent log failed. The source stays unusable until it is
    /// restarted.
    Poisoned,
}

impl SourceHealth {
    const fn verdict(self) -> RequestDisposition {
        match self {
            Self::Sound => RequestDisposition::AsApplied,
            Self::Fenced => RequestDisposition::Fenced,
            Self::Poisoned => RequestDisposition::LocalFailure,
        }
    }
}

/// Whether a new source's generation has been stored durably. Until then, the peer may still take
/// over. The source must therefore not report any write as safe. A source whose target is in sync
/// needs no new generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GenerationRecord {
    Durable,
    Deferred,
    /// A request is waiting for the generation, and the module has been notified.
    Awaited,
}

#[derive(Debug, Clone, Copy)]
struct OpenRequest {
    change: SourceRequest,
    stage: RequestStage,
    /// Whether the request has reserved space in the window of unacknowledged data.
    reserved: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestStage {
    /// The request has not been admitted yet.
    Held,
    /// The request's dirty regions are being made durable.
    Marking,
    /// The change is being applied to the local copy.
    Applying,
    /// The change has been applied, or the request is a barrier without a change. The request
    /// completes when both the local disk (`flushed`) and the target (`peer`) have confirmed it.
    Waiting { flushed: bool, peer: bool },
}

/// The state machine of a source.
#[derive(Debug, Clone)]
pub struct ReplicationSource {
    config: SourceConfig,
    generation: Generation,
    record: GenerationRecord,
    rng: Rng,
    intent: Intent,
    mode: SourceState,
    health: SourceHealth,
    closing: Option<Closing>,
    tickets: Vec<Option<OpenRequest>>,
    open: u32,
    /// The number of admitted changes that have not finished locally.
    admitted: u32,
    held: VecDeque<RequestTicket>,
    /// The total size of the changes that have overtaken the waiting changes in `held`. It is reset
    /// whenever a change is admitted in order.
    overtaking_bytes: u32,
    marking: VecDeque<(BatchId, RequestTicket)>,
    window: ShippingWindow,
    awaiting_receipt: VecDeque<(Seq, RequestTicket)>,
    awaiting_durable: VecDeque<(Seq, RequestTicket)>,
    /// The stream position of the last element that makes the target sync its disk.
    sync_shipped: Seq,
    checkpoint: Checkpoint,
    admission: Option<Admission>,
    precopy: Option<Precopy>,
    /// If set, the reason why no target is admitted at present.
    barred: Option<String>,
    /// Whether [`SourceInput::Part`] has allowed changes to continue without the lost target.
    /// Barriers still wait for the command `Standalone`.
    parted: bool,
    /// Whether the module wants to know of the application's next request.
    reports_activity: bool,
    /// Whether the module is about to continue without the target.
    has_dismissed: bool,
    reconnection: peer::Reconnection,
    failures: failures::FailureStreak,
    connected: bool,
    /// The most recently negotiated version of the stream.
    protocol: u16,
    session: u64,
    caught_up_at: Seq,
    received_at: Instant,
    durable_at: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Admission {
    full: bool,
    is_suspended: bool,
}

impl ReplicationSource {
    /// Creates a source with the dirty regions that were recovered from the write-intent log.
    pub fn new(config: SourceConfig, generation: Generation, intent: Intent, rng: Rng) -> Self {
        Self {
            checkpoint: Checkpoint::new(),
            config,
            generation,
            record: GenerationRecord::Durable,
            rng,
            intent,
            mode: SourceState::Standalone,
            health: SourceHealth::Sound,
            closing: None,
            tickets: Vec::new(),
            open: 0,
            admitted: 0,
            held: VecDeque::new(),
            overtaking_bytes: 0,
            marking: VecDeque::new(),
            window: ShippingWindow::default(),
            awaiting_receipt: VecDeque::new(),
            awaiting_durable: VecDeque::new(),
            sync_shipped: Seq(0),
            admission: None,
            precopy: None,
            barred: None,
            parted: false,
            reports_activity: false,
            has_dismissed: false,
            reconnection: peer::Reconnection::Unplanned,
            failures: Default::default(),
            connected: false,
            protocol: 0,
            session: 0,
            caught_up_at: Seq(0),
            received_at: Instant::ZERO,
            durable_at: Instant::ZERO,
        }
    }

    /// If `held` is true, makes all barriers of the new source wait for the command `Standalone`.
    pub fn hold_barriers(&mut self, held: bool) {
        let held = held && !active(Mutant::BarrierBeforeGeneration);
        self.record = if held { GenerationRecord::Deferred } else { GenerationRecord::Durable };
    }

    /// Names the dirty regions that this node stored for its primary, in case that node is restored
    /// from a snapshot. While barriers are held, only the daemon that has handed over can connect.
    /// Its own log is complete, so these regions are not compared then. They stay dirty as usual.
    pub fn inherit(&mut self, dirty_regions: BTreeSet<DirtyRegionId>) {
        if self.record != GenerationRecord::Durable {
            self.intent.set_inherited(dirty_regions);
        }
    }

    fn end_deferral(&mut self) {
        self.record = GenerationRecord::Durable;
        self.intent.set_inherited(BTreeSet::new());
    }

    pub const fn mode(&self) -> SourceMode {
        match self.mode {
            SourceState::Standalone => SourceMode::Standalone,
            SourceState::Resyncing(_) => SourceMode::Resyncing,
            SourceState::InSync => SourceMode::InSync,
            SourceState::PeerLost => SourceMode::PeerLost,
        }
    }

    /// Returns the most recently negotiated version of the stream.
    pub const fn protocol(&self) -> u16 {
        self.protocol
    }

    /// Returns the facts about the stream if the target is in sync, and `None` otherwise. "In sync"
    /// means that every applied change has reached the target or is being sent.
    pub fn synchronised(&self) -> Option<SynchronisedStream> {
        let is_live = self.connected && self.closing.is_none() && !self.parted;
        let (generation, protocol, since) = (self.generation, self.protocol, self.caught_up_at);
        (is_live && matches!(self.mode, SourceState::InSync)).then_some(SynchronisedStream {
            generation,
            protocol,
            since,
        })
    }

    pub const fn intent(&self) -> &Intent {
        &self.intent
    }

    /// Returns the position up to which the target has received the stream. Frames up to that
    /// position need no longer be kept for retransmission.
    pub const fn received(&self) -> Seq {
        self.window.received()
    }

    /// Returns whether more data may be sent without waiting for an acknowledgement.
    pub fn has_room(&self, now: Instant) -> bool {
        self.window.has_room(0) && !self.window.is_busy(now)
    }

    /// Returns whether changes are blocked because the target is lost. They wait for the command
    /// `Standalone`.
    pub fn is_held_up(&self) -> bool {
        !self.held.is_empty() && (matches!(self.mode, SourceState::PeerLost) || self.is_stalled())
    }

    /// Returns whether changes are waiting for space in the window because the target receives
    /// slowly.
    pub fn waits_for_slow_link(&self) -> bool {
        !self.held.is_empty() && self.window.is_slow() && matches!(self.mode, SourceState::InSync)
    }

    /// Returns whether anything is waiting for the target to acknowledge shipped data. The result
    /// is also `true` while changes are not being shipped, as in a resync.
    pub fn awaits_target(&self) -> bool {
        let barriers = !self.awaiting_receipt.is_empty() || !self.awaiting_durable.is_empty();
        barriers || !self.held.is_empty() || self.closing.is_some() || !self.ships()
    }

    /// Returns the reply to a probe of the storage. If the disk has failed, the reply reports a
    /// failure, even if the module has not yet received the event for that failure.
    pub fn probed(&self, now: Instant) -> Outcome {
        if self.health == SourceHealth::Poisoned {
            return Outcome::Failed("a write or a sync of the data has failed".into());
        }
        let waits = matches!(self.mode, SourceState::InSync)
            && !(self.awaiting_receipt.is_empty()
                && self.awaiting_durable.is_empty()
                && self.held.is_empty());
        let unreceived = self.window.is_waiting();
        let heard = match unreceived {
            true => self.received_at,
            false => self.received_at.max(self.durable_at),
        };
        let waited = if waits { now.since(heard) } else { Duration::ZERO };
        let failing = self.failures.length(now);
        Outcome::Source(SourceActivity {
            position: self.window.last(),
            waited,
            unreceived,
            is_streaming: matches!(self.mode, SourceState::InSync),
            failing,
        })
    }

    /// Returns the number of the application's requests that have not completed.
    pub const fn open(&self) -> u32 {
        self.open
    }

    fn command(
        &mut self,
        now: Instant,
        op: OpId,
        command: SourceCommand,
        out: &mut Out<SourceAction>,
    ) {
        match command {
            SourceCommand::Serve { generation, held } => self.serve(generation, held, out),
            SourceCommand::Admit { full } => {
                let full = full || self.admission.is_some_and(|earlier| earlier.full);
                self.admission = Some(Admission { full, is_suspended: false });
            }
            SourceCommand::Standalone(generation) => self.go_standalone(now, generation, out),
            SourceCommand::Dismiss => {
                self.reports_activity = true;
                self.has_dismissed = !active(Mutant::ResyncUndoesConsent);
                if self.open > 0 || self.window.is_waiting() {
                    self.report_activity(out);
                }
            }
            SourceCommand::Suspend => self.suspend(now, out),
            SourceCommand::Fence => self.fence(SourceHealth::Fenced, out),
            SourceCommand::Close { clean } => return self.close(now, op, clean, out),
        }
        out.push(SourceAction::Finished { op, outcome: self.command_outcome(command) });
    }

    fn command_outcome(&self, command: SourceCommand) -> Outcome {
        let serving = matches!(command, SourceCommand::Serve { .. } | SourceCommand::Standalone(_));
        if serving && self.health == SourceHealth::Poisoned {
            return Outcome::Failed(
                "the local disk failed: stop the module, repair the disk, then start the module \
                 again"
                    .into(),
            );
        }
        Outcome::Done
    }

    fn serve(&mut self, generation: Generation, held: bool, out: &mut Out<SourceAction>) {
        if generation != self.generation {
            self.drop_stream(out);
            (self.generation, self.has_dismissed) = (generation, false);
            self.end_deferral();
            self.hold_barriers(held);
        }
        if self.health == SourceHealth::Fenced {
            self.health = SourceHealth::Sound;
        }
    }

    fn go_standalone(&mut self, now: Instant, generation: Generation, out: &mut Out<SourceAction>) {
        if generation != self.generation || !matches!(self.mode, SourceState::Resyncing(_)) {
            self.drop_stream(out);
        }
        self.generation = generation;
        self.end_deferral();
        (self.parted, self.reports_activity, self.has_dismissed) = (false, false, false);
        if let SourceState::Resyncing(resync) = &mut self.mode {
            resync.stalled = false;
        }
        self.release_from_peer(out);
        self.pump(now, out);
    }

    /// Closes the stream and discards the state that depends on it. The dirty regions are kept.
    fn drop_stream(&mut self, out: &mut Out<SourceAction>) {
        if self.connected {
            self.connected = false;
            out.push(SourceAction::Disconnect);
        }
        if !matches!(self.mode, SourceState::Standalone) {
            self.forget_shipped(out);
            self.mode = SourceState::Standalone;
        }
    }

    fn forget_shipped(&mut self, out: &mut Out<SourceAction>) {
        out.push(SourceAction::Discard);
        self.window.discard();
        self.intent.unsettle();
        self.checkpoint.abandon();
    }

    /// Makes all further requests fail.
    fn fence(&mut self, health: SourceHealth, out: &mut Out<SourceAction>) {
        if self.health != SourceHealth::Poisoned {
            self.health = health;
        }
        self.end_precopy();
        self.drop_stream(out);
        self.fail_waiting(out);
    }

    fn poison(&mut self, error: String, out: &mut Out<SourceAction>) {
        if self.health != SourceHealth::Poisoned {
            out.push(SourceAction::Event(VolumeEvent::Failed { error }));
        }
        self.fence(SourceHealth::Poisoned, out);
    }

    fn synced(&mut self, now: Instant, ok: bool, out: &mut Out<SourceAction>) {
        if !ok {
            self.poison("the local disk failed to flush all pending writes".into(), out);
        }
        if self.closing.is_some_and(|closing| closing.step == ClosingStep::Syncing) {
            self.finish_close(ok, out);
        } else {
            self.checkpoint_synced(now, ok, out);
        }
    }

    fn advance(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        self.advance_resync(now, out);
        self.advance_close(now, out);
    }
}

impl Machine for ReplicationSource {
    type Input = SourceInput;
    type Action = SourceAction;

    #[inline]
    fn handle(&mut self, now: Instant, input: SourceInput, out: &mut Out<SourceAction>) {
        match input {
            SourceInput::Submit { ticket, change } => self.submit(now, ticket, change, out),
            SourceInput::Applied { ticket, applied } => self.applied(now, ticket, applied, out),
            SourceInput::Flushed { ticket, ok } => self.flushed(ticket, ok, out),
            SourceInput::DirtyRegionsPersisted { batch, result } => {
                self.dirty_regions_persisted(now, batch, result, out);
            }
            SourceInput::Synced { ok } => self.synced(now, ok, out),
            SourceInput::Marked { dirty_regions, reason } => {
                self.marked(now, &dirty_regions, reason, out)
            }
            SourceInput::Signature(signature) => self.relink(signature),
            SourceInput::Barred { reason } => self.barred = reason,
            SourceInput::Verify(body) => {
                if self.synchronised().is_some_and(|it| it.protocol >= STREAM_PROTOCOL_VERIFY) {
                    self.ship_element(StreamElement::Verify(body), now, out);
                }
            }
            SourceInput::FilesClosed(change) => {
                if self.synchronised().is_some() {
                    self.ship_element(StreamElement::Change { change, sync: false }, now, out);
                }
            }
            SourceInput::Part => self.part(now, out),
            SourceInput::Peer(input) => self.peer(now, input, out),
            SourceInput::Resync(input) => self.resync_input(now, input, out),
            SourceInput::Command { op, command } => self.command(now, op, command, out),
        }
        if self.closing.is_some() || matches!(self.mode, SourceState::Resyncing(_)) {
            self.advance(now, out);
        }
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        self.check_peer(now, out);
        self.end_precopy_if_abandoned(now);
        self.checkpoint_due(now, out);
        self.resync_due(now, out);
        self.advance(now, out);
    }

    fn deadline(&self) -> Option<Instant> {
        let peer = earliest(self.peer_deadline(), self.checkpoint_deadline());
        earliest(peer, self.resync_deadline())
    }
}

impl ReplicationSource {
    fn ship_element(
        &mut self,
        element: StreamElement,
        now: Instant,
        out: &mut Out<SourceAction>,
    ) -> Seq {
        let seq = self.allot(now, 0);
        if element.wants_sync() {
            self.sync_shipped = seq;
        }
        out.push(SourceAction::Send(ToTarget::Element { seq, element }));
        seq
    }

    /// Allocates the next position in the stream.
    fn allot(&mut self, now: Instant, bytes: u32) -> Seq {
        if !self.window.is_waiting() {
            self.received_at = now;
        }
        if self.window.durable() == self.window.last() {
            self.durable_at = now;
        }
        self.window.ship(now, bytes)
    }

    /// Makes the target sync everything shipped so far, unless that has already been requested.
    fn ship_sync_point(&mut self, now: Instant, out: &mut Out<SourceAction>) -> Seq {
        let last = self.window.last();
        if self.sync_shipped == last || self.window.durable() == last {
            return last;
        }
        self.ship_element(StreamElement::SyncPoint, now, out)
    }
}
