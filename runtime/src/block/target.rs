//! A block volume that is target: carries out the orders of `havre_core::replication::target`.
//!
//! An element is taken off the stream, and acknowledged, only when there is a buffer for it.

use std::{collections::VecDeque, path::PathBuf, sync::Arc};

use anyhow::Result;
use havre_core::{
    effect::VolumeNews,
    generation::Generation,
    ids::{OpId, Seq},
    machine::{Machine as _, Out},
    replication::{
        intent::MarkId,
        stream::{ItemKey, MARKS_PER_MESSAGE_MAX, StreamElement, ToSource, ToTarget, split_frame},
        target::{
            ElementKind, ReplicationTarget, TargetAction, TargetConfig, TargetInput, TargetOrder,
        },
    },
    time::Instant,
};
use rustix::event::PollFd;

use super::{
    BlockBuffer, BlockSettings, REQUESTS_MAX, TRANSFER_BYTES_MAX,
    disks::ModuleDisks,
    frame::{BlockStep, DIGEST_BYTES, DIGESTS_BYTES, key_of, number_in},
    quarantine,
    queue::{DiskQueue, ImageJob},
    request::place_of,
    role::RoleReports,
    verification,
    waker::LoopWaker,
    work::{DiskWork, failure_in_words, surveyed},
};
use crate::{
    verification::{ExactQuestion, TargetVerification},
    volume::dialer::{ANSWER_LIMIT, FromSource, SourceConnection},
};

/// Elements that may have ended behind one that has not.
const UNREPORTED_MAX: usize = 1024;

#[derive(Debug)]
enum TargetJob {
    Element { seq: Seq, disk: u8 },
    Verify { seq: Seq, question: ExactQuestion },
    Sync,
}

pub(super) struct BlockTarget {
    machine: ReplicationTarget,
    out: Out<TargetAction>,
    spare: Out<TargetAction>,
    now: Instant,
    peer: SourceConnection,
    buffers: Vec<BlockBuffer>,
    /// Elements in their order, each with its result once it has one.
    unreported: VecDeque<(Seq, Option<Result<(), String>>)>,
    verification: TargetVerification,
    queue: DiskQueue<TargetJob>,
    /// The state directory of the volume, until the first resync is complete.
    notes: Option<PathBuf>,
    pub(super) reports: RoleReports,
}

impl BlockTarget {
    pub(super) fn start(
        settings: &BlockSettings,
        generation: Generation,
        keep_aside: Option<Generation>,
        waker: &Arc<LoopWaker>,
    ) -> Result<Self> {
        let (module, signature, now) =
            (settings.module, settings.signature, (settings.system.clock)());
        let config = TargetConfig { module, signature, generation, answer_timeout: ANSWER_LIMIT };
        let disks = ModuleDisks::to_follow(settings, generation, keep_aside)?;
        let queue = DiskQueue::start(disks, waker)?;
        let setup = verification::setup(settings, Arc::clone(queue.disks()), waker);
        let verification = TargetVerification::new(setup);
        let news = verification::before_resync(settings, queue.disks());
        Ok(Self {
            machine: ReplicationTarget::new(config, now),
            out: Out::new(),
            spare: Out::new(),
            now,
            peer: SourceConnection::new(settings.link.clone()),
            buffers: (0..REQUESTS_MAX).map(|_| BlockBuffer::new(TRANSFER_BYTES_MAX)).collect(),
            unreported: VecDeque::with_capacity(UNREPORTED_MAX),
            verification,
            queue,
            notes: Some(settings.notes.clone()),
            reports: RoleReports { news, finished: Vec::new() },
        })
    }

    /// Makes the next resync compare everything.
    pub(super) fn compare_all(&self) -> std::io::Result<()> {
        self.queue.disks().mark(&[havre_core::replication::intent::MarkId::EVERYTHING])
    }

    pub(super) fn order(&mut self, now: Instant, op: OpId, order: TargetOrder) {
        self.now = now;
        self.input(TargetInput::Order { op, order });
    }

    /// Does what can be done now; says whether it did anything.
    pub(super) fn turn(&mut self, now: Instant) -> bool {
        self.now = now;
        self.machine.handle_timeout(now, &mut self.out);
        self.run();
        while let Some(answer) = self.verification.next_answer() {
            self.peer.send(&answer);
        }
        self.reports.news.extend(self.verification.news.take());
        let mut active = self.exchange().unwrap_or_else(|reason| {
            self.peer.drop_connection();
            self.input(TargetInput::Disconnected { reason });
            true
        });
        self.queue.dispatch(now);
        while let Some(job) = self.queue.take_done() {
            active = true;
            self.job_ended(job);
        }
        while let Some((seq, Some(result))) = self.unreported.pop_front_if(|(_, end)| end.is_some())
        {
            active = true;
            self.input(TargetInput::Applied { seq, result });
        }
        active
    }

    /// Without room, only the end of a job wakes the loop.
    pub(super) fn awaited(&self) -> impl Iterator<Item = PollFd<'_>> {
        self.peer.awaited().filter(|_| self.has_room())
    }

    pub(super) fn deadline(&self) -> Instant {
        let peer = self.peer.deadline().filter(|_| self.has_room());
        let all = [self.machine.deadline(), peer];
        all.into_iter().flatten().fold(self.queue.deadline(), Instant::min)
    }

    fn has_room(&self) -> bool {
        !self.buffers.is_empty() && self.unreported.len() < UNREPORTED_MAX
    }

    /// Takes and acknowledges what has arrived; says whether anything had.
    fn exchange(&mut self) -> Result<bool, String> {
        let mut active = self.take_frames()?;
        if self.has_room() {
            let arrived = self.peer.receive(self.now)?;
            if arrived == FromSource::Established {
                self.input(TargetInput::Connected);
            }
            active |= self.take_frames()? || arrived != FromSource::Nothing;
        }
        self.input(TargetInput::BatchEnd);
        self.peer.flush().map(|()| active)
    }

    fn take_frames(&mut self) -> Result<bool, String> {
        let mut any = false;
        while self.has_room()
            && let Some(connection) = &mut self.peer.connection
            && let Some((message, payload, used)) =
                split_frame::<ToTarget>(connection.input()).map_err(|error| error.to_string())?
        {
            any = true;
            let buffer = self.buffers.last_mut().expect("there is room");
            let work = unpack(payload, buffer);
            connection.consume(used);
            match message {
                ToTarget::Element { seq, element: StreamElement::Verify(body) } => {
                    self.take_verification(seq, &body)?;
                }
                ToTarget::Element { seq, element } => {
                    self.take_element(seq, (&element).into(), work)?
                }
                other => self.input(TargetInput::Message(other)),
            }
        }
        Ok(any)
    }

    fn take_verification(&mut self, seq: Seq, body: &[u8]) -> Result<(), String> {
        let before = self.unreported.len();
        self.input(TargetInput::Received { seq, kind: ElementKind::Work { sync: false } });
        // Without an entry it was received already, or is out of turn.
        let Some((_, result)) = self.unreported.get_mut(before) else { return Ok(()) };
        *result = Some(Ok(()));
        if let Some(question) = self.verification.take(body)? {
            *result = None;
            let work = verification::hold(&question.item);
            self.queue.push(
                Some(TargetJob::Verify { seq, question }),
                work,
                BlockBuffer::default(),
            );
        }
        Ok(())
    }

    /// The bytes of `work` are in the last buffer.
    fn take_element(
        &mut self,
        seq: Seq,
        kind: ElementKind,
        work: Option<(u8, DiskWork)>,
    ) -> Result<(), String> {
        let work = work.filter(|(disk, _)| usize::from(*disk) < self.queue.disks().images().len());
        if matches!(kind, ElementKind::Work { .. }) != work.is_some() {
            return Err("the primary sends something else than blocks of these disks".into());
        }
        let before = self.unreported.len();
        self.input(TargetInput::Received { seq, kind });
        match (self.unreported.get_mut(before), work) {
            // Received already, or out of turn.
            (None, _) => {}
            (Some((_, result)), None) => *result = Some(Ok(())),
            (Some(_), Some((disk, work))) => {
                let buffer = self.buffers.pop().expect("there is room");
                self.queue.push(Some(TargetJob::Element { seq, disk }), work, buffer);
            }
        }
        Ok(())
    }

    fn job_ended(&mut self, ImageJob { purpose, work, buffer, result }: ImageJob<TargetJob>) {
        match purpose {
            Some(TargetJob::Element { seq, disk }) => {
                let mut answer = |mark, body: &[u8]| {
                    self.peer.send(&ToSource::Answer { item: key_of(mark), body: body.to_vec() });
                };
                match (work, &result) {
                    (DiskWork::Compare { region, .. }, Ok(())) => {
                        answer(region.mark(), &differing_pieces(&buffer).to_le_bytes());
                    }
                    (DiskWork::Survey { .. }, Ok(())) => {
                        answer(MarkId::EVERYTHING, surveyed(&buffer));
                    }
                    _ => {}
                }
                self.buffers.push(buffer);
                let image = self.queue.disks().image(disk);
                let index = self.unreported.partition_point(|(other, _)| *other < seq);
                self.unreported[index].1 = Some(result.map_err(|e| failure_in_words(image, &e)));
            }
            // No write of that block begins before the queue's next dispatch.
            Some(TargetJob::Verify { seq, question }) => {
                self.peer.send(&self.verification.answer_now(question));
                let index = self.unreported.partition_point(|(other, _)| *other < seq);
                self.unreported[index].1 = Some(Ok(()));
            }
            Some(TargetJob::Sync) => self.input(TargetInput::Synced { ok: result.is_ok() }),
            None => {
                if let Err(error) = result {
                    self.input(TargetInput::Spoiled { error: error.to_string() });
                }
            }
        }
    }

    fn input(&mut self, input: TargetInput) {
        self.machine.handle(self.now, input, &mut self.out);
        self.run();
    }

    fn run(&mut self) {
        while !self.out.is_empty() {
            let mut actions = std::mem::replace(&mut self.out, std::mem::take(&mut self.spare));
            actions.drain().for_each(|action| self.act(action));
            self.spare = actions;
        }
    }

    fn act(&mut self, action: TargetAction) {
        match action {
            TargetAction::Connect => {
                if let Err(reason) = self.peer.connect(self.now) {
                    self.machine.handle(
                        self.now,
                        TargetInput::Disconnected { reason },
                        &mut self.out,
                    );
                }
            }
            TargetAction::Disconnect => self.peer.disconnect(self.now),
            TargetAction::Send(message) => self.peer.send(&message),
            TargetAction::SendMarks => self.send_marks(),
            TargetAction::ForgetMarks => {
                let work = DiskWork::Unmark(self.queue.disks().hand_over_marks());
                self.queue.push(None, work, BlockBuffer::default());
            }
            TargetAction::Mark(items) => {
                let work = DiskWork::MarkFirst(self.marks_of(&items));
                self.queue.push(None, work, BlockBuffer::default());
            }
            TargetAction::Unmark(items) => {
                let work = DiskWork::Unmark(self.marks_of(&items));
                self.queue.push(None, work, BlockBuffer::default());
            }
            TargetAction::Apply { seq } => self.unreported.push_back((seq, None)),
            TargetAction::SyncAll => {
                self.queue.push(Some(TargetJob::Sync), DiskWork::FlushAll, BlockBuffer::default());
            }
            TargetAction::News(news) => {
                if let Some(notes) =
                    self.notes.take_if(|_| matches!(news, VolumeNews::CaughtUp { .. }))
                {
                    quarantine::end_duty(&notes);
                }
                self.reports.news.push(news);
            }
            TargetAction::Finished { op, outcome } => self.reports.finished.push((op, outcome)),
        }
    }

    /// Leaves out regions beyond this copy's end. A larger disk begins with a new resync.
    fn marks_of(&self, items: &[ItemKey]) -> Vec<MarkId> {
        let marks = items.iter().filter_map(|item| number_in(&item.0)).map(MarkId);
        let is_here = |(disk, region)| region < self.queue.disks().regions(disk);
        marks.filter(|mark| is_here(place_of(*mark))).collect()
    }

    fn send_marks(&mut self) {
        let marks = self.queue.disks().marks();
        let everything = marks.contains(&MarkId::EVERYTHING);
        for some in marks.chunks(MARKS_PER_MESSAGE_MAX).filter(|_| !everything) {
            let items = some.iter().copied().map(key_of).collect();
            self.peer.send(&ToSource::Marks { items, everything, last: false });
        }
        self.peer.send(&ToSource::Marks { items: Vec::new(), everything, last: true });
    }
}

/// Copies an element's data into `buffer`: the source's digests behind the place for this copy's.
fn unpack(payload: &[u8], buffer: &mut [u8]) -> Option<(u8, DiskWork)> {
    let (step, extent, data) = BlockStep::decode(payload)?;
    let (at, work) = match step {
        BlockStep::Write => (0, DiskWork::Write(extent)),
        BlockStep::Zero => (0, DiskWork::Zero(extent)),
        BlockStep::Compare(shape) => (DIGESTS_BYTES, DiskWork::Compare { region: extent, shape }),
        BlockStep::Survey(shape) => (0, DiskWork::Survey { region: extent, shape: Some(shape) }),
    };
    buffer[at..at + data.len()].copy_from_slice(data);
    Some((extent.disk, work))
}

fn differing_pieces(buffer: &[u8]) -> u64 {
    let (own, others) = buffer.split_at(DIGESTS_BYTES);
    let pairs = own.chunks(DIGEST_BYTES).zip(others.chunks(DIGEST_BYTES)).enumerate();
    pairs.fold(0, |set, (piece, (own, other))| set | u64::from(own != other) << piece)
}
