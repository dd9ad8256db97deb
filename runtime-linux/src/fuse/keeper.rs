//! The interface between a mount and the descriptor store. The store is a process that keeps
//! descriptors open while the daemon restarts.

use std::os::fd::BorrowedFd;

/// Keeps duplicates of the descriptors of unlinked files.
pub trait DescriptorKeeper: Send {
    /// Keeps the descriptor of a file that is about to lose its last known name.
    fn keep(&mut self, node: u64, descriptor: BorrowedFd<'_>);

    /// Releases a file that is no longer needed or has a name again.
    fn release(&mut self, node: u64);

    /// Flushes the queued calls to the store. This is called about a second after a change.
    fn settle(&mut self);
}

/// Keeps nothing, so open unlinked files do not survive a crash of the daemon.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoKeeper;

impl DescriptorKeeper for NoKeeper {
    fn keep(&mut self, _: u64, _: BorrowedFd<'_>) {}

    fn release(&mut self, _: u64) {}

    fn settle(&mut self) {}
}
