//! Moves the files that a resync removes into a folder of the archive, because the source's disk
//! may have lost them.
//!
//! A move takes no time and needs no sync, so the folder can hold far more than a tar file. Each
//! entry is named `SECONDS-PATH`, with `%2F` for a slash. The oldest entries give way to new ones.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
};

use havre_core::replication::record::{Location, RenameMode};

use super::{OVERWRITTEN, ResyncTarget};
use crate::{
    files::{directories::ReplicatedDirectories, housekeeping, links},
    fs::{EntryOf, FileHandle, Handle, InodeKind, InodeStatus, found},
    overwritten::FREE_BYTES_MIN,
};

const FOLDER: &[u8] = b"removed";
/// The folder takes at most one part in so many of the space that would be free without it.
const ROOM_DIVISOR: u64 = 8;
const FILES_MAX: usize = 65_536;
/// A file counts as at least this large, because ext4 has one inode for so many bytes.
const FILE_BYTES_MIN: u64 = 16 << 10;
const NAME_BYTES_MAX: usize = 255;

/// The folder of one replicated directory, during one resync.
#[derive(Debug)]
pub(super) struct RemovedFiles {
    folder: Handle,
    /// The entries of earlier resyncs with their sizes, oldest first.
    earlier: BTreeMap<Vec<u8>, u64>,
    earlier_bytes: u64,
    own_files: usize,
    own_bytes: u64,
    /// How many files have found no room.
    refused: u64,
}

fn open_folder(root: &dyn FileHandle) -> io::Result<Handle> {
    let archive = housekeeping::open_private(&*housekeeping::open(root)?, OVERWRITTEN)?;
    housekeeping::open_private(&*archive, FOLDER)
}

fn weight(file: &InodeStatus) -> u64 {
    file.allocated.max(FILE_BYTES_MIN)
}

/// In a name that is too long, a digest replaces the start of the path, so that names stay unique.
fn entry_name(stamp: u64, file: &Location) -> Vec<u8> {
    let escape = |byte: &u8| match byte {
        b'/' | b'%' => format!("%{byte:02X}").into_bytes(),
        _ => vec![*byte],
    };
    let (start, path) = (format!("{stamp}-"), Vec::from_iter(file.path.iter().flat_map(escape)));
    if start.len() + path.len() <= NAME_BYTES_MAX {
        return [start.as_bytes(), &path].concat();
    }
    let start = format!("{start}{:.16}-", blake3::hash(&path).to_hex());
    let end = path[start.len() + path.len() - NAME_BYTES_MAX..].iter().copied();
    let continues_character = |byte: &u8| byte & 0xc0 == 0x80;
    Vec::from_iter(start.bytes().chain(end.skip_while(continues_character)))
}

impl RemovedFiles {
    fn open(root: &dyn FileHandle) -> io::Result<Self> {
        let top = housekeeping::ensure(root)?;
        let archive = housekeeping::ensure_private(&*top, OVERWRITTEN)?;
        let folder = housekeeping::ensure_private(&*archive, FOLDER)?;
        top.sync().and_then(|()| archive.sync())?;
        let sized =
            |(name, _): (Vec<u8>, _)| folder.status(&name).ok().map(|it| (name, weight(&it)));
        let earlier = BTreeMap::from_iter(folder.entries()?.into_iter().filter_map(sized));
        let earlier_bytes = earlier.values().sum();
        tracing::info!("the resync moves the files that it removes to .havre/overwritten/removed");
        Ok(Self { folder, earlier, earlier_bytes, own_files: 0, own_bytes: 0, refused: 0 })
    }

    /// Returns whether a further file fits, after deleting entries of earlier resyncs for it.
    fn make_room(&mut self, bytes: u64) -> bool {
        let free = self.folder.free_bytes().unwrap_or(0);
        let limit = (free + self.earlier_bytes + self.own_bytes + bytes) / ROOM_DIVISOR;
        let fits = |files, held| files < FILES_MAX && held + bytes <= limit;
        if !fits(self.own_files, self.own_bytes) {
            return false;
        }
        while !fits(self.own_files + self.earlier.len(), self.own_bytes + self.earlier_bytes)
            && let Some((name, size)) = self.earlier.pop_first()
        {
            // An administrator may have deleted it already.
            let _ = self.folder.unlink(&name);
            self.earlier_bytes -= size;
        }
        true
    }

    fn take(
        &mut self,
        (dir, name): EntryOf<'_>,
        (file, own): (&Location, &InodeStatus),
        stamp: u64,
    ) -> io::Result<()> {
        if !self.make_room(weight(own)) {
            self.refused += 1;
            if self.refused <= 100 {
                let path = file.path.escape_ascii();
                tracing::info!("the archive has no room for the removed file {path}");
            }
            return Ok(());
        }
        let entry = entry_name(stamp, file);
        dir.rename(name, (&*self.folder, &entry), RenameMode::NoReplace)?;
        (self.own_files, self.own_bytes) = (self.own_files + 1, self.own_bytes + weight(own));
        // The file must not count against its owner's quota. Only root can change an owner.
        let _ = self.folder.set_owner(&entry, Some(self.folder.own_user()), Some(0));
        Ok(())
    }
}

impl ResyncTarget {
    /// Moves the files at and below `place` into the archive, as far as it has room. A failure
    /// never stops a resync, which then deletes the file.
    pub(super) fn keep_removed(&mut self, places: &mut ReplicatedDirectories, place: &Location) {
        let free = places.root(place.root).ok().and_then(|root| root.free_bytes());
        if self.rewriting || free < Some(FREE_BYTES_MIN) {
            return;
        }
        let Ok(Some(own)) = places.status(place) else { return };
        if own.kind != InodeKind::Directory {
            let _ = self.keep_file(places, place, &own);
            return;
        }
        let _ = links::walk(&places.clone(), place, &mut |file, own| {
            let _ = self.keep_file(places, &file, &own);
            true
        });
    }

    fn keep_file(
        &mut self,
        places: &mut ReplicatedDirectories,
        file: &Location,
        own: &InodeStatus,
    ) -> io::Result<()> {
        let is_compared =
            own.size <= places.geometry().block_bytes && self.overwritten.has_kept(file, 0);
        if own.kind != InodeKind::File || own.size == 0 || is_compared {
            return Ok(());
        }
        let (dir, name) = places.parent(file)?;
        if own.is_linked() {
            // The file is kept when its last name goes.
            return dir.unlink(name);
        }
        let removed = match self.removed.entry(file.root) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(RemovedFiles::open(&**places.root(file.root)?)?),
        };
        // No file can be moved out of a subvolume or a project quota.
        if removed.take((&*dir, name), (file, own), self.stamp).is_err() {
            self.keep_cuts(places, file, Some(0..own.size));
        }
        Ok(())
    }
}

/// Deletes the removed files of a replicated directory, and returns whether there were any.
pub(super) fn delete_all(root: &dyn FileHandle) -> io::Result<bool> {
    let Some(folder) = found(open_folder(root))? else { return Ok(false) };
    let deleted = folder.entries()?.into_iter().filter(|(name, _)| folder.unlink(name).is_ok());
    Ok(deleted.count() > 0)
}
