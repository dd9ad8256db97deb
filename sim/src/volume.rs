//! Runs the production data path of a block volume (a replicated virtual disk) on a simulated disk
//! and stream.
//!
//! Like the core, [`SimVolume`] performs no I/O. Its inputs are requests of the control loop, calls
//! of the application, frames from the peer, and completed disk operations. Its outputs are
//! [`VolumeAction`]s. Both engines use it. After a crash or a power cut, the engine creates a new
//! volume on what is left on the disk.
//!
//! The engine must guarantee the following:
//!
//! - Frames arrive complete and in order.
//! - A new connection replaces the old connection, and no more frames arrive from the old
//!   connection.
//! - Every disk operation completes exactly once, unless the volume is dropped.
//! - Operations on the same block complete in order.

use havre_core::{
    effect::{Outcome, StorageProbe, VolumeEvent, VolumeRequest},
    ids::OpId,
    machine::Out,
    replication::{
        intent::Intent,
        source::{ReplicationSource, SourceConfig},
        target::{ReplicationTarget, TargetConfig},
    },
    rng::Rng,
    status::StorageTarget,
    time::Instant,
};
use havre_replication::{
    blocks::{BlockDisks as _, BlockSource, BlockTarget, JobQueue},
    driver::{DataPathDriver, DataPathRole, DataPathRoles},
};

use crate::disk::DiskArea;

mod frame;
mod host;
mod image;
mod opening;
mod scripts;
#[cfg(test)]
mod tests;
mod vocabulary;

pub use frame::VolumeFrame;
use host::SimulatedHost;
pub use image::INTENT_LOG;
use image::{ImageReport, SimulatedImage};
pub use opening::EDITION_BITS;
pub use vocabulary::*;

type Roles = DataPathRoles<BlockSource<SimulatedHost>, BlockTarget<SimulatedHost>, OpId>;

#[derive(Clone)]
pub struct SimVolume {
    config: VolumeConfig,
    rng: Rng,
    now: Instant,
    roles: Roles,
    image: SimulatedImage,
    actions: Vec<VolumeAction>,
}

impl DataPathDriver for SimVolume {
    type Source = BlockSource<SimulatedHost>;
    type Target = BlockTarget<SimulatedHost>;
    type Asker = OpId;

    fn roles(&mut self) -> &mut Roles {
        &mut self.roles
    }

    fn change_role(&mut self, request: &VolumeRequest) -> Option<Outcome> {
        match std::mem::take(&mut self.roles.role) {
            DataPathRole::Idle => {}
            DataPathRole::Source(source) => self.end_role(source.host, &source.jobs),
            DataPathRole::Target(target) => self.end_role(target.host, &target.jobs),
        }
        self.image.open(request.clone());
        None
    }

    fn answer(&mut self, op: OpId, outcome: Outcome) {
        self.take_actions();
        self.actions.push(VolumeAction::Completed { op, outcome });
    }

    fn report(&mut self, event: VolumeEvent) {
        self.take_actions();
        self.actions.push(VolumeAction::Event(event));
    }
}

impl SimVolume {
    /// Creates a volume on the disk's current content. Nothing is read before the first request.
    pub fn new(config: VolumeConfig, mut rng: Rng) -> Self {
        let image = SimulatedImage::new(&config, rng.split(0));
        Self {
            config,
            rng,
            now: Instant::ZERO,
            roles: Roles::default(),
            image,
            actions: Vec::new(),
        }
    }

    /// Returns whether a flush has failed since boot, so that cached data may not be on the disk.
    /// The engine keeps this flag across restarts of the daemon.
    pub fn distrusts_cache(&self) -> bool {
        self.image.distrusts_cache
    }

    /// Records that a flush has failed since this boot, under an earlier daemon process.
    pub fn distrust_cache(&mut self) {
        self.image.distrusts_cache = true;
    }

    /// Returns whether the disk holds a different copy than this node expects. The answer is based
    /// on the label (the copy's identifier) that was last read from the disk.
    pub fn holds_foreign_data(&self) -> bool {
        self.image.identity().is_foreign()
    }

    /// Adopts the module's signature after a membership change.
    pub fn set_signature(&mut self, signature: u64) {
        self.config.signature = signature;
        self.host().into_iter().for_each(|host| host.new_signature = Some(signature));
    }

    pub fn role(&self) -> VolumeRole {
        match &self.roles.role {
            DataPathRole::Idle => VolumeRole::Idle,
            DataPathRole::Source(source) => VolumeRole::Source(source.machine().mode()),
            DataPathRole::Target(target) => VolumeRole::Target(target.machine().state()),
        }
    }

    pub fn handle(&mut self, now: Instant, input: VolumeInput, out: &mut Out<VolumeAction>) {
        self.set_time(now);
        match (input, &mut self.roles.role) {
            (VolumeInput::Request { op, request }, _) => self.request(op, request),
            (VolumeInput::Disk { id, done }, _) => self.image.disk_done(id, done),
            (input, DataPathRole::Source(source)) => host::to_source(source, input),
            (VolumeInput::Call { id, .. }, _) => {
                self.actions.push(VolumeAction::Answer { id, answer: CallAnswer::Refused });
            }
            // A real target does not listen, so another target cannot connect to it.
            (VolumeInput::Frame(VolumeFrame::ToSource(_)), DataPathRole::Target(target)) => {
                let reason = "cannot connect".into();
                target.host.arrived.push_back(VolumeInput::Disconnected { reason });
                self.actions.push(VolumeAction::Disconnect);
            }
            (input, DataPathRole::Target(target)) => target.host.arrived.push_back(input),
            (VolumeInput::Disconnected { .. }, DataPathRole::Idle) => {}
            (_, DataPathRole::Idle) => self.actions.push(VolumeAction::Disconnect),
        }
        self.handle_timeout(now, out);
    }

    /// Performs all work that is possible now.
    pub fn handle_timeout(&mut self, now: Instant, out: &mut Out<VolumeAction>) {
        self.set_time(now);
        loop {
            let report = self.image.next_report();
            let is_active = report.is_some();
            report.into_iter().for_each(|report| self.reported(report));
            let has_begun = self.turn();
            if !(self.advance() || is_active || has_begun) {
                break;
            }
        }
        self.take_actions();
        self.actions.drain(..).for_each(|action| out.push(action));
        self.image.take_operations(out);
    }

    /// Returns the time at which [`SimVolume::handle_timeout`] must be called next.
    pub fn deadline(&self) -> Option<Instant> {
        match &self.roles.role {
            DataPathRole::Idle => None,
            DataPathRole::Source(source) => source.deadline(),
            DataPathRole::Target(target) => target.deadline(),
        }
    }

    fn set_time(&mut self, now: Instant) {
        self.now = now;
        match &mut self.roles.role {
            DataPathRole::Idle => {}
            DataPathRole::Source(source) => source.now = now,
            DataPathRole::Target(target) => target.now = now,
        }
    }

    fn host(&mut self) -> Option<&mut SimulatedHost> {
        match &mut self.roles.role {
            DataPathRole::Idle => None,
            DataPathRole::Source(source) => Some(&mut source.host),
            DataPathRole::Target(target) => Some(&mut target.host),
        }
    }

    fn take_actions(&mut self) {
        let mut actions = std::mem::take(&mut self.actions);
        self.host().into_iter().for_each(|host| actions.append(&mut host.actions));
        self.actions = actions;
    }

    fn request(&mut self, op: OpId, request: VolumeRequest) {
        match request {
            VolumeRequest::Probe(StorageProbe { target: StorageTarget::DataDisk, .. }) => {
                self.image.probe(op, DiskArea::Data);
            }
            VolumeRequest::Probe(StorageProbe { target: StorageTarget::StateDisk, .. }) => {
                self.image.probe(op, DiskArea::State);
            }
            request => self.command(request, op),
        }
    }

    /// Advances the current role, and starts the disk jobs that are due. Returns whether any job
    /// was started.
    fn turn(&mut self) -> bool {
        let (host, jobs) = match &mut self.roles.role {
            DataPathRole::Idle => return false,
            DataPathRole::Source(source) => {
                host::turn_source(source);
                (&mut source.host, &mut source.jobs)
            }
            DataPathRole::Target(target) => {
                host::turn_target(target);
                (&mut target.host, &mut target.jobs)
            }
        };
        // After a failed flush, some data may exist only in the cache. A finished resync has
        // rewritten and flushed those data, so the cache can be trusted again.
        self.image.distrusts_cache &= !std::mem::take(&mut host.has_caught_up);
        let mut has_begun = false;
        while let Some(job) = jobs.begin_next(self.now) {
            has_begun = true;
            host.disk.note(&job.work);
            self.image.begin(job);
        }
        has_begun
    }

    fn reported(&mut self, report: ImageReport) {
        match (report, &mut self.roles.role) {
            (ImageReport::Job(job, result), DataPathRole::Source(source)) => {
                source.job_ended(job, result);
            }
            (ImageReport::Job(job, result), DataPathRole::Target(target)) => {
                target.job_ended(job, result);
            }
            (ImageReport::Job(..), DataPathRole::Idle) => {}
            (ImageReport::Probed(op, outcome), _) => self.answer(op, outcome),
            (ImageReport::Left(outcome), _) => self.role_changed(outcome),
            (ImageReport::Opened(request, disk), _) => {
                self.begin_role(&request, SimulatedHost::new(disk, &request));
                self.role_changed(Outcome::Done);
            }
        }
    }

    fn begin_role(&mut self, request: &VolumeRequest, host: SimulatedHost) {
        let VolumeConfig { module, signature, ref rfs, checkpoint_period, .. } = self.config;
        // As on a real server, the label is renewed twice per checkpoint period.
        let (jobs, now) = (JobQueue::new(checkpoint_period / 2), self.now);
        self.roles.role = match *request {
            VolumeRequest::Serve { generation, held } => {
                let bytes = host.disk.geometry().region_bytes;
                let config = SourceConfig {
                    checkpoint_period,
                    syncs_prove: !self.image.distrusts_cache,
                    ..SourceConfig::new(module, signature, rfs, bytes)
                };
                let (intent, rng) =
                    (Intent::recovered(host.disk.dirty_regions()), self.rng.next_u64());
                let mut machine = ReplicationSource::new(config, generation, intent, Rng::new(rng));
                machine.hold_barriers(held);
                DataPathRole::Source(Box::new(BlockSource::new(machine, host, jobs, now)))
            }
            VolumeRequest::Follow { generation, .. } => {
                let answer_timeout = rfs.send_timeout;
                let config = TargetConfig {
                    module,
                    signature,
                    generation,
                    answer_timeout,
                    contract: rfs.contract,
                };
                let machine = ReplicationTarget::new(config, now);
                DataPathRole::Target(Box::new(BlockTarget::new(machine, host, jobs, now)))
            }
            _ => DataPathRole::Idle,
        };
    }

    fn end_role(&mut self, host: SimulatedHost, jobs: &JobQueue) {
        self.actions.extend(host.end());
        let left = jobs.waiting().filter(|job| job.work.outlives_role());
        self.image.end_role(left.cloned().collect());
    }
}
