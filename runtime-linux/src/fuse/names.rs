//! Executes the requests that remove, move and link names: unlink, rmdir, rename, exchange and
//! link.
//!
//! The table of nodes (FUSE inodes) is updated so that it stays usable if the daemon dies at any
//! point. See [`super::tree`]. For requests that the kernel resends, see [`super::perform`].

use std::os::fd::AsFd as _;

use havre_core::replication::record::FileId;
use havre_replication::files::outcome::CallProgress;
use rustix::{
    fs::{AtFlags, RenameFlags, Statx},
    io::Errno,
};

use super::{
    ServedFiles,
    action::DirectoryEntry,
    intercept::Operation,
    perform::{ActionOutcome, accept, correct_access},
    tree::{KIND_MASK, REGULAR},
};
use crate::storage::volume::system_mounts::despite_mounts;

/// The file-type bits of a character device.
const CHARACTER_DEVICE: u32 = 0o020_000;

/// Returns whether the entry is a whiteout. A union file system leaves a whiteout in place of a
/// deleted entry.
fn is_whiteout(about: &Statx) -> bool {
    u32::from(about.stx_mode) & KIND_MASK == CHARACTER_DEVICE
        && (about.stx_rdev_major, about.stx_rdev_minor) == (0, 0)
}

impl ServedFiles {
    /// Keeps an unnamed file alive for processes that may still use it. `entry` is the file's last
    /// known name, which is about to be removed. Pass `None` if the file already has no name.
    pub(super) fn keep(&mut self, node: u64, entry: Option<&DirectoryEntry>) -> Result<(), Errno> {
        if !self.tree.may_pin() && self.tree.kind(node) == Ok(REGULAR) {
            let entry = entry.map(|entry| (entry.parent, &*entry.name));
            match self.tree.stow(node, entry) {
                Ok(()) => return Ok(()),
                Err(error) => tracing::warn!(%error, "cannot give an unlinked file a hidden name"),
            }
        }
        let handle = self.tree.pin(node)?;
        self.keeper.keep(node, handle.as_fd());
        Ok(())
    }

    /// Returns a file's link count, not counting the hidden name that Havre may have given it.
    pub fn names_of(&mut self, id: FileId) -> u32 {
        let Some(node) = self.tree.by_file(id) else { return 0 };
        let Ok(about) = self.tree.stat_untimed(node) else { return 0 };
        about.stx_nlink - u32::from(self.tree.is_stowed(node))
    }

    /// Undoes [`keep`](Self::keep).
    fn release_kept(&mut self, node: u64) {
        self.tree.unstow(node);
        self.tree.unpin(node);
        self.keeper.release(node);
    }

    pub(super) fn unlink(
        &mut self,
        operation: &mut Operation,
        entry: &DirectoryEntry,
        is_directory: bool,
    ) -> Result<ActionOutcome, Errno> {
        let directory = self.tree.handle(entry.parent)?;
        let about = match self.tree.stat_child(entry.parent, &entry.name) {
            Err(Errno::NOENT) if operation.resent => {
                operation.progress = CallProgress::Changed;
                self.tree.remove_lost_name(entry, None)?;
                return Ok(ActionOutcome::Done);
            }
            about => about?,
        };
        let number = self.tree.number_of(&about);
        let orphan = self.tree.is_last_name(number, entry.parent, &entry.name);
        if orphan {
            self.keep(number, Some(entry))?;
        }
        let flags = if is_directory { AtFlags::REMOVEDIR } else { AtFlags::empty() };
        let removed = despite_mounts(|| rustix::fs::unlinkat(&*directory, &*entry.name, flags));
        if let Err(error) = operation.progress.note(removed) {
            if orphan {
                self.release_kept(number);
            }
            return Err(error);
        }
        self.tree.remove_name(number, entry.parent, &entry.name)?;
        Ok(ActionOutcome::Done)
    }

    pub(super) fn rename(
        &mut self,
        operation: &mut Operation,
        from: &DirectoryEntry,
        to: &DirectoryEntry,
        flags: u32,
    ) -> Result<ActionOutcome, Errno> {
        let (from_fd, to_fd) = (self.tree.handle(from.parent)?, self.tree.handle(to.parent)?);
        let flags = RenameFlags::from_bits_retain(flags);
        let found = self.tree.stat_child(from.parent, &from.name);
        let gone = match &found {
            Err(error) => *error == Errno::NOENT,
            Ok(about) => flags.contains(RenameFlags::WHITEOUT) && is_whiteout(about),
        };
        let source = match found {
            // The rename was executed before the restart, but the table may not record it yet.
            _ if operation.resent && gone => {
                operation.progress = CallProgress::Changed;
                let moved = self.tree.stat_child(to.parent, &to.name)?;
                let moved = self.tree.number_of(&moved);
                self.tree.remove_lost_name(to, Some(moved))?;
                self.renamed(moved, from, to)?;
                return Ok(ActionOutcome::Done);
            }
            about => self.tree.number_of(&about?),
        };
        let replaced = match self.tree.stat_child(to.parent, &to.name) {
            Ok(about) => Some(self.tree.number_of(&about)),
            Err(Errno::NOENT) => None,
            Err(error) => return Err(error),
        };
        let call = || rustix::fs::renameat_with(&*from_fd, &*from.name, &*to_fd, &*to.name, flags);
        if replaced == Some(source) {
            // Both names are links to one file, so the kernel does nothing and keeps both.
            return call().map(|()| ActionOutcome::Done);
        }
        let orphan = replaced.filter(|n| self.tree.is_last_name(*n, to.parent, &to.name));
        if let Some(number) = orphan {
            self.keep(number, Some(to))?;
        }
        // Keep both names in the table during the rename, in case this process dies halfway.
        if self.tree.kind(source).is_ok() {
            self.tree.add_name(source, to.parent, &to.name)?;
        }
        if let Err(error) = operation.progress.note(despite_mounts(call)) {
            if let Some(number) = orphan {
                self.release_kept(number);
            }
            self.tree.remove_name(source, to.parent, &to.name)?;
            return Err(error);
        }
        if let Some(number) = replaced {
            self.tree.remove_name(number, to.parent, &to.name)?;
        }
        self.renamed(source, from, to)?;
        Ok(ActionOutcome::Done)
    }

    /// Corrects the replicated changes to match the whiteout that a rename has left at `from`. If
    /// both names were links to the same file, the rename leaves no whiteout.
    pub(super) fn correct_whiteout(&mut self, operation: &mut Operation, from: &DirectoryEntry) {
        match self.tree.stat_child(from.parent, &from.name) {
            Ok(about) if is_whiteout(&about) => correct_access(&mut operation.changes[1..], &about),
            _ => operation.changes.truncate(1),
        }
    }

    /// Exchanges two entries. Repeating an exchange would undo it, so a resent request must not run
    /// twice. The table therefore first records which node is at `from`. If a resent request finds
    /// a different node there, the exchange has already happened.
    pub(super) fn exchange(
        &mut self,
        operation: &mut Operation,
        from: &DirectoryEntry,
        to: &DirectoryEntry,
    ) -> Result<ActionOutcome, Errno> {
        let (from_fd, to_fd) = (self.tree.handle(from.parent)?, self.tree.handle(to.parent)?);
        let at = |files: &mut Self, entry: &DirectoryEntry| {
            let about = files.tree.stat_child(entry.parent, &entry.name)?;
            Ok::<u64, Errno>(files.tree.number_of(&about))
        };
        let (source, other) = (at(self, from)?, at(self, to)?);
        let unique = operation.unique.unwrap_or_default();
        if let Some(original) = self.tree.exchange_noted(unique) {
            if source != original {
                operation.progress = CallProgress::Changed;
                self.renamed(other, from, to)?;
                self.renamed(source, to, from)?;
                return Ok(ActionOutcome::Done);
            }
        } else {
            self.tree.note_exchange(unique, source)?;
        }
        for (number, entry) in [(source, to), (other, from)] {
            if self.tree.kind(number).is_ok() {
                self.tree.add_name(number, entry.parent, &entry.name)?;
            }
        }
        let flags = RenameFlags::EXCHANGE;
        let result = rustix::fs::renameat_with(&*from_fd, &*from.name, &*to_fd, &*to.name, flags);
        let result = operation.progress.note(result);
        let (source_left, other_left) = if result.is_ok() { (from, to) } else { (to, from) };
        if source != other {
            self.tree.remove_name(source, source_left.parent, &source_left.name)?;
            self.tree.remove_name(other, other_left.parent, &other_left.name)?;
        }
        result.map(|()| ActionOutcome::Done)
    }

    /// Records in the table that a node was renamed from `from` to `to`.
    fn renamed(
        &mut self,
        number: u64,
        from: &DirectoryEntry,
        to: &DirectoryEntry,
    ) -> Result<(), Errno> {
        if self.tree.kind(number).is_ok() {
            self.tree.add_name(number, to.parent, &to.name)?;
            self.tree.remove_name(number, from.parent, &from.name)?;
        }
        Ok(())
    }

    pub(super) fn link(
        &mut self,
        operation: &mut Operation,
        node: u64,
        entry: &DirectoryEntry,
    ) -> Result<ActionOutcome, Errno> {
        let (handle, directory) = (self.tree.handle(node)?, self.tree.handle(entry.parent)?);
        let made = rustix::fs::linkat(&*handle, "", &*directory, &*entry.name, AtFlags::EMPTY_PATH);
        operation.progress.note(accept(made, Errno::EXIST, operation.resent))?;
        let about = self.tree.stat_child(entry.parent, &entry.name)?;
        let number = self.tree.learn(entry.parent, &entry.name, &about)?;
        if number != node {
            return Err(Errno::EXIST);
        }
        if self.tree.is_nameless(node) {
            self.release_kept(node);
        }
        Ok(ActionOutcome::Entry(number, about))
    }
}
