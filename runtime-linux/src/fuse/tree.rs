//! Tracks the nodes (FUSE inodes) that the kernel knows, with their numbers, names, open
//! descriptors and paths within the replicated directory.
//!
//! A file with several hard links is one node (see [`numbers`]).
//! The tree keeps every name that the kernel has looked up, and every
//! directory on the path to such a name. A node with a name can thus be reopened from the root, so
//! its open descriptor is only a cache. A file that loses its last known name keeps its descriptor
//! open. If too many nameless files are open, the file gets a hidden name instead: a hard link in
//! Havre's own folder (see [`unnamed`]).
//!
//! Each node has a list of names, and the last name gives the path that is sent to the peer. That
//! path should be a replicated one, so names that are excluded from replication are put first.
//!
//! [`super::serve`] and [`super::perform`] implement the requests themselves.

mod exchange;
mod flushing;
mod forgetting;
mod numbers;
mod restoring;
mod times;
mod traits;
mod unwritten;

use std::{
    collections::{HashMap, VecDeque},
    os::fd::{AsFd as _, BorrowedFd, OwnedFd},
    sync::Arc,
};

use havre_core::replication::record::{FileId, Location, PATH_BYTES_MAX};
use havre_replication::files::exclusions::ExcludedEntries;
use rustix::{
    fs::{AtFlags, Statx, StatxFlags},
    io::Errno,
};

pub(super) use self::forgetting::DroppedInode;
use self::{flushing::CacheState, times::FileTimes, unwritten::UnwrittenData};
use super::{
    abi::ROOT,
    arena::{ArenaSlot, InodeTable},
    descriptors::{
        DescriptorFate, DescriptorQueue, QueuePlace, open_entry, stat_entry, stat_handle,
    },
};
use crate::storage::volume::unnamed;

/// The bits of a mode that hold the file type.
pub(super) const KIND_MASK: u32 = 0o170_000;
/// The file type of a directory.
pub(super) const DIRECTORY: u32 = 0o040_000;
/// The file type of a regular file.
pub(super) const REGULAR: u32 = 0o100_000;
/// The file type of a symbolic link.
pub(super) const SYMLINK: u32 = 0o120_000;

pub(super) type SharedDescriptor = Arc<OwnedFd>;

#[derive(Debug)]
struct KnownName {
    parent: u64,
    name: Box<[u8]>,
    slot: ArenaSlot,
}

impl KnownName {
    fn is(&self, parent: u64, name: &[u8]) -> bool {
        self.parent == parent && *self.name == *name
    }
}

/// What is known of one inode.
#[derive(Debug)]
struct FileInode {
    kind: u32,
    lookups: u64,
    /// The number of known names whose parent is this node.
    children: u32,
    names: Vec<KnownName>,
    handle: Option<SharedDescriptor>,
    /// Whether the descriptor must stay open, because it is the only way to reach the file.
    pinned: bool,
    /// Whether the descriptor was used since the descriptor queue last checked it.
    touched: bool,
    /// The node's position in the descriptor queue, or 0 if it is not queued.
    turn: QueuePlace,
    file: Option<FileId>,
    slot: ArenaSlot,
    /// Distinguishes the file from earlier files with the same number. 0 if the kernel was given no
    /// generation.
    generation: u32,
    /// The number of Havre's own pending changes of this node, such as a deferred modification
    /// time. They keep the node alive even if the kernel forgets it.
    held: u32,
    /// Whether the node is in [`InodeTree::idle`].
    idle: bool,
    /// Whether the file is reachable only through a hidden name that Havre gave it.
    stowed: bool,
    times: FileTimes,
    cache: CacheState,
    /// The value of [`InodeTree::lulls`] when the kernel last read the file into its cache. 0 if
    /// the kernel has never read the file.
    read_at: u32,
    /// The bytes written since the kernel last learnt the file's allocated size.
    grown_bytes: u32,
    /// Whether data was written to the file and has not been synced yet.
    unsynced: bool,
    /// The file's capabilities, if it has any. The outer `None` means that they have not been read
    /// yet.
    capability: Option<Option<Box<[u8]>>>,
    /// Whether the directory has a default ACL. `None` means that this has not been checked yet.
    default_acl: Option<bool>,
}

/// All nodes of one mount.
#[derive(Debug)]
pub(super) struct InodeTree {
    root: u8,
    root_inode: u64,
    root_device: (u32, u32),
    keeps_birth_times: bool,
    /// The largest count that an alias has had.
    highest_alias: u64,
    nodes: HashMap<u64, FileInode>,
    by_file: HashMap<FileId, u64>,
    next_file: u64,
    /// The `RENAME_EXCHANGE` requests that await their reply, recorded so that a resent request
    /// does not exchange the names back. Each tuple holds the request ID, the node that was at the
    /// rename's source, and the slot where `arena` stores this record.
    exchanges: Vec<(u64, u64, ArenaSlot)>,
    descriptors: DescriptorQueue,
    /// The nodes that have a deferred modification time.
    noted: Vec<u64>,
    kernel_keeps_times: bool,
    unwritten: UnwrittenData,
    /// Nodes that are kept although the kernel has forgotten them, oldest first.
    idle: VecDeque<u64>,
    gone: Vec<DroppedInode>,
    /// The number of unnamed nodes whose descriptors are held open.
    pinned: usize,
    /// A coarse clock. It advances about once a second, but only if the kernel's request queue was
    /// empty at some point in that second.
    lulls: u32,
    /// The length of the longest path that the peer accepts.
    path_bytes_max: usize,
    excluded: ExcludedEntries,
    arena: InodeTable,
}

impl InodeTree {
    /// Creates a tree that contains only the root directory.
    pub(super) fn new(
        root: u8,
        directory: OwnedFd,
        arena: InodeTable,
        descriptors_max: usize,
    ) -> Result<Self, Errno> {
        let about = stat_handle(&directory)?;
        let keeps_birth_times = numbers::keeps_birth_times(&directory);
        let handle = Some(Arc::new(directory));
        let top =
            FileInode { handle, pinned: true, touched: true, ..FileInode::new(DIRECTORY, 0, 0) };
        Ok(Self {
            root,
            root_inode: about.stx_ino,
            root_device: (about.stx_dev_major, about.stx_dev_minor),
            keeps_birth_times,
            highest_alias: 0,
            nodes: HashMap::from([(ROOT, top)]),
            by_file: HashMap::new(),
            next_file: 1,
            exchanges: Vec::new(),
            descriptors: DescriptorQueue::new(descriptors_max),
            noted: Vec::new(),
            kernel_keeps_times: false,
            unwritten: UnwrittenData::default(),
            idle: VecDeque::new(),
            gone: Vec::new(),
            pinned: 0,
            lulls: 1,
            path_bytes_max: PATH_BYTES_MAX,
            excluded: ExcludedEntries::default(),
            arena,
        })
    }

    /// Sets the length in bytes of the longest path that the peer accepts.
    pub(super) const fn limit_paths(&mut self, bytes: usize) {
        self.path_bytes_max = bytes;
    }

    /// Returns the descriptor of the backing directory.
    fn top(&self) -> BorrowedFd<'_> {
        let top = self.nodes.get(&ROOT).and_then(|node| node.handle.as_ref());
        top.expect("the replicated directory stays open").as_fd()
    }

    /// Sets which names are excluded from replication. Moves each excluded name to the front of its
    /// node's list of names.
    pub(super) fn exclude(&mut self, excluded: ExcludedEntries) {
        self.excluded = excluded;
        let several = self.nodes.iter().filter(|(_, node)| node.names.len() > 1);
        for number in several.map(|(number, _)| *number).collect::<Vec<_>>() {
            let Some(node) = self.nodes.get_mut(&number) else { continue };
            let mut names = std::mem::take(&mut node.names);
            names.sort_by_key(|known| !self.excludes(known.parent, &known.name));
            self.nodes.entry(number).and_modify(|node| node.names = names);
        }
    }

    fn excludes(&self, parent: u64, name: &[u8]) -> bool {
        self.entry(parent, name).is_ok_and(|place| self.excluded.contains(&place.path, || false))
    }

    /// Returns the copy of the nodes and names that is kept in a memory file. A restarted daemon
    /// rebuilds this tree from that copy.
    pub(super) const fn arena(&self) -> &InodeTable {
        &self.arena
    }

    pub(super) fn kind(&self, number: u64) -> Result<u32, Errno> {
        self.nodes.get(&number).map(|node| node.kind).ok_or(Errno::STALE)
    }

    /// Returns an open descriptor of a node. It is read-write for files, read-only for directories,
    /// and `O_PATH` for anything else.
    pub(super) fn handle(&mut self, number: u64) -> Result<SharedDescriptor, Errno> {
        let node = self.nodes.get_mut(&number).ok_or(Errno::STALE)?;
        if let Some(handle) = &node.handle {
            node.touched = true;
            return Ok(Arc::clone(handle));
        }
        let kind = node.kind;
        if node.stowed {
            let handle = unnamed::open(self.top(), number)?;
            return Ok(self.cache(number, handle));
        }
        let mut error = Errno::STALE;
        for index in (0..node.names.len()).rev() {
            let Some(name) = self.nodes.get(&number).and_then(|node| node.names.get(index)) else {
                break;
            };
            let (parent, name) = (name.parent, name.name.clone());
            match self.handle(parent).and_then(|directory| self.open(&directory, &name, kind)) {
                Ok((handle, about)) if self.number_of(&about) == number => {
                    return Ok(self.cache(number, handle));
                }
                Ok(_) => error = Errno::STALE,
                Err(failed) => error = failed,
            }
        }
        Err(error)
    }

    fn open(&self, directory: &OwnedFd, name: &[u8], kind: u32) -> Result<(OwnedFd, Statx), Errno> {
        let handle = open_entry(directory, name, kind)?;
        let about = stat_handle(&handle)?;
        Ok((handle, about))
    }

    /// Caches an open descriptor of a node, and closes others if too many are open.
    pub(super) fn cache(&mut self, number: u64, handle: OwnedFd) -> SharedDescriptor {
        let handle = Arc::new(handle);
        if let Some(node) = self.nodes.get_mut(&number) {
            node.handle = Some(Arc::clone(&handle));
            node.touched = true;
            node.turn = self.descriptors.queue(number);
        }
        let nodes = &mut self.nodes;
        self.descriptors.make_room(|number, turn, must_go| match nodes.get_mut(&number) {
            Some(node) if node.turn == turn && !node.pinned && node.handle.is_some() => {
                if !must_go && std::mem::take(&mut node.touched) {
                    return DescriptorFate::Stays;
                }
                if !must_go && node.unsynced {
                    return DescriptorFate::Unsynced;
                }
                node.handle = None;
                DescriptorFate::Gone
            }
            _ => DescriptorFate::Gone,
        });
        handle
    }

    pub(super) fn stat(&mut self, number: u64) -> Result<Statx, Errno> {
        let node = self.nodes.get(&number).ok_or(Errno::STALE)?;
        if node.handle.is_none()
            && let Some(name) = node.names.last()
            && let Some(parent) = self.nodes.get(&name.parent)
            && let Some(directory) = &parent.handle
            && let Ok(about) = stat_entry(directory, &name.name)
            && self.number_of(&about) == number
        {
            return Ok(about);
        }
        stat_handle(&*self.handle(number)?)
    }

    /// Reads a node's attributes except its modification and change times.
    ///
    /// Reading the times would slow down later writes. Since Linux 6.13, reading a file's times
    /// makes its next change advance the clock for all files' timestamps. Every write to the mount
    /// would then get a new mtime. The kernel would report each new mtime, so a write and its sync
    /// would cost three requests instead of two.
    pub(super) fn stat_untimed(&mut self, number: u64) -> Result<Statx, Errno> {
        let mask = StatxFlags::BASIC_STATS - StatxFlags::MTIME - StatxFlags::CTIME;
        rustix::fs::statx(&*self.handle(number)?, "", AtFlags::EMPTY_PATH, mask)
    }

    /// Reads the attributes of a directory entry. Returns `EXDEV` if it is on another file system.
    pub(super) fn stat_child(&mut self, parent: u64, name: &[u8]) -> Result<Statx, Errno> {
        let directory = self.handle(parent)?;
        let about = stat_entry(&directory, name)?;
        if (about.stx_dev_major, about.stx_dev_minor) == self.root_device {
            Ok(about)
        } else {
            Err(Errno::XDEV)
        }
    }

    /// Records a directory entry that is about to be reported to the kernel. Returns its node
    /// number.
    pub(super) fn learn(&mut self, parent: u64, name: &[u8], about: &Statx) -> Result<u64, Errno> {
        let number = self.meet(about)?;
        self.add_name(number, parent, name)?;
        Ok(number)
    }

    /// Records a node that is about to be reported to the kernel. The node need not have a name.
    pub(super) fn meet(&mut self, about: &Statx) -> Result<u64, Errno> {
        let number = self.number_of(about);
        if self.nodes.get(&number).is_some_and(|it| it.lookups > 0 && !self.is_file(it, about)) {
            // Every alias is in use.
            return Err(Errno::NFILE);
        }
        self.highest_alias = self.highest_alias.max(numbers::alias_count(number));
        let kind = u32::from(about.stx_mode) & KIND_MASK;
        let generation = traits::birth(about);
        if let Some(node) = self.nodes.get_mut(&number) {
            if node.lookups > 0 || number == ROOT || node.kind == kind && node.has_name() {
                if node.lookups == 0 && node.generation != generation {
                    node.generation = generation;
                    self.arena.set_generation(node.slot, generation)?;
                }
                node.lookups += 1;
                if number != ROOT {
                    self.arena.set_lookups(node.slot, node.lookups)?;
                }
                return Ok(number);
            }
            // The inode number has been reused by another file.
            let mut above = Vec::new();
            self.drop_node(number, &mut above)?;
            above.into_iter().try_for_each(|number| self.let_go(number))?;
        }
        let slot = self.arena.add_node(number, kind, generation)?;
        self.nodes.insert(number, FileInode::new(kind, slot, generation));
        Ok(number)
    }

    /// Records a name of a node.
    pub(super) fn add_name(&mut self, number: u64, parent: u64, name: &[u8]) -> Result<(), Errno> {
        let names = &self.nodes.get(&number).ok_or(Errno::STALE)?.names;
        if names.iter().any(|known| known.is(parent, name)) {
            return Ok(());
        }
        let at = if names.is_empty() || self.excludes(parent, name) { 0 } else { names.len() };
        let slot = self.arena.add_name(parent, number, name)?;
        let node = self.nodes.get_mut(&number).ok_or(Errno::STALE)?;
        node.names.insert(at, KnownName { parent, name: name.into(), slot });
        self.nodes.get_mut(&parent).ok_or(Errno::STALE)?.children += 1;
        Ok(())
    }

    /// Drops a name of a node, if it is known.
    pub(super) fn remove_name(
        &mut self,
        number: u64,
        parent: u64,
        name: &[u8],
    ) -> Result<(), Errno> {
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        let same = |known: &KnownName| known.is(parent, name);
        let Some(at) = node.names.iter().position(same) else { return Ok(()) };
        let gone = node.names.remove(at);
        self.arena.remove(gone.slot, &gone.name)?;
        if let Some(directory) = self.nodes.get_mut(&parent) {
            directory.children = directory.children.saturating_sub(1);
        }
        self.let_go(number)?;
        self.let_go(parent)
    }

    /// Returns the node, parent and name of each known entry whose parent and name are `wanted`.
    pub(super) fn named(&self, wanted: impl Fn(u64, &[u8]) -> bool) -> Vec<(u64, u64, Box<[u8]>)> {
        let all =
            self.nodes.iter().flat_map(|(at, node)| node.names.iter().map(move |it| (at, it)));
        let found = all.filter(|(_, known)| wanted(known.parent, &known.name));
        found.map(|(number, known)| (*number, known.parent, known.name.clone())).collect()
    }

    /// Returns `true` if this is the node's only known name and the kernel may still use the node.
    pub(super) fn is_last_name(&self, number: u64, parent: u64, name: &[u8]) -> bool {
        self.nodes.get(&number).is_some_and(|node| {
            node.lookups > 0 && node.names.iter().all(|known| known.is(parent, name))
        })
    }

    /// If the node has another known name besides the given one, returns the path of that other
    /// name.
    pub(super) fn other_place(&self, number: u64, parent: u64, name: &[u8]) -> Option<Location> {
        let names = &self.nodes.get(&number)?.names;
        let other = names.iter().rev().find(|known| !known.is(parent, name))?;
        self.entry(other.parent, &other.name).ok()
    }

    /// Returns whether one more unnamed file can be held open.
    pub(super) fn may_pin(&self) -> bool {
        self.pinned < self.descriptors.most_pinned()
    }

    /// Holds a node's descriptor open for as long as the kernel knows the node.
    pub(super) fn pin(&mut self, number: u64) -> Result<SharedDescriptor, Errno> {
        let handle = self.handle(number)?;
        if let Some(node) = self.nodes.get_mut(&number) {
            node.handle = Some(Arc::clone(&handle));
            self.pinned += usize::from(!std::mem::replace(&mut node.pinned, true));
        }
        Ok(handle)
    }

    pub(super) fn lookups(&self, number: u64) -> u64 {
        self.nodes.get(&number).map_or(0, |node| node.lookups)
    }

    /// Returns the nodes that [`pin`](Self::pin) holds open.
    pub(super) fn orphans(&self) -> impl Iterator<Item = (u64, &SharedDescriptor)> {
        let pinned = self.nodes.iter().filter(|(number, node)| node.pinned && **number != ROOT);
        pinned.filter_map(|(number, node)| Some((*number, node.handle.as_ref()?)))
    }

    /// Undoes [`pin`](Self::pin). Call this when the node has a name again.
    pub(super) fn unpin(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number)
            && number != ROOT
            && node.pinned
        {
            node.pinned = false;
            node.turn = self.descriptors.queue(number);
            self.pinned -= 1;
        }
    }

    /// Keeps a file alive through a hidden hard link, which saves an open descriptor. Call this
    /// before the file's last known name is removed, and pass that name as `entry`. Pass `None` if
    /// the file already has no name.
    pub(super) fn stow(&mut self, number: u64, entry: Option<(u64, &[u8])>) -> Result<(), Errno> {
        match entry {
            Some((parent, name)) => {
                let directory = self.handle(parent)?;
                unnamed::link(self.top(), directory.as_fd(), name, number)?;
            }
            None => {
                let handle = self.handle(number)?;
                unnamed::keep(self.top(), handle.as_fd(), number)?;
            }
        }
        self.nodes.entry(number).and_modify(|node| node.stowed = true);
        Ok(())
    }

    /// Undoes [`stow`](Self::stow). Call this when the node has a name again.
    pub(super) fn unstow(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number)
            && std::mem::take(&mut node.stowed)
        {
            unnamed::remove(self.top(), number);
        }
    }

    /// Returns whether a node is kept alive by a hidden name.
    pub(super) fn is_stowed(&self, number: u64) -> bool {
        self.nodes.get(&number).is_some_and(|node| node.stowed)
    }

    /// Returns whether a node has no visible name.
    pub(super) fn is_nameless(&self, number: u64) -> bool {
        self.nodes.get(&number).is_some_and(|node| node.pinned || node.stowed)
    }

    /// Returns the path of a node, or `None` if it has no name. If it has several names, one is
    /// chosen.
    pub(super) fn location(&self, number: u64) -> Option<Location> {
        let mut parts: Vec<&[u8]> = Vec::new();
        let mut bytes = 0;
        let mut at = number;
        while at != ROOT {
            let name = self.nodes.get(&at)?.names.last()?;
            bytes += name.name.len() + 1;
            // A path this long either comes from a cycle of stale names, or is too long for the
            // peer.
            if bytes > self.path_bytes_max {
                return None;
            }
            parts.push(&name.name);
            at = name.parent;
        }
        parts.reverse();
        Some(Location::new(self.root, parts.join(&b'/')))
    }

    /// Returns the parent directory of a node. If the node has several names, one is chosen.
    pub(super) fn parent(&self, number: u64) -> Result<u64, Errno> {
        let parent = self.entry_of(number).map(|(parent, _)| parent);
        parent.or((number == ROOT).then_some(ROOT)).ok_or(Errno::STALE)
    }

    /// Returns the parent and the name of a node. If the node has several names, one is chosen.
    pub(super) fn entry_of(&self, number: u64) -> Option<(u64, &[u8])> {
        self.nodes.get(&number)?.names.last().map(|known| (known.parent, &*known.name))
    }

    /// Returns the path of a directory entry.
    pub(super) fn entry(&self, parent: u64, name: &[u8]) -> Result<Location, Errno> {
        let place = self.location(parent).ok_or(Errno::NOENT)?.join(name);
        if place.path.len() > self.path_bytes_max { Err(Errno::NAMETOOLONG) } else { Ok(place) }
    }

    /// Allocates an ID for a file that is about to be created.
    pub(super) const fn new_file(&mut self) -> FileId {
        let id = FileId(self.next_file);
        self.next_file += 1;
        id
    }

    /// Assigns a previously allocated file ID to a node.
    pub(super) fn set_file(&mut self, number: u64, id: FileId) -> Result<(), Errno> {
        let node = self.nodes.get_mut(&number).ok_or(Errno::STALE)?;
        (node.file, node.cache) = (Some(id), CacheState::Written);
        self.by_file.insert(id, number);
        self.arena.set_file(node.slot, id.0)
    }

    /// Returns a node's file ID, allocating one if necessary.
    pub(super) fn file(&mut self, number: u64) -> Result<FileId, Errno> {
        if let Some(id) = self.nodes.get(&number).ok_or(Errno::STALE)?.file {
            return Ok(id);
        }
        let id = self.new_file();
        self.set_file(number, id)?;
        Ok(id)
    }

    /// Returns the node with this file ID.
    pub(super) fn by_file(&self, id: FileId) -> Option<u64> {
        self.by_file.get(&id).copied()
    }
}

impl FileInode {
    const fn new(kind: u32, slot: ArenaSlot, generation: u32) -> Self {
        Self {
            kind,
            lookups: 1,
            children: 0,
            names: Vec::new(),
            handle: None,
            pinned: false,
            touched: false,
            turn: 0,
            file: None,
            slot,
            generation,
            held: 0,
            idle: false,
            stowed: false,
            times: FileTimes::NONE,
            cache: CacheState::Clean,
            read_at: 0,
            grown_bytes: 0,
            unsynced: false,
            capability: None,
            default_acl: None,
        }
    }
}
