//! Carries out the actions of the source's state machine in the core.

use std::collections::{BTreeMap, VecDeque};

use havre_core::{
    ids::{OpId, Seq},
    machine::{Machine, Out},
    replication::{
        intent::{BatchId, MarkId, MarkSet},
        source::{
            ApplyOutcome, PeerInput, ReplicationSource, RequestTicket, RequestVerdict, ResyncInput,
            SourceAction, SourceInput, SourceOrder, SourceRequest, SourceRequestKind,
        },
        stream::{ToSource, ToTarget},
    },
    rng::mix,
    time::Instant,
};

use super::{
    ApplicationCall, CallAnswer, CallId, VolumeAction, VolumeContext, VolumeFrame, frame,
    frame::RegionMessage,
};
use crate::disk::{Block, DiskDone, DiskError, DiskOp};

/// Why the source side ordered a disk operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SourceDiskJob {
    /// The write of a change.
    Apply(RequestTicket),
    /// The flush of a barrier.
    Flush(RequestTicket),
    /// One of the writes of a batch of marks.
    Mark(BatchId),
    /// The flush after them.
    MarkFlush(BatchId),
    /// [`SourceAction::SyncAll`].
    Sync,
    /// Reading a block of a region that is being copied, at this position.
    Read { copy: u64, place: u64 },
}

/// The copy of one region.
#[derive(Debug, Clone)]
struct RegionCopy {
    item: MarkId,
    comparing: bool,
    reads: usize,
    blocks: BTreeMap<u64, Block>,
}

#[derive(Debug, Clone, Copy)]
struct OpenCall {
    id: CallId,
    call: ApplicationCall,
    failed: bool,
}

/// The source's state machine, and what it has under way.
#[derive(Clone)]
pub(super) struct SimulatedSource {
    pub(super) machine: ReplicationSource,
    out: Out<SourceAction>,
    calls: Vec<Option<OpenCall>>,
    free: Vec<u32>,
    batch_writes: usize,
    batch_error: Option<DiskError>,
    copies: BTreeMap<u64, RegionCopy>,
    last_copy: u64,
    /// The step for which the machine is being asked for a sequence number.
    step: Option<RegionMessage>,
    listed: u64,
    /// Frames that a resumed stream may need again.
    kept: VecDeque<(Seq, VolumeFrame)>,
    connected: bool,
}

impl SimulatedSource {
    pub(super) fn new(machine: ReplicationSource) -> Self {
        Self {
            machine,
            out: Out::new(),
            calls: Vec::new(),
            free: Vec::new(),
            batch_writes: 0,
            batch_error: None,
            copies: BTreeMap::new(),
            last_copy: 0,
            step: None,
            listed: 0,
            kept: VecDeque::new(),
            connected: false,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.machine.deadline()
    }

    pub(super) fn timeout(&mut self, cx: &mut VolumeContext<'_>) {
        self.machine.handle_timeout(cx.now, &mut self.out);
        self.perform(cx);
    }

    fn input(&mut self, input: SourceInput, cx: &mut VolumeContext<'_>) {
        self.machine.handle(cx.now, input, &mut self.out);
        self.perform(cx);
    }

    pub(super) fn order(&mut self, op: OpId, order: SourceOrder, cx: &mut VolumeContext<'_>) {
        self.input(SourceInput::Order { op, order }, cx);
    }

    pub(super) fn gone(&mut self, reason: String, cx: &mut VolumeContext<'_>) {
        self.connected = false;
        self.input(SourceInput::Peer(PeerInput::Gone { reason }), cx);
    }

    pub(super) fn call(&mut self, id: CallId, call: ApplicationCall, cx: &mut VolumeContext<'_>) {
        let ticket = RequestTicket(self.free.pop().unwrap_or(self.calls.len() as u32));
        if ticket.0 as usize == self.calls.len() {
            self.calls.push(None);
        }
        self.calls[ticket.0 as usize] = Some(OpenCall { id, call, failed: false });
        let change = match call {
            ApplicationCall::Write { block, sync, .. } => SourceRequest {
                kind: if sync {
                    SourceRequestKind::ChangeAndBarrier
                } else {
                    SourceRequestKind::Change
                },
                bytes: 4_096,
                marks: MarkSet::one(cx.config.region_of(block)),
            },
            ApplicationCall::Barrier | ApplicationCall::Read { .. } => SourceRequest {
                kind: SourceRequestKind::Barrier,
                bytes: 0,
                marks: MarkSet::default(),
            },
        };
        self.input(SourceInput::Submit { ticket, change }, cx);
    }

    pub(super) fn frame(&mut self, frame: VolumeFrame, cx: &mut VolumeContext<'_>) {
        let VolumeFrame::ToSource(message) = frame else { return };
        let input = match message {
            ToSource::Hello(hello) => {
                self.connected = true;
                PeerInput::Connected(hello)
            }
            _ if !self.connected => return,
            ToSource::Marks { items, everything, last } => {
                let mut marks: Vec<MarkId> = items
                    .iter()
                    .filter_map(|item| frame::region(item, cx.config.regions))
                    .collect();
                if everything {
                    marks.push(MarkId::EVERYTHING);
                }
                PeerInput::Marks { marks, last }
            }
            ToSource::Ack { received, durable } => PeerInput::Ack { received, durable },
            ToSource::Answer { item, body } => {
                let item = frame::region(&item, cx.config.regions);
                return match (item, frame::places(&body)) {
                    (Some(item), Some(places)) => self.answered(item, &places, cx),
                    _ => self.gone("the other node's answer is malformed".into(), cx),
                };
            }
            // The simulated target never asks.
            ToSource::SizesWanted | ToSource::Verified(_) => return,
            ToSource::Failed { reason } => PeerInput::Gone { reason },
        };
        self.input(SourceInput::Peer(input), cx);
        let received = self.machine.received();
        while self.kept.front().is_some_and(|(seq, _)| *seq <= received) {
            self.kept.pop_front();
        }
    }

    pub(super) fn disk_done(
        &mut self,
        job: SourceDiskJob,
        done: DiskDone,
        cx: &mut VolumeContext<'_>,
    ) {
        let error = match &done {
            DiskDone::Failed(error) => Some(*error),
            _ => None,
        };
        match job {
            SourceDiskJob::Apply(ticket) => {
                let applied = match error {
                    None => ApplyOutcome::Changed,
                    Some(DiskError::Full) => ApplyOutcome::Refused,
                    Some(DiskError::Io) => ApplyOutcome::DiskFailed,
                };
                if let Some(open) = &mut self.calls[ticket.0 as usize] {
                    open.failed = error.is_some();
                }
                self.input(SourceInput::Applied { ticket, applied }, cx);
            }
            SourceDiskJob::Flush(ticket) => {
                self.input(SourceInput::Flushed { ticket, ok: error.is_none() }, cx);
            }
            SourceDiskJob::Sync => self.input(SourceInput::Synced { ok: error.is_none() }, cx),
            SourceDiskJob::Mark(batch) => {
                self.batch_error = self.batch_error.or(error);
                self.batch_writes -= 1;
                if self.batch_writes == 0 {
                    match self.batch_error.take() {
                        None => cx.source_disk(SourceDiskJob::MarkFlush(batch), DiskOp::Flush),
                        Some(error) => self.marks_persisted(batch, Some(error), cx),
                    }
                }
            }
            SourceDiskJob::MarkFlush(batch) => self.marks_persisted(batch, error, cx),
            SourceDiskJob::Read { copy, place } => self.read(copy, place, &done, cx),
        }
    }

    fn marks_persisted(
        &mut self,
        batch: BatchId,
        error: Option<DiskError>,
        cx: &mut VolumeContext<'_>,
    ) {
        let result = error.map_or(Ok(()), |error| Err(error.to_string()));
        self.input(SourceInput::MarksPersisted { batch, result }, cx);
    }

    fn perform(&mut self, cx: &mut VolumeContext<'_>) {
        let mut out = std::mem::take(&mut self.out);
        for action in out.drain() {
            self.perform_one(action, cx);
        }
        self.out = out;
    }

    fn perform_one(&mut self, action: SourceAction, cx: &mut VolumeContext<'_>) {
        match action {
            SourceAction::PersistMarks { batch, marks } => {
                self.tell_marks(&marks, false, cx);
                self.batch_writes = marks.len();
                for mark in marks {
                    cx.marks.insert(mark);
                    let place = cx.place(mark);
                    cx.source_disk(
                        SourceDiskJob::Mark(batch),
                        DiskOp::Write(place, Block::whole(1)),
                    );
                }
            }
            SourceAction::TellMarks { marks } => self.tell_marks(&marks, false, cx),
            SourceAction::ClearMarks { marks } => {
                self.tell_marks(&marks, true, cx);
                cx.clear_marks(marks);
            }
            SourceAction::Apply { ticket } => {
                if let Some((block, content)) = self.written(ticket) {
                    cx.source_disk(SourceDiskJob::Apply(ticket), DiskOp::Write(block, content));
                }
            }
            SourceAction::Flush { ticket } => {
                cx.source_disk(SourceDiskJob::Flush(ticket), DiskOp::Flush)
            }
            SourceAction::Ship { ticket, seq, sync } => {
                if let Some((block, content)) = self.written(ticket) {
                    self.ship(seq, frame::change(seq, sync, block, content), cx);
                }
            }
            SourceAction::Complete { ticket, verdict } => self.complete(ticket, verdict, cx),
            SourceAction::SyncAll => cx.source_disk(SourceDiskJob::Sync, DiskOp::Flush),
            SourceAction::Send(message) => match message {
                ToTarget::Element { seq, .. } => {
                    self.ship(seq, VolumeFrame::ToTarget(message, Vec::new()), cx);
                }
                _ => self.send(VolumeFrame::ToTarget(message, Vec::new()), cx),
            },
            SourceAction::ShipItem { item, seq } => {
                if let Some(step) = self.step.take() {
                    self.send(step.frame(seq, item), cx);
                }
            }
            SourceAction::Resend { after } => {
                for (_, frame) in self.kept.iter().filter(|(seq, _)| *seq > after) {
                    cx.out.push(VolumeAction::Send(frame.clone()));
                }
            }
            SourceAction::Discard => {
                self.kept.clear();
                self.copies.clear();
            }
            SourceAction::CopyItem { item } => self.copy(item, cx),
            SourceAction::Enumerate { restart } => self.list(restart, cx),
            SourceAction::Disconnect => {
                self.connected = false;
                cx.out.push(VolumeAction::Disconnect);
            }
            SourceAction::News(news) => cx.out.push(VolumeAction::News(news)),
            SourceAction::Finished { outcome, .. } => *cx.finished = Some(outcome),
        }
    }

    fn written(&self, ticket: RequestTicket) -> Option<(u64, Block)> {
        match self.calls[ticket.0 as usize].map(|open| open.call) {
            Some(ApplicationCall::Write { block, content, .. }) => Some((block, content)),
            _ => None,
        }
    }

    fn tell_marks(&self, marks: &[MarkId], cleared: bool, cx: &mut VolumeContext<'_>) {
        for message in self.machine.marked_messages(marks.iter().copied().map(frame::key), cleared)
        {
            self.send(VolumeFrame::ToTarget(message, Vec::new()), cx);
        }
    }

    fn ship(&mut self, seq: Seq, frame: VolumeFrame, cx: &mut VolumeContext<'_>) {
        self.kept.push_back((seq, frame.clone()));
        self.send(frame, cx);
    }

    fn send(&self, frame: VolumeFrame, cx: &mut VolumeContext<'_>) {
        if self.connected {
            cx.out.push(VolumeAction::Send(frame));
        }
    }

    fn complete(
        &mut self,
        ticket: RequestTicket,
        verdict: RequestVerdict,
        cx: &mut VolumeContext<'_>,
    ) {
        let Some(open) = self.calls[ticket.0 as usize].take() else { return };
        self.free.push(ticket.0);
        let answer = match verdict {
            RequestVerdict::AsApplied if !open.failed => CallAnswer::Done,
            RequestVerdict::AsApplied | RequestVerdict::LocalFailure => CallAnswer::Failed,
            RequestVerdict::Fenced => CallAnswer::Refused,
        };
        cx.out.push(VolumeAction::Answer { id: open.id, answer });
    }

    fn list(&mut self, restart: bool, cx: &mut VolumeContext<'_>) {
        const LIST_MAX: u64 = 16;
        if restart {
            self.listed = 0;
        }
        let end = (self.listed + LIST_MAX).min(cx.config.regions);
        let items = (self.listed..end).map(MarkId).collect();
        self.listed = end;
        let last = end == cx.config.regions;
        self.input(SourceInput::Resync(ResyncInput::Items { items, last }), cx);
    }

    fn copy(&mut self, item: MarkId, cx: &mut VolumeContext<'_>) {
        let places: Vec<u64> = (0..cx.config.region_blocks).collect();
        self.start_reads(item, true, &places, cx);
    }

    fn start_reads(
        &mut self,
        item: MarkId,
        comparing: bool,
        places: &[u64],
        cx: &mut VolumeContext<'_>,
    ) {
        self.last_copy += 1;
        let copy = self.last_copy;
        let blocks = BTreeMap::new();
        self.copies.insert(copy, RegionCopy { item, comparing, reads: places.len(), blocks });
        for place in places.iter().copied() {
            let block = item.0 * cx.config.region_blocks + place;
            cx.source_disk(SourceDiskJob::Read { copy, place }, DiskOp::Read(block));
        }
    }

    fn read(&mut self, id: u64, place: u64, done: &DiskDone, cx: &mut VolumeContext<'_>) {
        let Some(copy) = self.copies.get_mut(&id) else { return };
        let DiskDone::Block(content) = done else {
            self.copies.remove(&id);
            let error = "input/output error".into();
            self.input(SourceInput::Resync(ResyncInput::Failed { error }), cx);
            return;
        };
        copy.blocks.insert(place, *content);
        copy.reads -= 1;
        if copy.reads > 0 {
            return;
        }
        let RegionCopy { item, comparing, blocks, .. } = copy.clone();
        if comparing {
            let digests: Vec<u64> = blocks.values().map(digest).collect();
            self.send_step(item, RegionMessage::compare(&digests), 0, cx);
            return;
        }
        self.copies.remove(&id);
        let blocks: Vec<(u64, Block)> = blocks.into_iter().collect();
        let bytes = 4_096 * blocks.len() as u32;
        self.send_step(item, RegionMessage::copy(&blocks), bytes, cx);
        self.copied(item, u64::from(bytes), cx);
    }

    fn send_step(
        &mut self,
        item: MarkId,
        step: RegionMessage,
        bytes: u32,
        cx: &mut VolumeContext<'_>,
    ) {
        self.step = Some(step);
        self.input(SourceInput::Resync(ResyncInput::Step { item, bytes }), cx);
        self.step = None;
    }

    fn answered(&mut self, item: MarkId, places: &[u64], cx: &mut VolumeContext<'_>) {
        let compared = self.copies.iter().find(|(_, copy)| copy.item == item && copy.comparing);
        let Some(id) = compared.map(|(id, _)| *id) else { return };
        self.copies.remove(&id);
        if places.is_empty() {
            self.copied(item, 0, cx);
        } else {
            self.start_reads(item, false, places, cx);
        }
    }

    fn copied(&mut self, item: MarkId, bytes_copied: u64, cx: &mut VolumeContext<'_>) {
        let bytes_compared = cx.config.region_blocks * 4_096;
        let done = ResyncInput::Done { item, bytes_compared, bytes_copied };
        self.input(SourceInput::Resync(done), cx);
    }
}

impl VolumeContext<'_> {
    fn source_disk(&mut self, job: SourceDiskJob, op: DiskOp) {
        let life = self.life;
        self.disk(super::VolumeDiskJob::Source { life, job }, op);
    }
}

/// The digest by which blocks are compared.
pub(super) fn digest(block: &Block) -> u64 {
    block.0.iter().fold(0, |sum, sector| mix(sum ^ mix(*sector)).wrapping_add(1))
}
