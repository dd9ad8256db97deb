//! Finds the replicated names of files that have several hard links.
//!
//! A file system cannot list the names of an inode. The code here therefore builds an index by
//! walking a replicated directory once. The walk happens when a file's names are first needed and
//! are not known in any other way.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    io,
};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        item::DirtyItem,
        record::{AttributeTarget, FileId, Location, ReplicatedChange},
    },
};

use super::{
    bindings::global,
    directories::ReplicatedDirectories,
    operation::{ApplicationFiles, FileOperation, FileReference},
};
use crate::fs::{InodeKind, InodeStatus, OpenFor, found};

/// The index is rebuilt after this many names have been added to it.
const ADDED_MAX: usize = 1 << 20;

/// Calls `visit` for every replicated entry below `top` that is not a directory. If `visit` returns
/// `false`, the walk stops and returns `false`.
pub fn walk(
    places: &ReplicatedDirectories,
    top: &Location,
    visit: &mut dyn FnMut(Location, InodeStatus) -> bool,
) -> io::Result<bool> {
    let mut due = vec![top.clone()];
    while let Some(directory) = due.pop() {
        let Some(dir) = found(places.open(&directory, OpenFor::Entries))? else { continue };
        for (name, kind) in dir.entries()? {
            let place = directory.join(&name);
            if places.excludes_as(&place, || kind == InodeKind::Directory) {
                continue;
            }
            if kind == InodeKind::Directory {
                due.push(place);
            } else if found(dir.status(&name))?.is_some_and(|status| !visit(place, status)) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// The last known names of files, by replicated directory and inode number.
#[derive(Debug, Default)]
pub struct LinkIndex {
    names: HashMap<(u8, u64), Vec<Location>>,
    /// The replicated directories that have been walked.
    walked: BTreeSet<u8>,
    /// The files whose names a walk has already searched for, because none of their names was
    /// known.
    searched: HashSet<FileId>,
    added: usize,
}

impl LinkIndex {
    pub(super) fn is_walked(&self, root: u8) -> bool {
        self.walked.contains(&root)
    }

    pub(super) fn add(&mut self, place: &Location, inode: u64) {
        self.added += 1;
        if self.added > ADDED_MAX {
            self.forget();
        }
        self.names.entry((place.root, inode)).or_default().push(place.clone());
    }

    /// Empties the index. This is needed when entries have become replicated or excluded and their
    /// names are not known.
    fn forget(&mut self) {
        *self = Self::default();
    }

    /// Walks a replicated directory and records the names of every file that has several links. The
    /// names of the inode `wanted` are recorded in any case. `go_on` is called for each entry, and
    /// the walk stops if it returns `false`.
    pub(super) fn walk(
        &mut self,
        places: &ReplicatedDirectories,
        (root, wanted): (u8, u64),
        go_on: &mut dyn FnMut() -> bool,
    ) -> io::Result<()> {
        self.names.retain(|key, _| key.0 != root);
        let mut note = |place, status: InodeStatus| {
            if status.is_linked() || status.identity.inode == wanted {
                self.names.entry((root, status.identity.inode)).or_default().push(place);
            }
            go_on()
        };
        if walk(places, &Location::new(root, *b""), &mut note)? {
            self.walked.insert(root);
        }
        Ok(())
    }

    /// Returns the recorded names that still refer to the file.
    pub(super) fn names(
        &self,
        places: &ReplicatedDirectories,
        (root, inode): (u8, u64),
    ) -> impl Iterator<Item = io::Result<&Location>> {
        let check = move |place| match places.status(place) {
            Ok(status) => status.filter(|it| it.identity.inode == inode).map(|_| Ok(place)),
            Err(error) => Some(Err(error)),
        };
        self.names.get(&(root, inode)).into_iter().flatten().rev().filter_map(check)
    }

    /// Returns a replicated name of the file that an operation changes. Returns `None` if the file
    /// has no replicated name, or if the operation already refers to the file by a replicated name.
    pub(super) fn hidden_name(
        &mut self,
        places: &ReplicatedDirectories,
        files: &mut dyn ApplicationFiles,
        operation: FileOperation<'_>,
    ) -> io::Result<Option<Location>> {
        let is_excluded = |place: &Location| places.excludes_as(place, || false);
        let (inode, nameless) = match (operation.file, attribute_path(operation)) {
            _ if mutant::active(Mutant::FileHiddenNameIgnored) => return Ok(None),
            (Some(FileReference { id, inode, location: None }), _) if files.links(*id) > 0 => {
                (*inode, Some(global(operation.root, *id)))
            }
            (Some(FileReference { id, inode, location: Some(known) }), _)
                if is_excluded(known) && files.links(*id) > 1 =>
            {
                (*inode, None)
            }
            (None, Some(known)) if is_excluded(known) => match places.status(known)? {
                Some(status) if status.is_linked() => (status.identity.inode, None),
                _ => return Ok(None),
            },
            _ => return Ok(None),
        };
        let file = (operation.root, inode);
        if let Some(place) = self.names(places, file).next().transpose()? {
            return Ok(Some(place.clone()));
        }
        // A file that has lost its known name may be missing from the index, because it may have
        // had only one link during the last walk.
        let has_none = match nameless {
            Some(id) => !self.searched.insert(id),
            None => self.is_walked(file.0),
        };
        if has_none && !self.names.contains_key(&file) {
            return Ok(None);
        }
        self.walk(places, file, &mut || true)?;
        Ok(self.names.get(&file).and_then(|names| names.first()).cloned())
    }

    /// Updates the index for a link or rename that is about to be applied.
    pub(super) fn names_change(
        &mut self,
        places: &ReplicatedDirectories,
        change: &ReplicatedChange,
    ) {
        let (from, to, mode) = match change {
            _ if self.walked.is_empty() => return,
            ReplicatedChange::Link { from, to } => (from, to, None),
            ReplicatedChange::Rename { from, to, mode } => (from, to, Some(*mode)),
            ReplicatedChange::LinkOpen { .. } => return self.forget(),
            _ => return,
        };
        for status in [from, to].into_iter().filter_map(|place| places.status(place).ok().flatten())
        {
            if status.kind == InodeKind::Directory {
                if mode.is_some_and(|mode| places.crosses(from, to, mode)) {
                    self.forget();
                }
            } else if mode.is_none() || status.is_linked() {
                let replicated =
                    [from, to].into_iter().filter(|place| !places.excludes_as(place, || false));
                replicated.for_each(|place| self.add(place, status.identity.inode));
            }
        }
    }
}

/// Returns the path whose attributes an operation changes, if the operation refers to it by path.
fn attribute_path(operation: FileOperation<'_>) -> Option<&Location> {
    operation.changes.iter().find_map(|change| match change.attribute_target()? {
        AttributeTarget::Path(place) => Some(place),
        AttributeTarget::Id(_) => None,
    })
}

/// For each item whose file has several hard links, returns the same item under the file's other
/// names. The primary may have removed the name that an item uses. A secondary must therefore add
/// the result to its dirty items before it sends them to the primary.
pub fn under_other_names(
    places: &ReplicatedDirectories,
    items: &[DirtyItem],
) -> io::Result<Vec<DirtyItem>> {
    let mut linked: Vec<(DirtyItem, u64)> = Vec::new();
    for item in items.iter().filter(|_| !mutant::active(Mutant::FileOtherNamesNotSent)) {
        let mut note = |item, status: InodeStatus| {
            linked.extend(status.is_linked().then_some((item, status.identity.inode)));
            true
        };
        match (item, places.status(item.place())?) {
            (DirtyItem::Tree { directory }, Some(it)) if it.kind == InodeKind::Directory => {
                walk(places, directory, &mut |file, it| note(DirtyItem::File { file }, it))?;
            }
            (_, status) => drop(status.map(|status| note(item.clone(), status))),
        }
    }
    let (mut index, mut more) = (LinkIndex::default(), BTreeSet::new());
    let mut done = BTreeSet::new();
    for (item, inode) in linked {
        let file = (item.place().root, inode);
        if !index.is_walked(file.0) {
            index.walk(places, file, &mut || true)?;
        }
        if done.insert((file, item.at(Location::new(0, *b"")))) {
            let names = index.names.get(&file).into_iter().flatten();
            more.extend(names.map(|name| item.at(name.clone())));
        }
    }
    Ok(more.into_iter().collect())
}
