//! The primary: carries out the actions of the source's machine at once.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::VolumeNews,
    generation::{Generation, Origin},
    ids::{ModuleId, NodeId, OpId},
    machine::{Machine as _, Out},
    replication::{
        intent::{Intent, MarkId, MarkSet},
        item::{MarkedItem, ResyncStep, StepAnswer},
        source::{
            ApplyOutcome, PeerInput, ReplicationSource, RequestTicket, ResyncInput, SourceAction,
            SourceConfig, SourceInput, SourceMode, SourceOrder, SourceRequest, SourceRequestKind,
        },
        stream::{ItemKey, StreamElement, StreamHello, ToSource, ToTarget},
    },
    rng::Rng,
    time::Instant,
};
use havre_replication::files::{
    directories::ReplicatedDirectories,
    dirty_set::DirtySet,
    encoder::ChangeEncoder,
    history::{CopyOrder, MarkedChanges},
    links::LinkIndex,
    resync::{CopyStop, CopyTally, ResyncSource},
    selection::{DirtySelection, SelectionContext},
};

use super::node::{FileNode, GEOMETRY};
use crate::files::{
    application::{PreparedCall, SimulatedApplication},
    script::{FileStep, PairAction, PathAction},
};

const GENERATION: Generation =
    Generation { number: 1, creator: NodeId(0), nonce: 1, origin: Origin::Forced };
const CHECKPOINT_PERIOD: Duration = Duration::from_micros(10);
const CONFIG: SourceConfig = SourceConfig {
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

/// Items that are copied in one go.
pub(super) struct CopyBatch {
    pub(super) items: Vec<MarkId>,
    pub(super) orders: Vec<CopyOrder>,
    pub(super) hints: Vec<ResyncStep>,
}

pub(super) struct Primary {
    pub(super) node: FileNode,
    machine: ReplicationSource,
    out: Out<SourceAction>,
    now: Instant,
    application: SimulatedApplication,
    places: ReplicatedDirectories,
    dirty: DirtySet,
    selection: DirtySelection,
    links: LinkIndex,
    encoder: ChangeEncoder,
    history: MarkedChanges,
    calls: BTreeMap<RequestTicket, (FileStep, PreparedCall, MarkSet)>,
    last_ticket: u32,
    /// The version of the stream, while the secondary is connected.
    protocol: Option<u16>,
    messages: VecDeque<(ToTarget, Vec<u8>)>,
    /// Grows whenever a resync ends or is given up.
    round: u64,
    resync: Option<ResyncSource>,
    due: Vec<(MarkId, CopyOrder)>,
    step: (Vec<u8>, Vec<u8>),
    answer: Option<StepAnswer>,
    last_loss: String,
}

impl Primary {
    pub(super) fn new(node: FileNode, round: u64) -> Self {
        let (dirty, places) = (node.dirty_set(), node.places());
        let intent = Intent::recovered(dirty.marks());
        Self {
            machine: ReplicationSource::new(CONFIG, GENERATION, intent, Rng::new(round)),
            out: Out::new(),
            now: Instant::from_millis(1),
            application: SimulatedApplication::new(
                node.fs.clone(),
                places.clone(),
                (round * 37) as u8,
            ),
            node,
            places,
            dirty,
            selection: DirtySelection::default(),
            links: LinkIndex::default(),
            encoder: ChangeEncoder::default(),
            history: MarkedChanges::new(GEOMETRY),
            calls: BTreeMap::new(),
            last_ticket: 0,
            protocol: None,
            messages: VecDeque::new(),
            round,
            resync: None,
            due: Vec::new(),
            step: Default::default(),
            answer: None,
            last_loss: String::new(),
        }
    }

    /// The next run of a daemon, here or on the other node.
    pub(super) fn successor(&self, node: FileNode) -> Self {
        Self::new(node, self.round + 1)
    }

    pub(super) const fn mode(&self) -> SourceMode {
        self.machine.mode()
    }

    pub(super) const fn is_alone(&self) -> bool {
        matches!(self.mode(), SourceMode::Solo | SourceMode::Orphaned)
    }

    pub(super) const fn round(&self) -> u64 {
        self.round
    }

    pub(super) fn last_loss(&self) -> &str {
        &self.last_loss
    }

    pub(super) fn next_message(&mut self) -> Option<(ToTarget, Vec<u8>)> {
        self.messages.pop_front()
    }

    pub(super) const fn take_answer(&mut self) -> Option<StepAnswer> {
        self.answer.take()
    }

    fn input(&mut self, input: SourceInput) {
        self.machine.handle(self.now, input, &mut self.out);
    }

    fn handle(&mut self, input: SourceInput) {
        self.input(input);
        self.run();
    }

    fn run(&mut self) {
        while !self.out.is_empty() {
            let actions: Vec<_> = self.out.drain().collect();
            actions.into_iter().for_each(|action| self.act(action));
        }
    }

    pub(super) fn mark_everything(&mut self) {
        self.handle(SourceInput::Marked { marks: vec![MarkId::EVERYTHING], reason: String::new() });
    }

    pub(super) fn lose_secondary(&mut self, reason: &str) {
        self.handle(SourceInput::Peer(PeerInput::Gone { reason: reason.to_owned() }));
    }

    pub(super) fn go_on_alone(&mut self) {
        self.lose_secondary("the secondary has left");
        self.handle(SourceInput::Order { op: OpId(1), order: SourceOrder::Solo(GENERATION) });
    }

    pub(super) fn connect(&mut self, protocol: u16) {
        self.handle(SourceInput::Order { op: OpId(1), order: SourceOrder::Solo(GENERATION) });
        self.handle(SourceInput::Order { op: OpId(1), order: SourceOrder::Admit { full: false } });
        self.protocol = Some(protocol);
        let (module, signature) = (CONFIG.module, CONFIG.signature);
        let hello =
            StreamHello { protocol, module, signature, generation: GENERATION, resume: None };
        self.handle(SourceInput::Peer(PeerInput::Connected(hello)));
    }

    pub(super) fn wait_for_checkpoint(&mut self) {
        self.now += CHECKPOINT_PERIOD;
        self.machine.handle_timeout(self.now, &mut self.out);
        self.run();
    }

    /// Whether the kernel would send a call while earlier ones are held. Writes come from its
    /// cache at any time; other calls take turns, and nothing overtakes a rename.
    fn may_call(&self, step: &FileStep) -> bool {
        let writes = |step: &FileStep| matches!(step, FileStep::On(PathAction::Write(_), _));
        let renames = |step: &FileStep| {
            matches!(step, FileStep::Between(PairAction::Rename | PairAction::Exchange, ..))
        };
        self.calls.values().all(|(held, ..)| writes(held) || writes(step) && !renames(held))
    }

    /// Returns whether the call was possible.
    pub(super) fn call(&mut self, step: &FileStep) -> bool {
        let Some(call) = self.may_call(step).then(|| self.application.prepare(step)).flatten()
        else {
            return false;
        };
        let mut context = SelectionContext {
            alone: self.is_alone(),
            table: &mut self.dirty,
            places: &self.places,
            files: &mut self.application,
            links: &mut self.links,
            root: 0,
        };
        let marks = self.selection.marks(&mut context, call.operation());
        for mark in marks.as_slice() {
            if !self.machine.ships()
                && !self.machine.intent().has(*mark)
                && let Some(item) = self.dirty.item(*mark)
            {
                self.history.begin(*mark, item);
            }
        }
        self.last_ticket += 1;
        let ticket = RequestTicket(self.last_ticket);
        let change = SourceRequest { kind: SourceRequestKind::Change, bytes: 1, marks };
        self.calls.insert(ticket, (step.clone(), call, marks));
        self.handle(SourceInput::Submit { ticket, change });
        true
    }

    fn apply(&mut self, ticket: RequestTicket) {
        let ((_, call, marks), ships) = (&self.calls[&ticket], self.machine.ships());
        if ships {
            self.encoder.before(
                ticket,
                call.operation(),
                &mut self.application,
                &mut self.links,
                &self.places,
            );
        }
        let done = self.application.apply(call);
        for mark in marks.as_slice() {
            match self.dirty.item(*mark).filter(|_| !ships) {
                Some(item) => self.history.applied(*mark, item, call.operation()),
                None => self.history.forget(*mark),
            }
        }
        match done {
            Ok(time) if ships => {
                time.into_iter().for_each(|(id, time)| self.encoder.after(ticket, 0, id, time));
                self.encoder.cross(ticket, &call.changes, &self.places);
            }
            _ => self.encoder.forget(ticket),
        }
        let applied = if done.is_ok() { ApplyOutcome::Changed } else { ApplyOutcome::Refused };
        self.input(SourceInput::Applied { ticket, applied });
    }

    fn send(&mut self, message: ToTarget, payload: Vec<u8>) {
        self.messages.extend(self.protocol.map(|_| (message, payload)));
    }

    fn tell_marks(&mut self, marks: &[MarkId], cleared: bool) {
        let items = marks.iter().filter_map(|mark| self.dirty.item(*mark));
        let messages = self.machine.marked_messages(items.map(|it| ItemKey(it.encode())), cleared);
        messages.into_iter().for_each(|message| self.send(message, Vec::new()));
    }

    fn end_round(&mut self) {
        (self.round, self.resync, self.answer) = (self.round + 1, None, None);
        self.due.clear();
        self.history.discard();
    }

    fn act(&mut self, action: SourceAction) {
        match action {
            SourceAction::PersistMarks { batch, marks } => {
                self.tell_marks(&marks, false);
                let result = self.dirty.persist(&marks);
                self.input(SourceInput::MarksPersisted { batch, result });
            }
            SourceAction::TellMarks { marks } => self.tell_marks(&marks, false),
            SourceAction::ClearMarks { marks } => {
                marks.iter().for_each(|mark| self.history.forget(*mark));
                self.tell_marks(&marks, true);
                self.dirty.clear_now(&marks);
            }
            SourceAction::Apply { ticket } => self.apply(ticket),
            SourceAction::Ship { ticket, seq, sync } => {
                let (_, call, _) = &self.calls[&ticket];
                let encoded = self.encoder.encode(ticket, 0, &call.changes);
                let payload = encoded.payload.unwrap_or_else(|| call.payload.clone());
                let element = StreamElement::Change { change: encoded.changes, sync };
                self.send(ToTarget::Element { seq, element }, payload);
                if encoded.needs_resync {
                    self.input(SourceInput::Peer(PeerInput::Gone {
                        reason: "it cannot be shipped".into(),
                    }));
                }
            }
            SourceAction::Complete { ticket, .. } => self.complete(ticket),
            SourceAction::SyncAll => {
                self.node.fs.sync_all();
                self.input(SourceInput::Synced { ok: true });
            }
            SourceAction::Send(message) => self.send(message, Vec::new()),
            SourceAction::ShipItem { seq, .. } => {
                let (body, payload) = std::mem::take(&mut self.step);
                let element = StreamElement::Item { item: ItemKey::default(), body };
                self.send(ToTarget::Element { seq, element }, payload);
            }
            SourceAction::Discard => {
                self.encoder.discard();
                self.end_round();
            }
            SourceAction::CopyItem { item: mark } => {
                let item = self.dirty.item(mark).cloned().expect("a mark stands for an item");
                self.due.push((mark, self.history.take(mark, item)));
            }
            SourceAction::Enumerate { .. } => self.enumerate(),
            SourceAction::Disconnect => self.protocol = None,
            SourceAction::News(VolumeNews::CaughtUp { .. }) => {
                self.dirty.void_hints();
                self.end_round();
            }
            SourceAction::News(VolumeNews::PeerLost { reason }) => self.last_loss = reason,
            SourceAction::News(_)
            | SourceAction::Finished { .. }
            | SourceAction::Flush { .. }
            | SourceAction::Resend { .. } => {}
        }
    }

    fn complete(&mut self, ticket: RequestTicket) {
        self.calls.remove(&ticket);
        if self.calls.is_empty() {
            for id in self.application.close_unused() {
                self.selection.closed(id);
                self.encoder.closed(id);
            }
        }
    }

    fn enumerate(&mut self) {
        let whole = self.places.tops().flat_map(|directory| {
            [MarkedItem::Attributes { at: directory.clone() }, MarkedItem::Tree { directory }]
        });
        let items: Vec<MarkId> = whole.map(|item| self.dirty.id(item)).collect();
        items.iter().for_each(|item| self.history.doubt(*item));
        self.input(SourceInput::Resync(ResyncInput::Items { items, last: true }));
    }

    pub(super) fn receive(&mut self, message: ToSource) {
        let input = match message {
            _ if self.protocol.is_none() => return,
            ToSource::Marks { items, everything, last } => {
                let items = items.iter().map(|item| MarkedItem::decode(&item.0).expect("an item"));
                let mut marks: Vec<MarkId> = items.map(|item| self.dirty.id(item)).collect();
                marks.extend(everything.then_some(MarkId::EVERYTHING));
                marks.iter().for_each(|mark| self.history.forget(*mark));
                PeerInput::Marks { marks, last }
            }
            ToSource::Ack { received, durable } => PeerInput::Ack { received, durable },
            ToSource::Answer { body, .. } => {
                self.dirty.void_hints();
                self.answer = StepAnswer::decode(&body).ok();
                return;
            }
            ToSource::Failed { reason } => PeerInput::Gone { reason },
            ToSource::Hello(_) | ToSource::SizesWanted | ToSource::Verified(_) => return,
        };
        self.handle(SourceInput::Peer(input));
    }

    /// What the machine has ordered to be copied, and who copies it.
    pub(super) fn next_batch(&mut self) -> Option<(ResyncSource, CopyBatch)> {
        let (items, orders): (Vec<_>, Vec<_>) = self.due.drain(..).unzip();
        items.first()?;
        let hints = if self.resync.is_none() { self.dirty.hints() } else { Vec::new() };
        let protocol = self.protocol?;
        let new = || ResyncSource::new(self.places.clone(), self.history.counter(), protocol);
        Some((self.resync.take().unwrap_or_else(new), CopyBatch { items, orders, hints }))
    }

    pub(super) fn ship_step(&mut self, item: MarkId, step: &ResyncStep, payload: Vec<u8>) {
        let bytes = payload.len() as u32;
        self.step = (step.encode(), payload);
        self.handle(SourceInput::Resync(ResyncInput::Step { item, bytes }));
    }

    pub(super) fn batch_ended(
        &mut self,
        source: ResyncSource,
        items: &[MarkId],
        copied: Result<CopyTally, CopyStop>,
    ) {
        self.resync = Some(source);
        if let Err(error) = copied {
            return self
                .handle(SourceInput::Resync(ResyncInput::Failed { error: error.to_string() }));
        }
        for item in items.iter().copied() {
            let done = ResyncInput::Done { item, bytes_compared: 0, bytes_copied: 0 };
            self.input(SourceInput::Resync(done));
        }
        self.run();
    }
}
