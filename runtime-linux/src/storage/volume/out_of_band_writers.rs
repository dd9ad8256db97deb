//! Detects out-of-band writers: processes that can write to a replicated directory without going
//! through the data path. Also finds out what they have written. Detection has four steps:
//!
//! 1. Cover every additional path to the directory, which means mounting over the path
//!    ([`elsewhere`]).
//! 2. Find the processes that already had something open in the backing directory, and likewise
//!    the loop devices and overlays ([`scans`]).
//! 3. Watch the changes that any other process makes ([`watch`]). Also poll the timestamps of the
//!    files that the processes from step 2 have open. If the file system cannot be watched,
//!    everything counts as changed for as long as another process has a way to write.
//! 4. When such a process writes, report the changed path. The two nodes' copies then no longer
//!    count as in sync. When the out-of-band writes have stopped for a while, the changed paths are
//!    compared with the other node.
//!
//! All of this runs on a separate thread, which also detects new mounts and watches hard links
//! outside the directory. The data path marks the written items as dirty, and resynchronises them
//! as it does after a lost connection.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, Sender},
    },
    time::{Duration, Instant},
};

use havre_core::{
    effect::VolumeEvent,
    replication::{
        item::DirtyItem,
        record::{FileTime, Location},
    },
};
use havre_replication::files::directories::ReplicatedDirectories;

use self::{
    anchor::DirectoryAnchor, observing::OutsideLinks, scans::MachineScans, suspects::StoredSuspects,
};
pub(super) use self::{
    blocking_checks::BlockingCheck,
    handle::{ForeignWriters, WatchedRole},
};
use super::{
    elsewhere::{self, CoveringHalt, UncoveredPath},
    kernel_writers::KernelTables,
    offline_changes::{before_now, changed_since, entries_changed_since},
    settings::{DetectionTiming, VolumeSettings},
    users::{ForeignProcess, OwnProcesses},
    watch::{DirectoryWatch, InvisibleUse, MappingCoverage, NameWatch, Vigilance},
    ways::{self, AccessPath, FileSystemPlace},
    written_files::{FileAt, items, location, replicated_names},
};
use crate::{daemon::clock::until_next, process::waker::Waker};

/// The maximum number of files that are reported individually. If more were written, everything is
/// reported as changed.
const FILES_MAX: usize = 1_024;

/// A report from the detection thread to the data path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ForeignWriterReport {
    /// These items may have been changed by an out-of-band writer.
    Written {
        items: Vec<DirtyItem>,
        /// A message that names the writer and the remedy.
        reason: String,
    },
    /// The kernel's cache of these entries may be stale. Only a source has such a cache.
    Outdated { places: BTreeSet<Location> },
    /// The path of the replicated directory with this index no longer leads to Havre's mount.
    Displaced { number: usize },
    /// All writes before one call of [`ForeignWriters::catch_up`] have been reported.
    CaughtUp,
    /// The current out-of-band writers. Replaces the previous `Present` report.
    Present {
        /// A message that names the writers and the remedy, or `None` if there are no writers.
        text: Option<String>,
        /// Whether a process is still writing, which would invalidate any comparison.
        busy: bool,
    },
}

/// Returns the event that reports out-of-band writers to the control loop. The event is `Trouble`
/// if the writers are still active, so that the copies cannot be compared. Otherwise it is
/// `Warning`.
pub(super) fn event(text: Option<String>, busy: bool) -> Option<VolumeEvent> {
    text.map(
        |reason| if busy { VolumeEvent::Trouble { reason } } else { VolumeEvent::Warning(reason) },
    )
}

/// Where the path of each replicated directory led at the start. The detection thread fills the
/// anchors in, because resolving a path may block.
type SharedAnchors = Arc<OnceLock<Vec<DirectoryAnchor>>>;

/// A file's modification time in seconds and nanoseconds, and its length in bytes.
type Stamp = (i64, u64, i64);

struct ForeignWriterSearch {
    /// `true` if the directories have FUSE mounts over them, `false` if they have read-only bind
    /// mounts.
    serves: bool,
    own: OwnProcesses,
    directories: Vec<PathBuf>,
    /// The location of each directory within its file system.
    located: Vec<FileSystemPlace>,
    coverage: Vec<MappingCoverage>,
    users: Vec<ForeignProcess>,
    bare: Vec<UncoveredPath>,
    /// The paths in this namespace that were writable when the directories were last covered.
    known_paths: Vec<AccessPath>,
    /// The writable paths in other mount namespaces, at the last scan.
    open_elsewhere: Vec<UncoveredPath>,
    /// Whether a mount that appeared after start-up has exposed a backing directory. Such a mount
    /// is not covered, because a cover would prevent its owner from unmounting it. This field stays
    /// set after the mount has gone, because a process can keep writing after `umount -l`. The
    /// field is cleared when a scan finds no such process.
    is_exposed: bool,
    scans: MachineScans,
    timing: DetectionTiming,
    /// In a container: the files that processes outside it have open.
    invisible: InvisibleUse,
    invisible_reports: Option<Receiver<InvisibleUse>>,
    /// Whether out-of-band writes can currently go undetected.
    is_limited: Arc<AtomicBool>,
    links: OutsideLinks,
    suspects: StoredSuspects,
    stamps: BTreeMap<FileAt, Stamp>,
    /// Set after an out-of-band write. The copies are not compared until the writes have stopped.
    busy: Option<RecentWrites>,
    /// The last `Present` report that was sent.
    last_present: Option<ForeignWriterReport>,
    /// Changes since this time may have been missed.
    unwatched_since: FileTime,
    /// When the last completed round of detection began.
    last_round: Arc<Mutex<FileTime>>,
    halt: Arc<CoveringHalt>,
    waker: Arc<Waker>,
    places: ReplicatedDirectories,
    /// Keep this field after `places`. Fields are dropped in order, so the channel disconnects only
    /// after the directories are closed.
    sender: Sender<ForeignWriterReport>,
    /// `None` if the file system cannot be watched as a whole. The watches are dropped last,
    /// because the kernel takes several milliseconds to end one.
    names: Option<NameWatch>,
    directory_watch: Option<DirectoryWatch>,
}

/// Files that were written, and the processes that wrote them.
#[derive(Debug, Default)]
struct ObservedWrites {
    files: BTreeSet<FileAt>,
    /// The directories among `files` that were newly created or renamed.
    trees: BTreeSet<FileAt>,
    by: BTreeSet<u32>,
    /// Whether a hard link outside the replicated directories was used.
    is_by_link: bool,
}

struct RecentWrites {
    reason: String,
    /// The names of the processes that were observed writing. Empty if the writers are unknown.
    by: BTreeSet<String>,
    until: Instant,
}

impl ForeignWriterSearch {
    fn new(
        serves: bool,
        settings: &VolumeSettings,
        places: &ReplicatedDirectories,
        waker: &Arc<Waker>,
        sender: Sender<ForeignWriterReport>,
    ) -> Self {
        Self {
            serves,
            own: OwnProcesses::with_descriptor_store(None),
            directories: settings.rfs.directories.iter().map(|it| it.dir.clone()).collect(),
            located: Vec::new(),
            coverage: Vec::new(),
            users: Vec::new(),
            bare: Vec::new(),
            known_paths: Vec::new(),
            open_elsewhere: Vec::new(),
            is_exposed: false,
            scans: MachineScans::new(settings.detection.scan_period),
            timing: settings.detection,
            invisible: InvisibleUse::default(),
            invisible_reports: None,
            is_limited: Arc::default(),
            names: None,
            directory_watch: None,
            links: OutsideLinks::default(),
            suspects: StoredSuspects::new(&settings.state_dir, waker),
            stamps: BTreeMap::new(),
            busy: None,
            last_present: None,
            unwatched_since: before_now(),
            last_round: Arc::new(Mutex::new(before_now())),
            halt: Arc::default(),
            waker: Arc::clone(waker),
            places: places.clone(),
            sender,
        }
    }

    /// Answers each message in `waiters` once all earlier writes have been reported.
    fn run(mut self, anchors: &SharedAnchors, role: WatchedRole, waiters: &Receiver<()>) {
        let list = std::fs::File::open("/proc/self/mountinfo").ok();
        let anchor =
            |(number, path): (usize, &PathBuf)| DirectoryAnchor::new(number, path, self.serves);
        let all = || self.directories.iter().enumerate().filter_map(anchor).collect();
        let mut anchors: Vec<&DirectoryAnchor> = anchors.get_or_init(all).iter().collect();
        self.coverage = MappingCoverage::of(&self.places);
        self.begin_watch();
        self.watch_invisible_users();
        self.inspect_at_start(role);
        let mut scan_at = Instant::now() + until_next(self.timing.scan_period);
        // The first iteration detects mounts that appeared while the paths were being covered.
        let mut mounts_changed = true;
        while !self.halt.is_halted() {
            let waiting = waiters.try_iter().count();
            for lost in anchors.extract_if(.., |anchor| anchor.is_lost()) {
                self.send_report(ForeignWriterReport::Displaced { number: lost.number });
            }
            let now = before_now();
            if mounts_changed && self.has_new_path() && !self.is_exposed {
                self.is_exposed = true;
                if self.names.is_none() {
                    self.report_unwatched_changes();
                }
                self.scan_processes();
            }
            if waiting > 0 {
                self.scan_mounts(Arc::new(KernelTables::read()), scans::LAST_SCAN_TIMEOUT);
            }
            if self.update_invisible_users() || waiting > 0 && self.has_other_ways() {
                self.scan_processes();
            }
            self.unwatched_since = now;
            if Instant::now() >= scan_at {
                self.suspects.store_lasting(self.unresolved_suspects());
            }
            self.renew_link_watch();
            self.scans.update_kernel_writers(Duration::ZERO);
            if Instant::now() >= scan_at {
                self.scan_periodically();
                scan_at = Instant::now() + until_next(self.timing.scan_period);
            }
            // Collect writes after the scan, because a process may have written just before
            // exiting.
            self.report_writes();
            self.present();
            *self.last_round.lock().unwrap_or_else(PoisonError::into_inner) = now;
            (0..waiting).for_each(|_| self.send_report(ForeignWriterReport::CaughtUp));
            let sleep = |span| self.halt.rest(span, list.as_ref());
            let span = until_next(self.timing.period);
            mounts_changed =
                self.names.as_ref().map_or_else(|| sleep(span), |it| it.rest(span, sleep));
        }
        self.report_writes();
        self.suspects.store(self.unresolved_suspects());
    }

    /// Finds the writers that exist already, and reports what they may have changed.
    fn inspect_at_start(&mut self, role: WatchedRole) {
        let open = self.cover().unwrap_or_else(|error| {
            tracing::warn!(
                %error,
                "cannot mount over the other paths to the replicated directories"
            );
            0
        });
        self.links.suspects = self.suspects.load(&self.places);
        self.begin_link_walk();
        if self.names.is_none() || !self.links.suspects.is_empty() {
            // Writes through outside hard links would go unnoticed, or may have happened already.
            // Delay the first report until the search for such links has finished.
            self.wait_for_link_walk();
        }
        self.scan_processes();
        self.scan_kernel(Arc::new(KernelTables::read()), self.scans.duration_max);
        if self.has_foreign_writers() || open > 0 {
            self.report_unwatched_changes();
        }
        if let WatchedRole::ResumedSource { undetected_since } = role {
            self.report_outdated(undetected_since);
        }
    }

    fn scan_periodically(&mut self) {
        if self.names.is_none() && self.directory_watch.is_none() {
            self.names = NameWatch::new(&self.places).ok();
        }
        self.watch_invisible_users();
        self.scan_mounts(KernelTables::recent(self.timing.period / 2), self.timing.period / 4);
        // Watches do not report memory mappings, so the processes must be scanned too.
        if self.has_other_ways() || self.links.watch.is_some() || self.scans.lacks_process {
            self.bare.retain(|bare| bare.process.exists());
            self.scan_processes();
            self.check_other_modules();
            // Collect the writes before clearing `is_exposed`. Afterwards the watch ignores close
            // events that it cannot tell from those of the daemon's children, so it could miss a
            // real write.
            self.report_writes();
            self.is_exposed &= self.has_foreign_writers()
                || self.is_busy()
                || !self.open_elsewhere.is_empty()
                || !self.open_paths().is_empty();
        }
    }

    fn scan_mounts(&mut self, tables: Arc<KernelTables>, timeout: Duration) {
        self.open_elsewhere = elsewhere::uncovered(&tables.namespaces, &self.located);
        self.scan_kernel(tables, timeout);
        self.is_exposed |= !self.open_elsewhere.is_empty();
    }

    fn has_foreign_writers(&self) -> bool {
        !self.users.is_empty() || !self.bare.is_empty()
    }

    /// Returns whether a process or a mount is known that bypasses replication.
    fn has_other_ways(&self) -> bool {
        self.has_foreign_writers() || self.is_exposed
    }

    fn vigilance(&self) -> Vigilance {
        if self.has_other_ways() { Vigilance::Raised } else { Vigilance::Routine }
    }

    /// Returns whether a new mount in this namespace exposes a backing directory.
    fn has_new_path(&mut self) -> bool {
        let open = self.open_paths();
        self.known_paths.retain(|way| open.contains(way));
        // A read of the mount table may skip a line during an unmount, so confirm with a second
        // read.
        let is_new = |way| !self.known_paths.contains(way) && self.open_paths().contains(way);
        let new: Vec<AccessPath> = open.iter().filter(|way| is_new(*way)).cloned().collect();
        let mut later = later_paths();
        later.retain(|known| new.iter().all(|way| way.at != known.at));
        later.extend_from_slice(&new);
        !new.is_empty()
    }

    /// Returns the paths in this namespace through which the backing directories are writable.
    fn open_paths(&self) -> Vec<AccessPath> {
        let table = ways::mounts(Path::new("/proc/self")).unwrap_or_default();
        self.located.iter().flat_map(|place| place.open_ways(&table)).collect()
    }

    fn is_busy(&self) -> bool {
        self.busy.as_ref().is_some_and(|busy| busy.until > Instant::now())
    }

    /// Covers the other paths to the directories. Returns how many of those paths were writable.
    fn cover(&mut self) -> io::Result<usize> {
        let mut open = 0;
        for directory in &self.directories {
            self.located.push(FileSystemPlace::beneath(directory)?);
        }
        self.known_paths = self.open_paths();
        let spared = later_paths().clone();
        self.known_paths.retain(|way| !spared.contains(way));
        for directory in &self.directories {
            let spread = elsewhere::spread(directory, &spared, &self.halt)?;
            open += spread.open;
            self.bare.extend(spread.bare);
        }
        Ok(open)
    }

    /// Reports what may have been written before the watch began.
    fn report_unwatched_changes(&mut self) {
        let go_on = || !self.halt.is_halted();
        let items = changed_since(&self.places, self.unwatched_since, go_on).unwrap_or_default();
        if !items.is_empty() {
            let reason = self.unwatched();
            self.send_report(ForeignWriterReport::Written { items, reason });
            (self.last_present, self.links.is_outdated) = (None, true);
            self.report_outdated(self.unwatched_since);
        }
    }

    /// Reports the entries that anyone has changed after `since`, for use when the out-of-band
    /// writes among those changes are unknown.
    fn report_outdated(&self, since: FileTime) {
        if self.serves {
            let places = entries_changed_since(&self.places, since, || !self.halt.is_halted());
            self.send_report(ForeignWriterReport::Outdated {
                places: places.into_iter().collect(),
            });
        }
    }

    /// Scans all processes, and reports the files that they may have changed unobserved.
    fn scan_processes(&mut self) {
        let users = self.find_users();
        let earlier = std::mem::replace(&mut self.users, users);
        for user in &mut self.users {
            user.files = replicated_names(&self.places, std::mem::take(&mut user.files));
        }
        self.users.extend(self.invisible_user());
        // A newly found open file may have been written unobserved, so treat it as written. Also
        // treat a known file as written if, since the last scan, its process has gained a way to
        // write that fanotify does not report.
        let is_known = |user: &ForeignProcess, file| {
            earlier.iter().any(|known| {
                known.files.contains(file)
                    && known.can_write_unreported >= user.can_write_unreported
            })
        };
        let open = self.users.iter().flat_map(|user| user.files.iter().map(move |it| (user, it)));
        let files =
            open.filter(|(user, file)| !is_known(user, file)).map(|it| it.1.clone()).collect();
        let mut writes = ObservedWrites { files, ..ObservedWrites::default() };
        self.modified(&mut writes);
        self.send_writes(&writes);
    }

    fn report_writes(&mut self) {
        let mut writes = self.written();
        self.modified(&mut writes);
        self.send_writes(&writes);
    }

    /// Reports the writes, and blocks any comparison of the copies for a while.
    fn send_writes(&mut self, writes: &ObservedWrites) {
        if writes.files.is_empty() {
            return;
        }
        let by: BTreeSet<String> = writes.by.iter().map(|pid| name(&process(*pid))).collect();
        let before = self.busy.take().filter(|busy| busy.until > Instant::now());
        let reason = match before {
            _ if let Some((here, there)) = &self.links.shared => format!(
                "{} and {} are hard links between two modules, so the modules overwrite each \
                 other's writes: replace one of the links with a copy",
                here.display(),
                there.display()
            ),
            // If the same processes are still writing, keep the same message so it is logged once.
            Some(before) if before.by == by && !by.is_empty() => before.reason,
            _ if self.is_blind() => self.unwatchable(),
            _ if self
                .users
                .iter()
                .any(|it| it.files.iter().any(|file| self.may_hide(it, file))) =>
            {
                format!(
                    "this file system does not report writes through a mapping; {}",
                    self.in_use()
                )
            }
            _ if by.is_empty() => self.in_use(),
            _ => self.reason(writes),
        };
        let items = if writes.files.len() > FILES_MAX {
            self.places.tops().map(|directory| DirtyItem::Tree { directory }).collect()
        } else {
            let tree =
                |(number, path): &FileAt| DirtyItem::Tree { directory: location(*number, path) };
            items(&writes.files).into_iter().chain(writes.trees.iter().map(tree)).collect()
        };
        let places = writes.files.iter().map(|(number, path)| location(*number, path)).collect();
        self.busy = Some(RecentWrites {
            reason: reason.clone(),
            by,
            until: Instant::now() + self.timing.quiet,
        });
        // The data path now waits for a `Present`, even if the quiet time is over before that.
        self.last_present
            .take_if(|it| matches!(it, ForeignWriterReport::Present { busy: false, .. }));
        self.send_report(ForeignWriterReport::Outdated { places });
        self.send_report(ForeignWriterReport::Written { items, reason });
    }

    /// Reports the current out-of-band writers, if they differ from the last report.
    fn present(&mut self) {
        let busy = self.busy.as_ref().filter(|_| self.is_busy()).map(|busy| busy.reason.clone());
        let (there, is_busy) = (self.has_foreign_writers(), busy.is_some());
        let limitation = self.limitation();
        self.is_limited.store(limitation.is_some(), Ordering::Relaxed);
        let text = busy.or_else(|| there.then(|| self.in_use())).or(limitation);
        let report = ForeignWriterReport::Present { text, busy: is_busy };
        if self.last_present.as_ref() != Some(&report) {
            self.last_present = Some(report.clone());
            self.send_report(report);
        }
    }

    fn send_report(&self, report: ForeignWriterReport) {
        // The data path's loop may have exited.
        let _ = self.sender.send(report);
        self.waker.wake();
    }
}

/// Returns the paths to a backing directory that other programs mounted while a data path was
/// running as source or target. Havre does not mount over them, even after the node has changed its
/// role. A cover would prevent the mount's owner from unmounting it.
fn later_paths() -> MutexGuard<'static, Vec<AccessPath>> {
    static PATHS: Mutex<Vec<AccessPath>> = Mutex::new(Vec::new());
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn process(pid: u32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

fn name(process: &Path) -> String {
    let name = std::fs::read_to_string(process.join("comm")).unwrap_or_default();
    if name.is_empty() { "a process".to_owned() } else { name.trim_end().to_owned() }
}

mod anchor;
mod blocking_checks;
mod handle;
mod invisible_users;
mod observing;
mod other_modules;
mod scans;
mod suspects;
mod wording;
