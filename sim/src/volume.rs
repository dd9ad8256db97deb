//! A simulated data path: the replication machines of the core over a store of blocks.
//!
//! It does for numbered blocks what the Linux volume does for files: marks a region durably
//! before one of its blocks changes, ships writes to the peer's volume, compares and copies
//! regions. It is sans-IO like the core: inputs are requests of the control loop, calls of the
//! application, frames of the peer's volume and completions of the disk; outputs are
//! [`VolumeAction`]s. Both engines host it. After a crash or a power cut the host makes a new one
//! on what is left of the disk.
//!
//! Areas of the disk: the data from block 0, the mark log from [`MARK_LOG`], one block per region
//! (all zeros: not marked; anything else, torn or rotten included: marked).
//!
//! Contract with the host: frames arrive in order and whole; a new connection replaces the old
//! one, of which nothing arrives any more; every disk operation is completed once, unless the
//! volume is dropped; operations on one block do not overtake each other.

use std::collections::{BTreeSet, VecDeque};

use havre_core::{
    effect::{Outcome, VolumeRequest},
    generation::Generation,
    ids::{NodeId, OpId},
    machine::{Out, earliest},
    replication::{
        intent::{Intent, MarkId},
        source::{ReplicationSource, SourceConfig, SourceOrder},
        target::{ReplicationTarget, TargetConfig, TargetInput, TargetOrder},
    },
    rng::Rng,
    status::StorageTarget,
    time::Instant,
};

use crate::{
    disk::{Block, DiskArea, DiskDone, DiskError, DiskOp},
    pending::NumberedOperations,
};

mod frame;
mod label;
mod recovery;
mod source;
mod target;
#[cfg(test)]
mod tests;
mod vocabulary;

pub use frame::VolumeFrame;
use source::SimulatedSource;
use target::SimulatedTarget;
pub use vocabulary::*;

/// First block of the mark log.
pub const MARK_LOG: u64 = 1 << 32;

#[derive(Clone)]
enum VolumeSide {
    Idle,
    Source(Box<SimulatedSource>),
    Target(Box<SimulatedTarget>),
}

/// What a disk operation is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VolumeDiskJob {
    /// Reading the mark of a region at the start.
    Recover { region: u64 },
    /// Writing a mark again: after a failed flush, the system may hold its page clean without
    /// having written it.
    Rewrite,
    /// Making the marks that were read durable.
    RecoverFlush,
    /// Removing a mark from the log; nothing waits for it.
    Clear,
    /// Reading a label, or the note of one.
    Look { place: u64 },
    /// Writing a label, its note or the mark before it, or making that durable.
    Label { step: label::LabelStep, first: bool, flush: bool },
    /// A storage probe of the control loop.
    Probe { op: OpId, area: DiskArea },
    /// A read of the application.
    Read { call: CallId },
    /// For the source side; ignored if that role has ended since.
    Source { life: u64, job: source::SourceDiskJob },
    /// For the target side; ignored if that role has ended since.
    Target { life: u64, job: target::TargetDiskJob },
}

impl VolumeDiskJob {
    const fn is_flush(self) -> bool {
        matches!(
            self,
            Self::RecoverFlush
                | Self::Source {
                    job: source::SourceDiskJob::Flush(_)
                        | source::SourceDiskJob::Sync
                        | source::SourceDiskJob::MarkFlush(_),
                    ..
                }
                | Self::Target {
                    job: target::TargetDiskJob::Sync | target::TargetDiskJob::MarkFlush,
                    ..
                }
        )
    }
}

/// An order under way.
#[derive(Debug, Clone, PartialEq, Eq)]
struct RunningRequest {
    op: OpId,
    request: VolumeRequest,
}

#[derive(Clone)]
pub struct SimVolume {
    config: VolumeConfig,
    rng: Rng,
    role: VolumeSide,
    /// Counts roles, so that the disk's reports for an earlier role are ignored.
    life: u64,
    /// What the mark log holds or is about to hold; `None` before it was read.
    marks: Option<BTreeSet<MarkId>>,
    recovering: u64,
    /// How reading a label, or writing a mark again, has failed.
    recovery_failed: Option<DiskDone>,
    /// A mark could not be read or written: the log may hold less than was meant.
    log_unsure: bool,
    /// A flush failed since the machine started: what is cached may not be on the disk, and no
    /// later flush says so.
    distrusts_cache: bool,
    found: BTreeSet<MarkId>,
    jobs: NumberedOperations<VolumeDiskJob>,
    last_job: u64,
    running: Option<RunningRequest>,
    queue: VecDeque<RunningRequest>,
    labelled: label::LabelState,
}

/// What the source side and the target side use of their volume.
struct VolumeContext<'a> {
    now: Instant,
    config: &'a VolumeConfig,
    distrusts_cache: &'a mut bool,
    marks: &'a mut BTreeSet<MarkId>,
    jobs: &'a mut NumberedOperations<VolumeDiskJob>,
    last_job: &'a mut u64,
    life: u64,
    out: &'a mut Out<VolumeAction>,
    /// The outcome of the order that has just ended.
    finished: &'a mut Option<Outcome>,
}

impl VolumeContext<'_> {
    fn disk(&mut self, job: VolumeDiskJob, op: DiskOp) {
        *self.last_job += 1;
        let id = *self.last_job;
        self.jobs.insert(id, job);
        self.out.push(VolumeAction::Disk { id, op });
    }

    fn clear_marks(&mut self, marks: impl IntoIterator<Item = MarkId>) {
        for mark in marks {
            self.marks.remove(&mark);
            let place = self.place(mark);
            self.disk(VolumeDiskJob::Clear, DiskOp::Write(place, Block::default()));
        }
    }

    /// Where a mark is in the log: the mark of everything follows the last region's.
    fn place(&self, mark: MarkId) -> u64 {
        MARK_LOG + mark.0.min(self.config.regions)
    }
}

impl SimVolume {
    /// Makes a volume on whatever the disk holds. Nothing is read before `Prepare`.
    pub fn new(config: VolumeConfig, rng: Rng) -> Self {
        Self {
            config,
            rng,
            role: VolumeSide::Idle,
            life: 0,
            marks: None,
            recovering: 0,
            recovery_failed: None,
            log_unsure: false,
            distrusts_cache: false,
            found: BTreeSet::new(),
            jobs: NumberedOperations::default(),
            last_job: 0,
            running: None,
            queue: VecDeque::new(),
            labelled: label::LabelState::default(),
        }
    }

    /// Whether a flush failed since the machine started. Holds across restarts of the daemon.
    pub fn distrusts_cache(&self) -> bool {
        self.distrusts_cache
    }

    /// Takes over from an earlier run that a flush failed since the machine started.
    pub fn distrust_cache(&mut self) {
        self.distrusts_cache = true;
    }

    pub fn role(&self) -> VolumeRole {
        match &self.role {
            VolumeSide::Idle => VolumeRole::Idle,
            VolumeSide::Source(side) => VolumeRole::Source(side.machine.mode()),
            VolumeSide::Target(side) => VolumeRole::Target(side.machine.state()),
        }
    }

    pub fn handle(&mut self, now: Instant, input: VolumeInput, out: &mut Out<VolumeAction>) {
        match input {
            VolumeInput::Request { op, request } => self.request(now, op, request, out),
            VolumeInput::Call { id, call } => self.call(now, id, call, out),
            VolumeInput::Disk { id, done } => self.disk_done(now, id, done, out),
            VolumeInput::Connected => match &self.role {
                VolumeSide::Idle => out.push(VolumeAction::Disconnect),
                // A source waits for the target's `Hello`.
                VolumeSide::Source(_) => {}
                VolumeSide::Target(_) => self.target(now, out, |side, cx| {
                    side.input(TargetInput::Connected, cx);
                }),
            },
            VolumeInput::Frame(frame) => match &self.role {
                VolumeSide::Idle => out.push(VolumeAction::Disconnect),
                VolumeSide::Source(_) => self.source(now, out, |side, cx| side.frame(frame, cx)),
                VolumeSide::Target(_) => self.target(now, out, |side, cx| side.frame(frame, cx)),
            },
            VolumeInput::Disconnected { reason } => match &self.role {
                VolumeSide::Idle => {}
                VolumeSide::Source(_) => self.source(now, out, |side, cx| side.gone(reason, cx)),
                VolumeSide::Target(_) => self.target(now, out, |side, cx| {
                    side.input(TargetInput::Disconnected { reason }, cx);
                }),
            },
        }
    }

    /// Lets the volume act on the passing of time.
    pub fn handle_timeout(&mut self, now: Instant, out: &mut Out<VolumeAction>) {
        self.label_again(now, out);
        match &self.role {
            VolumeSide::Idle => {}
            VolumeSide::Source(_) => self.source(now, out, |side, cx| side.timeout(cx)),
            VolumeSide::Target(_) => self.target(now, out, |side, cx| side.timeout(cx)),
        }
    }

    /// When [`SimVolume::handle_timeout`] must be called next.
    pub fn deadline(&self) -> Option<Instant> {
        let role = match &self.role {
            VolumeSide::Idle => None,
            VolumeSide::Source(side) => side.deadline(),
            VolumeSide::Target(side) => side.deadline(),
        };
        earliest(role, self.label_due())
    }

    fn source(
        &mut self,
        now: Instant,
        out: &mut Out<VolumeAction>,
        act: impl FnOnce(&mut SimulatedSource, &mut VolumeContext<'_>),
    ) {
        self.in_role(now, out, |role, cx| {
            if let VolumeSide::Source(side) = role {
                act(side, cx);
            }
        });
    }

    fn target(
        &mut self,
        now: Instant,
        out: &mut Out<VolumeAction>,
        act: impl FnOnce(&mut SimulatedTarget, &mut VolumeContext<'_>),
    ) {
        self.in_role(now, out, |role, cx| {
            if let VolumeSide::Target(side) = role {
                act(side, cx);
            }
        });
    }

    /// Lets the source or target side act, and completes the order that it has carried out.
    fn in_role(
        &mut self,
        now: Instant,
        out: &mut Out<VolumeAction>,
        act: impl FnOnce(&mut VolumeSide, &mut VolumeContext<'_>),
    ) {
        let Some(marks) = &mut self.marks else { return };
        let mut finished = None;
        let mut cx = VolumeContext {
            now,
            config: &self.config,
            distrusts_cache: &mut self.distrusts_cache,
            marks,
            jobs: &mut self.jobs,
            last_job: &mut self.last_job,
            life: self.life,
            out,
            finished: &mut finished,
        };
        act(&mut self.role, &mut cx);
        if let Some(outcome) = finished {
            self.role_finished(now, outcome, out);
        }
    }

    fn request(
        &mut self,
        now: Instant,
        op: OpId,
        request: VolumeRequest,
        out: &mut Out<VolumeAction>,
    ) {
        if let VolumeRequest::Probe(probe) = request {
            let area = match (probe.target, &self.role) {
                (StorageTarget::DataDisk, _) => DiskArea::Data,
                (StorageTarget::StateDisk, _) => DiskArea::State,
                (StorageTarget::DataPath, VolumeSide::Source(side)) => {
                    let outcome = side.machine.probed(now);
                    return out.push(VolumeAction::Completed { op, outcome });
                }
                (StorageTarget::DataPath, _) => {
                    return out.push(VolumeAction::Completed { op, outcome: Outcome::Done });
                }
            };
            return self.disk(VolumeDiskJob::Probe { op, area }, DiskOp::Probe(area), out);
        }
        if request == VolumeRequest::Fence {
            // At once, whatever is under way.
            self.source(now, out, |side, cx| {
                side.order(OpId(0), SourceOrder::Fence, cx);
                *cx.finished = None;
            });
            out.push(VolumeAction::Completed { op, outcome: Outcome::Done });
            return;
        }
        self.queue.push_back(RunningRequest { op, request });
        self.run_queue(now, out);
    }

    fn run_queue(&mut self, now: Instant, out: &mut Out<VolumeAction>) {
        while self.running.is_none() {
            let Some(next) = self.queue.pop_front() else { return };
            let request = next.request.clone();
            self.running = Some(next);
            self.start(now, request, out);
        }
    }

    fn finish(&mut self, outcome: Outcome, out: &mut Out<VolumeAction>) {
        if let Some(RunningRequest { op, .. }) = self.running.take() {
            out.push(VolumeAction::Completed { op, outcome });
        }
    }

    fn start(&mut self, now: Instant, request: VolumeRequest, out: &mut Out<VolumeAction>) {
        if self.marks.is_none() {
            // Whatever is asked first, the marks are read first.
            return self.recover(out);
        }
        if self.labels_first(&request, out) {
            return;
        }
        let op = self.running.as_ref().map_or(OpId(0), |running| running.op);
        match (request, &self.role) {
            (VolumeRequest::Prepare, VolumeSide::Idle) => {
                let outcome = self.prepared();
                self.finish(outcome, out);
            }
            (VolumeRequest::Prepare, _) => self.finish(Outcome::Done, out),
            (VolumeRequest::Serve { generation, held }, VolumeSide::Source(_)) => {
                self.source(now, out, |side, cx| {
                    side.order(op, SourceOrder::Serve { generation, held }, cx);
                });
            }
            (VolumeRequest::Serve { generation, held }, VolumeSide::Idle) => {
                self.become_source(generation, held);
                self.finish(Outcome::Done, out);
            }
            (VolumeRequest::Serve { .. }, VolumeSide::Target(_)) => {
                self.target(now, out, |side, cx| side.order(op, TargetOrder::Serve, cx));
            }
            (VolumeRequest::Settle, VolumeSide::Target(_)) => {
                self.target(now, out, |side, cx| side.order(op, TargetOrder::Settle, cx));
            }
            (VolumeRequest::Settle, _) => self.finish(Outcome::Done, out),
            (VolumeRequest::Admit { full, .. }, VolumeSide::Source(_)) => {
                self.source(now, out, |side, cx| {
                    side.order(op, SourceOrder::Admit { full }, cx);
                });
            }
            (VolumeRequest::Solo { generation }, VolumeSide::Source(_)) => {
                self.source(now, out, |side, cx| {
                    side.order(op, SourceOrder::Solo(generation), cx);
                });
            }
            (VolumeRequest::Admit { .. } | VolumeRequest::Solo { .. }, _) => {
                self.finish(Outcome::Failed("this node does not serve".into()), out);
            }
            (VolumeRequest::Follow { source, generation, full, .. }, VolumeSide::Idle) => {
                self.mark_everything_if(full, out);
                self.become_target(now, source, generation);
                self.finish(Outcome::Done, out);
            }
            (VolumeRequest::Close { .. }, VolumeSide::Idle) => self.finish(Outcome::Done, out),
            (VolumeRequest::Follow { .. }, VolumeSide::Source(_)) => {
                self.source(now, out, |side, cx| {
                    side.order(op, SourceOrder::Close { clean: false }, cx);
                });
            }
            (VolumeRequest::Close { clean }, VolumeSide::Source(_)) => {
                self.source(now, out, |side, cx| {
                    side.order(op, SourceOrder::Close { clean }, cx);
                });
            }
            (VolumeRequest::Follow { .. } | VolumeRequest::Close { .. }, VolumeSide::Target(_)) => {
                self.target(now, out, |side, cx| side.order(op, TargetOrder::Close, cx));
            }
            (VolumeRequest::Fence | VolumeRequest::Probe(_), _) => unreachable!("it is not queued"),
        }
    }

    /// The source or target side has carried out an order.
    fn role_finished(&mut self, now: Instant, outcome: Outcome, out: &mut Out<VolumeAction>) {
        let Some(request) = self.running.as_ref().map(|running| running.request.clone()) else {
            return;
        };
        match (request, &self.role) {
            (VolumeRequest::Serve { generation, held }, VolumeSide::Target(_)) => {
                if outcome == Outcome::Done {
                    self.become_source(generation, held);
                }
                self.finish(outcome, out);
            }
            (VolumeRequest::Follow { source, generation, full, .. }, _) => {
                self.mark_everything_if(full, out);
                // After a failure too: following repairs this copy.
                self.become_target(now, source, generation);
                self.finish(Outcome::Done, out);
            }
            (VolumeRequest::Close { .. }, _) => {
                self.label_ended();
                self.life += 1;
                self.role = VolumeSide::Idle;
                if self.distrusts_cache || std::mem::take(&mut self.log_unsure) {
                    // The log must be read, and written, again.
                    self.marks = None;
                }
                self.finish(outcome, out);
            }
            (_, _) => self.finish(outcome, out),
        }
        self.run_queue(now, out);
    }

    fn become_source(&mut self, generation: Generation, held: bool) {
        self.life += 1;
        let config = &self.config;
        let bytes = config.region_blocks * 4_096;
        let source = SourceConfig {
            checkpoint_period: config.checkpoint_period,
            syncs_prove: !self.distrusts_cache,
            ..SourceConfig::new(config.module, config.signature, &config.rfs, bytes)
        };
        let marks = self.marks.iter().flatten().copied();
        let rng = self.rng.split(self.life);
        let mut machine = ReplicationSource::new(source, generation, Intent::recovered(marks), rng);
        machine.hold_barriers(held);
        self.role = VolumeSide::Source(Box::new(SimulatedSource::new(machine)));
    }

    /// Nothing waits for the mark: the control loop asks again until such a resync has ended.
    fn mark_everything_if(&mut self, full: bool, out: &mut Out<VolumeAction>) {
        if let Some(marks) = self.marks.as_mut().filter(|_| full) {
            marks.insert(MarkId::EVERYTHING);
            let write = DiskOp::Write(MARK_LOG + self.config.regions, Block::whole(1));
            self.disk(VolumeDiskJob::Clear, write, out);
        }
    }

    fn become_target(&mut self, now: Instant, peer: NodeId, generation: Generation) {
        self.life += 1;
        let config = TargetConfig {
            module: self.config.module,
            signature: self.config.signature,
            generation,
            answer_timeout: self.config.rfs.send_timeout,
        };
        self.role = VolumeSide::Target(Box::new(SimulatedTarget::new(
            ReplicationTarget::new(config, now),
            peer,
        )));
    }

    fn disk(&mut self, job: VolumeDiskJob, op: DiskOp, out: &mut Out<VolumeAction>) {
        self.last_job += 1;
        self.jobs.insert(self.last_job, job);
        out.push(VolumeAction::Disk { id: self.last_job, op });
    }

    fn disk_done(&mut self, now: Instant, id: u64, done: DiskDone, out: &mut Out<VolumeAction>) {
        let Some(job) = self.jobs.remove(id) else { return };
        if job.is_flush() && matches!(done, DiskDone::Failed(_)) {
            self.distrusts_cache = true;
        }
        if matches!(job, VolumeDiskJob::Source { job: source::SourceDiskJob::Mark(_), .. })
            && matches!(done, DiskDone::Failed(_))
        {
            self.log_unsure = true;
        }
        match job {
            VolumeDiskJob::Recover { region } => self.recovered(region, &done, out),
            VolumeDiskJob::Rewrite => self.rewritten(now, done, out),
            VolumeDiskJob::RecoverFlush => self.recovery_flushed(now, &done, out),
            VolumeDiskJob::Clear => {}
            VolumeDiskJob::Probe { op, area } => {
                let outcome = match done {
                    DiskDone::Failed(DiskError::Full) if area == DiskArea::Data => {
                        Outcome::Full("the data".to_owned())
                    }
                    DiskDone::Failed(error) => Outcome::Failed(error.to_string()),
                    _ => Outcome::Done,
                };
                out.push(VolumeAction::Completed { op, outcome });
            }
            VolumeDiskJob::Look { place } => {
                self.recovering -= 1;
                self.label_read(place, &done);
                if matches!(done, DiskDone::Failed(_)) {
                    self.recovery_failed = Some(done);
                }
                self.recovered_one(out);
            }
            VolumeDiskJob::Label { step, first, flush } => {
                self.label_written(now, (step, first, flush), &done, out);
            }
            VolumeDiskJob::Read { call } => {
                let answer = match done {
                    DiskDone::Block(content) => CallAnswer::Content(content),
                    _ => CallAnswer::Failed,
                };
                out.push(VolumeAction::Answer { id: call, answer });
            }
            VolumeDiskJob::Source { life, job } if life == self.life => {
                self.source(now, out, |side, cx| side.disk_done(job, done, cx));
            }
            VolumeDiskJob::Target { life, job } if life == self.life => {
                self.target(now, out, |side, cx| side.disk_done(job, done, cx));
            }
            VolumeDiskJob::Source { .. } | VolumeDiskJob::Target { .. } => {}
        }
    }

    fn call(
        &mut self,
        now: Instant,
        id: CallId,
        call: ApplicationCall,
        out: &mut Out<VolumeAction>,
    ) {
        let serves = matches!(self.role, VolumeSide::Source(_));
        match call {
            _ if !serves => {
                out.push(VolumeAction::Answer { id, answer: CallAnswer::Refused });
            }
            ApplicationCall::Read { block } => self.source(now, out, |_, cx| {
                cx.disk(VolumeDiskJob::Read { call: id }, DiskOp::Read(block));
            }),
            call => self.source(now, out, |side, cx| side.call(id, call, cx)),
        }
    }
}
