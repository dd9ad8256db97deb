//! The simulated primary. It drives the state machine of the replication source, and performs each
//! action immediately.

use havre_core::replication::StoreFailure;
use std::{
    collections::{BTreeMap, VecDeque},
    io::ErrorKind,
    time::Duration,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::VolumeEvent,
    generation::{Generation, Origin},
    ids::{ModuleId, NodeId, OpId, Seq},
    replication::{
        intent::{BatchId, DirtyRegionId, DirtyRegionSet, Intent},
        item::{ResyncStep, StepAnswer},
        source::{
            ApplyOutcome, PassReport, PeerInput, ReplicationSource, RequestDisposition,
            RequestTicket, ResyncInput, SourceCommand, SourceConfig, SourceInput, SourceMode,
            SourceRequestKind,
        },
        stream::{ItemKey, StreamElement, ToSource, ToTarget},
    },
    rng::Rng,
    status::ResyncProgress,
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    driver::{PrecopyPass, PrecopySender, SourceDriver, SourceDriverState, SourceLink},
    files::{
        history::CopyRequest,
        outcome::{CallError, CallProgress, of_failed_call},
        resync::{CopyStop, CopyTally, ResyncSource},
        source::{AppliedChange, FileSource},
    },
};

use super::node::{FileNode, GEOMETRY};
use crate::files::{
    application::{PreparedCall, SimulatedApplication},
    script::{FileStep, PairAction, PathAction},
};

pub(super) const GENERATION: Generation =
    Generation { number: 1, creator: NodeId(0), nonce: 1, origin: Origin::Forced };
const CHECKPOINT_PERIOD: Duration = Duration::from_micros(10);
pub(super) const CONFIG: SourceConfig = SourceConfig {
    module: ModuleId(1),
    signature: 1,
    contract: BarrierAcknowledgement::Received,
    mode: WriteMode::Back,
    lock_timeout: Duration::from_secs(100),
    send_timeout: Duration::from_secs(100),
    resync_bytes_per_second_max: None,
    item_bytes_max: GEOMETRY.region_bytes,
    checkpoint_period: CHECKPOINT_PERIOD,
    syncs_prove: true,
};

/// The items that a resync copies together.
pub(super) struct CopyBatch {
    pub(super) items: Vec<DirtyRegionId>,
    pub(super) commands: Vec<CopyRequest>,
    pub(super) hints: Vec<ResyncStep>,
}

pub(super) struct Primary {
    pub(super) node: FileNode,
    state: SourceDriverState,
    pub(super) now: Instant,
    pub(super) application: SimulatedApplication,
    pub(super) files: FileSource,
    calls: BTreeMap<RequestTicket, (FileStep, PreparedCall, DirtyRegionSet)>,
    last_ticket: u32,
    /// The version of the replication protocol, or `None` if the secondary is not connected.
    protocol: Option<u16>,
    messages: VecDeque<(ToTarget, Vec<u8>)>,
    kept: VecDeque<(Seq, (ToTarget, Vec<u8>))>,
    /// Increases whenever a resync finishes or is aborted.
    round: u64,
    resync: Option<ResyncSource>,
    due: Vec<(DirtyRegionId, CopyRequest)>,
    step: (Vec<u8>, Vec<u8>),
    answer: Option<StepAnswer>,
    /// The pass of a pre-copy that is waiting to be run, and the result of the last one.
    pub(super) pass: Option<PrecopyPass>,
    pub(super) pass_report: PassReport,
}

impl Primary {
    pub(super) fn new(node: FileNode, round: u64) -> Self {
        let (dirty, places) = (node.dirty_set(), node.places());
        let intent = Intent::recovered(dirty.dirty_regions());
        let machine = ReplicationSource::new(CONFIG, GENERATION, intent, Rng::new(round));
        Self {
            state: SourceDriverState::new(machine),
            now: Instant::from_millis(1),
            application: SimulatedApplication::new(
                node.fs.clone(),
                places.clone(),
                (round * 37) as u8,
            ),
            node,
            files: FileSource::new(places, dirty),
            calls: BTreeMap::new(),
            last_ticket: 0,
            protocol: None,
            messages: VecDeque::new(),
            kept: VecDeque::new(),
            round,
            resync: None,
            due: Vec::new(),
            step: Default::default(),
            answer: None,
            pass: None,
            pass_report: PassReport::Running { bytes: 0 },
        }
    }

    /// Creates the next primary, which runs on `node` after a restart or a failover.
    pub(super) fn successor(&self, node: FileNode) -> Self {
        Self::new(node, self.round + 1)
    }

    pub(super) const fn mode(&self) -> SourceMode {
        self.state.machine.mode()
    }

    pub(super) const fn is_alone(&self) -> bool {
        matches!(self.mode(), SourceMode::Standalone | SourceMode::PeerLost)
    }

    pub(super) const fn round(&self) -> u64 {
        self.round
    }

    pub(super) fn last_loss(&self) -> &str {
        let reason = self.state.reports.events.iter().rev().find_map(|event| match event {
            VolumeEvent::PeerLost { reason } => Some(reason.as_str()),
            _ => None,
        });
        reason.unwrap_or_default()
    }

    pub(super) fn next_message(&mut self) -> Option<(ToTarget, Vec<u8>)> {
        self.messages.pop_front()
    }

    pub(super) const fn take_answer(&mut self) -> Option<StepAnswer> {
        self.answer.take()
    }

    pub(super) fn mark_everything(&mut self) {
        self.input(SourceInput::Marked {
            dirty_regions: vec![DirtyRegionId::EVERYTHING],
            reason: String::new(),
        });
    }

    pub(super) fn lose_secondary(&mut self, reason: &str) {
        self.input(SourceInput::Peer(PeerInput::Gone { reason: reason.to_owned() }));
    }

    pub(super) fn become_standalone(&mut self) {
        self.lose_secondary("the secondary has left");
        self.input(SourceInput::Command {
            op: OpId(1),
            command: SourceCommand::Standalone(GENERATION),
        });
    }

    pub(super) fn admit(&mut self) {
        self.input(SourceInput::Command {
            op: OpId(1),
            command: SourceCommand::Standalone(GENERATION),
        });
        self.input(SourceInput::Command {
            op: OpId(1),
            command: SourceCommand::Admit { full: false },
        });
    }

    pub(super) fn wait_for_checkpoint(&mut self) {
        while let Some(closed) = self.files.take_closed(&self.state.machine) {
            self.input(closed);
        }
        self.now += CHECKPOINT_PERIOD;
        self.handle_timeout(self.now);
    }

    /// Returns whether the kernel would send this call while earlier calls are blocked. Writes come
    /// from the page cache at any time. Other calls are sent one at a time, and no call overtakes a
    /// rename.
    fn may_call(&self, step: &FileStep) -> bool {
        let writes = |step: &FileStep| matches!(step, FileStep::On(PathAction::Write(_), _));
        let renames = |step: &FileStep| {
            matches!(step, FileStep::Between(PairAction::Rename | PairAction::Exchange, ..))
        };
        self.calls.values().all(|(held, ..)| writes(held) || writes(step) && !renames(held))
    }

    /// Submits an application call. Returns `false` if the call is not possible now.
    pub(super) fn call(&mut self, step: &FileStep) -> bool {
        let Some(call) = self.may_call(step).then(|| self.application.prepare(step)).flatten()
        else {
            return false;
        };
        let (machine, kind) = (&self.state.machine, SourceRequestKind::Change);
        let change = self.files.request(machine, &mut self.application, call.operation(), kind);
        self.last_ticket += 1;
        let ticket = RequestTicket(self.last_ticket);
        self.calls.insert(ticket, (step.clone(), call, change.dirty_regions));
        self.input(SourceInput::Submit { ticket, change });
        true
    }

    fn send_with(&mut self, message: ToTarget, payload: Vec<u8>) {
        // Keep only the application's changes for retransmission, because resync steps are never
        // retransmitted.
        if let (ToTarget::Element { seq, .. }, true) = (&message, self.state.machine.ships()) {
            self.kept.push_back((*seq, (message.clone(), payload.clone())));
        }
        self.messages.extend(self.protocol.map(|_| (message, payload)));
    }

    fn end_round(&mut self) {
        (self.round, self.resync, self.answer) = (self.round + 1, None, None);
        self.due.clear();
        self.files.history.discard();
    }

    pub(super) fn take_messages(&mut self, messages: Vec<ToSource>) {
        for message in messages {
            if let ToSource::Hello(hello) = &message {
                self.protocol = Some(hello.protocol);
            }
            if self.protocol.is_some() {
                self.receive(message);
            }
        }
    }

    /// Returns the next items to copy, and the `ResyncSource` that copies them.
    pub(super) fn next_batch(&mut self) -> Option<(ResyncSource, CopyBatch)> {
        let (items, commands): (Vec<_>, Vec<_>) = self.due.drain(..).unzip();
        items.first()?;
        let hints = if self.resync.is_none() { self.files.dirty.hints() } else { Vec::new() };
        let protocol = self.protocol?;
        let new =
            || ResyncSource::new(self.files.places.clone(), self.files.history.counter(), protocol);
        Some((self.resync.take().unwrap_or_else(new), CopyBatch { items, commands, hints }))
    }

    pub(super) fn ship_step(&mut self, item: DirtyRegionId, step: &ResyncStep, payload: Vec<u8>) {
        let bytes = payload.len() as u32;
        self.step = (step.encode(), payload);
        self.input(SourceInput::Resync(ResyncInput::Step { item, bytes }));
    }

    pub(super) fn batch_ended(
        &mut self,
        source: ResyncSource,
        items: &[DirtyRegionId],
        copied: Result<CopyTally, CopyStop>,
    ) {
        self.resync = Some(source);
        if let Err(error) = copied {
            return self
                .input(SourceInput::Resync(ResyncInput::Failed { error: error.to_string() }));
        }
        for item in items.iter().copied() {
            let done = ResyncInput::Done { item, bytes_compared: 0, bytes_copied: 0 };
            self.feed(SourceInput::Resync(done));
        }
        self.run();
    }
}

impl SourceLink for Primary {
    fn listen(&mut self) -> Result<(), ReplicationError> {
        Ok(())
    }

    fn send(&mut self, message: &ToTarget) {
        self.send_with(message.clone(), Vec::new());
    }

    fn resend(&mut self, after: Seq) {
        let later = self.kept.iter().filter(|(seq, _)| *seq > after);
        self.messages.extend(later.map(|(_, frame)| frame.clone()));
    }

    fn release(&mut self, received: Seq) {
        while self.kept.pop_front_if(|(seq, _)| *seq <= received).is_some() {}
    }

    fn disconnect(&mut self) {
        self.protocol = None;
    }

    fn precopy(&mut self) -> Option<&mut dyn PrecopySender> {
        Some(self)
    }
}

impl PrecopySender for Primary {
    fn begin_pass(&mut self, pass: PrecopyPass, _: &str) {
        self.pass = Some(pass);
    }

    fn pass_report(&mut self) -> PassReport {
        self.pass_report.clone()
    }

    fn cancel_pass(&mut self) {
        self.pass = None;
    }
}

impl SourceDriver for Primary {
    fn state(&mut self) -> &mut SourceDriverState {
        &mut self.state
    }

    fn link(&mut self) -> &mut impl SourceLink {
        self
    }

    fn now(&self) -> Instant {
        self.now
    }

    fn key_of(&self, dirty_region: DirtyRegionId) -> Option<ItemKey> {
        self.files.key_of(dirty_region)
    }

    fn dirty_regions_of_target(
        &mut self,
        items: &[ItemKey],
    ) -> Result<Vec<DirtyRegionId>, ReplicationError> {
        self.files.dirty_regions_of_target(items)
    }

    fn persist_dirty_regions(&mut self, batch: BatchId, dirty_regions: Vec<DirtyRegionId>) {
        let result = self.files.dirty.persist(&dirty_regions);
        self.feed(SourceInput::DirtyRegionsPersisted {
            batch,
            result: result.map_err(StoreFailure::of),
        });
    }

    fn clear_dirty_regions(&mut self, dirty_regions: Vec<DirtyRegionId>) {
        dirty_regions.iter().for_each(|dirty_region| self.files.history.forget(*dirty_region));
        self.files.dirty.clear_now(&dirty_regions);
    }

    fn apply(&mut self, ticket: RequestTicket) {
        let (_, call, dirty_regions) = self.calls.get_mut(&ticket).expect("it was submitted");
        let operation = call.operation();
        self.files.before_change(&self.state.machine, ticket, operation, &mut self.application);
        let done = self.application.apply(call);
        let failed = |error| of_failed_call(&call.changes, CallProgress::Failed, error);
        let outcome = match &done {
            Ok(_) => {
                self.application.clear_set_id(call);
                ApplyOutcome::Changed
            }
            Err(error) if error.kind() == ErrorKind::StorageFull => failed(CallError::NoRoom),
            Err(_) => failed(CallError::Rejected),
        };
        let (operation, modified) = (call.operation(), done.ok().flatten());
        let change =
            AppliedChange { ticket, dirty_regions: *dirty_regions, operation, outcome, modified };
        self.files.applied(&self.state.machine, change);
        self.report_applied(ticket, outcome);
    }

    fn flush(&mut self, _: RequestTicket) {
        unreachable!("scripts have no barriers");
    }

    fn ship(&mut self, ticket: RequestTicket, seq: Seq, sync: bool) {
        let (_, call, _) = &self.calls[&ticket];
        let encoded = self.files.encoder.encode(ticket, 0, &call.changes);
        let payload = encoded.payload.unwrap_or_else(|| call.payload.clone());
        if encoded.needs_resync {
            self.give_up_stream("it cannot be shipped".into());
        }
        let element = StreamElement::Change { change: encoded.changes, sync };
        self.send_with(ToTarget::Element { seq, element }, payload);
    }

    fn complete(&mut self, ticket: RequestTicket, _: RequestDisposition) {
        self.calls.remove(&ticket);
        if self.calls.is_empty() {
            self.application.close_unused().into_iter().for_each(|id| self.files.closed(id));
        }
    }

    fn sync_all(&mut self) {
        self.node.fs.sync_all();
        self.feed(SourceInput::Synced { ok: true });
    }

    fn enumerate(&mut self, _: bool) {
        let items = self.files.whole_copy();
        self.feed(SourceInput::Resync(ResyncInput::Items { items, last: true }));
    }

    fn copy_item(&mut self, item: DirtyRegionId) {
        self.due.push((
            item,
            self.files.copy_request(item).expect("a dirty region belongs to an item"),
        ));
    }

    fn ship_item(&mut self, seq: Seq) {
        let (body, payload) = std::mem::take(&mut self.step);
        let element = StreamElement::Item { item: ItemKey::default(), body };
        self.send_with(ToTarget::Element { seq, element }, payload);
    }

    fn step_answered(&mut self, _: &ItemKey, body: &[u8]) -> Result<(), ReplicationError> {
        self.answer = Some(StepAnswer::decode(body)?);
        self.files.dirty.void_hints();
        Ok(())
    }

    fn progress(&self, counted: ResyncProgress) -> ResyncProgress {
        counted
    }

    fn discard(&mut self) {
        self.files.encoder.discard();
        self.end_round();
    }

    fn forget_target(&mut self) {
        self.files.forget_target(&self.state.machine);
    }

    fn caught_up(&mut self) {
        self.files.dirty.void_hints();
        self.end_round();
    }

    fn verified(&mut self, _: &[u8]) -> Result<(), ReplicationError> {
        Ok(())
    }
}
