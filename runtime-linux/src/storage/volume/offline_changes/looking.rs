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
use rustix::fs::{AtFlags, FileType, RawDir, Stat, StatxFlags, StatxTimestamp};

use super::KnownCopyState;
use crate::storage::volume::fs::descriptor;

/// The maximum number of names in one part. A larger directory is split into several parts.
const NAMES_MAX: usize = 2_048;
/// The scan starts one thread for every `PARTS_PER_THREAD` parts, up to this maximum.
const THREADS_MAX: usize = 8;
const PARTS_PER_THREAD: usize = 8;

/// A unit of work for one thread.
#[derive(Debug)]
pub(super) enum DuePart {
    Directory {
        place: Location,
        above_changed: bool,
    },
    /// Entries of a directory that are not themselves directories.
    Names {
        directory: Location,
        changed: bool,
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
    known: &KnownCopyState,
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
        let mut scanner = Scanner { places, known, findings: Findings::default() };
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
    findings: Findings,
}

impl Scanner<'_> {
    fn scan(&mut self, part: &DuePart) {
        let (DuePart::Directory { place: directory, .. } | DuePart::Names { directory, .. }) = part;
        // Open the directory by path each time, because the application may rename directories.
        let looked = self.places.open(directory, OpenFor::Entries).and_then(|dir| match part {
            DuePart::Directory { above_changed, .. } => {
                self.directory(descriptor(&*dir).as_fd(), directory, *above_changed)
            }
            DuePart::Names { changed, names, .. } => {
                self.names(descriptor(&*dir).as_fd(), directory, *changed, names)
            }
        });
        if let Err(error) = looked
            && !is_absent(&error)
        {
            tracing::warn!(%directory, %error, "cannot scan the directory for offline changes");
            self.findings.is_unreadable = true;
        }
    }

    fn directory(
        &mut self,
        dir: BorrowedFd<'_>,
        directory: &Location,
        above_changed: bool,
    ) -> io::Result<()> {
        let about = rustix::fs::fstat(dir)?;
        let changed = self.known.is_before(&about);
        if changed && above_changed {
            // The directory may have been moved here. Its contents would then still have their old
            // times, so the whole tree counts as changed.
            self.findings.changed.push(DirtyItem::Tree { directory: directory.clone() });
            self.findings.edited.extend(is_edited(dir, c".", self.known).then_some(directory.root));
            return Ok(());
        }
        if changed {
            self.findings.changed.push(DirtyItem::Attributes { at: directory.clone() });
            self.findings.changed.push(DirtyItem::Entries { directory: directory.clone() });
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
                    self.findings.due.push(DuePart::Directory { place, above_changed: changed });
                }
            }
        }
        // Sort by inode number, which follows the order on disk.
        others.sort_unstable_by_key(|(inode, _)| *inode);
        let mut names = Vec::from_iter(others.into_iter().map(|(_, name)| name));
        while names.len() > NAMES_MAX {
            let (directory, names) = (directory.clone(), names.split_off(names.len() - NAMES_MAX));
            self.findings.due.push(DuePart::Names { directory, changed, names });
        }
        self.names(dir, directory, changed, &names)
    }

    /// Checks the given entries of a directory. `changed` says whether the directory itself
    /// changed.
    fn names(
        &mut self,
        dir: BorrowedFd<'_>,
        directory: &Location,
        changed: bool,
        names: &[CString],
    ) -> io::Result<()> {
        for name in names {
            let Some(stat) = stat(dir, name)?.filter(|stat| self.known.is_before(stat)) else {
                continue;
            };
            let (place, found) = (directory.join(name.to_bytes()), &mut self.findings.changed);
            if self.places.excludes_as(&place, || false) {
                continue;
            }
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
            let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
            if is_file && stat.st_size > 0 && is_edited(dir, name, self.known) {
                self.findings.edited.insert(directory.root);
            }
            if is_file && (large || !changed) {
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

/// Returns whether an entry has new content, and not merely another owner or mode.
fn is_edited(dir: BorrowedFd<'_>, name: &CStr, known: &KnownCopyState) -> bool {
    let is_new =
        |it: StatxTimestamp| FileTime { seconds: it.tv_sec, nanoseconds: it.tv_nsec } > known.until;
    rustix::fs::statx(dir, name, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::MTIME | StatxFlags::BTIME)
        .is_ok_and(|it| is_new(it.stx_mtime) || is_new(it.stx_btime))
}
