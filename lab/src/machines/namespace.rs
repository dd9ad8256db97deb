//! A network namespace without a name.

use std::{
    fs::File,
    io,
    os::fd::{AsFd, BorrowedFd},
};

pub(super) use havre_linux::process::namespace::{join, on_own_thread, unshare};
use rustix::thread::{LinkNameSpaceType, UnshareFlags};

/// A network namespace; it lives as long as this handle, a copy of it, or a process in it.
#[derive(Debug)]
pub(super) struct NetworkNamespace {
    file: File,
}

impl NetworkNamespace {
    /// Makes an empty one.
    pub(super) fn new() -> io::Result<Self> {
        on_own_thread(|| {
            unshare(UnshareFlags::NEWNET)?;
            let file = File::open("/proc/thread-self/ns/net")?;
            Ok(Self { file })
        })
    }

    /// Runs `job` on a thread of its own in this namespace.
    ///
    /// # Panics
    /// If the thread cannot be moved, which root always can, or if `job` panics.
    pub(super) fn enter<T: Send>(&self, job: impl FnOnce() -> T + Send) -> T {
        on_own_thread(|| {
            self.move_in().expect("root may enter a namespace that it made");
            job()
        })
    }

    /// Moves the calling thread into this namespace for the rest of its life.
    pub(super) fn move_in(&self) -> io::Result<()> {
        join(self.file.as_fd(), LinkNameSpaceType::Network)
    }

    /// A second handle to the same namespace.
    pub(super) fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { file: self.file.try_clone()? })
    }
}

impl AsFd for NetworkNamespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}
