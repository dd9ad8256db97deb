//! Reads the replicated content and metadata of a directory tree, so that two copies can be
//! compared.

use std::{collections::BTreeMap, io};

use havre_core::replication::record::{FileTime, Location};
use havre_replication::{
    files::directories::ReplicatedDirectories,
    fs::{FileIdentity, ITSELF, InodeKind, OpenFor, Xattrs},
};

/// The replicated state of a tree: names, contents, lengths, owners, modes, extended attributes and
/// groups of hard links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComparedTree {
    entries: BTreeMap<Location, ComparedEntry>,
    /// The entries that are excluded from replication. The secondary keeps a directory that
    /// contains such an entry, even if the primary has removed the directory.
    excluded: Vec<Location>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ComparedEntry {
    kind: InodeKind,
    /// The content of a file, or the target of a symbolic link.
    content: Vec<u8>,
    mode: u16,
    owner: (u32, u32),
    /// The modification time. It is compared only for regular files.
    modified: Option<FileTime>,
    xattrs: Xattrs,
    /// The first name under which this inode was found in the tree. It identifies a group of hard
    /// links.
    first_name: Location,
}

impl ComparedTree {
    pub fn read(places: &ReplicatedDirectories) -> io::Result<Self> {
        let mut first_names: BTreeMap<FileIdentity, Location> = BTreeMap::new();
        let (mut due, mut tree): (Vec<_>, _) = (places.tops().collect(), BTreeMap::new());
        let mut excluded = Vec::new();
        while let Some(place) = due.pop() {
            let (parent, name) = place.split().unwrap_or((place.clone(), ITSELF));
            let dir = places.open(&parent, OpenFor::Entries)?;
            let status = dir.status(name)?;
            let mut content = Vec::new();
            match status.kind {
                InodeKind::File => {
                    content.resize(status.size as usize, 0);
                    dir.open(name, OpenFor::Reading)?.read_at(&mut content, 0)?;
                }
                InodeKind::Symlink => content = dir.read_link(name)?,
                InodeKind::Directory => {
                    for (name, kind) in dir.open(name, OpenFor::Entries)?.entries()? {
                        let below = place.join(&name);
                        let is_excluded =
                            places.excludes_as(&below, || kind == InodeKind::Directory);
                        if is_excluded { &mut excluded } else { &mut due }.push(below);
                    }
                }
                _ => {}
            }
            let attributes = status.attributes;
            let entry = ComparedEntry {
                kind: status.kind,
                content,
                mode: attributes.mode,
                owner: (attributes.uid, attributes.gid),
                modified: (status.kind == InodeKind::File).then_some(attributes.modified),
                xattrs: dir.xattrs(name)?,
                first_name: first_names.entry(status.identity).or_insert(place.clone()).clone(),
            };
            tree.insert(place, entry);
        }
        Ok(Self { entries: tree, excluded })
    }

    /// Returns the same tree without modification times.
    #[must_use]
    pub fn timeless(mut self) -> Self {
        self.entries.values_mut().for_each(|entry| entry.modified = None);
        self
    }

    pub fn places(&self) -> impl Iterator<Item = &Location> {
        self.entries.keys()
    }

    fn holds_excluded(&self, directory: &Location) -> bool {
        let prefix = directory.join(b"").path;
        self.excluded.iter().any(|place| place.path.starts_with(&prefix))
    }

    /// Describes the first difference from the secondary's tree, or returns `None` if the trees are
    /// equal.
    pub fn difference(&self, secondary: &Self) -> Option<String> {
        let (own, other) = (&self.entries, &secondary.entries);
        let mut places = own.keys().chain(other.keys().filter(|it| !secondary.holds_excluded(it)));
        let place = places.find(|place| own.get(place) != other.get(place))?;
        let what = match (own.get(place), other.get(place)) {
            (None, _) => "exists only on the secondary".to_owned(),
            (_, None) => "exists only on the primary".to_owned(),
            (Some(one), Some(two)) if one.first_name != two.first_name => {
                format!("has different hard links: {} and {}", one.first_name, two.first_name)
            }
            (Some(one), Some(two)) if one.content != two.content => {
                format!("has different content: {:?} and {:?}", one.content, two.content)
            }
            (Some(one), Some(two)) => format!("has different attributes: {one:?} and {two:?}"),
        };
        Some(format!("{} {what}", place.path.escape_ascii()))
    }
}
