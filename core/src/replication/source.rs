//! The source of a replicated module: decides, for the node where the application writes, when a
//! change is applied, shipped and completed, and what is marked.
//!
//! ```text
//!            target connects                last pass durable at the target
//!   Solo ------------------------> Resyncing ------------------------------> Enlisted
//!    ^  ^--- target lost (*) --------|  ^                                      |  ^
//!    |                                  |--- target came back without memory --|  | stream
//!    |                                  |                                      |  | resumed
//!    |------ order Solo ------------ Orphaned <------- target lost ------------|--|
//! ```
//! (*) A resynchronisation that began in Orphaned goes back to Orphaned: no barrier completes
//! without the target before the order `Standalone`, which comes once the new generation is durable.
//!
//! * Solo: marks only; barriers wait for the local disk.
//! * Resyncing: the same, while marked items are copied in passes ([`resync`]).
//! * Enlisted: each change is shipped in the one log order; barriers wait for the target too.
//! * Orphaned: as Enlisted, without a connection: barriers stall, and other changes go on until
//!   the window is full.
//!
//! In every mode a change is applied only once its marks are durable ([`super::intent`]).
//! Left to the data path: what changes and items are, their bytes, and that two changes which
//! touch the same bytes or names are submitted one after the other.

use std::{collections::VecDeque, time::Duration};

use crate::{
    effect::{Outcome, SourceActivity, VolumeEvent},
    generation::Generation,
    ids::{OpId, Seq},
    machine::{Machine, Out, earliest},
    mutant::{Mutant, active},
    replication::{
        intent::{BatchId, Intent},
        stream::{STREAM_PROTOCOL_VERIFY, StreamElement, ToTarget},
        window::ShippingWindow,
    },
    rng::Rng,
    time::Instant,
};

mod checkpoint;
mod closing;
mod foreground;
mod peer;
mod resync;
#[cfg(test)]
mod tests;
mod vocabulary;

use checkpoint::Checkpoint;
use closing::{Closing, ClosingStep};
use resync::Resync;
pub use vocabulary::*;

/// What a source does about its target, for display and tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SourceMode {
    /// Marks only.
    Standalone,
    /// Copying marked items.
    Resyncing,
    /// Ships, and barriers wait.
    InSync,
    /// Barriers stall.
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
    /// The local disk or mark log failed: it is trusted again only after a new start.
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

/// Whether the generation of a new source is on record. Until it is, the peer may take over, so
/// nothing may be acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GenerationRecord {
    Durable,
    Deferred,
    /// A request waits for it, and the control loop has been told.
    Awaited,
}

#[derive(Debug, Clone, Copy)]
struct OpenRequest {
    change: SourceRequest,
    stage: RequestStage,
    /// Room in the window is set aside for it.
    reserved: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestStage {
    /// Not admitted yet.
    Held,
    /// Its marks are being made durable.
    Marking,
    /// Being applied to the local copy.
    Applying,
    /// Applied, unless it is a barrier, which has nothing to apply. Completes when both are true.
    Waiting { flushed: bool, peer: bool },
}

/// The deciding part of a source.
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
    /// Admitted changes whose local application has not ended.
    admitted: u32,
    held: VecDeque<RequestTicket>,
    /// Of the changes that were admitted out of turn since the last one in its turn.
    overtaking_bytes: u32,
    marking: VecDeque<(BatchId, RequestTicket)>,
    window: ShippingWindow,
    awaiting_receipt: VecDeque<(Seq, RequestTicket)>,
    awaiting_durable: VecDeque<(Seq, RequestTicket)>,
    /// Position of the last element that makes the target sync.
    sync_shipped: Seq,
    checkpoint: Checkpoint,
    admission: Option<Admission>,
    /// Why no target is admitted for now.
    barred: Option<String>,
    /// Changes go on without the target, but barriers still wait for the order `Standalone`.
    parted: bool,
    connected: bool,
    /// The version of the stream that was agreed last.
    protocol: u16,
    session: u64,
    caught_up_at: Seq,
    received_at: Instant,
    durable_at: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Admission {
    full: bool,
}

impl ReplicationSource {
    /// Makes a source that goes on with the marks that the mark log held.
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
            barred: None,
            parted: false,
            connected: false,
            protocol: 0,
            session: 0,
            caught_up_at: Seq(0),
            received_at: Instant::ZERO,
            durable_at: Instant::ZERO,
        }
    }

    /// If `held`, a new source acknowledges nothing before the order `Standalone`.
    pub fn hold_barriers(&mut self, held: bool) {
        let held = held && !active(Mutant::BarrierBeforeGeneration);
        self.record = if held { GenerationRecord::Deferred } else { GenerationRecord::Durable };
    }

    pub const fn mode(&self) -> SourceMode {
        match self.mode {
            SourceState::Standalone => SourceMode::Standalone,
            SourceState::Resyncing(_) => SourceMode::Resyncing,
            SourceState::InSync => SourceMode::InSync,
            SourceState::PeerLost => SourceMode::PeerLost,
        }
    }

    /// The version of the stream that was agreed last.
    pub const fn protocol(&self) -> u16 {
        self.protocol
    }

    /// `None` unless the target holds every change that was applied, or is being sent it.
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

    /// The target has received everything up to here: frames kept for a resumed stream may be
    /// dropped.
    pub const fn received(&self) -> Seq {
        self.window.received()
    }

    /// Whether more may be put into the stream before the target has received something.
    pub fn has_room(&self, now: Instant) -> bool {
        self.window.has_room(0) && !self.window.is_busy(now)
    }

    /// Whether changes wait for a target that is gone, until the order `Standalone`.
    pub fn is_held_up(&self) -> bool {
        !self.held.is_empty() && (matches!(self.mode, SourceState::PeerLost) || self.is_stalled())
    }

    /// Whether changes wait for room because the target receives slowly.
    pub fn waits_for_slow_link(&self) -> bool {
        !self.held.is_empty() && self.window.is_slow() && matches!(self.mode, SourceState::InSync)
    }

    /// Whether anything waits until the target has what was shipped.
    pub fn awaits_target(&self) -> bool {
        let barriers = !self.awaiting_receipt.is_empty() || !self.awaiting_durable.is_empty();
        barriers || !self.held.is_empty() || self.closing.is_some() || !self.ships()
    }

    /// The answer to a probe. It is a failure from the moment at which the disk has failed, however
    /// late the news of that reaches the control loop.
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
        Outcome::Source(SourceActivity { position: self.window.last(), waited, unreceived })
    }

    /// Number of the application's requests that are not completed.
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
                self.admission = Some(Admission { full });
            }
            SourceCommand::Standalone(generation) => self.go_standalone(now, generation, out),
            SourceCommand::Fence => self.fence(SourceHealth::Fenced, out),
            SourceCommand::Close { clean } => return self.close(now, op, clean, out),
        }
        out.push(SourceAction::Finished { op, outcome: self.command_outcome(command) });
    }

    fn command_outcome(&self, command: SourceCommand) -> Outcome {
        let serving = matches!(command, SourceCommand::Serve { .. } | SourceCommand::Standalone(_));
        if serving && self.health == SourceHealth::Poisoned {
            return Outcome::Failed(
                "the local disk failed: stop the module, repair the disk, start again".into(),
            );
        }
        Outcome::Done
    }

    fn serve(&mut self, generation: Generation, held: bool, out: &mut Out<SourceAction>) {
        if generation != self.generation {
            self.drop_stream(out);
            self.generation = generation;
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
        self.record = GenerationRecord::Durable;
        self.parted = false;
        if let SourceState::Resyncing(resync) = &mut self.mode {
            resync.stalled = false;
        }
        self.release_from_peer(out);
        self.pump(now, out);
    }

    /// Ends the stream and everything that depends on it; the marks stay.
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

    /// Nothing completes as successful from here on.
    fn fence(&mut self, health: SourceHealth, out: &mut Out<SourceAction>) {
        if self.health != SourceHealth::Poisoned {
            self.health = health;
        }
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
            self.poison("the local disk could not make everything durable".into(), out);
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
            SourceInput::Barred { reason } => self.barred = reason,
            SourceInput::Verify(body) => {
                if self.synchronised().is_some_and(|it| it.protocol >= STREAM_PROTOCOL_VERIFY) {
                    self.ship_element(StreamElement::Verify(body), now, out);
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

    /// Gives out the next position of the stream.
    fn allot(&mut self, now: Instant, bytes: u32) -> Seq {
        if !self.window.is_waiting() {
            self.received_at = now;
        }
        if self.window.durable() == self.window.last() {
            self.durable_at = now;
        }
        self.window.ship(now, bytes)
    }

    /// Makes the target sync everything shipped so far, unless it has been told to.
    fn ship_sync_point(&mut self, now: Instant, out: &mut Out<SourceAction>) -> Seq {
        let last = self.window.last();
        if self.sync_shipped == last || self.window.durable() == last {
            return last;
        }
        self.ship_element(StreamElement::SyncPoint, now, out)
    }
}
