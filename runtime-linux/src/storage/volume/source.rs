//! The data path of the source, which is the node where the application writes. The logic is in
//! `havre_replication::files::source`. This file adds the mounts, sockets and threads.
//!
//! The application's requests are read in batches from each mount and submitted one by one to the
//! state machine. When the state machine allows it, the data path applies a request, ships it
//! (sends it to the target) and replies to the application. Dirty regions are logged synchronously
//! on this thread. File flushes and large writes run in `io_uring`. Helper threads sync whole file
//! systems and read the data for a resync.
//!
//! `source/shipping.rs` sends changes, `source/peer.rs` holds the connection to the target, and
//! `source/copying.rs` does the resync.

use std::{collections::HashMap, os::fd::BorrowedFd, path::PathBuf, sync::Arc};

use havre_core::{
    config::module::WriteMode,
    effect::VolumeEvent,
    generation::Generation,
    ids::OpId,
    machine::Machine as _,
    replication::{
        intent::{DirtyRegionId, DirtyRegionSet, Intent},
        item::REGION_BYTES,
        record::{FileTime, ReplicatedChange},
        source::{
            ReplicationSource, RequestDisposition, RequestTicket, SourceCommand, SourceConfig,
            SourceInput, SourceRequestKind, TICKETS_MAX,
        },
    },
    rng::Rng,
    time::Instant,
};
use havre_replication::{
    driver::{SourceDriver as _, SourceDriverState},
    files::{
        directories::ReplicatedDirectories, dirty_set::DirtySet, exclusions::ExcludedEntries,
        source::FileSource,
    },
    frozen::refresh::LiveData,
};
use havre_runtime::volume::{
    frozen::FrozenKeeper, helper::HelperThread, listener::TargetConnection, precopy::PrecopyThread,
    verification::SourceVerification,
};
use rustix::io::Errno;

use super::{
    direct::DirectWriter, frozen, mounting, offline_changes::BackgroundSearch,
    out_of_band_writers::ForeignWriters, settings::VolumeSettings, target::duty, trust::SyncTrust,
    uring::FlushRing, verification,
};
use crate::{
    daemon::clock,
    fuse::{AppliedOperation, FuseSession, MountOptions, Operation},
    process::waker::Waker,
    storage::volume::error::VolumeError,
};

mod applying;
mod closing;
mod copying;
mod cork;
mod driver;
mod flushing;
mod intake;
mod memory_mounts;
mod meter;
mod mounts;
mod out_of_band_writers;
mod peer;
mod shipping;
mod verifying;
mod yielding;

use applying::AdmittedOperation;
use copying::ItemCopying;
use cork::StreamCork;
use flushing::Flushing;
use intake::Intake;
use shipping::Shipping;

/// A request from the application that still awaits its reply.
#[expect(clippy::large_enum_variant, reason = "boxing would allocate for each request")]
enum PendingOperation {
    Waiting(u8, Operation, DirtyRegionSet),
    Flushing(u8, Operation),
    Done(u8, AppliedOperation),
}

/// What the helper threads report.
pub(super) enum SourceReport {
    Synced(bool),
    /// The mounts inside the directories may end now. Contains the warnings about them.
    MountsRescued(Vec<String>),
    /// The file system was synced for this barrier.
    Flushed(RequestTicket, std::io::Result<()>),
    WrittenBack,
}

/// A data path in the role of source.
pub(super) struct SourceDataPath {
    pub(super) state: SourceDriverState,
    pub(super) files: FileSource,
    /// The background scan for changes that were made while no data path ran. Until it ends,
    /// commands that let a target connect wait in `admissions`.
    offline_scan: Option<BackgroundSearch>,
    admissions: Vec<(OpId, SourceCommand)>,
    pub(super) out_of_band_writers: ForeignWriters,
    sessions: Vec<FuseSession>,
    directories: Vec<PathBuf>,
    /// When the application last wrote to a file in each directory.
    pub(super) last_writes: Vec<Option<FileTime>>,
    write: WriteMode,
    intake: Intake,
    pending: HashMap<RequestTicket, PendingOperation>,
    free: Vec<RequestTicket>,
    next_ticket: u32,
    /// The command to stop, which waits here until the kernel has written back its cache.
    closing: Option<(OpId, SourceCommand)>,
    write_back: closing::WriteBackStage,
    trust: SyncTrust,
    direct: DirectWriter<AdmittedOperation>,
    flushing: Flushing,
    syncer: HelperThread<SourceReport>,
    shipping: Shipping,
    peer: TargetConnection,
    precopy: PrecopyThread,
    cork: StreamCork,
    copying: ItemCopying,
    verification: SourceVerification,
    frozen: FrozenKeeper,
    /// When to apply the modification times that the FUSE sessions have deferred. `None` if nothing
    /// has happened since they were last applied.
    settle_at: Option<Instant>,
    store_check: mounts::StoreCheck,
    memory_mounts: memory_mounts::MemoryMounts,
    settings: VolumeSettings,
    /// The indices of the mounts that have disappeared.
    gone: Vec<usize>,
}

/// How often the deferred modification times are applied.
const SETTLE_PERIOD: std::time::Duration = std::time::Duration::from_secs(1);

impl SourceDataPath {
    /// Mounts over every directory. If this fails, nothing stays mounted.
    #[expect(clippy::result_large_err, reason = "the error returns the dirty set, once per mount")]
    pub(super) fn start(
        settings: &VolumeSettings,
        mut table: DirtySet,
        generation: Generation,
        watched_until: Option<FileTime>,
        waker: &Arc<Waker>,
    ) -> Result<Self, (DirtySet, VolumeError)> {
        let role = out_of_band_writers::watched_role(settings, &table);
        match DirectWriter::new(&settings.state_dir).and_then(|it| Ok((it, Self::mount(settings)?)))
        {
            Ok((direct, (sessions, places))) => {
                let rfs = &settings.rfs;
                let config = SourceConfig {
                    syncs_prove: settings.trust.holds(),
                    ..SourceConfig::new(settings.module, settings.signature, rfs, REGION_BYTES)
                };
                let on_edits = &mut |_: &_| Ok(());
                let offline_scan =
                    BackgroundSearch::begin(settings, &mut table, &places, waker, None, on_edits);
                let intent = Intent::recovered(table.dirty_regions());
                let rng = Rng::new(settings.seed ^ clock::now().as_nanos());
                let machine = ReplicationSource::new(config, generation, intent, rng);
                let files = FileSource::new(places.clone(), table);
                let mut state = SourceDriverState::new(machine);
                state.meter.counters = havre_runtime::volume::traffic::of(settings.module);
                let writers = ForeignWriters::begin(settings, &places, waker, role, watched_until);
                Ok(Self {
                    state,
                    copying: ItemCopying::new(places.clone(), files.history.counter(), waker),
                    files,
                    offline_scan,
                    admissions: Vec::new(),
                    out_of_band_writers: writers,
                    verification: SourceVerification::new(verification::setup(
                        settings, &places, waker,
                    )),
                    frozen: frozen::keeper(settings, &places, waker),
                    sessions,
                    directories: rfs.directories.iter().map(|dir| dir.dir.clone()).collect(),
                    last_writes: vec![None; rfs.directories.len()],
                    write: rfs.write,
                    intake: Intake::default(),
                    pending: HashMap::new(),
                    free: Vec::new(),
                    next_ticket: 0,
                    closing: None,
                    write_back: closing::WriteBackStage::Unfinished,
                    trust: settings.trust.clone(),
                    direct,
                    flushing: Flushing::new(FlushRing::new(waker)),
                    syncer: HelperThread::new("havre-sync", Arc::clone(waker)),
                    shipping: Shipping::default(),
                    peer: TargetConnection::new(settings.link()),
                    precopy: PrecopyThread::new(clock::now),
                    cork: StreamCork::default(),
                    settle_at: Some(clock::now() + SETTLE_PERIOD),
                    store_check: mounts::StoreCheck::default(),
                    memory_mounts: memory_mounts::MemoryMounts::default(),
                    settings: settings.clone(),
                    gone: Vec::new(),
                }
                .look_for_out_of_band_writers())
            }
            Err(error) => {
                settings.rfs.directories.iter().for_each(|dir| mounting::close(settings, &dir.dir));
                Err((table, error))
            }
        }
    }

    fn mount(
        settings: &VolumeSettings,
    ) -> Result<(Vec<FuseSession>, ReplicatedDirectories), VolumeError> {
        let mut sessions = Vec::new();
        let mut roots = Vec::new();
        for (index, config) in settings.rfs.directories.iter().enumerate() {
            let root = u8::try_from(index).map_err(|_| VolumeError::TooManyDirectories)?;
            let explain = |error: Errno| VolumeError::at(&config.dir, error);
            let options = MountOptions {
                direct: config.direct,
                ..MountOptions::new(root, settings.rfs.write)
            };
            let mut session = mounting::open(settings, &config.dir, options)?;
            let parts = session.parts().map_err(explain)?;
            let excluded = ExcludedEntries::new(config)?;
            roots.push((super::fs::handle(parts.directory), excluded.clone()));
            session.exclude(excluded);
            sessions.push(session);
        }
        Ok((sessions, ReplicatedDirectories::new(roots)))
    }

    /// Returns the size in bytes of the frames that the target has not yet received.
    #[cfg(test)]
    pub(super) fn kept_bytes(&self) -> usize {
        self.shipping.kept_bytes()
    }

    /// Reports that something other than the application has changed these regions.
    fn marked(&mut self, dirty_regions: Vec<DirtyRegionId>, reason: String) {
        dirty_regions.iter().for_each(|dirty_region| self.files.history.doubt(*dirty_region));
        self.feed(SourceInput::Marked { dirty_regions, reason });
    }

    /// When the scan has finished, marks the offline changes as dirty and admits the target.
    fn take_offline_changes(&mut self) -> bool {
        let Some(offline_scan) = &self.offline_scan else { return false };
        let Some(dirty_regions) = offline_scan.ended(&mut self.files.dirty, &mut |_| Ok(())) else {
            return false;
        };
        self.offline_scan = None;
        let reason = "this copy was changed while it was not being replicated".to_owned();
        self.marked(dirty_regions, reason);
        for (op, command) in std::mem::take(&mut self.admissions) {
            self.feed(SourceInput::Command { op, command });
        }
        self.run();
        true
    }

    /// Stops the data path, unmounts, and returns the dirty set.
    pub(super) fn end(mut self, settings: &VolumeSettings) -> DirtySet {
        self.out_of_band_writers.catch_up();
        for root in self.out_of_band_writers.end(&mut self.files.dirty) {
            duty::record_unreplicated(
                settings,
                &self.directories[usize::from(root)],
                &self.files.dirty,
            );
        }
        self.direct.wait_for_all();
        let written = std::iter::from_fn(|| self.direct.finished())
            .map(|(it, _)| PendingOperation::Flushing(it.root, it.operation));
        for pending in self.pending.drain().map(|(_, pending)| pending).chain(written) {
            let (root, applied) = match pending {
                PendingOperation::Waiting(root, operation, _)
                | PendingOperation::Flushing(root, operation) => {
                    let files = self.sessions[usize::from(root)].files();
                    (root, files.applied(operation, Err(Errno::IO)))
                }
                PendingOperation::Done(root, mut applied) => {
                    applied.fail(Errno::IO);
                    (root, applied)
                }
            };
            self.sessions[usize::from(root)].files().reply(applied);
        }
        settings.rfs.directories.iter().for_each(|dir| mounting::close(settings, &dir.dir));
        self.files.dirty
    }

    /// Returns the descriptors to poll for reading, in addition to those from
    /// [`peer_poll`](Self::peer_poll).
    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        // Skip mounts that cannot be read now, because their descriptors would poll as ready.
        let is_held = self.files.refresh.holds();
        let mounted = self.sessions.iter().filter(|session| session.takes_requests() && !is_held);
        mounted
            .map(FuseSession::fd)
            .chain(self.flushing.ring.fd())
            .chain(self.direct.fd())
            .collect()
    }

    /// Returns the descriptors of the connection to the target, with the events to poll for.
    pub(super) fn peer_poll(&self) -> Vec<rustix::event::PollFd<'_>> {
        self.peer.awaited().collect()
    }

    /// Returns when [`turn`](Self::turn) must be called even if nothing happens.
    pub(super) fn deadline(&self) -> Instant {
        let machine = self.state.machine.deadline().unwrap_or(Instant::FAR_FUTURE);
        let machine = machine.min(self.copying.paused_until.unwrap_or(machine));
        let machine = machine.min(self.verification.deadline().unwrap_or(machine));
        let machine = machine.min(self.files.refresh.deadline().unwrap_or(machine));
        let machine = machine.min(self.write_back.deadline().unwrap_or(machine));
        machine.min(self.settle_at.unwrap_or(machine)).min(self.peer.deadline())
    }

    /// Records that the loop has woken up, so any descriptor may be ready.
    pub(super) fn woken(&mut self) {
        self.peer.check_soon();
        self.cork.listen();
    }

    /// Sends the buffered frames before the loop sleeps, because no further frames can join the
    /// batch. Returns whether the connection was lost. In that case the loop has more work to do.
    pub(super) fn rest(&mut self) -> bool {
        let was_connected = self.peer.connection.is_some();
        self.flush_peer();
        was_connected != self.peer.connection.is_some()
    }

    /// Does all the work that is possible now. Returns whether there was any.
    pub(super) fn turn(&mut self) -> bool {
        let mut active = self.go_on_refreshing();
        active |= !self.files.refresh.holds() && self.take_requests();
        if self.take_direct_writes() {
            self.direct.submit();
            self.run();
            active = true;
        }
        active |= self.take_flushes();
        active |= self.take_reports() | self.close();
        active |= self.take_offline_changes() | self.take_out_of_band_writers();
        active |= self.take_peer();
        if self.closing.is_some() && self.state.machine.is_held_up() {
            // Drop the target. Otherwise write-back would wait for an unresponsive target, and the
            // shutdown would wait for write-back.
            self.input(SourceInput::Part);
        }
        let now = clock::now();

        active |= self.take_copied(now) | self.go_on_verifying(now);
        let late = self.handle_timeout(now);
        self.check_descriptor_store(now);
        if self.settle_at.is_some_and(|at| at <= now) {
            self.settle_at = None;
            self.settle_times();
            active |= self.sessions.iter().any(FuseSession::is_retrying);
        } else if (active || late) && self.settle_at.is_none() {
            self.settle_at = Some(now + SETTLE_PERIOD);
        }
        self.start_copies();
        self.direct.submit();
        if self.state.machine.awaits_target() || !self.cork.holds(now) {
            self.flush_peer();
        }
        active |= self.start_flushes();
        // The last steps may have admitted further writes, which must start before the loop sleeps.
        self.direct.submit();
        active
    }

    /// Continues the refresh of the frozen copy. Returns whether anything has happened.
    fn go_on_refreshing(&mut self) -> bool {
        let now = clock::now();
        if !self.frozen.has_work(&self.files.refresh, now) {
            return false;
        }
        let is_active = self.frozen.collect(&mut self.files.refresh, now);
        let live = match self.out_of_band_writers.busy() {
            true => LiveData::Inconsistent,
            false if self.direct.is_idle() => LiveData::Quiet,
            false => LiveData::Changing,
        };
        self.frozen.turn(&mut self.files.refresh, now, live);
        self.state.reports.events.extend(self.frozen.event.take());
        is_active
    }

    fn submit(&mut self, root: u8, operation: Operation) {
        let Some(ticket) = self.free.pop().or_else(|| self.new_ticket()) else {
            // The tickets, which identify pending requests, have run out. This should not happen,
            // because the kernel never has this many requests outstanding.
            let files = self.sessions[usize::from(root)].files();
            let applied = files.applied(operation, Err(Errno::AGAIN));
            files.reply(applied);
            return;
        };
        let only_barrier = operation.changes().iter().all(ReplicatedChange::is_barrier);
        let expects_barrier = self.flushing.expects_barrier(root, &operation);
        let kind = match (operation.is_barrier(), only_barrier) {
            (true, true) => SourceRequestKind::Barrier,
            (true, false) => SourceRequestKind::ChangeAndBarrier,
            (false, _) if expects_barrier => SourceRequestKind::ChangeBeforeBarrier,
            (false, _) => SourceRequestKind::Change,
        };
        self.flushing.hurried = expects_barrier.then_some(ticket);
        let files = self.sessions[usize::from(root)].files();
        let change =
            self.files.request(&self.state.machine, files, operation.in_directory(root), kind);
        self.pending
            .insert(ticket, PendingOperation::Waiting(root, operation, change.dirty_regions));
        self.input(SourceInput::Submit { ticket, change });
    }

    fn new_ticket(&mut self) -> Option<RequestTicket> {
        let ticket = RequestTicket(self.next_ticket);
        (self.next_ticket < TICKETS_MAX).then(|| {
            self.next_ticket += 1;
            ticket
        })
    }

    fn reply(&mut self, ticket: RequestTicket, verdict: RequestDisposition) {
        let error = match verdict {
            RequestDisposition::AsApplied => None,
            RequestDisposition::Fenced | RequestDisposition::LocalFailure => Some(Errno::IO),
        };
        let pending = self.pending.remove(&ticket).expect("a request is answered once");
        self.free.push(ticket);
        let (root, applied) = match pending {
            PendingOperation::Waiting(root, operation, _)
            | PendingOperation::Flushing(root, operation) => {
                let files = self.sessions[usize::from(root)].files();
                (root, files.applied(operation, Err(error.unwrap_or(Errno::IO))))
            }
            PendingOperation::Done(root, mut applied) => {
                if let Some(error) = error {
                    applied.fail(error);
                }
                (root, applied)
            }
        };
        self.sessions[usize::from(root)].files().reply(applied);
    }

    fn take_reports(&mut self) -> bool {
        let mut active = false;
        while let Some(report) = self.syncer.result() {
            match report {
                SourceReport::Synced(ok) => self.feed(SourceInput::Synced { ok }),
                SourceReport::Flushed(ticket, result) => self.flushed(ticket, result),
                SourceReport::MountsRescued(texts) => {
                    self.state.reports.events.extend(texts.into_iter().map(VolumeEvent::Warning));
                    self.write_back();
                }
                SourceReport::WrittenBack => self.written_back(),
            }
            active = true;
            self.run();
        }
        active
    }
}
