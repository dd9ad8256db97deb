//! Keeps the [overwritten blocks](crate::overwritten) of a replicated directory in its housekeeping
//! folder. What the source has removed gets separate archives, because the application's everyday
//! deletions would displace the compared blocks.

use std::{io, ops::Range, path::PathBuf};

use havre_core::replication::record::{Location, RenameMode};

use super::ResyncTarget;
use crate::{
    files::{directories::ReplicatedDirectories, housekeeping, links, resync::scan::open_file},
    fs::{FileHandle, Handle, InodeKind, OpenFor, found},
    overwritten::{ArchiveFolder, EARLIER, LATEST},
};

/// The folder in the housekeeping folder that holds the archives.
pub const OVERWRITTEN: &[u8] = b"overwritten";

/// Of a removed range, only so much from its start is archived, because a log goes on there.
const REMOVED_BYTES_MAX: u64 = 16 << 20;
/// One resync archives at most so many removed ranges, because each needs a sync.
const REMOVED_RANGES_MAX: usize = 1024;

#[derive(Clone, Copy)]
enum ArchiveKind {
    Compared,
    Removed,
}

struct DirectoryArchives<'a>(&'a dyn FileHandle, ArchiveKind);

impl DirectoryArchives<'_> {
    fn name(&self, age: &str) -> Vec<u8> {
        match self.1 {
            ArchiveKind::Compared => age.into(),
            ArchiveKind::Removed => format!("removed-{age}").into(),
        }
    }

    fn open(&self) -> io::Result<Handle> {
        housekeeping::open_private(&*housekeeping::open(self.0)?, OVERWRITTEN)
    }

    fn create(&self) -> io::Result<Handle> {
        let parent = housekeeping::ensure(self.0)?;
        let folder = housekeeping::ensure_private(&*parent, OVERWRITTEN)?;
        parent.sync()?;
        let latest = folder.create(&self.name(LATEST), 0o600)?;
        folder.sync().map(|()| latest)
    }

    fn latest(&self) -> io::Result<Handle> {
        self.open()?.open(&self.name(LATEST), OpenFor::Writing)
    }
}

impl ArchiveFolder for DirectoryArchives<'_> {
    fn free_bytes(&self) -> u64 {
        self.0.free_bytes().unwrap_or(0)
    }

    fn latest_bytes(&self) -> io::Result<u64> {
        let status = found(self.open().and_then(|folder| folder.status(&self.name(LATEST))))?;
        Ok(status.map_or(0, |it| it.size))
    }

    fn rotate(&self) -> io::Result<()> {
        let folder = self.open()?;
        folder.rename(&self.name(LATEST), (&*folder, &self.name(EARLIER)), RenameMode::Replace)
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
        let folder = DirectoryArchives(&**places.root(file.root)?, ArchiveKind::Compared);
        self.overwritten.keep(&folder, (file, region.into()), blocks.iter().map(read));
        Ok(())
    }

    /// Durably archives the files at and below `place`, before they are removed. A file that cannot
    /// be read is no intact version.
    pub(super) fn keep_removed(&mut self, places: &mut ReplicatedDirectories, place: &Location) {
        if !self.takes_removed() {
            return;
        }
        let Ok(Some(own)) = places.status(place) else { return };
        let mut keep = |file: Location, kind| {
            if kind == InodeKind::File {
                self.keep_range(places, &file, 0..u64::MAX);
            }
            self.takes_removed()
        };
        if own.kind == InodeKind::Directory {
            let _ = links::walk(places, place, &mut |file, status| keep(file, status.kind));
        } else {
            keep(place.clone(), own.kind);
        }
    }

    /// Durably archives a range of a file, before it is cut off or becomes a hole.
    pub(super) fn keep_range(
        &mut self,
        places: &ReplicatedDirectories,
        file: &Location,
        range: Range<u64>,
    ) {
        if !self.takes_removed() {
            return;
        }
        let (Ok(root), Ok(Some((open, own)))) = (places.root(file.root), open_file(places, file))
        else {
            return;
        };
        let read = || {
            let start = open.next_data(range.start)?.unwrap_or(own.size);
            let len = range.end.min(own.size).saturating_sub(start).min(REMOVED_BYTES_MAX);
            let mut bytes = vec![0; len as usize];
            let len = open.read_at(&mut bytes, start)?;
            bytes.truncate(len);
            Ok((start, bytes))
        };
        let folder = DirectoryArchives(&**root, ArchiveKind::Removed);
        self.removed.keep(&folder, (file, range.start), std::iter::once_with(read));
        self.removed.sync(&folder);
    }

    fn takes_removed(&self) -> bool {
        !self.rewriting && self.removed.regions().is_some_and(|it| it < REMOVED_RANGES_MAX)
    }

    /// Makes the blocks durable that a step about `place` has archived.
    pub(super) fn sync_blocks(&mut self, places: &ReplicatedDirectories, place: &Location) {
        if let Ok(root) = places.root(place.root) {
            self.overwritten.sync(&DirectoryArchives(&**root, ArchiveKind::Compared));
        }
    }
}

/// Deletes the archives of a replicated directory.
pub fn delete_archives(directory: &dyn FileHandle) {
    for kind in [ArchiveKind::Compared, ArchiveKind::Removed] {
        let archives = DirectoryArchives(directory, kind);
        let Ok(folder) = archives.open() else { return };
        for age in [LATEST, EARLIER] {
            // An archive is usually missing.
            let _ = folder.unlink(&archives.name(age));
        }
    }
}
