//! Waits for descriptors: interrupts a thread that sleeps in `poll`, and lets tasks wait.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use rustix::event::{EventfdFlags, eventfd};
use tokio::io::unix::AsyncFd;

/// A descriptor whose readiness a task can wait for. Must be called inside a tokio runtime.
pub(crate) fn awaitable(descriptor: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: the descriptor is owned by the value that is registered, is never replaced in it,
    // and is closed only when that value is dropped, after it was deregistered.
    unsafe { AsyncFd::register(descriptor) }.map_err(io::Error::from)
}

/// A descriptor that becomes readable when somebody calls [`wake`](Self::wake).
#[derive(Debug)]
pub struct Waker(OwnedFd);

impl Waker {
    pub fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    /// Wakes the sleeper, now or when it next sleeps.
    pub fn wake(&self) {
        // Fails only if the counter is full, and then the sleeper is awake anyway.
        let _ = rustix::io::write(&self.0, &1u64.to_ne_bytes());
    }

    /// Notes that the sleeper is awake.
    pub fn reset(&self) {
        let mut counter = [0; 8];
        // Fails only if nobody woke it, which does no harm.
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
