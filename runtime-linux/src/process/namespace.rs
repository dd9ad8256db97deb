//! Moves threads into other Linux namespaces.

use std::{io, os::fd::BorrowedFd, thread};

use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

/// Moves the calling thread into one namespace.
pub fn join(fd: BorrowedFd<'_>, kind: LinkNameSpaceType) -> io::Result<()> {
    Ok(move_into_link_name_space(fd, Some(kind))?)
}

/// Gives the calling thread namespaces of its own.
pub fn unshare(flags: UnshareFlags) -> io::Result<()> {
    // SAFETY: only namespaces and the thread's working directory are unshared, never the descriptor
    // table, so every descriptor stays valid on every thread.
    unsafe { unshare_unsafe(flags)? };
    Ok(())
}

/// Runs `job` on a temporary thread. The job may change that thread's namespaces, because the
/// thread is never reused.
pub fn on_own_thread<T: Send>(job: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| match scope.spawn(job).join() {
        Ok(value) => value,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}
