//! Keeps the [overwritten blocks](crate::overwritten) of a replicated directory in its housekeeping
//! folder.

use std::{io, path::PathBuf};

use havre_core::replication::record::{Location, RenameMode};

use super::ResyncTarget;
use crate::{
    files::{directories::ReplicatedDirectories, housekeeping, resync::scan::open_file},
    fs::{FileHandle, Handle, OpenFor, found},
    overwritten::{ArchiveFolder, EARLIER, LATEST},
};

/// The folder in the housekeeping folder that holds the archives.
pub const OVERWRITTEN: &[u8] = b"overwritten";

struct DirectoryArchives<'a>(&'a dyn FileHandle);

impl DirectoryArchives<'_> {
    fn open(&self) -> io::Result<Handle> {
        housekeeping::open_private(&*housekeeping::open(self.0)?, OVERWRITTEN)
    }

    fn create(&self) -> io::Result<Handle> {
        let parent = housekeeping::ensure(self.0)?;
        let folder = housekeeping::ensure_private(&*parent, OVERWRITTEN)?;
        parent.sync()?;
        let latest = folder.create(LATEST.as_bytes(), 0o600)?;
        folder.sync().map(|()| latest)
    }

    fn latest(&self) -> io::Result<Handle> {
        self.open()?.open(LATEST.as_bytes(), OpenFor::Writing)
    }
}

impl ArchiveFolder for DirectoryArchives<'_> {
    fn free_bytes(&self) -> u64 {
        self.0.free_bytes().unwrap_or(0)
    }

    fn latest_bytes(&self) -> io::Result<u64> {
        let status = found(self.open().and_then(|folder| folder.status(LATEST.as_bytes())))?;
        Ok(status.map_or(0, |it| it.size))
    }

    fn rotate(&self) -> io::Result<()> {
        let folder = self.open()?;
        folder.rename(LATEST.as_bytes(), (&*folder, EARLIER.as_bytes()), RenameMode::Replace)
    }

    fn append(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let latest = found(self.latest())?.map_or_else(|| self.create(), Ok)?;
        latest.set_len(offset + bytes.len() as u64)?;
        latest.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.latest()?.sync()
    }

    fn place(&self) -> PathBuf {
        PathBuf::from(".havre/overwritten")
    }
}

impl ResyncTarget {
    /// Archives the given blocks of a file's region, unless the quarantine saves the whole file.
    pub(super) fn keep_blocks(
        &mut self,
        places: &mut ReplicatedDirectories,
        (file, region): (&Location, u32),
        blocks: &[u16],
    ) -> io::Result<()> {
        if blocks.is_empty() || self.rewriting || self.is_protected(places, file)? {
            return Ok(());
        }
        let Some((open, _)) = open_file(places, file)? else { return Ok(()) };
        let geometry = places.geometry();
        let read = |block: &u16| {
            let start = u64::from(region) * geometry.region_bytes;
            let offset = start + u64::from(*block) * geometry.block_bytes;
            let mut bytes = vec![0; geometry.block_bytes as usize];
            let len = open.read_at(&mut bytes, offset)?;
            bytes.truncate(len);
            Ok((offset, bytes))
        };
        let folder = DirectoryArchives(&**places.root(file.root)?);
        self.overwritten.keep(&folder, (file, region.into()), blocks.iter().map(read));
        Ok(())
    }

    /// Makes the blocks durable that a step about `place` has archived.
    pub(super) fn sync_blocks(&mut self, places: &ReplicatedDirectories, place: &Location) {
        if let Ok(root) = places.root(place.root) {
            self.overwritten.sync(&DirectoryArchives(&**root));
        }
    }
}

/// Deletes the archives of a replicated directory.
pub fn delete_archives(directory: &dyn FileHandle) {
    let Ok(folder) = DirectoryArchives(directory).open() else { return };
    for name in [LATEST, EARLIER] {
        // An archive is usually missing.
        let _ = folder.unlink(name.as_bytes());
    }
}
