//! Finds the replicated files that processes outside the daemon's container keep open.
//!
//! The kernel reports no write through a memory mapping or through asynchronous I/O. Havre normally
//! finds such writers in `/proc`, but a container does not see the processes of its host. The
//! kernel does report that they open a file. That file is a *suspect* until a lease proves that no
//! other process has it open ([`OtherUsers`]). At the start, every file is a suspect.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    fs, io,
    os::{
        fd::{AsFd as _, FromRawFd as _, OwnedFd},
        unix::{ffi::OsStringExt as _, fs::MetadataExt as _},
    },
    path::{Path, PathBuf},
    time::Duration,
};

use havre_core::replication::record::Location;
use havre_replication::{
    files::{directories::ReplicatedDirectories, links::walk},
    fs::{InodeKind, OpenFor},
};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, Stat, StatxFlags, makedev, statx};

use super::{
    FanotifyGroup, WatchedFile,
    links::{ENTRIES_PER_TAKE, REPORTS, handle_at, with_excluded},
    parse, record,
};
use crate::daemon::clock::until_next;
use crate::storage::{
    leases::{OtherUsers, open_unleased},
    volume::{
        detached::is_open_for_writing,
        elsewhere::CoveringHalt,
        fs::{descriptor, magic_path},
        handles::KernelHandle,
        ways::processes,
    },
};

/// The inode number of the first PID namespace. Source: Linux, include/linux/proc_ns.h.
const PROC_PID_INIT_INO: u64 = 0xEFFF_FFFC;
/// How often the suspects are tested.
const PERIOD: Duration = Duration::from_millis(500);
/// A suspect is reported after this many tests have found a user. One test is not enough, because a
/// closed descriptor lives on until its pending I/O has ended.
const USED_MIN: u32 = 4;
/// The watch counts as incomplete if a suspect could not be tested this many times.
const UNTESTED_MAX: u32 = 20;
/// The watch starts afresh after the host has made this many hard links, to forget the old ones.
const NEW_LINKS_MAX: usize = 1 << 18;

/// Returns whether processes may exist that this process cannot see.
pub(in crate::storage::volume) fn is_in_container() -> bool {
    fs::metadata("/proc/self/ns/pid").is_ok_and(|it| it.ino() != PROC_PID_INIT_INO)
}

/// What is known about the processes outside the container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::storage::volume) struct InvisibleUse {
    /// The files to which they may be able to write.
    pub(in crate::storage::volume) files: BTreeSet<Location>,
    /// Whether they may have other files open too.
    pub(in crate::storage::volume) is_incomplete: bool,
    /// Whether the files that were open when the watch began have been tested often enough.
    pub(in crate::storage::volume) is_settled: bool,
}

#[derive(Default)]
struct SuspectFile {
    /// The number of tests that have found a user.
    used: u32,
    /// The number of failed tests since the last successful one.
    untested: u32,
    /// The number of walks that did not find the file.
    missed: u32,
    place: Option<Location>,
}

/// The links in `/proc` to the descriptors of all visible processes, by device and inode number.
type VisibleDescriptors = HashMap<(u64, u64), Vec<PathBuf>>;

pub(in crate::storage::volume) struct InvisibleUserWatch {
    group: FanotifyGroup,
    places: ReplicatedDirectories,
    suspects: HashMap<WatchedFile, SuspectFile>,
    /// The files that have several names, of which one may be replicated.
    linked: HashSet<WatchedFile>,
}

impl InvisibleUserWatch {
    /// Watches until `halt`, and calls `report` after each round of tests.
    pub(in crate::storage::volume) fn run(
        places: &ReplicatedDirectories,
        halt: &CoveringHalt,
        mut report: impl FnMut(InvisibleUse),
    ) -> io::Result<()> {
        let reports = REPORTS | libc::FAN_REPORT_TID;
        let group = FanotifyGroup::of_file_systems(places, reports, libc::FAN_OPEN)?;
        group.ignore_own_opens(libc::FAN_MARK_ADD)?;
        let (suspects, linked) = Default::default();
        let mut watch = Self { group, places: with_excluded(places)?, suspects, linked };
        watch.suspect_all(halt)?;
        let linked_max = watch.linked.len() + NEW_LINKS_MAX;
        let mut undecided = Vec::from_iter(watch.suspects.keys().cloned());
        while !halt.is_halted() && watch.linked.len() <= linked_max {
            watch.test_suspects()?;
            let files = watch.locate_used(halt)?;
            let is_incomplete = watch.suspects.values().any(|it| it.untested > UNTESTED_MAX);
            undecided.retain(|file| watch.suspects.get(file).is_some_and(|it| it.used < USED_MIN));
            report(InvisibleUse { files, is_incomplete, is_settled: undecided.is_empty() });
            let span = if watch.suspects.is_empty() { until_next(2 * PERIOD) } else { PERIOD };
            watch.group.rest(span, |span| halt.rest(span, None));
        }
        Ok(())
    }

    fn suspect_all(&mut self, halt: &CoveringHalt) -> io::Result<()> {
        let (places, mut entries, mut read) = (self.places.clone(), 0, Ok(()));
        for top in places.tops() {
            let file_system = self.group.file_systems[usize::from(top.root)];
            walk(&places, &top, &mut |place, status| {
                let file = (status.kind == InodeKind::File).then(|| {
                    places.open(&place, OpenFor::Reading).map(|it| descriptor(&*it).clone())
                });
                if let Some(Ok(file)) = file {
                    let id = || KernelHandle::of(&file).ok().map(|handle| (file_system, handle));
                    self.linked.extend(status.is_linked().then(id).flatten());
                    if OtherUsers::Writers.exist(&file).unwrap_or(true) {
                        self.suspects.extend(id().map(|id| (id, SuspectFile::default())));
                    }
                }
                entries += 1;
                if entries % ENTRIES_PER_TAKE == 0 {
                    read = self.read_events().map(drop);
                }
                read.is_ok() && !halt.is_halted()
            })?;
        }
        read
    }

    /// Adds new suspects. Returns the suspects that visible processes have opened since the last
    /// call.
    fn read_events(&mut self) -> io::Result<HashSet<WatchedFile>> {
        let (group, own) = (&self.group, rustix::thread::gettid().as_raw_pid().cast_unsigned());
        let (mut opened, mut is_inside) = (HashSet::new(), HashMap::new());
        group.take(|bytes| {
            let file = record(bytes, libc::FAN_EVENT_INFO_TYPE_FID);
            let (Some(event), Some(file)) = (parse(bytes), file) else { return };
            let (file_system, file) = (file.file_system, (file.file_system, file.handle));
            if event.pid != 0 {
                let counts = event.pid != own && self.suspects.contains_key(&file);
                return opened.extend(counts.then_some(file));
            }
            let is_suspect = match record(bytes, libc::FAN_EVENT_INFO_TYPE_DFID_NAME) {
                _ if self.linked.contains(&file) => true,
                Some(entry) if event.mask & libc::FAN_OPEN != 0 => {
                    let find =
                        || entry.handle.find(&self.places, |it| group.is_on(it, file_system));
                    let directory = is_inside.entry((file_system, entry.handle.clone()));
                    *directory.or_insert_with(|| find().is_some())
                }
                Some(_) => false,
                // An event without a name reports that the file has gained or lost a hard link.
                None => {
                    group.open(&self.places, &file).is_some_and(|(_, it)| it.st_nlink > 0)
                        && self.linked.insert(file.clone())
                }
            };
            if is_suspect {
                self.suspects.entry(file).or_default();
            }
        })?;
        Ok(opened)
    }

    fn test_suspects(&mut self) -> io::Result<()> {
        self.read_events()?;
        if self.suspects.is_empty() {
            return Ok(());
        }
        self.group.ignore_own_opens(libc::FAN_MARK_REMOVE)?;
        let (visible, mut used) = (visible_descriptors(), Vec::new());
        self.suspects.retain(|file, suspect| {
            let Some((opened, stat)) = self.group.open(&self.places, file) else { return false };
            let result = has_invisible_user(&opened, &stat, &visible);
            suspect.untested += 1;
            used.extend((result == Some(true)).then(|| file.clone()));
            result != Some(false)
        });
        // A visible process that opened a file after the listing may have been taken for its user.
        let opened = self.read_events()?;
        self.group.ignore_own_opens(libc::FAN_MARK_ADD)?;
        for file in used.into_iter().filter(|file| !opened.contains(file)) {
            let suspect = self.suspects.entry(file).or_default();
            (suspect.used, suspect.untested) = (suspect.used.saturating_add(1), 0);
        }
        Ok(())
    }

    /// Returns the names of the suspects that are in use. Forgets those that are not replicated.
    fn locate_used(&mut self, halt: &CoveringHalt) -> io::Result<BTreeSet<Location>> {
        let (places, group, mut lost) = (&self.places, &self.group, HashMap::new());
        for (file, suspect) in self.suspects.iter_mut().filter(|(_, it)| it.used >= USED_MIN) {
            let is_it = |place: &Location| {
                handle_at(places, place).is_ok_and(|it| it.as_ref() == Some(&file.1))
            };
            let find = || {
                let (root, path) = file.1.find(places, |root| group.is_on(root, file.0))?;
                Some(Location::new(root.try_into().ok()?, path.into_os_string().into_vec()))
            };
            suspect.place = suspect.place.take().filter(is_it).or_else(find);
            if let (None, Some((_, stat))) = (&suspect.place, group.open(places, file)) {
                suspect.missed += 1;
                lost.insert((file.0, stat.st_ino), suspect);
            }
        }
        // The kernel knows only one name of a file, and that may be an outside hard link.
        for top in places.tops().filter(|_| !lost.is_empty()).collect::<Vec<_>>() {
            let file_system = group.file_systems[usize::from(top.root)];
            walk(places, &top, &mut |place, status| {
                if let Some(suspect) = lost.remove(&(file_system, status.identity.inode)) {
                    (suspect.place, suspect.missed) = (Some(place), 0);
                }
                !lost.is_empty() && !halt.is_halted()
            })?;
        }
        // One walk can miss a file that is being renamed.
        self.suspects.retain(|_, suspect| suspect.missed < 2);
        Ok(self.suspects.values().filter_map(|suspect| suspect.place.clone()).collect())
    }
}

impl FanotifyGroup {
    fn open(&self, places: &ReplicatedDirectories, file: &WatchedFile) -> Option<(OwnedFd, Stat)> {
        let opened = self.roots_on(places, file.0).find_map(|root| file.1.open(root).ok())?;
        rustix::fs::fstat(&opened).ok().map(|stat| (opened, stat))
    }
}

/// Returns whether an invisible process may be able to write to a file, or `None` if that cannot be
/// tested now. While the daemon has the file open for writing, a reader counts too, because no
/// lease tells it from a writer.
fn has_invisible_user(file: &OwnedFd, stat: &Stat, visible: &VisibleDescriptors) -> Option<bool> {
    if stat.st_nlink == 0 || FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
        return Some(false);
    }
    let links = visible.get(&(stat.st_dev, stat.st_ino)).map_or(&[][..], Vec::as_slice);
    if !links.iter().any(|link| is_open_for_writing(link)) {
        let (path, flags) = (magic_path(file.as_fd(), b""), OFlags::NONBLOCK | OFlags::CLOEXEC);
        let readable = open_unleased(|| rustix::fs::open(&path, flags, Mode::empty())).ok()?;
        return OtherUsers::Writers.exist(&readable).ok();
    }
    let [link] = links else { return None };
    let number = link.strip_prefix("/proc/self/fd").ok()?.to_str()?.parse().ok()?;
    // SAFETY: the call takes only integers. It fails if the descriptor has been closed meanwhile.
    let copy = unsafe { libc::fcntl(number, libc::F_DUPFD_CLOEXEC, 0) };
    // SAFETY: the descriptor was just created, so nothing else owns it.
    let copy = (copy >= 0).then(|| unsafe { OwnedFd::from_raw_fd(copy) })?;
    // The number may belong to another file by now.
    (identity(&magic_path(copy.as_fd(), b""))? == (stat.st_dev, stat.st_ino)).then_some(())?;
    OtherUsers::All.exist(&copy).ok()
}

fn visible_descriptors() -> VisibleDescriptors {
    let own = Path::new("/proc").join(std::process::id().to_string());
    let all = processes().filter(|process| *process != own).chain(["/proc/self".into()]);
    let links = all.filter_map(|process| fs::read_dir(process.join("fd")).ok()).flatten().flatten();
    let mut visible = VisibleDescriptors::new();
    // A link without permissions is an `O_PATH` descriptor, which no lease notices.
    for link in links.filter(|link| link.metadata().is_ok_and(|it| it.mode() & 0o600 != 0)) {
        if let Some(file) = identity(&link.path()) {
            visible.entry(file).or_default().push(link.path());
        }
    }
    visible
}

/// Uses cached attributes only, because a descriptor may lead to a hung file system.
fn identity(link: &Path) -> Option<(u64, u64)> {
    let status = statx(CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()?;
    Some((makedev(status.stx_dev_major, status.stx_dev_minor), status.stx_ino))
}
