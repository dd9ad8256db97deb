//! One state of a simulated file system, as a table of inodes. A clone of the table shares each
//! inode until that inode changes.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    iter::successors,
    ops::{Index, IndexMut},
    sync::Arc,
};

use havre_core::{
    replication::{
        item::ComparedAttributes,
        record::{FileTime, RenameMode},
    },
    rng::Rng,
};
use havre_replication::fs::InodeKind;

pub(super) const ROOT: usize = 0;

/// The inode number of a directory, and a name in that directory.
type Entry<'a> = (usize, &'a [u8]);

#[derive(Debug, Clone)]
pub(super) struct Inode {
    pub(super) kind: InodeKind,
    pub(super) birth: u64,
    pub(super) links: u32,
    had_name: bool,
    pub(super) attributes: ComparedAttributes,
    pub(super) xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The content of a file, with `None` for each byte in a hole. For a symbolic link, its target.
    pub(super) data: Vec<Option<u8>>,
    pub(super) entries: BTreeMap<Vec<u8>, usize>,
    /// For a directory, the inode number of its parent.
    pub(super) parent: usize,
}

impl Inode {
    pub(super) fn new(kind: InodeKind, attributes: ComparedAttributes, birth: u64) -> Self {
        let (xattrs, data, entries) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        Self {
            kind,
            birth,
            links: 0,
            had_name: false,
            attributes,
            xattrs,
            data,
            entries,
            parent: ROOT,
        }
    }

    /// Returns whether the inode has lost its last name. Such an inode cannot be linked again.
    pub(super) const fn is_dead(&self) -> bool {
        self.links == 0 && self.had_name
    }

    fn is_directory(&self) -> bool {
        self.kind == InodeKind::Directory
    }
}

#[derive(Debug, Clone)]
pub(super) struct Inodes(Vec<Arc<Inode>>);

impl Index<usize> for Inodes {
    type Output = Inode;

    fn index(&self, number: usize) -> &Inode {
        &self.0[number]
    }
}

impl IndexMut<usize> for Inodes {
    fn index_mut(&mut self, number: usize) -> &mut Inode {
        Arc::make_mut(&mut self.0[number])
    }
}

impl Inodes {
    pub(super) fn new() -> Self {
        let modified = FileTime { seconds: 0, nanoseconds: 0 };
        let attributes = ComparedAttributes { mode: 0o700, uid: 0, gid: 0, modified };
        Self(vec![Arc::new(Inode { links: 1, ..Inode::new(InodeKind::Directory, attributes, 1) })])
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Inode> {
        self.0.iter().map(|inode| &**inode)
    }

    /// Stores an inode under the lowest free number, and returns that number.
    pub(super) fn insert(&mut self, inode: Inode, is_open: impl Fn(usize) -> bool) -> usize {
        let free = (0..self.0.len()).find(|number| self[*number].links == 0 && !is_open(*number));
        match free {
            Some(number) => self.0[number] = Arc::new(inode),
            None => self.0.push(Arc::new(inode)),
        }
        free.unwrap_or(self.0.len() - 1)
    }

    /// Returns whether this state has the inode that has the same number in `other`.
    pub(super) fn shares(&self, other: &Self, number: usize) -> bool {
        self.0.get(number).is_some_and(|own| own.birth == other[number].birth)
    }

    pub(super) fn walk(&self, from: usize, path: &[u8]) -> io::Result<usize> {
        let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
        names.try_fold(from, |at, name| match self[at].entries.get(name) {
            Some(number) => Ok(*number),
            None if self[at].is_directory() => Err(ErrorKind::NotFound.into()),
            None => Err(ErrorKind::NotADirectory.into()),
        })
    }

    /// Iterates over a directory and its ancestors.
    fn upwards(&self, directory: usize) -> impl Iterator<Item = usize> {
        successors(Some(directory), |at| {
            (*at != ROOT && self[*at].links > 0).then(|| self[*at].parent)
        })
    }

    pub(super) fn path_of(&self, directory: usize) -> Option<Vec<u8>> {
        let name = |at: usize| self[self[at].parent].entries.iter().find(|(_, it)| **it == at);
        let names = self.upwards(directory).filter(|at| *at != ROOT);
        let mut names: Vec<&[u8]> =
            names.map(|at| Some(&name(at)?.0[..])).collect::<Option<_>>()?;
        names.reverse();
        Some(names.join(&b'/'))
    }

    pub(super) fn attach(&mut self, parent: usize, name: &[u8], number: usize) -> io::Result<()> {
        if self[parent].is_dead() {
            return Err(ErrorKind::NotFound.into());
        }
        if self[parent].entries.insert(name.to_vec(), number).is_some() {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let inode = &mut self[number];
        (inode.links, inode.had_name, inode.parent) = (inode.links + 1, true, parent);
        Ok(())
    }

    fn detach(&mut self, (parent, name): Entry<'_>) -> io::Result<usize> {
        let number = self[parent].entries.remove(name).ok_or(ErrorKind::NotFound)?;
        self[number].links -= 1;
        Ok(number)
    }

    pub(super) fn remove(&mut self, parent: usize, name: &[u8], directory: bool) -> io::Result<()> {
        let number = self.detach((parent, name))?;
        match (self[number].is_directory(), directory) {
            (true, false) => Err(ErrorKind::IsADirectory.into()),
            (false, true) => Err(ErrorKind::NotADirectory.into()),
            _ if self[number].entries.is_empty() => Ok(()),
            _ => Err(ErrorKind::DirectoryNotEmpty.into()),
        }
    }

    pub(super) fn rename(
        &mut self,
        from: Entry<'_>,
        to: Entry<'_>,
        mode: RenameMode,
    ) -> io::Result<()> {
        let moved = self.walk(from.0, from.1)?;
        let replaced = self[to.0].entries.get(to.1).copied();
        let holds = |above, entry: Entry<'_>| self.upwards(entry.0).any(|at| at == above);
        match (mode, replaced) {
            (RenameMode::NoReplace, Some(_)) => return Err(ErrorKind::AlreadyExists.into()),
            (RenameMode::Exchange, None) => return Err(ErrorKind::NotFound.into()),
            _ if holds(moved, to) => return Err(ErrorKind::InvalidInput.into()),
            (RenameMode::Exchange, Some(other)) if holds(other, from) => {
                return Err(ErrorKind::InvalidInput.into());
            }
            (_, Some(other)) if holds(other, from) => {
                return Err(ErrorKind::DirectoryNotEmpty.into());
            }
            (_, Some(other)) if other == moved => return Ok(()),
            _ => {}
        }
        self.detach(from)?;
        match (mode, replaced) {
            (RenameMode::Exchange, Some(other)) => {
                self.detach(to)?;
                self.attach(from.0, from.1, other)?;
            }
            (_, Some(_)) => self.remove(to.0, to.1, self[moved].is_directory())?,
            (_, None) => {}
        }
        self.attach(to.0, to.1, moved)
    }

    /// Returns a file's data in this state of the file system, or no data if the file is absent.
    /// The caller identifies the file by the `number` and `inode` that it has in another state.
    fn data_of(&self, number: usize, inode: &Inode) -> &[Option<u8>] {
        let same = self.0.get(number).filter(|own| own.birth == inode.birth);
        same.map_or(&[], |own| &own.data)
    }

    fn replace_data(&mut self, mut data: impl FnMut(usize, &Inode) -> Vec<Option<u8>>) {
        for number in 0..self.0.len() {
            if self[number].kind == InodeKind::File {
                let mut data = data(number, &self[number]);
                data.resize(self[number].data.len(), None);
                self[number].data = data;
            }
        }
    }

    /// Returns a copy of this state in which the files have their data from `older`. Only the file
    /// `except` keeps its current data.
    pub(super) fn with_data_of(&self, older: &Self, except: usize) -> Self {
        let mut mixed = self.clone();
        let source = |number| if number == except { self } else { older };
        mixed.replace_data(|number, inode| source(number).data_of(number, inode).to_vec());
        mixed
    }

    /// Builds a state that a power cut could leave. It takes the names and attributes from one
    /// random version, and combines the data of each file from two random versions.
    pub(super) fn torn(versions: &[&Self], rng: &mut Rng) -> Self {
        let mut draw = |below: usize| (rng.next_u64() % below as u64) as usize;
        let mut torn = versions[draw(versions.len())].clone();
        torn.replace_data(|number, inode| {
            let [first, second] = [(); 2].map(|()| versions[draw(versions.len())]);
            let cut = draw(inode.data.len() + 1);
            let byte = |at: usize| {
                let version = if at < cut { first } else { second };
                let own = version.data_of(number, inode).get(at);
                own.or(versions[0].data_of(number, inode).get(at)).copied().flatten()
            };
            (0..inode.data.len()).map(byte).collect()
        });
        torn
    }
}
