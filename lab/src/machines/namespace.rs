//! An anonymous network namespace, which exists only while something refers to it.

use std::{
    fs::File,
    io,
    os::fd::{AsFd, BorrowedFd},
};

pub(super) use havre_linux::process::namespace::{join, on_own_thread, unshare};
use rustix::thread::{LinkNameSpaceType, UnshareFlags};

/// A handle to a network namespace. The namespace exists as long as a handle refers to it or a
/// process runs in it.
#[derive(Debug)]
pub(super) struct NetworkNamespace {
    file: File,
}

impl NetworkNamespace {
    /// Creates an empty namespace.
    pub(super) fn new() -> io::Result<Self> {
        on_own_thread(|| {
            unshare(UnshareFlags::NEWNET)?;
            let file = File::open("/proc/thread-self/ns/net")?;
            Ok(Self { file })
        })
    }

    /// Runs `job` on a new thread in this namespace.
    ///
    /// # Panics
    /// Panics if `job` panics, or if the thread cannot enter the namespace. Root can always enter
    /// it.
    pub(super) fn enter<T: Send>(&self, job: impl FnOnce() -> T + Send) -> T {
        on_own_thread(|| {
            self.move_in().expect("root may enter a namespace that it made");
            job()
        })
    }

    /// Moves the calling thread into this namespace permanently.
    pub(super) fn move_in(&self) -> io::Result<()> {
        join(self.file.as_fd(), LinkNameSpaceType::Network)
    }

    /// Returns a second handle to the same namespace.
    pub(super) fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { file: self.file.try_clone()? })
    }
}

impl AsFd for NetworkNamespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}
