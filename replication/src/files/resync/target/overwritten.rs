//! Keeps the [overwritten blocks](crate::overwritten) of a replicated directory in its housekeeping
//! folder. What is cut off a file gets separate archives, because the application's everyday
//! truncations would displace the compared blocks.

use std::{io, ops::Range, path::PathBuf};

use havre_core::replication::record::{Location, RenameMode};

use super::ResyncTarget;
use crate::{
    files::{directories::ReplicatedDirectories, housekeeping, resync::scan::open_file},
    fs::{FileHandle, Handle, OpenFor, found},
    overwritten::{ArchiveFolder, EARLIER, LATEST},
};

/// The folder in the housekeeping folder that holds the archives.
pub const OVERWRITTEN: &[u8] = b"overwritten";

/// Cuts are archived in members of this size.
const MEMBER_BYTES: u64 = 4 << 20;
const SHARE_BYTES_MIN: u64 = 64 << 10;
/// A resync syncs the archive of cuts at most so often, which is once for each file.
const SYNCS_MAX: u32 = 1024;

#[derive(Clone, Copy)]
enum ArchiveKind {
    Compared,
    Cut,
}

struct DirectoryArchives<'a>(&'a dyn FileHandle, ArchiveKind);

impl DirectoryArchives<'_> {
    fn name(&self, age: &str) -> Vec<u8> {
        match self.1 {
            ArchiveKind::Compared => age.into(),
            ArchiveKind::Cut => format!("cut-{age}").into(),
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

/// Returns the parts of `range` that are no holes. The resync may have made a hole itself, and its
/// zeros would then replace the archived data when all members are written back.
fn data_within(file: &dyn FileHandle, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let next = move |at| {
        let start = file.next_data(at).ok()?.filter(|start| *start < range.end)?;
        Some(start..file.next_hole(start).ok()?.clamp(start + 1, range.end))
    };
    std::iter::successors(next(range.start), move |last| next(last.end))
}

fn read(file: &dyn FileHandle, range: Range<u64>) -> io::Result<(u64, Vec<u8>)> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    let len = file.read_at(&mut bytes, range.start)?;
    bytes.truncate(len);
    Ok((range.start, bytes))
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
        let pieces = blocks.iter().flat_map(|block| {
            let start = u64::from(region) * geometry.region_bytes;
            let offset = start + u64::from(*block) * geometry.block_bytes;
            data_within(&*open, offset..offset + geometry.block_bytes)
        });
        let folder = DirectoryArchives(&**places.root(file.root)?, ArchiveKind::Compared);
        self.overwritten.keep(&folder, (file, region.into()), pieces.map(|it| read(&*open, it)));
        Ok(())
    }

    /// Durably archives ranges of a file, before they are cut off or become holes.
    pub(super) fn keep_cuts(
        &mut self,
        places: &ReplicatedDirectories,
        file: &Location,
        ranges: impl IntoIterator<Item = Range<u64>>,
    ) {
        let _ = ranges.into_iter().try_for_each(|range| self.keep_range(places, file, range));
        if let Ok(root) = places.root(file.root) {
            self.cuts.sync_at_most(&DirectoryArchives(&**root, ArchiveKind::Cut), SYNCS_MAX);
        }
    }

    /// A range gets at most half of the room that is left, so that a large file which the
    /// application has emptied does not displace all later ones. A log goes on at its start.
    fn keep_range(
        &mut self,
        places: &ReplicatedDirectories,
        file: &Location,
        range: Range<u64>,
    ) -> io::Result<()> {
        if range.is_empty() || self.rewriting || self.cuts.has_ended() {
            return Ok(());
        }
        let Some((open, _)) = open_file(places, file)? else { return Ok(()) };
        let start = open.next_data(range.start)?.unwrap_or(range.end);
        if self.cuts.has_kept(file, start) {
            return Ok(());
        }
        let folder = DirectoryArchives(&**places.root(file.root)?, ArchiveKind::Cut);
        let share = (self.cuts.room(&folder) / 2).max(SHARE_BYTES_MIN);
        let end = range.end.min(start.saturating_add(share));
        for offset in (start..end).step_by(MEMBER_BYTES as usize) {
            if open.next_data(offset)?.is_none_or(|data| data >= offset + MEMBER_BYTES) {
                continue;
            }
            let pieces = data_within(&*open, offset..end.min(offset + MEMBER_BYTES));
            self.cuts.keep(&folder, (file, offset), pieces.map(|it| read(&*open, it)));
        }
        if end < range.end && self.cuts.has_kept(file, start) {
            let path = String::from_utf8_lossy(&file.path);
            tracing::info!("what is cut off {path:?} is archived only up to the offset {end}");
        }
        Ok(())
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
    let mut has_deleted = super::removed::delete_all(directory).unwrap_or(false);
    for kind in [ArchiveKind::Compared, ArchiveKind::Cut] {
        let archives = DirectoryArchives(directory, kind);
        let Ok(folder) = archives.open() else { return };
        for age in [LATEST, EARLIER] {
            // An archive is usually missing.
            has_deleted |= folder.unlink(&archives.name(age)).is_ok();
        }
    }
    if has_deleted {
        tracing::warn!(
            "the disk is nearly full, so the archives in .havre/overwritten are deleted"
        );
    }
}
