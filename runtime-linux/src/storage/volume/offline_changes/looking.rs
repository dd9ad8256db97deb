//! Reads the `ctime` of every entry, to find changes made while no data path was running.
//!
//! A secondary cannot be in sync until the scan has finished, and one thread needs a second or more
//! for each million entries. The scan is therefore split into parts, which several threads process.

use std::{
    collections::BTreeSet,
    ffi::{CStr, CString},
    io,
    mem::MaybeUninit,
    os::fd::{AsFd as _, BorrowedFd},
    sync::{Mutex, PoisonError},
    thread,
    time::Instant,
};

use havre_core::replication::{
    item::{DirtyItem, REGION_BYTES},
    record::{FileTime, Location},
};
use havre_replication::{
    files::directories::ReplicatedDirectories,
    fs::{OpenFor, is_absent},
};
use rustix::fs::{AtFlags, FileType, RawDir, Stat, Statx, StatxFlags, StatxTimestamp};

use super::{KnownCopyState, change_time};
use crate::storage::volume::fs::descriptor;

/// The maximum number of names in one part. A larger directory is split into several parts.
const NAMES_MAX: usize = 2_048;
/// The scan starts one thread for every `PARTS_PER_THREAD` parts, up to this maximum.
const THREADS_MAX: usize = 8;
const PARTS_PER_THREAD: usize = 8;

/// What has happened to the directory that holds an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ParentState {
    Unchanged,
    Changed,
    /// Its whole tree is dirty, so only edits are left to find.
    Covered,
}

/// The search for *edits*: files with new content, and not merely another owner or mode.
#[derive(Debug, Default)]
pub(super) struct EditSearch {
    /// `None` if edits need not be told from other changes.
    pub(super) since: Option<FileTime>,
    /// The replicated directories in which an edit was found.
    pub(super) roots: BTreeSet<u8>,
}

impl EditSearch {
    /// Returns the time if edits are still sought in this replicated directory.
    pub(super) fn since_in(&self, root: u8) -> Option<FileTime> {
        self.since.filter(|_| !self.roots.contains(&root))
    }
}

/// The files and directories that the application was writing when the machine lost its power. The
/// write-intent log has their changed regions and entries. Comparing the rest would delay the
/// protection, and would copy a block that a disk has damaged over the other node's intact one.
#[derive(Debug)]
pub(super) struct LoggedFiles {
    pub(super) files: BTreeSet<Location>,
    /// A file that has changed after this time was edited, and is compared whole.
    pub(super) until: FileTime,
}

impl LoggedFiles {
    fn covers(&self, file: &Location, stat: &Stat) -> bool {
        change_time(stat) < self.until && self.files.contains(file)
    }
}

/// What the scan looks for.
#[derive(Clone, Copy)]
pub(super) struct SoughtChanges<'a> {
    pub(super) known: &'a KnownCopyState,
    pub(super) edits: &'a EditSearch,
    pub(super) logged: Option<&'a LoggedFiles>,
}

/// A unit of work for one thread.
#[derive(Debug)]
pub(super) enum DuePart {
    Directory {
        place: Location,
        above: ParentState,
    },
    /// Entries of a directory that are not themselves directories.
    Names {
        directory: Location,
        state: ParentState,
        names: Vec<CString>,
    },
}

/// What one thread has found.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) changed: Vec<DirtyItem>,
    /// Parts that still need scanning. They were either just discovered, or left over when time ran
    /// out.
    pub(super) due: Vec<DuePart>,
    pub(super) is_unreadable: bool,
    /// The replicated directories in which something was written or created.
    pub(super) edited: BTreeSet<u8>,
}

/// Scans parts until the time `end`. Always scans at least one part.
pub(super) fn scan_parts(
    parts: Vec<DuePart>,
    places: &ReplicatedDirectories,
    SoughtChanges { known, edits, logged }: SoughtChanges<'_>,
    end: Instant,
) -> Vec<Findings> {
    let wanted = (parts.len() / PARTS_PER_THREAD).min(THREADS_MAX);
    let threads = if wanted > 1 {
        thread::available_parallelism().map_or(1, |all| all.get().min(wanted))
    } else {
        1
    };
    let parts = Mutex::new(parts);
    let next = || parts.lock().unwrap_or_else(PoisonError::into_inner).pop();
    let work = || {
        let mut scanner = Scanner { places, known, edits, logged, findings: Findings::default() };
        while let Some(part) = next() {
            scanner.scan(&part);
            if Instant::now() >= end || scanner.findings.changed.len() > super::FOUND_MAX {
                break;
            }
        }
        scanner.findings
    };
    let mut all = thread::scope(|scope| {
        // If a thread cannot be created, the other threads do its work.
        let spawn =
            |_| thread::Builder::new().name("havre-look".into()).spawn_scoped(scope, work).ok();
        let others = Vec::from_iter((1..threads).filter_map(spawn));
        let mut all = vec![work()];
        all.extend(others.into_iter().map(|other| other.join().expect("the scan does not panic")));
        all
    });
    all[0].due.extend(parts.into_inner().unwrap_or_else(PoisonError::into_inner));
    all
}

struct Scanner<'a> {
    places: &'a ReplicatedDirectories,
    known: &'a KnownCopyState,
    edits: &'a EditSearch,
    logged: Option<&'a LoggedFiles>,
    findings: Findings,
}

impl Scanner<'_> {
    fn scan(&mut self, part: &DuePart) {
        let (DuePart::Directory { place: directory, .. } | DuePart::Names { directory, .. }) = part;
        // Open the directory by path each time, because the application may rename directories.
        let looked = self.places.open(directory, OpenFor::Entries).and_then(|dir| match part {
            DuePart::Directory { above, .. } => {
                self.directory(descriptor(&*dir).as_fd(), directory, *above)
            }
            DuePart::Names { state, names, .. } => {
                self.names(descriptor(&*dir).as_fd(), directory, *state, names)
            }
        });
        if let Err(error) = looked
            && !is_absent(&error)
        {
            tracing::warn!(%directory, %error, "cannot scan the directory for offline changes");
            self.findings.is_unreadable = true;
            self.check_edit(directory.root, |_| true);
        }
    }

    fn directory(
        &mut self,
        dir: BorrowedFd<'_>,
        directory: &Location,
        above: ParentState,
    ) -> io::Result<()> {
        let stat_of_dir = rustix::fs::fstat(dir)?;
        let changed = self.known.is_before(&stat_of_dir);
        let is_logged = self.logged.is_some_and(|it| it.covers(directory, &stat_of_dir));
        if changed && !directory.path.is_empty() {
            self.check_edit(directory.root, |since| has_arrived(dir, c".", c"..", since));
        }
        let found = &mut self.findings.changed;
        let state = match (above, changed) {
            (ParentState::Covered, _) => ParentState::Covered,
            (_, false) => ParentState::Unchanged,
            // The directory may have been moved here. Its contents would then still have their old
            // times, so the whole tree counts as changed.
            (ParentState::Changed, true) if !is_logged => {
                found.push(DirtyItem::Tree { directory: directory.clone() });
                ParentState::Covered
            }
            (_, true) => {
                found.push(DirtyItem::Attributes { at: directory.clone() });
                found.push(DirtyItem::Entries { directory: directory.clone() });
                ParentState::Changed
            }
        };
        if state == ParentState::Covered && self.edits.since_in(directory.root).is_none() {
            return Ok(());
        }
        let (mut memory, mut others) = ([MaybeUninit::uninit(); 32 << 10], Vec::new());
        let mut entries = RawDir::new(dir, &mut memory);
        while let Some(entry) = entries.next().transpose()? {
            let name = entry.file_name();
            let kind = match entry.file_type() {
                FileType::Unknown => {
                    stat(dir, name)?.map(|stat| FileType::from_raw_mode(stat.st_mode))
                }
                kind => Some(kind),
            };
            if kind != Some(FileType::Directory) {
                others.push((entry.ino(), name.to_owned()));
            } else if name != c"." && name != c".." {
                let place = directory.join(name.to_bytes());
                if !self.places.excludes_as(&place, || true) {
                    self.findings.due.push(DuePart::Directory { place, above: state });
                }
            }
        }
        // Sort by inode number, which follows the order on disk.
        others.sort_unstable_by_key(|(inode, _)| *inode);
        let mut names = Vec::from_iter(others.into_iter().map(|(_, name)| name));
        while names.len() > NAMES_MAX {
            let (directory, names) = (directory.clone(), names.split_off(names.len() - NAMES_MAX));
            self.findings.due.push(DuePart::Names { directory, state, names });
        }
        self.names(dir, directory, state, &names)
    }

    fn check_edit(&mut self, root: u8, is_edit: impl FnOnce(FileTime) -> bool) {
        self.findings.edited.extend(self.edits.since_in(root).is_some_and(is_edit).then_some(root));
    }

    /// Checks the given entries of a directory.
    fn names(
        &mut self,
        dir: BorrowedFd<'_>,
        directory: &Location,
        state: ParentState,
        names: &[CString],
    ) -> io::Result<()> {
        for name in names {
            let Some(stat) = stat(dir, name)?.filter(|stat| self.known.is_before(stat)) else {
                continue;
            };
            let place = directory.join(name.to_bytes());
            if self.places.excludes_as(&place, || false) {
                continue;
            }
            let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
            if is_file && stat.st_size > 0 {
                self.check_edit(directory.root, |since| {
                    is_written(dir, name, since) || has_arrived(dir, name, c".", since)
                });
            }
            if state == ParentState::Covered {
                continue;
            }
            let (changed, found) = (state == ParentState::Changed, &mut self.findings.changed);
            // If the directory changed, its `Entries` item already covers the file's attributes and
            // first region.
            if !changed {
                found.push(DirtyItem::Attributes { at: place.clone() });
                // Compare the directory's entries too, because only that comparison detects which
                // names are hard links to the same file.
                if stat.st_nlink > 1 {
                    found.push(DirtyItem::Entries { directory: directory.clone() });
                }
            }
            let large = u64::try_from(stat.st_size).unwrap_or(0) > REGION_BYTES;
            let is_logged = large && self.logged.is_some_and(|it| it.covers(&place, &stat));
            if is_file && (large || !changed) && !is_logged {
                found.push(DirtyItem::File { file: place });
            }
        }
        Ok(())
    }
}

/// Returns `None` if the entry has been removed in the meantime.
fn stat(dir: BorrowedFd<'_>, name: &CStr) -> io::Result<Option<Stat>> {
    match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(error) if is_absent(&error.into()) => Ok(None),
        other => Ok(Some(other?)),
    }
}

/// Returns the times of an entry if it has changed after `since`.
fn changed_times(dir: BorrowedFd<'_>, name: &CStr, since: FileTime) -> Option<Statx> {
    let wanted = StatxFlags::CTIME | StatxFlags::MTIME | StatxFlags::BTIME;
    let times = rustix::fs::statx(dir, name, AtFlags::SYMLINK_NOFOLLOW, wanted).ok();
    times.filter(|it| is_after(it.stx_ctime, since))
}

fn is_after(time: StatxTimestamp, since: FileTime) -> bool {
    FileTime { seconds: time.tv_sec, nanoseconds: time.tv_nsec } > since
}

fn is_written(dir: BorrowedFd<'_>, name: &CStr, since: FileTime) -> bool {
    let times = changed_times(dir, name, since);
    times.is_some_and(|it| is_after(it.stx_mtime, since) || is_after(it.stx_btime, since))
}

/// Returns whether an entry may have been moved into `parent`, which leaves its own times old.
fn has_arrived(dir: BorrowedFd<'_>, name: &CStr, parent: &CStr, since: FileTime) -> bool {
    changed_times(dir, name, since).is_some() && is_written(dir, parent, since)
}
