//! Reproduces the source's hard links on the target during a resync. The names of one file on the
//! source form a *group*. On the target, all names of a group must refer to one file, and that file
//! must have no other names.
//!
//! A resync writes to a file through one of its names. If the file had an additional name on the
//! target, the data under that name would change too. The target therefore replaces a file unless
//! all of its names belong to the group.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::{self, ErrorKind},
};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        item::{DirtyItem, EntryKind, ListedEntry, MissingPart, StepAnswer},
        record::Location,
    },
};

use super::{ResyncTarget, is_running, set_entry_attributes};
use crate::{
    files::{
        directories::ReplicatedDirectories,
        dirty_set::{DirtySet, OwnDirtyRegion},
        resync::{
            scan::{decode_xattrs, entry_at, small_digest},
            target::SecondaryCopy,
        },
    },
    fs::{FileIdentity, InodeKind, InodeStatus, found, set_xattrs},
};

/// The number of a replicated directory, and the inode number of a file on the source.
pub(super) type GroupKey = (u8, u64);

#[derive(Debug, Default)]
struct LinkGroup {
    names: BTreeSet<Location>,
    /// The names that are known to refer to the group's file on this node.
    joined: BTreeSet<Location>,
}

/// The groups that the source has reported so far in this resync.
#[derive(Debug, Default)]
pub(super) struct LinkGroups {
    groups: HashMap<GroupKey, LinkGroup>,
    of_name: HashMap<Location, GroupKey>,
}

impl LinkGroups {
    pub(super) fn add(&mut self, identity: u64, name: &Location) {
        let key = (name.root, identity);
        if self.of_name.get(name) != Some(&key) {
            self.forget(name);
            self.of_name.insert(name.clone(), key);
            self.groups.entry(key).or_default().names.insert(name.clone());
        }
    }

    /// Removes a name from its group, because the name no longer refers to the group's file.
    pub(super) fn forget(&mut self, name: &Location) {
        if !self.of_name.is_empty()
            && let Some(group) = self.of_name.remove(name).and_then(|key| self.groups.get_mut(&key))
        {
            group.names.remove(name);
            group.joined.remove(name);
        }
    }

    pub(super) fn joined(&mut self, key: GroupKey, name: &Location) {
        self.groups.entry(key).or_default().joined.insert(name.clone());
    }

    /// Returns a name that refers to the group's file, with the file's status.
    pub(super) fn anchor(
        &mut self,
        places: &ReplicatedDirectories,
        key: GroupKey,
    ) -> io::Result<Option<(Location, InodeStatus)>> {
        let joined = &mut self.groups.entry(key).or_default().joined;
        while let Some(name) = joined.first() {
            if let Some(status) = places.status(name)? {
                return Ok(Some((name.clone(), status)));
            }
            // The name was removed together with its directory.
            joined.pop_first();
        }
        Ok(None)
    }
}

impl ResyncTarget {
    pub(super) fn link(
        &mut self,
        SecondaryCopy { places, dirty }: SecondaryCopy<'_>,
        at: &Location,
        identity: u64,
        entry: &ListedEntry,
        xattrs: &[u8],
    ) -> io::Result<StepAnswer> {
        let xattrs = decode_xattrs(xattrs).ok_or(ErrorKind::InvalidInput)?;
        if found(places.parent(at))?.is_none() {
            return Ok(StepAnswer::Absent);
        }
        // If a directory has this name, remove it before choosing the group's file, because the
        // directory may contain that file.
        if places.status(at)?.is_some_and(|there| there.kind == InodeKind::Directory) {
            self.mark_dirty(dirty, [DirtyItem::File { file: at.clone() }])?;
            self.make_room(places, at)?;
        }
        self.links.add(identity, at);
        let key = (at.root, identity);
        let mut want = match self.links.anchor(places, key)? {
            Some((anchor, status)) if has_kind(places, &anchor, entry)? => {
                self.join(places, dirty, &anchor, status.identity, at)?
            }
            _ => self.establish(places, dirty, at, key, entry)?,
        };
        self.links.joined(key, at);
        // Only a regular file needs more data. For other entries, this step has carried everything.
        want = want.filter(|_| matches!(entry.kind, EntryKind::File { .. }));
        let (dir, name) = places.parent(at)?;
        if let (None, EntryKind::File { size, digest: Some(digest), .. }) = (want, &entry.kind) {
            let is_equal = !self.rewriting
                && dir.status(name)?.size == *size
                && small_digest((&*dir, name), *size)? == *digest;
            if is_equal {
                self.note_replicated(places, at)?;
            } else {
                want = Some(MissingPart::Comparison);
            }
        }
        // If content is still needed, the attributes are set later, after the content.
        if want.is_none() {
            set_entry_attributes((&*dir, name), entry, &entry_at((&*dir, name), None)?.0)?;
        }
        set_xattrs(&*dir, name, &if want.is_none() { xattrs } else { Vec::new() })?;
        Ok(StepAnswer::Wanted(want.map(|want| (0, want)).into_iter().collect()))
    }

    /// Creates `at` as a hard link to the file `anchor`. If the link replaces another file, the
    /// whole content must be compared. The dirty regions under this name may describe only the
    /// replaced file.
    fn join(
        &mut self,
        places: &mut ReplicatedDirectories,
        dirty: &mut DirtySet,
        anchor: &Location,
        identity: FileIdentity,
        at: &Location,
    ) -> io::Result<Option<MissingPart>> {
        let there = places.status(at)?;
        if there.is_some_and(|there| there.identity == identity) {
            return Ok(None);
        }
        if there.is_some() {
            self.mark_dirty(dirty, [DirtyItem::File { file: at.clone() }])?;
        }
        self.relink(places, anchor, at)?;
        Ok(there.map(|_| MissingPart::Comparison))
    }

    pub(super) fn relink(
        &mut self,
        places: &mut ReplicatedDirectories,
        anchor: &Location,
        at: &Location,
    ) -> io::Result<()> {
        self.make_room(places, at)?;
        let ((from_dir, from_name), (dir, name)) = (places.parent(anchor)?, places.parent(at)?);
        from_dir.link(from_name, (&*dir, name))
    }

    /// Chooses or creates the file of a group. Every name of the group that exists on this node is
    /// then linked to that file. The missing names are dirty, so they are linked when the resync
    /// reaches them.
    fn establish(
        &mut self,
        places: &mut ReplicatedDirectories,
        dirty: &mut DirtySet,
        at: &Location,
        key: GroupKey,
        entry: &ListedEntry,
    ) -> io::Result<Option<MissingPart>> {
        let group = self.links.groups.entry(key).or_default();
        group.joined.clear();
        let mut files: BTreeMap<FileIdentity, (u32, Vec<Location>)> = BTreeMap::new();
        for name in &group.names {
            if let Some(it) = places.status(name)?.filter(|it| it.kind != InodeKind::Directory) {
                files.entry(it.identity).or_insert((it.links, Vec::new())).1.push(name.clone());
            }
        }
        let mut best: Option<(FileIdentity, (usize, bool))> = None;
        for (identity, (links, names)) in &files {
            // Prefer the file with the most names. In a tie, avoid the file that the path `at`
            // refers to. That path is dirty, so it is the most likely to refer to the wrong file.
            let rank = (names.len(), !names.contains(at));
            if *links as usize == names.len()
                && best.is_none_or(|(_, best)| rank > best)
                && has_kind(places, &names[0], entry)?
                && !(matches!(entry.kind, EntryKind::File { .. }) && is_running(places, &names[0]))
            {
                best = Some((*identity, rank));
            }
        }
        let kept = best.and_then(|(identity, _)| files.remove(&identity)).map(|(_, names)| names);
        let mut others: Vec<Location> = files.into_values().flat_map(|(_, names)| names).collect();
        let is_large = matches!(entry.kind, EntryKind::File { digest: None, .. });
        let replaces = !others.is_empty();
        if replaces || kept.is_none() && is_large {
            let names = others.iter().chain([at]).cloned();
            self.mark_dirty(dirty, names.map(|file| DirtyItem::File { file }))?;
        }
        let mut want = replaces.then_some(MissingPart::Comparison);
        let names = match kept {
            Some(names) => names,
            None => {
                self.make_room(places, at)?;
                want = self.make_linked(places, at, entry)?;
                vec![at.clone()]
            }
        };
        others.retain(|name| name != at);
        others.extend((!names.contains(at)).then(|| at.clone()));
        for name in &others {
            self.relink(places, &names[0], name)?;
        }
        names.iter().chain(&others).for_each(|name| self.links.joined(key, name));
        Ok(want)
    }

    /// Creates the entry for a group. A regular file is created empty, so that its other names can
    /// be linked to it before its content arrives.
    fn make_linked(
        &mut self,
        places: &mut ReplicatedDirectories,
        at: &Location,
        entry: &ListedEntry,
    ) -> io::Result<Option<MissingPart>> {
        let (dir, name) = places.parent(at)?;
        let mut want = None;
        if let EntryKind::File { .. } = entry.kind {
            dir.create(name, super::PRIVATE)?;
            self.empty.insert(at.clone());
            want = Some(MissingPart::Content);
        } else {
            super::make((&*dir, name), entry, &mut |_| ())?;
        }
        self.note_replicated(places, at)?;
        Ok(want)
    }

    /// Marks items as dirty on this node. Call this before the resync changes anything that the
    /// source's dirty items do not cover.
    pub(super) fn mark_dirty(
        &self,
        dirty: &mut DirtySet,
        items: impl IntoIterator<Item = DirtyItem>,
    ) -> io::Result<()> {
        let items = items.into_iter().filter(|_| !mutant::active(Mutant::FileResyncNotWidened));
        dirty.persist_own(items, OwnDirtyRegion::Resync).map_err(io::Error::other)
    }
}

fn has_kind(
    places: &mut ReplicatedDirectories,
    name: &Location,
    entry: &ListedEntry,
) -> io::Result<bool> {
    let (dir, name) = places.parent(name)?;
    Ok(match (entry_at((&*dir, name), None)?.0.kind, &entry.kind) {
        (EntryKind::File { .. }, EntryKind::File { .. }) => true,
        (own, other) => own == *other,
    })
}
