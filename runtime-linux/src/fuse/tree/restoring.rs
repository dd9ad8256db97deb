//! Restores the nodes (FUSE inodes) that a dead daemon had recorded. The daemon may have died
//! between two writes to its table, or between changing the directory and recording that change.

use std::{os::fd::OwnedFd, sync::Arc};

use havre_core::replication::record::FileId;
use rustix::io::Errno;

use super::{CacheState, FileInode, InodeTree, KnownName, exchange};
use crate::{
    fuse::{
        action::DirectoryEntry,
        arena::{NameRow, TableRows},
    },
    storage::volume::unnamed,
};

impl InodeTree {
    /// Loads the nodes and names of an earlier daemon. `orphans` are the files without a known
    /// name.
    pub(in crate::fuse) fn restore(
        &mut self,
        TableRows { nodes, names, unwritten }: TableRows,
        orphans: Vec<(u64, OwnedFd)>,
    ) -> Result<(), Errno> {
        for row in nodes {
            let file = (row.file != 0).then_some(FileId(row.file));
            if let Some(id) = file {
                self.by_file.insert(id, row.number);
                self.next_file = self.next_file.max(id.0 + 1);
            }
            let node = FileInode::new(row.kind, row.slot, row.generation);
            let read_at = if row.may_be_read { self.lulls } else { 0 };
            // Every change gives its file an ID.
            let cache = if file.is_some() { CacheState::Written } else { CacheState::Clean };
            let node = FileInode { lookups: row.lookups, file, cache, read_at, ..node };
            self.nodes.insert(row.number, node);
            self.highest_alias = self.highest_alias.max(super::numbers::alias_count(row.number));
        }
        for NameRow { slot, parent, child, name } in names {
            if parent == exchange::MARK {
                if let Ok(unique) = name.try_into() {
                    self.exchanges.push((u64::from_ne_bytes(unique), child, slot));
                }
                continue;
            }
            let has_parent = self.nodes.contains_key(&parent);
            let Some(node) = self.nodes.get_mut(&child).filter(|_| has_parent) else {
                // Remove the stale name, or it would attach to the next file with this number.
                self.arena.remove(slot, &name)?;
                continue;
            };
            node.names.push(KnownName { parent, name: name.into(), slot });
            if let Some(directory) = self.nodes.get_mut(&parent) {
                directory.children += 1;
            }
        }
        for (number, handle) in orphans {
            if let Some(node) = self.nodes.get_mut(&number) {
                node.handle = Some(Arc::new(handle));
                node.pinned = true;
                self.pinned += 1;
            }
        }
        // A hidden name keeps an open, deleted file on disk. The table cannot tell which nodes have
        // such a name: a nameless node may be a deleted file, or a new file that has no name yet.
        // So read the hidden names from disk.
        for number in unnamed::numbers(self.top()) {
            self.nodes.entry(number).and_modify(|node| node.stowed = true);
        }
        self.restore_unwritten(unwritten)?;
        let unused = self.nodes.iter().filter(|(_, node)| node.lookups == 0);
        let unused: Vec<u64> = unused.map(|(number, _)| *number).collect();
        unused.into_iter().try_for_each(|number| self.let_go(number))
    }

    /// Removes a stale name from the table. The earlier daemon took this name away from a node, but
    /// did not record that. `owner` is the node that has the name now, if any.
    pub(in crate::fuse) fn remove_lost_name(
        &mut self,
        DirectoryEntry { parent, name }: &DirectoryEntry,
        owner: Option<u64>,
    ) -> Result<(), Errno> {
        let loser = self.nodes.iter().find(|(number, node)| {
            Some(**number) != owner && node.names.iter().any(|known| known.is(*parent, name))
        });
        match loser {
            Some((&number, _)) => self.remove_name(number, *parent, name),
            None => Ok(()),
        }
    }
}
