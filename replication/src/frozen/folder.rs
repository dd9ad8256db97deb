//! The frozen copy on the disk. Each replicated directory holds its own part, so that the part is
//! on the same file system as its live data.
//!
//! ```text
//! .havre/frozen/data       the copy of the directory
//! .havre/frozen/links      the anchors of files with several hard links
//! .havre/frozen/complete   a symbolic link to a random *token*; it exists only while the copy is
//!                          complete and durable
//! ```
//! A reader compares the token before and after reading, and so knows that nothing has changed.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
};

use havre_core::{
    mutant::{self, Mutant},
    replication::record::{FileTime, Location, RenameMode},
};

use super::{CopyProgress, changes::FrozenChanges, copier::TreeCopier};
use crate::{
    files::{
        directories::ReplicatedDirectories, exclusions::ExcludedEntries, housekeeping, links,
        removal,
    },
    fs::{FileHandle, Handle, ITSELF, InodeKind, InodeStatus, NewEntry, OpenFor, found},
};

/// The name of the frozen copy's folder in the housekeeping directory.
pub const FROZEN: &[u8] = b"frozen";
/// The folder in the housekeeping directory into which a restore point is unpacked.
pub const STAGING: &str = "restore";
/// The name under which the staging folder of an interrupted restore is removed.
pub const DISCARDED: &[u8] = b"restore-discarded";
const DATA: &[u8] = b"data";
const COMPLETE: &[u8] = b"complete";

/// Performs the steps of a refresh. After an error, the next pass compares everything.
#[derive(Debug)]
pub struct FrozenCopy {
    live: ReplicatedDirectories,
    /// The parts that equal the live data except for the noted changes.
    parts: BTreeMap<u8, FrozenPart>,
}

#[derive(Debug)]
struct FrozenPart {
    folder: Handle,
    copier: TreeCopier,
    /// The token, if the part is sealed.
    token: Option<u64>,
}

impl FrozenCopy {
    pub const fn new(live: ReplicatedDirectories) -> Self {
        Self { live, parts: BTreeMap::new() }
    }

    pub fn copy(
        &mut self,
        mut changes: FrozenChanges,
        progress: CopyProgress<'_>,
    ) -> io::Result<()> {
        let (mut known, mut parts) = (std::mem::take(&mut self.parts), BTreeMap::new());
        for Location { root, .. } in self.live.tops() {
            let directory = &**self.live.root(root)?;
            if !changes.scope.roots.contains(&root) {
                remove(directory)?;
                continue;
            }
            let part = known.remove(&root).filter(|part| part.token == token_of(directory));
            let is_new = part.is_none();
            let mut part = part.map_or_else(|| self.open(root, changes.scope.top), Ok)?;
            if (is_new || part.token.take().is_some()) && !mutant::active(Mutant::FrozenStaysSealed)
            {
                unseal(&*part.folder)?;
            }
            if is_new || changes.is_everything {
                part.copier.copy_all(changes.scope.top, progress)?;
            } else if let Some(changes) = changes.roots.remove(&root) {
                part.copier.copy_changes(changes, progress)?;
            }
            parts.insert(root, part);
        }
        self.parts = parts;
        Ok(())
    }

    /// Makes the copy durable, and then calls it complete.
    pub fn seal(&mut self, token: u64) -> io::Result<()> {
        let mut parts = std::mem::take(&mut self.parts);
        if parts.is_empty() {
            return Err(io::Error::other("the frozen copy was removed during its refresh"));
        }
        for part in parts.values_mut() {
            part.copier.remove_loose_anchors()?;
            part.copier.sync()?;
            part.folder.make(COMPLETE, NewEntry::Symlink(token.to_string().as_bytes()))?;
            part.folder.sync()?;
            part.token = Some(token);
        }
        self.parts = parts;
        Ok(())
    }

    pub fn remove(&mut self) -> io::Result<()> {
        self.parts.clear();
        self.live.roots().try_for_each(remove)
    }

    fn open(&self, root: u8, top: &[u8]) -> io::Result<FrozenPart> {
        let live = self.live.only(root)?;
        let directory = &**live.root(0)?;
        let (is_first, housekeeping) = (!exists(directory), housekeeping::ensure(directory)?);
        let has_reflinks = has_reflinks(&*housekeeping);
        if is_first {
            check_room(&live, (!has_reflinks).then_some(top))?;
        }
        let folder = subfolder(&*housekeeping, FROZEN)?;
        let data = (subfolder(&*folder, DATA)?, ExcludedEntries::default());
        let trees = (live.clone(), ReplicatedDirectories::new([data]));
        let copier = TreeCopier::new(trees, subfolder(&*folder, b"links")?, has_reflinks);
        Ok(FrozenPart { folder, copier, token: None })
    }
}

fn open_folder(directory: &dyn FileHandle) -> io::Result<Handle> {
    housekeeping::open(directory)?.open(FROZEN, OpenFor::Entries)
}

/// Opens the frozen data of a replicated directory.
pub fn open_data(directory: &dyn FileHandle) -> io::Result<Handle> {
    open_folder(directory)?.open(DATA, OpenFor::Entries)
}

/// Returns when the frozen copy of a replicated directory was completed.
pub fn completed_at(directory: &dyn FileHandle) -> io::Result<FileTime> {
    Ok(open_folder(directory)?.status(COMPLETE)?.attributes.modified)
}

/// Returns whether a replicated directory has a frozen copy, which need not be complete.
pub fn exists(directory: &dyn FileHandle) -> bool {
    open_folder(directory).is_ok()
}

/// Returns the token of a replicated directory's frozen copy, or `None` if it is not complete.
pub fn token_of(directory: &dyn FileHandle) -> Option<u64> {
    let link = open_folder(directory).and_then(|it| it.read_link(COMPLETE));
    String::from_utf8(link.ok()?).ok()?.parse().ok()
}

/// Removes the frozen copy of a replicated directory.
pub fn remove(directory: &dyn FileHandle) -> io::Result<()> {
    let Some(folder) = found(open_folder(directory))? else { return Ok(()) };
    unseal(&*folder)?;
    // The walk may fail where the removal does not, for example in a very deep tree.
    let _ = empty_large_files(folder);
    remove_own(directory, FROZEN)?;
    // btrfs and XFS free the blocks of removed files only in the background.
    directory.sync_file_system()
}

/// Frees the blocks of the large files. Unlinking does not do that for a file that a backup program
/// has open.
fn empty_large_files(folder: Handle) -> io::Result<()> {
    const LARGE_BYTES: u64 = 256 << 10;
    let places = ReplicatedDirectories::new([(folder, ExcludedEntries::default())]);
    let mut empty = |place: Location, status: InodeStatus| {
        if status.kind == InodeKind::File && status.allocated >= LARGE_BYTES {
            // If this fails, the file is unlinked all the same.
            let _ = places.open(&place, OpenFor::Writing).and_then(|file| file.set_len(0));
        }
        true
    };
    places.tops().try_for_each(|top| links::walk(&places, &top, &mut empty).map(drop))
}

/// Renames the staging folder to [`DISCARDED`], so that its removal cannot disturb a later restore.
/// Returns whether there is anything to remove.
pub fn discard_staging(directory: &dyn FileHandle) -> bool {
    housekeeping::open(directory).is_ok_and(|own| {
        own.rename(STAGING.as_bytes(), (&*own, DISCARDED), RenameMode::Replace).is_ok()
            || own.status(DISCARDED).is_ok()
    })
}

/// Removes a tree from the housekeeping directory of a replicated directory.
pub fn remove_own(directory: &dyn FileHandle, name: &[u8]) -> io::Result<()> {
    let Some(own) = found(housekeeping::open(directory))? else { return Ok(()) };
    remove_tree(&own, name)
}

/// Removes a tree from one of Havre's own folders.
pub fn remove_tree(own: &Handle, name: &[u8]) -> io::Result<()> {
    let places = ReplicatedDirectories::new([(own.clone(), ExcludedEntries::default())]);
    removal::remove(&places, &**own, name, &Location::new(0, name)).map(drop)
}

/// Returns how much of a file system is left to replication. The frozen copy is removed if less
/// than this is free, and it stops growing at twice this amount. With reflinks even an overwrite
/// needs space, so the reserve must outlast what a fast application writes during the removal.
pub fn reserve_bytes(directory: &dyn FileHandle) -> u64 {
    directory.total_bytes().map_or(0, |total| (total / 100).clamp(256 << 20, 16 << 30))
}

/// `copied` is the path whose data need room a second time.
fn check_room(live: &ReplicatedDirectories, copied: Option<&[u8]>) -> io::Result<()> {
    let directory = &**live.root(0)?;
    let mut needed = 2 * reserve_bytes(directory);
    if let Some(top) = copied.map(|path| Location::new(0, path)) {
        needed += live.status(&top)?.map_or(0, |it| it.allocated);
        links::walk(live, &top, &mut |_, status| {
            needed += status.allocated / u64::from(status.links.max(1));
            true
        })?;
    }
    match directory.free_bytes().filter(|free| *free < needed) {
        Some(free) => {
            let text = format!("{} MiB are needed, and {} MiB are free", needed >> 20, free >> 20);
            Err(io::Error::new(ErrorKind::StorageFull, text))
        }
        None => Ok(()),
    }
}

pub(crate) fn unseal(folder: &dyn FileHandle) -> io::Result<()> {
    found(folder.unlink(COMPLETE))?;
    folder.sync()
}

/// Opens a private folder, and creates it if it is missing.
pub(super) fn subfolder(parent: &dyn FileHandle, name: &[u8]) -> io::Result<Handle> {
    if found(parent.status(name))?.is_none() {
        parent.make(name, NewEntry::Directory)?;
    }
    parent.open(name, OpenFor::Entries)
}

pub(super) fn has_reflinks(folder: &dyn FileHandle) -> bool {
    let trial = || -> io::Result<bool> {
        let (one, other) = (folder.create_unnamed()?, folder.create_unnamed()?);
        one.write_at(b"x", 0)?;
        Ok(other.reflink(&*one) && other.status(ITSELF)?.size == 1)
    };
    trial().unwrap_or(false)
}
