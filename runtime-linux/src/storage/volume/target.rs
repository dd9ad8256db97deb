//! The data path of the target, which is the node that receives changes. The logic is in
//! `havre_replication::files::target`. This file adds the socket and the threads.
//!
//! A read-only bind mount (the cover) lies over each directory, so other processes cannot write
//! there. Readers see replicated changes immediately, and their reads do not involve this process.
//! The target writes through descriptors that it opened before mounting the cover. Each batch of
//! changes is acknowledged first and applied afterwards. Syncs run in the background.

use std::{collections::VecDeque, ops::Range, os::fd::BorrowedFd, sync::Arc};

use bytes::BytesMut;
use havre_core::{
    effect::VolumeEvent,
    generation::Generation,
    ids::{OpId, Seq},
    machine::{Machine as _, earliest},
    replication::{
        StoreFailure,
        intent::DirtyRegionId,
        record::FileTime,
        stream::{ItemKey, StreamElement, ToSource, ToTarget, split_frame},
        target::{ReplicationTarget, TargetCommand, TargetConfig, TargetInput, TargetState},
    },
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    driver::{TargetDriver, TargetDriverState, TargetLink},
    files::{
        apply::ChangeApplier,
        directories::ReplicatedDirectories,
        dirty_set::DirtySet,
        exclusions::ExcludedEntries,
        target::{FileTarget, UnflushedFile},
    },
    frozen::refresh::LiveData,
};
use havre_runtime::volume::{
    dialer::{ANSWER_LIMIT, FromSource, SourceConnection},
    frozen::FrozenKeeper,
    helper::HelperThread,
    pace::SyncPace,
    verification::TargetVerification,
};
use rustix::event::PollFd;

use crate::storage::volume::error::VolumeError;

mod applying;
mod dirty_regions;
pub(super) mod duty;
mod out_of_band_writers;
mod quarantine;

use self::{
    applying::ReceivedWrite, dirty_regions::DirtyRegionSearch, quarantine::TargetQuarantine,
};
use super::{
    direct::DirectWriter,
    frozen,
    fs::{descriptor, handle},
    offline_changes::BackgroundSearch,
    out_of_band_writers::{ForeignWriters, WatchedRole},
    readonly,
    settings::VolumeSettings,
    uring::FlushRing,
    verification,
};
use crate::{daemon::clock, process::waker::Waker, storage::huge_pages};

/// The size of an input buffer: the largest write, and the bytes that may arrive with its end.
const INPUT_BYTES: usize = 512 << 10;

/// Returns the maximum number of files that a target keeps open.
fn open_max() -> usize {
    usize::try_from(crate::process::open_files::raise() / 2).unwrap_or(usize::MAX).min(16_384)
}

/// A stream element that has been received but not yet applied.
struct WaitingElement {
    seq: Seq,
    element: StreamElement,
    payload: Range<usize>,
}

/// A data path in the role of target.
pub(super) struct TargetDataPath {
    state: TargetDriverState,
    files: FileTarget,
    /// The background scan for offline changes. The target does not connect until the scan has
    /// finished.
    offline_scan: Option<BackgroundSearch>,
    pub(super) out_of_band_writers: ForeignWriters,
    /// Whether a sync waits until the out-of-band writes so far have been reported.
    is_sync_due: bool,
    quarantine: TargetQuarantine,
    settings: VolumeSettings,
    peer: SourceConnection,
    waiting: VecDeque<WaitingElement>,
    direct: DirectWriter<ReceivedWrite>,
    /// Why a write failed after it had been reported as applied. No later sync may succeed.
    lost_write: Option<StoreFailure>,
    /// When a write of the application was last applied to each directory.
    pub(super) last_writes: Vec<Option<FileTime>>,
    /// Input buffers that direct writes no longer use.
    spare_inputs: Vec<BytesMut>,
    ring: FlushRing,
    flushes: usize,
    flushes_ok: bool,
    pace: SyncPace,
    syncer: HelperThread<bool>,
    dirty_regions_search: DirtyRegionSearch,
    verification: TargetVerification,
    frozen: FrozenKeeper,
}

impl TargetDataPath {
    /// Makes the directories read-only for other processes, and starts connecting to the source.
    #[expect(clippy::result_large_err, reason = "the error returns the dirty set, once per role")]
    pub(super) fn start(
        settings: &VolumeSettings,
        mut table: DirtySet,
        generation: Generation,
        watched_until: Option<FileTime>,
        waker: &Arc<Waker>,
    ) -> Result<Self, (DirtySet, VolumeError)> {
        let parts = DirectWriter::new(&settings.state_dir).and_then(|direct| {
            let (places, ring, syncer) = Self::prepare(settings, waker)?;
            let quarantine = TargetQuarantine::begin(settings, &places, generation, waker)?;
            Ok((quarantine, places, direct, ring, syncer))
        });
        let (mut quarantine, mut places, direct, ring, syncer) = match parts {
            Ok(parts) => parts,
            Err(error) => {
                settings.rfs.directories.iter().for_each(|dir| readonly::uncover(&dir.dir));
                return Err((table, error));
            }
        };
        let repair = verification::prepare_repair(settings, &mut places, &mut table);
        quarantine.has_event |= repair.is_some();
        // Sync everything now, because writes from this node's previous role may still be cached.
        // Later syncs may flush only the files that change from now on.
        let mut applier = ChangeApplier::new(places, open_max());
        let synced = settings.trust.sync_everything(applier.places());
        if synced.is_err() && table.persist(&[DirtyRegionId::EVERYTHING]).is_err() {
            settings.rfs.directories.iter().for_each(|dir| readonly::uncover(&dir.dir));
            return Err((table, VolumeError::Unsynced));
        }
        let (since, places) = (duty::edits_since(settings, &table), &*applier.places());
        let on_edits = &mut |roots: &_| quarantine.keep_edits(settings, places, roots);
        let offline_scan =
            BackgroundSearch::begin(settings, &mut table, places, waker, since, on_edits);
        let (link, signature) =
            settings.link().renewed().unwrap_or((settings.link(), settings.signature));
        let config = TargetConfig {
            module: settings.module,
            signature,
            generation,
            answer_timeout: ANSWER_LIMIT,
            contract: settings.rfs.contract,
        };
        let mut state = TargetDriverState::new(ReplicationTarget::new(config, clock::now()));
        state.reports.events = repair.unwrap_or_default();
        let role = WatchedRole::Target;
        let writers = ForeignWriters::begin(settings, places, waker, role, watched_until);
        Ok(Self {
            state,
            offline_scan,
            out_of_band_writers: writers,
            verification: TargetVerification::new(verification::setup(settings, places, waker)),
            frozen: frozen::keeper(settings, places, waker),
            files: FileTarget::new(table, applier),
            quarantine,
            settings: settings.clone(),
            peer: SourceConnection::new(link),
            waiting: VecDeque::new(),
            direct,
            lost_write: None,
            is_sync_due: false,
            last_writes: vec![None; settings.rfs.directories.len()],
            spare_inputs: Vec::new(),
            ring,
            flushes: 0,
            flushes_ok: true,
            pace: SyncPace::default(),
            syncer,
            dirty_regions_search: DirtyRegionSearch::new(waker),
        })
    }

    fn prepare(
        settings: &VolumeSettings,
        waker: &Arc<Waker>,
    ) -> Result<(ReplicatedDirectories, FlushRing, HelperThread<bool>), VolumeError> {
        let mut roots = Vec::new();
        for config in &settings.rfs.directories {
            let explain = |error: std::io::Error| VolumeError::at(&config.dir, error);
            let excluded = ExcludedEntries::new(config)?;
            roots.push((handle(readonly::cover(&config.dir).map_err(explain)?), excluded));
        }
        let ring = FlushRing::new(waker);
        let syncer = HelperThread::new("havre-sync", Arc::clone(waker));
        Ok((ReplicatedDirectories::new(roots), ring, syncer))
    }

    pub(super) fn places(&mut self) -> &ReplicatedDirectories {
        self.files.applier.places()
    }

    /// Stops the data path, removes the read-only mounts, and returns the dirty set.
    pub(super) fn end(mut self) -> DirtySet {
        self.direct.wait_for_all();
        self.take_direct_writes();
        self.out_of_band_writers.end(&mut self.files.dirty);
        self.settings.rfs.directories.iter().for_each(|dir| readonly::uncover(&dir.dir));
        self.files.dirty
    }

    pub(super) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        self.ring.fd().into_iter().chain(self.direct.fd()).collect()
    }

    pub(super) fn peer_poll(&self) -> Vec<PollFd<'_>> {
        self.peer.awaited().filter(|_| !self.files.refresh.holds()).collect()
    }

    pub(super) fn deadline(&self) -> Instant {
        let machine = self.state.machine.deadline().filter(|_| !self.waits());
        let machine = earliest(machine, self.quarantine.deadline());
        let machine = earliest(machine, self.files.refresh.deadline());
        let report = || clock::now() + self.out_of_band_writers.catch_up_rest().unwrap_or_default();
        let machine = earliest(machine, self.is_sync_due.then(report));
        earliest(machine, self.peer.deadline()).unwrap_or(Instant::FAR_FUTURE)
    }

    /// Does all the work that is possible now. Returns whether there was any.
    pub(super) fn turn(&mut self) -> bool {
        let now = clock::now();
        let mut active = self.take_out_of_band_writers()
            | self.turn_quarantine(now)
            | self.take_searched_dirty_regions();
        if let Some(offline_scan) = &self.offline_scan {
            let places = self.files.applier.places();
            let keep = &mut |roots: &_| self.quarantine.keep_edits(&self.settings, places, roots);
            let ended = offline_scan.ended(&mut self.files.dirty, keep).is_some();
            self.offline_scan.take_if(|_| ended);
            active |= ended;
        } else if !self.waits() {
            self.handle_timeout(now);
        }
        active |= self.go_on_refreshing(now);
        active |= !self.files.refresh.holds() && self.take_peer(now);
        active |= self.take_direct_writes();
        self.direct.submit();
        self.run();
        while let Some((_, result)) = self.ring.completed() {
            active = true;
            self.flushes -= 1;
            self.flushes_ok &= self.settings.trust.heed(result).is_ok();
            if self.flushes == 0 {
                self.input(TargetInput::Synced { ok: self.flushes_ok });
            }
        }
        while let Some(ok) = self.syncer.result() {
            active = true;
            self.input(TargetInput::Synced { ok });
        }
        self.verification.demand(self.out_of_band_writers.verify_period());
        while let Some(answer) = self.verification.next_answer() {
            self.peer.send(&answer);
        }
        self.state.reports.events.extend(self.verification.event.take());
        self.flush();
        if let Err(error) = self.ring.submit() {
            tracing::error!(%error, "cannot submit flushes to io_uring");
        }
        active
    }

    /// Continues the refresh of the frozen copy. Returns whether anything has happened.
    fn go_on_refreshing(&mut self, now: Instant) -> bool {
        if !self.frozen.has_work(&self.files.refresh, now) {
            return false;
        }
        let is_active = self.frozen.collect(&mut self.files.refresh, now);
        if self.files.refresh.is_between_steps() {
            // A direct write is noted before it begins, so it must end before a pass reads it.
            self.direct.wait_for_all();
            self.take_direct_writes();
            self.run();
        }
        let follows = self.state.machine.state() == TargetState::Following;
        let live = if follows { LiveData::Quiet } else { LiveData::Inconsistent };
        self.frozen.turn(&mut self.files.refresh, clock::now(), live);
        self.state.reports.events.extend(self.frozen.event.take());
        is_active
    }

    fn lose(&mut self, reason: &str) {
        self.peer.drop_connection();
        self.input(TargetInput::Disconnected { reason: reason.to_owned() });
        assert!(
            self.waiting.is_empty(),
            "received elements are applied before a lost connection is handled"
        );
    }

    fn flush(&mut self) {
        if let Err(reason) = self.peer.flush() {
            self.lose(&reason.to_string());
        }
    }

    fn take_peer(&mut self, now: Instant) -> bool {
        match self.peer.receive(now) {
            Ok(FromSource::Nothing) => return false,
            Ok(FromSource::Established) => {
                self.input(TargetInput::Connected);
            }
            Ok(FromSource::Bytes) => self.take_batch(),
            Err(reason) => self.lose(&reason.to_string()),
        }
        true
    }

    /// Reads all messages that have arrived, acknowledges them, and then applies them.
    fn take_batch(&mut self) {
        let Some(connection) = &mut self.peer.connection else { return };
        let (input, arrived) = connection.lend_input();
        let input = Arc::new(input);
        let mut used = arrived.start;
        let mut fault = None;
        while self.peer.connection.is_some() {
            match split_frame::<ToTarget>(&input[used..]) {
                Ok(Some((message, payload, len))) => {
                    let end = used + len;
                    self.take_message(message, end - payload.len()..end);
                    used = end;
                }
                Ok(None) => break,
                Err(error) => {
                    fault = Some(error.to_string());
                    break;
                }
            }
        }
        // A change should be visible here right after the application's `fsync` returns on the
        // source. Nothing slow may come between acknowledging and applying, so save the dirty
        // regions first.
        let saved = self.files.save_dirty_regions();
        self.input(TargetInput::BatchEnd);
        if let Err(error) = self.peer.flush() {
            // Handle the error below, after the received elements have been applied.
            fault.get_or_insert(error.to_string());
        }
        self.apply_due(&input, saved);
        self.input(TargetInput::BatchEnd);
        if let Some(connection) = &mut self.peer.connection {
            match Arc::try_unwrap(input) {
                Ok(input) => connection.return_input(input, used),
                Err(shared) => {
                    if self.spare_inputs.is_empty() {
                        self.spare_inputs.extend(huge_pages::buffers(INPUT_BYTES));
                    }
                    let spare = self.spare_inputs.pop().unwrap_or_default();
                    connection.replace_input(spare, &shared[used..]);
                }
            }
        }
        if let Some(fault) = fault {
            self.lose(&fault);
        }
    }

    fn take_message(&mut self, message: ToTarget, payload: Range<usize>) {
        match message {
            ToTarget::Element { seq, element } => {
                if self.accepts(seq, &element) {
                    self.waiting.push_back(WaitingElement { seq, element, payload });
                }
            }
            ToTarget::Sizes(sizes) => self.compare_sizes(&sizes),
            ToTarget::RoomWanted => {
                let all = self.places().roots().map(|root| root.free_bytes().unwrap_or(0));
                let free_bytes = all.min().unwrap_or(0);
                self.peer.send(&ToSource::Room { free_bytes });
            }
            other => {
                if let ToTarget::Accept { protocol, .. } = other {
                    self.quarantine.protocol = protocol;
                }
                self.input(TargetInput::Message(other));
            }
        }
    }

    fn flush_files(&mut self, files: &[UnflushedFile]) {
        if let [only] = files
            && self.pace.allows()
        {
            let begun = std::time::Instant::now();
            let ok = self.settings.trust.sync_file(descriptor(&*only.file), only.only_data).is_ok();
            self.pace.took(begun.elapsed());
            return self.feed(TargetInput::Synced { ok });
        }
        self.flushes_ok = true;
        for (UnflushedFile { file, only_data }, token) in files.iter().zip(0..) {
            match self.ring.flush(token, Arc::clone(descriptor(&**file)), *only_data) {
                Ok(()) => self.flushes += 1,
                Err(_) => self.flushes_ok = false,
            }
        }
        if self.flushes == 0 {
            self.feed(TargetInput::Synced { ok: self.flushes_ok });
        }
    }
}

impl TargetLink for TargetDataPath {
    fn renew(&mut self) -> Option<u64> {
        self.peer.renew()
    }

    fn connect(&mut self, now: Instant) -> Result<(), ReplicationError> {
        self.dirty_regions_search.cancel();
        self.peer.connect(now)
    }

    fn send(&mut self, message: &ToSource) {
        self.peer.send(message);
    }

    fn disconnect(&mut self, now: Instant) {
        self.dirty_regions_search.cancel();
        self.peer.disconnect(now);
    }
}

impl TargetDriver for TargetDataPath {
    fn state(&mut self) -> &mut TargetDriverState {
        &mut self.state
    }

    fn command(&mut self, op: OpId, command: TargetCommand) {
        // A copy that another process has just changed must not take over. The command ends with a
        // sync, which waits for this report.
        match command {
            TargetCommand::Close => self.out_of_band_writers.catch_up(),
            TargetCommand::Settle | TargetCommand::Serve => {
                self.out_of_band_writers.catch_up_for_takeover();
            }
        }
        self.input(TargetInput::Command { op, command });
    }

    fn link(&mut self) -> &mut impl TargetLink {
        self
    }

    fn now(&self) -> Instant {
        clock::now()
    }

    fn begin_stream(&mut self) {
        // Discard the previous stream's file bindings, comparisons and other state.
        self.files.applier.unbind_all();
        self.compare_copies();
    }

    fn forget_dirty_regions(&mut self) {
        self.files.dirty.clear_all();
    }

    fn mark(&mut self, items: &[ItemKey]) {
        self.files.mark(items);
    }

    fn unmark(&mut self, items: &[ItemKey]) {
        self.files.unmark(items);
    }

    fn sync_all(&mut self) {
        if self.out_of_band_writers.catch_up_rest().is_some() {
            return self.is_sync_due = true;
        }
        self.direct.wait_for_all();
        self.take_direct_writes();
        if self.lost_write.is_some() {
            return self.feed(TargetInput::Synced { ok: false });
        }
        if let Some(files) = self.files.take_unflushed() {
            return self.flush_files(&files);
        }
        let places = self.files.applier.places().clone();
        let trust = self.settings.trust.clone();
        self.syncer.run(move |results| {
            let ok = trust.sync_everything(&places).is_ok();
            // The data path's loop may have exited.
            let _ = results.send(ok);
        });
    }

    fn observe(&mut self, event: &VolumeEvent) {
        match event {
            VolumeEvent::CaughtUp { .. } => {
                self.settings.trust.restore();
                self.files.dirty.resync_ended();
                self.end_quarantine();
            }
            VolumeEvent::PeerLost { .. } | VolumeEvent::Failed { .. } => self.report_quarantine(),
            _ => {}
        }
    }
}
