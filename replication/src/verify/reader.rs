//! Reads one copy of the replicated directories for a verification. It returns listings, attributes
//! and digests of content, which are compared with those of the other copy.

use std::{
    io,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use havre_core::replication::{item::Digest, record::Location};

use super::{
    CopyReader, DescribedEntry, EntryShape, ItemDescription, VerifiedItem, VerifyQuestion,
    block_digests,
};
use crate::{
    files::{
        directories::ReplicatedDirectories,
        resync::{
            copy_size,
            scan::{digest, encode_xattrs, open_file},
        },
    },
    fs::{
        EntryOf, FileHandle, ITSELF, InodeKind, InodeStatus, OpenFor, UNCACHED_ALIGNMENT, found,
        is_absent,
    },
};

/// The maximum number of entries in one listing.
const LISTED_MAX: u64 = 256;
/// The maximum number of blocks in one read.
const READ_BLOCKS: u64 = 16;
/// The maximum number of large directories whose names are cached between listings.
const KEPT_MAX: usize = 4;

type SortedEntries = Arc<Vec<(Vec<u8>, InodeKind)>>;

#[derive(Debug)]
pub struct DirectoryReader {
    places: ReplicatedDirectories,
    /// The cached names of large directories. Without this cache, each partial listing would read
    /// the whole directory again.
    kept: Mutex<Vec<(Location, SortedEntries)>>,
}

impl DirectoryReader {
    pub fn new(places: ReplicatedDirectories) -> Self {
        Self { places, kept: Mutex::default() }
    }

    fn entry(&self, place: &Location) -> io::Result<ItemDescription> {
        // Use a clone, which starts with an empty cache of parent directories. A cached directory
        // might have been renamed.
        let (dir, name) = self.places.clone().entry(place)?;
        let status = dir.status(name)?;
        let is_directory = status.kind == InodeKind::Directory;
        if self.places.excludes_as(place, || is_directory) {
            return Ok(ItemDescription::Absent);
        }
        let entry = self.described((&*dir, name), &status);
        let holds_only_excluded =
            is_directory && !place.path.is_empty() && self.holds_only_excluded(place)?;
        Ok(ItemDescription::Entry { entry, holds_only_excluded })
    }

    fn holds_only_excluded(&self, top: &Location) -> io::Result<bool> {
        let (mut due, mut holds_excluded) = (vec![top.clone()], false);
        while let Some(directory) = due.pop() {
            for (name, kind) in self.places.open(&directory, OpenFor::Entries)?.entries()? {
                let (place, is_directory) = (directory.join(&name), kind == InodeKind::Directory);
                if self.places.excludes_as(&place, || is_directory) {
                    holds_excluded = true;
                } else if is_directory {
                    due.push(place);
                } else {
                    return Ok(false);
                }
            }
        }
        Ok(holds_excluded)
    }

    fn described(&self, (dir, name): EntryOf<'_>, status: &InodeStatus) -> DescribedEntry {
        let xattrs = dir.xattrs(name).ok();
        let own = status.attributes;
        let owner = [own.mode.into(), own.uid, own.gid].map(u32::to_le_bytes);
        let all = [owner.as_flattened(), &xattrs.as_ref().map(encode_xattrs).unwrap_or_default()];
        DescribedEntry {
            name: name.to_vec(),
            shape: match status.kind {
                InodeKind::Directory => EntryShape::Directory,
                InodeKind::File => EntryShape::File { size: status.size },
                _ => EntryShape::Other,
            },
            content: xattrs.and_then(|_| self.small_content((dir, name), status)),
            attributes: digest(&all.concat()),
            inode: status.identity.inode,
            is_linked: status.is_linked(),
        }
    }

    fn small_content(&self, (dir, name): EntryOf<'_>, status: &InodeStatus) -> Option<Digest> {
        let content = match status.kind {
            InodeKind::File if (1..=self.places.geometry().block_bytes).contains(&status.size) => {
                let file = dir.open(name, OpenFor::Reading).ok()?;
                self.digests(&*file, &(0..status.size)).pop()??.to_vec()
            }
            InodeKind::Symlink => dir.read_link(name).ok()?,
            InodeKind::CharacterDevice | InodeKind::BlockDevice => {
                status.device_number.to_le_bytes().to_vec()
            }
            _ => Vec::new(),
        };
        Some(digest(&[&[status.kind as u8], &content[..]].concat()))
    }

    fn digests(&self, file: &dyn FileHandle, range: &Range<u64>) -> Vec<Option<Digest>> {
        let block_bytes = self.places.geometry().block_bytes;
        let blocks = range.end.saturating_sub(range.start).div_ceil(block_bytes);
        let len = (blocks.min(READ_BLOCKS) * block_bytes) as usize;
        let mut memory = vec![0; len + UNCACHED_ALIGNMENT];
        let start = memory.as_ptr().addr().wrapping_neg() % UNCACHED_ALIGNMENT;
        let buffer = (&mut memory[start..start + len], block_bytes);
        block_digests(range, buffer, |buffer, offset| file.read_uncached(buffer, offset))
    }

    fn listing(&self, directory: &Location, after: &[u8]) -> io::Result<ItemDescription> {
        let dir = self.places.open(directory, OpenFor::Entries)?;
        let kept = || self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let known = kept().extract_if(.., |(place, _)| place == directory).last();
        let names = match known.filter(|_| !after.is_empty()) {
            Some((_, names)) => names,
            None => Arc::new(dir.entries()?),
        };
        // The block size also caps the number of entries. The simulator's blocks are small, so its
        // tests cover directories that are listed in several parts.
        let most = self.places.geometry().block_bytes.min(LISTED_MAX) as usize;
        let mut entries = Vec::new();
        for (name, kind) in &names[names.partition_point(|(name, _)| **name <= *after)..] {
            if entries.len() == most {
                let mut kept = kept();
                let dropped = kept.len().saturating_sub(KEPT_MAX - 1);
                kept.drain(..dropped);
                kept.push((directory.clone(), Arc::clone(&names)));
                return Ok(ItemDescription::Listing { entries, ends: false });
            }
            if self.places.excludes_as(&directory.join(name), || *kind == InodeKind::Directory) {
                continue;
            }
            match dir.status(name) {
                Ok(status) => entries.push(self.described((&*dir, name), &status)),
                Err(error) if is_absent(&error) => {}
                Err(_) => entries.push(unreadable_entry(name)),
            }
        }
        Ok(ItemDescription::Listing { entries, ends: true })
    }

    fn content(&self, file: &Location, range: &Range<u64>) -> io::Result<ItemDescription> {
        let Some((file, _)) = open_file(&self.places, file)? else {
            return Ok(ItemDescription::Absent);
        };
        let next_data = file.next_data(range.end).map_or(0, |next| next.unwrap_or(u64::MAX));
        Ok(ItemDescription::Content { digests: self.digests(&*file, range), next_data })
    }

    fn same_file(&self, place: &Location, other: &Location) -> io::Result<ItemDescription> {
        let identity = |place| {
            let entry = self.places.open(place, OpenFor::Status);
            found(entry.and_then(|entry| Ok(entry.status(ITSELF)?.identity)))
        };
        let one = identity(place)?;
        Ok(ItemDescription::SameFile(one.is_some() && one == identity(other)?))
    }
}

fn unreadable_entry(name: &[u8]) -> DescribedEntry {
    DescribedEntry {
        name: name.to_vec(),
        shape: EntryShape::Other,
        content: None,
        attributes: Digest::default(),
        inode: 0,
        is_linked: false,
    }
}

impl CopyReader for DirectoryReader {
    fn beginning(&self) -> Vec<VerifyQuestion> {
        self.places.tops().rev().map(|place| VerifiedItem::Entry { place }.exactly()).collect()
    }

    fn describe(&self, item: &VerifiedItem) -> ItemDescription {
        let described = match item {
            VerifiedItem::Entry { place } => self.entry(place),
            VerifiedItem::Listing { directory, after } => self.listing(directory, after),
            VerifiedItem::Content { file, range } => self.content(file, range),
            VerifiedItem::SameFile { place, other } => self.same_file(place, other),
        };
        match found(described) {
            Ok(described) => described.unwrap_or(ItemDescription::Absent),
            Err(error) => {
                tracing::warn!(place = %item.place(), %error, "verification cannot read an entry");
                ItemDescription::Unreadable
            }
        }
    }

    fn size(&self, go_on: &dyn Fn() -> bool) -> Option<u64> {
        copy_size(&mut self.places.clone(), go_on)
    }
}
