//! Makes the names of each file of the source one file here, which has no other name.
//!
//! A resync writes through a name, so a file that has a further name here would change under that
//! name too. Such a file is therefore replaced, unless all its names belong to the source's file.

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

use super::{ResyncTarget, set_entry_attributes};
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

/// A replicated directory, and an inode number of the source in it.
pub(super) type GroupKey = (u8, u64);

#[derive(Debug, Default)]
struct LinkGroup {
    names: BTreeSet<Location>,
    /// Those of the names that are known to lead to the group's file.
    joined: BTreeSet<Location>,
}

/// The source's files with several names, as far as this resync has been told of them.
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

    /// Something else than the group's file has this name now.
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

    /// A name that leads to the group's file.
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
            // It was removed with its directory.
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
        // A directory goes before the group's file is chosen, because it may hold that file.
        if places.status(at)?.is_some_and(|there| there.kind == InodeKind::Directory) {
            self.widen(dirty, [DirtyItem::File { file: at.clone() }])?;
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
        // Of anything but a regular file, this step has brought all that there is.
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
        // The attributes of a file come after its content.
        if want.is_none() {
            set_entry_attributes((&*dir, name), entry, &entry_at((&*dir, name), None)?.0)?;
        }
        set_xattrs(&*dir, name, &if want.is_none() { xattrs } else { Vec::new() })?;
        Ok(StepAnswer::Wanted(want.map(|want| (0, want)).into_iter().collect()))
    }

    /// Gives the file `anchor` the name `at`. If that takes the place of another file, all of the
    /// content is compared, because the dirty regions may have been meant for that other file.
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
            self.widen(dirty, [DirtyItem::File { file: at.clone() }])?;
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

    /// Chooses or makes the file of a group, and gives it every name of the group that exists here.
    /// The missing ones are dirty, and join when their turn comes.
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
            // The name that is dirty is the one that is most likely to lead to a wrong file.
            let rank = (names.len(), !names.contains(at));
            if *links as usize == names.len()
                && best.is_none_or(|(_, best)| rank > best)
                && has_kind(places, &names[0], entry)?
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
            self.widen(dirty, names.map(|file| DirtyItem::File { file }))?;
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

    /// A regular file is made empty, so that its other names can join it before its content comes.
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

    /// Makes items dirty here before this resync does more than the source's dirty items promise.
    pub(super) fn widen(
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
