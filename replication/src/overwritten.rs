//! Archives the blocks that a resync overwrites or removes because the source's copy differs.
//!
//! A resync cannot tell the application's change from damage on the source's disk, so the
//! target's block may be the only intact version. The archive is a tar file with one member
//! `SECONDS/PATH/OFFSET` for each block. It never stops a resync.
//!
//! Sources: docs/adr/0030-protection-without-staff.md; POSIX pax, "ustar Interchange Format"; the
//! GNU tar manual, "Basic Tar Format", for long names.

use std::{collections::HashSet, io, path::PathBuf};

use havre_core::replication::record::Location;

/// The archive that grows.
pub const LATEST: &str = "latest.tar";
/// The archive before it. A resync keeps at most one archive's worth, so it never displaces its
/// own blocks.
pub const EARLIER: &str = "earlier.tar";
const ARCHIVE_BYTES_MAX: u64 = 256 << 20;
/// An archive takes at most one part in so many of the free space.
const ROOM_DIVISOR: u64 = 16;
/// With less free space, nothing is archived, and the disk's probe deletes the archives.
pub const FREE_BYTES_MIN: u64 = 64 << 20;
const RECORD_BYTES: usize = 512;
const NAME_BYTES: usize = 100;

/// The folder that holds the archives of one replicated directory or virtual disk.
pub trait ArchiveFolder {
    fn free_bytes(&self) -> u64;
    /// Returns the size of [`LATEST`], which is 0 if the file is missing.
    fn latest_bytes(&self) -> io::Result<u64>;
    /// Renames [`LATEST`] to [`EARLIER`].
    fn rotate(&self) -> io::Result<()>;
    /// Writes at the end of [`LATEST`], which is at `offset`. The file must be extended first, so
    /// that a member that a power cut has torn cannot swallow the next one.
    fn append(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes [`LATEST`] and its name durable.
    fn sync(&self) -> io::Result<()>;
    /// Names the folder in the log.
    fn place(&self) -> PathBuf;
}

/// What one resync has archived.
#[derive(Debug, Default)]
pub struct OverwrittenBlocks {
    /// When the resync began, in seconds since 1970.
    stamp: u64,
    /// The regions with archived blocks. A later difference there comes from the application.
    regions: HashSet<(Location, u64)>,
    bytes: u64,
    syncs: u32,
    is_unsynced: bool,
    has_ended: bool,
}

impl OverwrittenBlocks {
    pub fn new(stamp: u64) -> Self {
        Self { stamp, ..Self::default() }
    }

    /// Archives the differing `blocks` of one region, each with its offset in the file. Call
    /// [`sync`](Self::sync) before they are overwritten.
    pub fn keep(
        &mut self,
        folder: &dyn ArchiveFolder,
        (file, region): (&Location, u64),
        blocks: impl Iterator<Item = io::Result<(u64, Vec<u8>)>>,
    ) {
        if self.has_ended || self.has_kept(file, region) {
            return;
        }
        let mut members = Vec::new();
        // A block that cannot be read is no intact version.
        for (offset, block) in blocks.flatten().filter(|it| it.1.iter().any(|byte| *byte != 0)) {
            let (stamp, offset) = (self.stamp.to_string(), offset.to_string());
            let name = [stamp.as_bytes(), &file.path, offset.as_bytes()].join(&b'/');
            add_member(&mut members, &name, self.stamp, &block);
        }
        if !members.is_empty() {
            self.regions.insert((file.clone(), region));
            let appended = self.append(folder, &members);
            self.end_after(folder, appended);
        }
    }

    pub const fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub fn has_kept(&self, file: &Location, region: u64) -> bool {
        self.regions.contains(&(file.clone(), region))
    }

    /// Returns how many more bytes this resync may archive.
    pub fn room(&self, folder: &dyn ArchiveFolder) -> u64 {
        limit_for(folder.free_bytes()).saturating_sub(self.bytes)
    }

    /// Like [`sync`](Self::sync), but ends the archive after `syncs_max` syncs.
    pub fn sync_at_most(&mut self, folder: &dyn ArchiveFolder, syncs_max: u32) {
        self.syncs += u32::from(self.is_unsynced);
        self.sync(folder);
        if self.syncs >= syncs_max && !self.has_ended {
            self.end_after(folder, Err(io::Error::other("they would delay the resync too much")));
        }
    }

    pub fn sync(&mut self, folder: &dyn ArchiveFolder) {
        if std::mem::take(&mut self.is_unsynced) {
            self.end_after(folder, folder.sync());
        }
    }

    fn append(&mut self, folder: &dyn ArchiveFolder, members: &[u8]) -> io::Result<()> {
        let (free, len) = (folder.free_bytes(), members.len() as u64);
        let limit = limit_for(free);
        if free < FREE_BYTES_MIN || self.bytes + len > limit {
            return Err(io::Error::other("they would take too much space"));
        }
        let mut end = folder.latest_bytes()?;
        if end + len > limit {
            folder.sync()?;
            folder.rotate()?;
            end = 0;
        }
        if self.bytes == 0 {
            let place = folder.place();
            tracing::info!("the resync keeps the blocks that it overwrites in {}", place.display());
        }
        (self.bytes, self.is_unsynced) = (self.bytes + len, true);
        folder.append(members, end.next_multiple_of(RECORD_BYTES as u64))
    }

    fn end_after(&mut self, folder: &dyn ArchiveFolder, result: io::Result<()>) {
        if let Err(error) = result {
            let place = folder.place();
            tracing::info!("no more overwritten blocks are kept in {}: {error}", place.display());
            self.has_ended = true;
        }
    }
}

fn limit_for(free_bytes: u64) -> u64 {
    ARCHIVE_BYTES_MAX.min(free_bytes / ROOM_DIVISOR)
}

fn add_member(archive: &mut Vec<u8>, name: &[u8], modified: u64, content: &[u8]) {
    if name.len() >= NAME_BYTES {
        add_entry(archive, (b'L', b"././@LongLink"), 0, &[name, b"\0"].concat());
    }
    add_entry(archive, (b'0', &name[..name.len().min(NAME_BYTES)]), modified, content);
}

fn add_entry(archive: &mut Vec<u8>, (kind, name): (u8, &[u8]), modified: u64, content: &[u8]) {
    let mut header = [0; RECORD_BYTES];
    let (size, modified) = (content.len(), modified.min(0o777_7777_7777));
    // The mode, owner, group, size and time, and blanks that stand for the checksum.
    let numbers =
        format!("0000600\0{0:07}\0{0:07}\0{size:011o}\0{modified:011o}\0{1:8}", 0, "").into_bytes();
    for (at, field) in [(0, name), (NAME_BYTES, &numbers), (156, &[kind]), (257, b"ustar  ")] {
        header[at..at + field.len()].copy_from_slice(field);
    }
    let sum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
    archive.extend([&header[..], content].concat());
    archive.resize(archive.len().next_multiple_of(RECORD_BYTES), 0);
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Tracks only the sizes of both archives.
    #[derive(Default)]
    struct Sizes {
        free: u64,
        latest: Cell<u64>,
        earlier: Cell<u64>,
    }

    impl ArchiveFolder for Sizes {
        fn free_bytes(&self) -> u64 {
            self.free
        }

        fn latest_bytes(&self) -> io::Result<u64> {
            Ok(self.latest.get())
        }

        fn rotate(&self) -> io::Result<()> {
            self.earlier.set(self.latest.take());
            Ok(())
        }

        fn append(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
            self.latest.set(offset + bytes.len() as u64);
            Ok(())
        }

        fn sync(&self) -> io::Result<()> {
            Ok(())
        }

        fn place(&self) -> PathBuf {
            PathBuf::new()
        }
    }

    /// Runs a resync in which each of the `regions` differs by a member of 1 MiB. Returns the
    /// sizes of the latest and the earlier archive in MiB.
    fn resync(folder: &Sizes, regions: &[u64]) -> [u64; 2] {
        let (mut blocks, file) = (OverwrittenBlocks::new(0), Location::new(0, *b"f"));
        for region in regions {
            let block = Ok((0, vec![1; (1 << 20) - RECORD_BYTES]));
            blocks.keep(folder, (&file, *region), [block].into_iter());
        }
        [&folder.latest, &folder.earlier].map(|it| it.get() >> 20)
    }

    #[test]
    fn the_archives_are_bounded_and_a_resync_never_displaces_its_own_blocks() {
        let folder = Sizes { free: 64 << 20, ..Sizes::default() };
        assert_eq!(resync(&folder, &[0, 0, 1, 0, 2]), [3, 0]);
        assert_eq!(resync(&folder, &Vec::from_iter(0..20)), [3, 4]);
        assert_eq!(resync(&Sizes { free: 63 << 20, ..Sizes::default() }, &[0]), [0, 0]);
    }
}
