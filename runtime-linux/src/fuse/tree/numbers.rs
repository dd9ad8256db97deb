//! Maps files to the numbers of their nodes (FUSE inodes).
//!
//! A node's number is usually the file's inode number, except that the root is 1. However, another
//! process may delete a file that the kernel still knows, and a new file may then get the same
//! inode number. The new file gets an *alias*, which is that number with a count in high bits.
//! Otherwise, the application's old descriptors would read and write the new file.

use std::os::fd::OwnedFd;

use rustix::fs::Statx;

use super::{FileInode, InodeTree, KIND_MASK, ROOT, traits::birth};

/// An alias changes the 8 bits above this one. Only XFS beyond 100 PB would use those bits.
const ALIAS_SHIFT: u32 = 48;
const ALIAS_MAX: u64 = 0xff;

/// Returns whether files keep their birth time. On an overlay, it changes with the first write.
pub(super) fn keeps_birth_times(directory: &OwnedFd) -> bool {
    rustix::fs::fstatfs(directory).is_ok_and(|about| about.f_type != libc::OVERLAYFS_SUPER_MAGIC)
}

/// Returns the count in an alias, which is 0 for any other node number.
pub(super) const fn alias_count(number: u64) -> u64 {
    number >> ALIAS_SHIFT & ALIAS_MAX
}

impl InodeTree {
    /// Exchanges the numbers of the root directory and of the kernel's root node.
    const fn with_root_first(&self, number: u64) -> u64 {
        if number == self.root_inode {
            ROOT
        } else if number == ROOT {
            self.root_inode
        } else {
            number
        }
    }

    pub(in crate::fuse) const fn inode_of(&self, number: u64) -> u64 {
        self.with_root_first(number & !(ALIAS_MAX << ALIAS_SHIFT))
    }

    /// Returns the number of a file's node, or else a number that the kernel does not use.
    pub(in crate::fuse) fn number_of(&self, about: &Statx) -> u64 {
        let plain = self.with_root_first(about.stx_ino);
        let numbers = |last: u64| (0..=last).map(move |count| plain ^ count << ALIAS_SHIFT);
        let is_own = |it: &u64| self.nodes.get(it).is_some_and(|node| self.is_file(node, about));
        let is_free = |it: &u64| self.nodes.get(it).is_none_or(|node| node.lookups == 0);
        let own = numbers(self.highest_alias).find(is_own);
        own.or_else(|| numbers(ALIAS_MAX).find(is_free)).unwrap_or(plain)
    }

    /// Returns whether a node that has the inode number of a file belongs to that file.
    pub(super) fn is_file(&self, node: &FileInode, about: &Statx) -> bool {
        let born = birth(about);
        if node.kind != u32::from(about.stx_mode) & KIND_MASK {
            false
        } else if node.handle.is_some() {
            // An open descriptor prevents the reuse of its inode number.
            true
        } else if self.keeps_birth_times && born != 0 && node.generation != 0 {
            born == node.generation
        } else {
            node.stowed || !node.names.is_empty()
        }
    }
}
