//! Handles nodes (FUSE inodes) that the kernel has forgotten.
//!
//! A process may later request a file by its number alone, through `open_by_handle_at` or the
//! kernel's NFS server. The file may also have a deferred modification time that is not set yet. A
//! node with a name is therefore kept for a while, without a descriptor. A node without a name is
//! dropped.

use havre_core::replication::record::FileId;
use rustix::io::Errno;

use super::{FileInode, InodeTree, ROOT, SharedDescriptor};
use crate::storage::volume::unnamed;

/// The maximum number of forgotten nodes to keep. Each takes about 500 bytes.
const IDLE_MAX: usize = 32_768;

/// A node whose file ID or descriptor is no longer needed.
#[derive(Debug, Clone)]
pub(in crate::fuse) struct DroppedInode {
    pub(in crate::fuse) number: u64,
    pub(in crate::fuse) file: Option<FileId>,
    /// The descriptor, if it was the only thing that kept the file alive.
    pub(in crate::fuse) orphan: Option<SharedDescriptor>,
}

impl FileInode {
    fn is_used(&self) -> bool {
        let awaits_times = || self.times.are_noted() && self.has_name();
        self.lookups > 0 || self.children > 0 || self.held > 0 || awaits_times()
    }

    /// Returns whether the file has a name. A hard link counts even if the kernel has never looked
    /// it up.
    pub(super) fn has_name(&self) -> bool {
        let links = || self.handle.as_ref().and_then(|file| rustix::fs::fstat(&**file).ok());
        !self.names.is_empty() || links().is_some_and(|it| it.st_nlink > self.stowed.into())
    }
}

impl InodeTree {
    /// Subtracts `count` from a node's lookup count, as a FORGET request asks.
    pub(in crate::fuse) fn forget(&mut self, number: u64, count: u64) -> Result<(), Errno> {
        if number == ROOT {
            return Ok(());
        }
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        node.lookups = node.lookups.saturating_sub(count);
        self.arena.set_lookups(node.slot, node.lookups)?;
        self.let_go(number)
    }

    /// Keeps a node alive for an operation that does not belong to a kernel request.
    pub(in crate::fuse) fn hold(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.held += 1;
        }
    }

    /// Undoes [`hold`](Self::hold).
    pub(in crate::fuse) fn release(&mut self, number: u64) -> Result<(), Errno> {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.held = node.held.saturating_sub(1);
        }
        self.let_go(number)
    }

    /// Returns the nodes that were dropped since the last call.
    pub(in crate::fuse) fn take_gone(&mut self) -> Vec<DroppedInode> {
        std::mem::take(&mut self.gone)
    }

    /// Drops an unused node, or moves it to the idle list if it has a name. Then does the same for
    /// parent directories that were kept only for that node.
    pub(super) fn let_go(&mut self, number: u64) -> Result<(), Errno> {
        let mut next = Some(number);
        let mut due = Vec::new();
        while let Some(number) = next.take().or_else(|| due.pop()) {
            let Some(node) = self.nodes.get_mut(&number) else { continue };
            if number == ROOT || node.is_used() {
                continue;
            }
            if node.names.is_empty() {
                self.drop_node(number, &mut due)?;
            } else if !node.idle {
                self.set_aside(number)?;
            }
            if self.idle.len() > IDLE_MAX
                && let Some(oldest) = self.idle.pop_front()
                && let Some(node) = self.nodes.get_mut(&oldest)
            {
                node.idle = false;
                if !node.is_used() {
                    self.drop_node(oldest, &mut due)?;
                }
            }
        }
        Ok(())
    }

    fn set_aside(&mut self, number: u64) -> Result<(), Errno> {
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        node.idle = true;
        node.read_at = 0;
        self.pinned -= usize::from(std::mem::take(&mut node.pinned));
        node.handle = None;
        self.idle.push_back(number);
        if let Some(id) = node.file.take() {
            self.by_file.remove(&id);
            self.arena.set_file(node.slot, 0)?;
            self.gone.push(DroppedInode { number, file: Some(id), orphan: None });
        }
        Ok(())
    }

    /// Removes a node permanently. Adds its parent directories to `due`, because they may now be
    /// unused.
    pub(super) fn drop_node(&mut self, number: u64, due: &mut Vec<u64>) -> Result<(), Errno> {
        let Some(node) = self.nodes.remove(&number) else { return Ok(()) };
        if let Some(id) = node.file {
            self.by_file.remove(&id);
        }
        if node.stowed {
            unnamed::remove(self.top(), number);
        }
        self.pinned -= usize::from(node.pinned);
        let orphan = if node.pinned { node.handle } else { None };
        if node.file.is_some() || orphan.is_some() {
            self.gone.push(DroppedInode { number, file: node.file, orphan });
        }
        self.arena.remove(node.slot, b"")?;
        for name in node.names {
            self.arena.remove(name.slot, &name.name)?;
            if let Some(directory) = self.nodes.get_mut(&name.parent) {
                directory.children = directory.children.saturating_sub(1);
                due.push(name.parent);
            }
        }
        Ok(())
    }
}
