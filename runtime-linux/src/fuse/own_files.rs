//! Keeps Havre's own files out of the application's reach.
//!
//! | path | listed | read | changed |
//! |---|---|---|---|
//! | `.havre` | no | by root | no |
//! | `.havre/label` | yes | by root | no |
//! | `.havre/diverged`, the quarantine | yes | by root | by root |
//! | `.havre/overwritten`, the archives | yes | by root | by root |
//! | anything else in `.havre` | no | no | no |
//!
//! The kernel admits only root, because the folder is private.

use havre_replication::files::{
    exclusions::HOUSEKEEPING, housekeeping::LABEL, quarantine::DIVERGED, resync::OVERWRITTEN,
};

use super::{
    abi::ROOT,
    action::{DirectoryEntry, FileAction, FileRange},
    tree::InodeTree,
};

impl InodeTree {
    /// Returns whether a lookup of this entry is refused.
    pub(super) fn is_concealed(&self, parent: u64, name: &[u8]) -> bool {
        self.is_housekeeping(parent) && ![LABEL, DIVERGED, OVERWRITTEN, b".", b".."].contains(&name)
    }

    pub(super) fn is_unlisted(&self, parent: u64, name: &[u8]) -> bool {
        (parent, name) == (ROOT, HOUSEKEEPING) || self.is_concealed(parent, name)
    }

    /// Returns whether an action would change one of Havre's own files.
    pub(super) fn is_forbidden(&self, action: &FileAction) -> bool {
        use FileAction as A;
        let is_own = |entry: &DirectoryEntry| self.is_own_entry(entry.parent, &entry.name);
        // Root may remove the quarantine and the archives, but nothing may take their place.
        let is_taken = |entry: &DirectoryEntry| is_own(entry) || self.is_housekeeping(entry.parent);
        let is_own_node = |node| {
            self.entry_of(node).is_some_and(|(parent, name)| self.is_own_entry(parent, name))
        };
        match action {
            A::Write { node, .. }
            | A::SetAttributes { node, .. }
            | A::SetXattr { node, .. }
            | A::RemoveXattr { node, .. }
            | A::Temporary { parent: node, .. }
            | A::Allocate { stretch: FileRange { node, .. }, .. }
            | A::CopyRange { to: FileRange { node, .. }, .. } => is_own_node(*node),
            A::MakeNode { entry, .. }
            | A::MakeDirectory { entry, .. }
            | A::Symlink { entry, .. } => is_taken(entry),
            A::Unlink { entry, .. } => is_own(entry),
            A::Rename { from, to, flags } if flags & !libc::RENAME_NOREPLACE != 0 => {
                is_taken(from) || is_taken(to)
            }
            A::Rename { from, to, .. } => is_own(from) || is_taken(to),
            A::Link { node, entry } => is_own_node(*node) || is_taken(entry),
            A::TellTime { .. } | A::Sync { .. } => false,
        }
    }

    fn is_housekeeping(&self, node: u64) -> bool {
        self.entry_of(node) == Some((ROOT, HOUSEKEEPING))
    }

    fn is_own_entry(&self, parent: u64, name: &[u8]) -> bool {
        (parent, name) == (ROOT, HOUSEKEEPING)
            || self.is_housekeeping(parent) && ![DIVERGED, OVERWRITTEN].contains(&name)
    }
}
