//! Executes the steps that *prune* the secondary's copy. They free space before a resync copies.
//!
//! A file that the quarantine protects is never shrunk, because saving it first would need space.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    ops::Range,
};

use havre_core::replication::{
    item::{DirtyItem, MissingPart, OutlinedEntry, OutlinedKind, ShrunkFile, StepAnswer},
    record::{AllocateMode, Location},
};

use super::{ResyncTarget, SecondaryCopy, set_attributes, tolerating, unless_full};
use crate::{
    files::{directories::ReplicatedDirectories, links},
    fs::{EntryOf, FileHandle, ITSELF, InodeKind, InodeStatus, OpenFor, Xattrs, found, set_xattrs},
};

/// A small file with more hard links is not examined, because that reads all names for each name.
const LINKS_FEW: u32 = 8;
/// Extended attributes of this size fit into an inode of 256 bytes, and need no block. Source:
/// Linux, Documentation/filesystems/ext4/attributes.rst.
const INODE_XATTR_BYTES: usize = 64;

impl ResyncTarget {
    /// Returns the local entries that one batch of a listing spans but does not name.
    pub(super) fn unlisted(
        &mut self,
        (directory, dir): (&Location, &dyn FileHandle),
        after: &[u8],
        ends: bool,
        names: &[&[u8]],
    ) -> io::Result<Vec<Location>> {
        let last = names.last().copied().unwrap_or(after);
        if !ends && last <= after {
            return Ok(Vec::new());
        }
        let own = match self.listed.take() {
            Some((known, own)) if known == *directory && !after.is_empty() => own,
            _ => dir.entries()?.into_iter().map(|(name, _)| name).collect(),
        };
        let later = &own[own.partition_point(|name| name.as_slice() <= after)..];
        let spanned = later.iter().map(Vec::as_slice).take_while(|name| ends || *name <= last);
        let unlisted = spanned.filter(|name| names.binary_search(name).is_err());
        let unlisted = unlisted.map(|name| directory.join(name)).collect();
        self.listed = (!ends).then(|| (directory.clone(), own));
        Ok(unlisted)
    }

    pub(super) fn outline(
        &mut self,
        SecondaryCopy { places, dirty }: SecondaryCopy<'_>,
        directory: &Location,
        after: &[u8],
        ends: bool,
        entries: &[OutlinedEntry],
    ) -> io::Result<StepAnswer> {
        let Some(dir) = found(places.directory(directory))? else { return Ok(StepAnswer::Absent) };
        let names = Vec::from_iter(entries.iter().map(|entry| &entry.name[..]));
        for place in self.unlisted((directory, &*dir), after, ends, &names)? {
            self.discard(places, dirty, &place)?;
        }
        let mut wants = Vec::new();
        for (OutlinedEntry { name, kind }, index) in entries.iter().zip(0..) {
            let mut own = found(dir.status(name))?;
            if own.take_if(|own| !is_of_kind(own, *kind)).is_some() {
                self.remove(places, &directory.join(name))?;
            }
            if own.is_some_and(|own| may_free_xattrs((&*dir, name), &own, *kind))
                && self.prunable(places, &directory.join(name))?.is_some()
            {
                wants.push((index, MissingPart::Xattrs));
            }
            let (links, size, allocated) = match *kind {
                OutlinedKind::Directory => {
                    wants.extend(own.map(|_| (index, MissingPart::Entries)));
                    continue;
                }
                OutlinedKind::File(it) => (it.links, it.size, it.allocated),
                OutlinedKind::Other { links } => (links, 0, 0),
            };
            let may_shrink = own.is_some_and(|own| {
                own.kind == InodeKind::File
                    && (own.size > size || own.allocated.max(size) > allocated)
            });
            // If this name is missing, the file may still be here under another name.
            let (own_links, own_size) = own.map_or((links, size), |own| (own.links, own.size));
            if links.max(own_links) > 1 {
                let pays = own_links <= LINKS_FEW || own_size > places.geometry().region_bytes;
                wants.extend(pays.then_some((index, MissingPart::Comparison)));
            } else if may_shrink {
                wants.push((index, MissingPart::Content));
            }
        }
        Ok(StepAnswer::Wanted(wants))
    }

    /// Removes everything at and below `at`, except for the directories.
    pub(super) fn vacate(
        &mut self,
        SecondaryCopy { places, dirty }: SecondaryCopy<'_>,
        at: &Location,
    ) -> io::Result<()> {
        let Some(own) = self.prunable(places, at)? else { return Ok(()) };
        if own.kind != InodeKind::Directory {
            return self.discard(places, dirty, at);
        }
        let mut result = Ok(());
        links::walk(&places.clone(), at, &mut |place, _| {
            result = self.discard(places, dirty, &place);
            result.is_ok()
        })?;
        result
    }

    pub(super) fn shrink(
        &mut self,
        SecondaryCopy { places, dirty }: SecondaryCopy<'_>,
        shrunk: &ShrunkFile,
    ) -> io::Result<()> {
        // The local files under the names of the source's file, with the number of those names.
        let (file, mut files) = (&shrunk.file, BTreeMap::new());
        for name in [file].into_iter().chain(&shrunk.others) {
            if let Some(it) =
                self.prunable(places, name)?.filter(|it| it.kind != InodeKind::Directory)
            {
                files.entry(it.identity).or_insert((it, name, 0)).2 += 1;
            }
        }
        let own = files.values().find(|(_, name, _)| *name == file).map(|(it, ..)| *it);
        // A file that has any further name holds the content of that name too.
        files.retain(|_, (it, _, names)| it.links == *names);
        if let Some(own) = own.filter(|_| shrunk.may_unlink) {
            let is_rival = |it: &InodeStatus| {
                it.identity != own.identity && it.kind == own.kind && it.links >= own.links
            };
            if !files.contains_key(&own.identity) || files.values().any(|it| is_rival(&it.0)) {
                files.remove(&own.identity);
                self.mark_dirty(dirty, [DirtyItem::File { file: file.clone() }])?;
                self.discard(places, dirty, file)?;
            }
        }
        for (own, name, _) in files.values().filter(|(it, ..)| it.kind == InodeKind::File) {
            // The comparison replaces a program that is running.
            let freed = self.free_surplus(places, name, own, shrunk);
            tolerating(&[ErrorKind::ExecutableFileBusy], freed)?;
        }
        Ok(())
    }

    /// Truncates a file and punches its holes. Its attributes stay, because they may be final.
    fn free_surplus(
        &mut self,
        places: &ReplicatedDirectories,
        place: &Location,
        own: &InodeStatus,
        ShrunkFile { footprint, holes, .. }: &ShrunkFile,
    ) -> io::Result<()> {
        // Reserved blocks look like holes, and may lie beyond the end. Only totals reveal them.
        let has_reserve =
            own.allocated > footprint.allocated.saturating_add(places.geometry().block_bytes);
        let is_long = has_reserve || own.size > footprint.size;
        if !is_long && holes.is_empty() {
            return Ok(());
        }
        let file = places.open(place, OpenFor::Writing)?;
        let mut filled: Vec<Range<u64>> = Vec::new();
        for hole in holes {
            if has_reserve || file.next_data(hole.start)?.is_some_and(|data| data < hole.end) {
                filled.push(hole.clone());
            }
        }
        if !is_long && filled.is_empty() {
            return Ok(());
        }
        let xattrs = file.xattrs(ITSELF)?;
        let holes = filled.iter().map(|hole| hole.start..hole.end.min(own.size));
        self.keep_cuts(places, place, holes.chain(Some(footprint.size..own.size)));
        self.patched.note(place, &*file, own.allocated.saturating_sub(footprint.allocated))?;
        // Splitting an extent can need a block. Pruning others may free one for the comparison.
        if is_long {
            unless_full(file.set_len(own.size.min(footprint.size)))?;
        }
        for hole in filled {
            unless_full(file.allocate(AllocateMode::PunchHole, hole))?;
        }
        set_attributes(&*file, own.attributes, own.attributes)?;
        set_xattrs(&*file, ITSELF, &xattrs)
    }

    pub(super) fn prunable(
        &self,
        places: &mut ReplicatedDirectories,
        at: &Location,
    ) -> io::Result<Option<InodeStatus>> {
        if at.path.is_empty() || places.excludes(at) || self.is_protected(places, at)? {
            return Ok(None);
        }
        places.status(at)
    }
}

const fn is_of_kind(own: &InodeStatus, kind: OutlinedKind) -> bool {
    match own.kind {
        InodeKind::Directory => matches!(kind, OutlinedKind::Directory),
        InodeKind::File => matches!(kind, OutlinedKind::File(_)),
        _ => matches!(kind, OutlinedKind::Other { .. }),
    }
}

/// Returns whether an entry may have blocks of extended attributes that the source has freed.
fn may_free_xattrs((dir, name): EntryOf<'_>, own: &InodeStatus, kind: OutlinedKind) -> bool {
    let is_larger = match kind {
        OutlinedKind::Directory => true,
        OutlinedKind::File(it) => it.links == 1 && own.links == 1 && own.allocated > it.allocated,
        OutlinedKind::Other { .. } => false,
    };
    let bytes = |all: Xattrs| all.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    is_larger && dir.xattrs(name).is_ok_and(|all| bytes(all) > INODE_XATTR_BYTES)
}
