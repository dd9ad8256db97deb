//! The interface between a mount and the descriptor store. The store is a process that keeps
//! descriptors open while the daemon restarts.

use std::os::fd::{AsFd as _, BorrowedFd};

use super::FuseSession;

/// Keeps duplicates of the descriptors of unlinked files.
pub trait DescriptorKeeper: Send {
    /// Keeps the descriptor of a file that is about to lose its last known name.
    fn keep(&mut self, node: u64, descriptor: BorrowedFd<'_>);

    /// Releases a file that is no longer needed or has a name again.
    fn release(&mut self, node: u64);

    /// Flushes the queued calls to the store. This is called about a second after a change.
    fn settle(&mut self);

    /// Returns whether no store keeps the descriptors.
    fn is_gone(&self) -> bool {
        false
    }
}

impl FuseSession {
    /// Sets the keeper, which holds the descriptors of unlinked files open if this process dies.
    /// The keeper receives the files that are unlinked already.
    pub fn set_keeper(&mut self, mut keeper: Box<dyn DescriptorKeeper>) {
        self.files.tree.orphans().for_each(|(node, file)| keeper.keep(node, file.as_fd()));
        self.files.keeper = keeper;
    }

    pub fn has_lost_keeper(&self) -> bool {
        self.files.keeper.is_gone()
    }
}

/// Keeps nothing, so open unlinked files do not survive a crash of the daemon.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoKeeper;

impl DescriptorKeeper for NoKeeper {
    fn keep(&mut self, _: u64, _: BorrowedFd<'_>) {}

    fn release(&mut self, _: u64) {}

    fn settle(&mut self) {}

    fn is_gone(&self) -> bool {
        true
    }
}
