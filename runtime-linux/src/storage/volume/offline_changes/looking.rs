//! Reads the times of all entries, on several threads: a secondary is not in sync before this has
//! ended, and one thread spends a second or more on each million.

use std::{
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
    record::Location,
};
use havre_replication::{
    files::directories::ReplicatedDirectories,
    fs::{OpenFor, is_absent},
};
use rustix::fs::{AtFlags, FileType, RawDir, Stat};

use super::KnownCopyState;
use crate::storage::volume::fs::descriptor;

/// Names of one part; a larger directory is shared out.
const NAMES_MAX: usize = 2_048;
/// Threads at most, and the parts that make one worth starting.
const THREADS_MAX: usize = 8;
const PARTS_PER_THREAD: usize = 8;

/// What one thread looks at in one go.
#[derive(Debug)]
pub(super) enum DuePart {
    Directory {
        place: Location,
        above_changed: bool,
    },
    /// Entries of a directory that are no directories.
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
    /// Parts that it came upon, or had no time for.
    pub(super) due: Vec<DuePart>,
    pub(super) is_unreadable: bool,
}

/// Looks at parts until `end`, at one at least.
pub(super) fn look_at(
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
        let mut looker = Looker { places, known, findings: Findings::default() };
        while let Some(part) = next() {
            looker.look(&part);
            if Instant::now() >= end || looker.findings.changed.len() > super::FOUND_MAX {
                break;
            }
        }
        looker.findings
    };
    let mut all = thread::scope(|scope| {
        // Where the kernel gives no thread, the others do its work.
        let spawn =
            |_| thread::Builder::new().name("havre-look".into()).spawn_scoped(scope, work).ok();
        let others = Vec::from_iter((1..threads).filter_map(spawn));
        let mut all = vec![work()];
        all.extend(others.into_iter().map(|other| other.join().expect("looking does not panic")));
        all
    });
    all[0].due.extend(parts.into_inner().unwrap_or_else(PoisonError::into_inner));
    all
}

struct Looker<'a> {
    places: &'a ReplicatedDirectories,
    known: &'a KnownCopyState,
    findings: Findings,
}

impl Looker<'_> {
    fn look(&mut self, part: &DuePart) {
        let (DuePart::Directory { place: directory, .. } | DuePart::Names { directory, .. }) = part;
        // By its name each time: the application may rename directories meanwhile.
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
            tracing::warn!(%directory, %error, "cannot be looked through for changes");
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
        // Adding or removing a name in a directory sets both times, moving the directory only one.
        let only_entries =
            (about.st_mtime, about.st_mtime_nsec) == (about.st_ctime, about.st_ctime_nsec);
        if changed && above_changed && !(only_entries && self.known.may_be_own(&about)) {
            // It may have been moved there, with contents that are older.
            self.findings.changed.push(DirtyItem::Tree { directory: directory.clone() });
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
        // In the order in which the disk has them.
        others.sort_unstable_by_key(|(inode, _)| *inode);
        let mut names = Vec::from_iter(others.into_iter().map(|(_, name)| name));
        while names.len() > NAMES_MAX {
            let (directory, names) = (directory.clone(), names.split_off(names.len() - NAMES_MAX));
            self.findings.due.push(DuePart::Names { directory, changed, names });
        }
        self.names(dir, directory, changed, &names)
    }

    /// `changed`: the directory itself was.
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
            // The entries of its directory cover attributes and the first region.
            if !changed {
                found.push(DirtyItem::Attributes { at: place.clone() });
                // Only the entries tell which names belong to one file.
                if stat.st_nlink > 1 {
                    found.push(DirtyItem::Entries { directory: directory.clone() });
                }
            }
            let large = u64::try_from(stat.st_size).unwrap_or(0) > REGION_BYTES;
            // What the application did to a large file is marked part by part.
            let unknown = !large || !self.known.may_be_own(&stat);
            let is_file = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile;
            if is_file && (large || !changed) && unknown {
                found.push(DirtyItem::File { file: place });
            }
        }
        Ok(())
    }
}

/// `None`: it was removed meanwhile.
fn stat(dir: BorrowedFd<'_>, name: &CStr) -> io::Result<Option<Stat>> {
    match rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
        Err(error) if is_absent(&error.into()) => Ok(None),
        other => Ok(Some(other?)),
    }
}
