//! Strangers: processes that can write to a copy past its data path, and what they have written.
//!
//! ```text
//!   every other way to the directory is covered ([`elsewhere`])
//!      └ who has something open beneath since before? ([`users`], [`detached`])
//!           └ their changes are watched ([`watch`]), and the files that they can map
//!                └ a write: its place is reported, and nobody calls the two copies equal
//!                   until all have been quiet for a while; then they are compared there
//! ```
//! All of this runs on a thread of its own, which also looks out for new mounts and watches hard
//! links that lie outside. The data path marks what was written, and compares it as after a cut.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    iter::successors,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{Receiver, Sender, channel},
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
use havre_replication::files::{directories::ReplicatedDirectories, dirty_set::DirtySet};

use self::observing::OutsideLinks;
use super::{
    detached,
    elsewhere::{self, CoveringHalt, UncoveredPath},
    offline_changes::{KnownCopyState, before_now, changed_since},
    settings::VolumeSettings,
    users::{self, ForeignProcess, OwnProcesses},
    watch::NameWatch,
    ways::{self, AccessPath, FileSystemPlace},
};
use crate::{process::waker::Waker, storage::descriptor_store::DescriptorStoreClient};

/// Time without a write of a stranger after which the copies are compared.
const QUIET: Duration = Duration::from_millis(if cfg!(test) { 500 } else { 5_000 });
/// How often the writes of strangers are taken.
const PERIOD: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 1_000 });
/// How often the processes are looked at while a watch runs.
const LOOK_PERIOD: Duration = Duration::from_millis(if cfg!(test) { 500 } else { 5_000 });
/// Files reported one by one; with more, everything is.
const FILES_MAX: usize = 1_024;
/// Longest wait for the first report, and for the end of the search: it may be asking a file system
/// that does not answer.
const FIRST_MAX: Duration = Duration::from_secs(if cfg!(test) { 600 } else { 60 });
const END_MAX: Duration = Duration::from_millis(200);

/// What the data path is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ForeignWriterReport {
    /// These parts may have been changed by a stranger.
    Written {
        items: Vec<DirtyItem>,
        /// The entries that were changed, as far as they are known.
        places: Vec<Location>,
        /// By whom, and what to do.
        reason: String,
    },
    /// Who is there: replaces what was said before.
    Present {
        /// Who, and what to do; `None`: nobody.
        text: Option<String>,
        /// Whether somebody is writing: no comparison would last.
        busy: bool,
    },
}

/// How the control loop is told of strangers: as trouble while they keep the copies from being
/// compared, else as a warning.
pub(super) fn event(text: Option<String>, busy: bool) -> Option<VolumeEvent> {
    text.map(
        |reason| if busy { VolumeEvent::Trouble { reason } } else { VolumeEvent::Warning(reason) },
    )
}

/// The search for strangers of one data path, and its watch.
#[derive(Debug)]
pub(super) struct ForeignWriters {
    reports: Receiver<ForeignWriterReport>,
    halt: Arc<CoveringHalt>,
    last_own_change: Arc<Mutex<FileTime>>,
    busy: bool,
    /// When waiting for the first report ends.
    first_until: Option<Instant>,
}

impl ForeignWriters {
    /// Begins once the directories are covered or mounted over. Without a holder the data path
    /// belongs to no daemon, and nobody is searched for.
    pub(super) fn begin(
        settings: &VolumeSettings,
        places: &ReplicatedDirectories,
        waker: &Arc<Waker>,
        serves: bool,
    ) -> Self {
        let (sender, reports) = channel();
        let directories = settings.rfs.directories.iter().map(|config| config.dir.clone());
        let directories = directories.collect();
        let mut lookout = ForeignWriterSearch::new(serves, directories, places, waker, sender);
        let halt = Arc::clone(&lookout.halt);
        let last_own_change = Arc::clone(&lookout.last_own_change);
        let mut busy = false;
        if let Some(descriptor_store) = settings.descriptor_store.clone() {
            busy = true;
            let thread = std::thread::Builder::new().name("havre-strangers".to_owned());
            if let Err(error) = thread.spawn(move || {
                // Asked here: one that does not answer must not hold the data path up.
                let descriptor_store = DescriptorStoreClient::connect(&descriptor_store).ok();
                lookout.own = OwnProcesses::with_descriptor_store(
                    descriptor_store.and_then(|descriptor_store| descriptor_store.pid()),
                );
                lookout.run();
            }) {
                tracing::error!(%error, "nobody looks who writes past the replication");
                busy = false;
            }
        }
        Self { reports, halt, last_own_change, busy, first_until: Some(Instant::now() + FIRST_MAX) }
    }

    /// Whether the copies must not be compared now, as until the first report.
    pub(super) fn busy(&self) -> bool {
        self.busy && self.first_until.is_none_or(|until| until > Instant::now())
    }

    /// The data path has just changed the copy itself.
    pub(super) fn note_own_change(&self) {
        *self.last_own_change.lock().unwrap_or_else(PoisonError::into_inner) =
            KnownCopyState::present();
    }

    pub(super) fn report(&mut self) -> Option<ForeignWriterReport> {
        let report = self.reports.try_recv().ok()?;
        self.busy = !matches!(report, ForeignWriterReport::Present { busy: false, .. });
        self.first_until = None;
        Some(report)
    }

    /// Ends the watch, and marks what was written last. After this no other path gets covered, and
    /// soon the thread has nothing open.
    pub(super) fn end(self, table: &mut DirtySet) {
        self.halt.halt();
        let end = Instant::now() + END_MAX;
        while let Ok(report) =
            self.reports.recv_timeout(end.saturating_duration_since(Instant::now()))
        {
            if let ForeignWriterReport::Written { items, .. } = report {
                let dirty_regions: Vec<_> = items.into_iter().map(|item| table.id(item)).collect();
                if let Err(error) = table.persist(&dirty_regions) {
                    tracing::error!(%error, "what strangers have written cannot be noted");
                }
            }
        }
    }
}

impl Drop for ForeignWriters {
    fn drop(&mut self) {
        self.halt.halt();
    }
}

/// A file: the number of its replicated directory, and its path there.
type FileAt = (usize, PathBuf);

/// When a file was last modified, in seconds and nanoseconds, and its length in bytes.
type Stamp = (i64, u64, i64);

struct ForeignWriterSearch {
    /// `true`: mounts lie over the directories; `false`: read-only covers.
    serves: bool,
    own: OwnProcesses,
    directories: Vec<PathBuf>,
    /// The same as their file systems name them.
    located: Vec<FileSystemPlace>,
    users: Vec<ForeignProcess>,
    bare: Vec<UncoveredPath>,
    /// Paths in this namespace that were open when the directories were last covered.
    known_paths: Vec<AccessPath>,
    /// Whether a later mount has led past a cover. It is not covered, because its owner could then
    /// not unmount it. The watch lasts, because a process can use it after a lazy unmount.
    is_exposed: bool,
    names: Option<NameWatch>,
    links: OutsideLinks,
    stamps: BTreeMap<FileAt, Stamp>,
    /// Set by a write; keeps the copies from being compared until all have been quiet.
    busy: Option<RecentWrites>,
    /// Who was there, as last reported.
    told: Option<ForeignWriterReport>,
    /// No unwatched path led to the directories before this moment.
    unwatched_since: FileTime,
    last_own_change: Arc<Mutex<FileTime>>,
    halt: Arc<CoveringHalt>,
    waker: Arc<Waker>,
    places: ReplicatedDirectories,
    /// Dropped last: the receiver then knows that the thread has ended.
    sender: Sender<ForeignWriterReport>,
}

/// Files that were written to, and the processes that did.
#[derive(Debug, Default)]
struct ObservedWrites {
    files: BTreeSet<FileAt>,
    /// Those of `files` that are directories under a new name.
    trees: BTreeSet<FileAt>,
    by: BTreeSet<u32>,
    /// Whether a hard link outside the replicated directories was used.
    is_by_link: bool,
}

struct RecentWrites {
    reason: String,
    /// Names of those who were seen to write; empty: they may have written unseen.
    by: BTreeSet<String>,
    until: Instant,
}

impl ForeignWriterSearch {
    fn new(
        serves: bool,
        directories: Vec<PathBuf>,
        places: &ReplicatedDirectories,
        waker: &Arc<Waker>,
        sender: Sender<ForeignWriterReport>,
    ) -> Self {
        Self {
            serves,
            own: OwnProcesses::with_descriptor_store(None),
            directories,
            located: Vec::new(),
            users: Vec::new(),
            bare: Vec::new(),
            known_paths: Vec::new(),
            is_exposed: false,
            names: None,
            links: OutsideLinks::default(),
            stamps: BTreeMap::new(),
            busy: None,
            told: None,
            unwatched_since: before_now(),
            last_own_change: Arc::new(Mutex::new(before_now())),
            halt: Arc::default(),
            waker: Arc::clone(waker),
            places: places.clone(),
            sender,
        }
    }

    fn run(mut self) {
        let list = std::fs::File::open("/proc/self/mountinfo").ok();
        let open = self.cover().unwrap_or_else(|error| {
            tracing::warn!(%error, "other ways to the replicated directories stay as they are");
            0
        });
        self.begin_link_walk();
        self.look();
        if self.has_foreign_writers() || open > 0 {
            self.look_back();
        }
        let mut look_at = Instant::now() + LOOK_PERIOD;
        // The first turn sees what was mounted while the directories were covered.
        let mut mounts_changed = true;
        while !self.halt.is_halted() {
            let (now, woken) = (before_now(), KnownCopyState::present());
            if mounts_changed && self.has_new_path() && !self.is_exposed {
                self.is_exposed = true;
                self.watch_names();
                if !self.is_untouched(woken) {
                    self.look_back();
                }
                self.look();
            }
            self.unwatched_since = now;
            self.renew_link_watch();
            // No watch sees a new mapping, so the processes are looked at while one runs.
            if Instant::now() >= look_at && (self.needs_watch() || self.links.watch.is_some()) {
                self.bare.retain(|bare| bare.process.exists());
                self.look();
                self.look_at_other_modules();
                look_at = Instant::now() + LOOK_PERIOD;
            }
            // Taken after the look: a process that has just gone may have written before.
            self.report_writes();
            if !self.needs_watch() {
                // The watch costs time at each change of the data path.
                self.names = None;
            }
            self.present();
            mounts_changed = self.halt.rest(PERIOD, list.as_ref());
        }
        self.report_writes();
    }

    fn has_foreign_writers(&self) -> bool {
        !self.users.is_empty() || !self.bare.is_empty()
    }

    fn needs_watch(&self) -> bool {
        self.has_foreign_writers() || self.is_exposed
    }

    /// Whether a new mount in this namespace leads past a cover.
    fn has_new_path(&mut self) -> bool {
        let open = self.open_paths();
        self.known_paths.retain(|way| open.contains(way));
        // The list may miss a line while others are taken out of it, so it is read twice.
        let is_new = |way| !self.known_paths.contains(way) && self.open_paths().contains(way);
        let new: Vec<AccessPath> = open.iter().filter(|way| is_new(*way)).cloned().collect();
        let mut later = later_paths();
        later.retain(|known| new.iter().all(|way| way.at != known.at));
        later.extend_from_slice(&new);
        !new.is_empty()
    }

    /// The paths in this namespace by which the directories can be written past their covers.
    fn open_paths(&self) -> Vec<AccessPath> {
        let table = ways::mounts(Path::new("/proc/self")).unwrap_or_default();
        let all = self.located.iter().flat_map(|place| place.ways(&table));
        all.filter(|way| !way.read_only && table.iter().all(|mount| !mount.hides(way))).collect()
    }

    fn is_busy(&self) -> bool {
        self.busy.as_ref().is_some_and(|busy| busy.until > Instant::now())
    }

    /// Covers the other paths; returns how many were writable.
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

    /// Reports what may have been written before anybody watched.
    fn look_back(&mut self) {
        let go_on = || !self.halt.is_halted();
        let items = changed_since(&self.places, self.unwatched_since, go_on).unwrap_or_default();
        if !items.is_empty() {
            let reason = self.unwatched();
            let places = items.iter().map(|item| item.place().clone()).collect();
            self.say(ForeignWriterReport::Written { items, places, reason });
            (self.told, self.links.is_outdated) = (None, true);
        }
    }

    fn watch_names(&mut self) {
        self.names = self.names.take().or_else(|| NameWatch::new(&self.places).ok());
    }

    /// Whether nothing has changed since the data path's last change, which came before a new path
    /// was `noticed`. Then a look beneath an idle module costs no resync.
    fn is_untouched(&self, noticed: FileTime) -> bool {
        let own = *self.last_own_change.lock().unwrap_or_else(PoisonError::into_inner);
        let later = || changed_since(&self.places, own, || !self.halt.is_halted());
        own < noticed && later().is_some_and(|items| items.is_empty())
    }

    /// Looks at every process, and watches those that can write.
    fn look(&mut self) {
        let go_on = || !self.halt.is_halted();
        self.users = users::look(&self.located, &self.own, go_on);
        self.users.extend(detached::look(
            &self.places,
            &self.own,
            self.links.watch.as_mut(),
            go_on,
        ));
        if !self.needs_watch() {
            return;
        }
        let was_watched = self.names.is_some();
        self.watch_names();
        // What they have open may have been written to before it was watched.
        let open = self
            .users
            .iter()
            .flat_map(|user| user.files.iter().filter(|_| !was_watched).chain(&user.mapped));
        let files = open.filter(|file| !self.stamps.contains_key(file)).cloned().collect();
        let mut writes = ObservedWrites { files, ..ObservedWrites::default() };
        self.modified(&mut writes);
        self.tell(&writes);
    }

    fn report_writes(&mut self) {
        let mut writes = self.written();
        self.modified(&mut writes);
        self.tell(&writes);
    }

    /// Reports writes, and keeps the copies from being compared for a while.
    fn tell(&mut self, writes: &ObservedWrites) {
        if writes.files.is_empty() {
            return;
        }
        let by: BTreeSet<String> = writes.by.iter().map(|pid| name(&process(*pid))).collect();
        let before = self.busy.take().filter(|busy| busy.until > Instant::now());
        let reason = match before {
            _ if let Some((here, there)) = &self.links.shared => format!(
                "{} and {} are hard links between two modules, which overwrite each other's \
                 writes: replace one of them with a copy",
                here.display(),
                there.display()
            ),
            // Writers that go on are reported once.
            Some(before) if before.by == by && !by.is_empty() => before.reason,
            _ if self.is_blind() => self.unwatchable(),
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
        self.busy =
            Some(RecentWrites { reason: reason.clone(), by, until: Instant::now() + QUIET });
        self.say(ForeignWriterReport::Written { items, places, reason });
    }

    /// Says who is there, if that is news.
    fn present(&mut self) {
        let busy = self.busy.as_ref().filter(|_| self.is_busy()).map(|busy| busy.reason.clone());
        let (there, is_busy) = (self.has_foreign_writers(), busy.is_some());
        let text = busy.or_else(|| there.then(|| self.in_use()));
        let report = ForeignWriterReport::Present { text, busy: is_busy };
        if self.told.as_ref() != Some(&report) {
            self.told = Some(report.clone());
            self.say(report);
        }
    }

    fn say(&self, report: ForeignWriterReport) {
        // The loop may have ended.
        let _ = self.sender.send(report);
        self.waker.wake();
    }
}

/// The paths that were made while a role ran. The next role does not cover them either, because it
/// may begin on their account, and their owner could then not unmount them.
fn later_paths() -> MutexGuard<'static, Vec<AccessPath>> {
    static PATHS: Mutex<Vec<AccessPath>> = Mutex::new(Vec::new());
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn process(pid: u32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

fn location(number: usize, path: &Path) -> Location {
    let root = u8::try_from(number).expect("a module has at most 256 replicated directories");
    Location::new(root, path.as_os_str().as_bytes())
}

/// What may differ after somebody has written to these files, which may be new, or gone.
fn items(files: &BTreeSet<FileAt>) -> Vec<DirtyItem> {
    let mut items = BTreeSet::new();
    for (number, path) in files {
        let file = location(*number, path);
        if file.path.is_empty() {
            items.insert(DirtyItem::Attributes { at: file.clone() });
            items.insert(DirtyItem::Tree { directory: file });
            continue;
        }
        let above = |place: &Location| place.split().map(|(directory, _)| directory);
        let directories = successors(above(&file), above);
        items.extend(directories.map(|directory| DirtyItem::Entries { directory }));
        items.insert(DirtyItem::Attributes { at: file.clone() });
        items.insert(DirtyItem::File { file });
    }
    items.into_iter().collect()
}

fn name(process: &Path) -> String {
    let name = std::fs::read_to_string(process.join("comm")).unwrap_or_default();
    if name.is_empty() { "a process".to_owned() } else { name.trim_end().to_owned() }
}

mod observing;
mod other_modules;
mod wording;
