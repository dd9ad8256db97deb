//! Helpers for waiting on descriptors. One wakes a thread that is blocked in `poll`. The other lets
//! an async task wait for a descriptor.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::event::{EventfdFlags, eventfd};
use tokio::io::unix::AsyncFd;

/// Wraps a descriptor so that a task can await its readiness. Must be called inside a tokio
/// runtime.
pub(crate) fn awaitable(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the registered value owns the descriptor and never replaces it. The descriptor is
    // closed only when that value is dropped, which happens after deregistration.
    unsafe { AsyncFd::register(descriptor) }.map_err(io::Error::from)
}

/// A descriptor that becomes readable when [`wake`](Self::wake) is called.
#[derive(Debug)]
pub struct Waker(OwnedFd);

impl Waker {
    pub fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    /// Wakes the polling thread, either now or when it next polls.
    pub fn wake(&self) {
        // This fails only if the counter is full, in which case a wake-up is already pending.
        let _ = rustix::io::write(&self.0, &1u64.to_ne_bytes());
    }

    /// Clears any pending wake-up.
    pub fn reset(&self) {
        let mut counter = [0; 8];
        // This fails only if no wake-up was pending, which is harmless.
        let _ = rustix::io::read(&self.0, &mut counter);
    }
}

impl std::task::Wake for Waker {
    fn wake(self: std::sync::Arc<Self>) {
        Self::wake(&self);
    }
}

impl AsFd for Waker {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
