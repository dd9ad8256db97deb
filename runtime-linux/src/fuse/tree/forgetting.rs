//! What becomes of nodes that the kernel has forgotten.
//!
//! A process may ask for a file by its number alone later on (`open_by_handle_at`, the kernel's NFS
//! server), and a time may still have to be set. So a node with a name is kept for a while, without
//! a descriptor; one without a name is dropped.

use havre_core::replication::record::FileId;
use rustix::io::Errno;

use super::{FileInode, InodeTree, ROOT, SharedDescriptor};
use crate::storage::volume::unnamed;

/// Forgotten nodes that are kept at most: about 500 bytes each.
const IDLE_MAX: usize = 32_768;

/// A node whose file id or descriptor nobody needs any more.
#[derive(Debug, Clone)]
pub(in crate::fuse) struct DroppedInode {
    pub(in crate::fuse) number: u64,
    pub(in crate::fuse) file: Option<FileId>,
    /// Its descriptor, if only that has kept the file.
    pub(in crate::fuse) orphan: Option<SharedDescriptor>,
}

impl FileInode {
    fn is_used(&self) -> bool {
        let awaits_times = || self.times.are_noted() && self.has_name();
        self.lookups > 0 || self.children > 0 || self.held > 0 || awaits_times()
    }

    /// A file may have hard links that the kernel has never looked up.
    pub(super) fn has_name(&self) -> bool {
        let links = || self.handle.as_ref().and_then(|file| rustix::fs::fstat(&**file).ok());
        !self.names.is_empty() || links().is_some_and(|it| it.st_nlink > self.stowed.into())
    }
}

impl InodeTree {
    /// Takes `count` lookups off a node, as the kernel asks with FORGET.
    pub(in crate::fuse) fn forget(&mut self, number: u64, count: u64) -> Result<(), Errno> {
        if number == ROOT {
            return Ok(());
        }
        let Some(node) = self.nodes.get_mut(&number) else { return Ok(()) };
        node.lookups = node.lookups.saturating_sub(count);
        self.arena.set_lookups(node.slot, node.lookups)?;
        self.let_go(number)
    }

    /// Keeps a node for an operation that belongs to no request of the kernel.
    pub(in crate::fuse) fn hold(&mut self, number: u64) {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.held += 1;
        }
    }

    /// Ends [`hold`](Self::hold).
    pub(in crate::fuse) fn release(&mut self, number: u64) -> Result<(), Errno> {
        if let Some(node) = self.nodes.get_mut(&number) {
            node.held = node.held.saturating_sub(1);
        }
        self.let_go(number)
    }

    /// The nodes that were dropped since the last call.
    pub(in crate::fuse) fn take_gone(&mut self) -> Vec<DroppedInode> {
        std::mem::take(&mut self.gone)
    }

    /// Drops a node that is not used, or sets it aside; then the directories that it alone has
    /// kept.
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

    /// Forgets a node for good. Adds the directories that may have been kept only for it to `due`.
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
