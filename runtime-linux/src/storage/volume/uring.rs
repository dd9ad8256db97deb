//! Flushes files asynchronously through `io_uring`, so that the module's thread does not block.
//!
//! A flush can take a fraction of a millisecond, or several seconds. During that time the thread
//! continues to receive, send and acknowledge changes. Small writes use no ring, because they only
//! copy memory into the page cache. Large writes have their own ring, in `direct.rs`.
//!
//! If `io_uring` is unavailable, a helper thread flushes one file at a time.

use std::{
    collections::HashMap,
    io,
    os::fd::{AsRawFd as _, BorrowedFd, OwnedFd},
    sync::{Arc, Once},
};

use havre_runtime::volume::helper::HelperThread;
use io_uring::{IoUring, opcode, types};

use crate::process::waker::Waker;

#[cfg(test)]
mod tests;

/// The size of the submission queue. When the queue is full, it is submitted to make space.
const ENTRIES: u32 = 256;

/// The flushes in progress. Completions wake the loop through the ring's descriptor or the waker.
pub struct FlushRing {
    way: FlushMethod,
    /// Keeps each descriptor open until its flush has finished.
    in_flight: HashMap<u64, Arc<OwnedFd>>,
}

enum FlushMethod {
    Kernel(Box<IoUring>),
    Thread(HelperThread<(u64, io::Result<()>)>),
}

impl FlushRing {
    /// Creates a ring. Falls back to a helper thread if the kernel forbids `io_uring`
    /// (`kernel.io_uring_disabled`, or a container's seccomp filter) or has no memory for the ring.
    pub fn new(waker: &Arc<Waker>) -> Self {
        static WARNED: Once = Once::new();
        match IoUring::new(ENTRIES) {
            Ok(ring) => Self::by(FlushMethod::Kernel(Box::new(ring))),
            Err(error) => {
                WARNED.call_once(|| {
                    tracing::warn!(%error, "io_uring is unavailable: syncing one file at a time");
                });
                Self::without(waker)
            }
        }
    }

    fn without(waker: &Arc<Waker>) -> Self {
        Self::by(FlushMethod::Thread(HelperThread::new("havre-flush", Arc::clone(waker))))
    }

    fn by(way: FlushMethod) -> Self {
        Self { way, in_flight: HashMap::new() }
    }

    /// Queues a flush of an open file, like `fdatasync` if `data_only` is set and like `fsync`
    /// otherwise. [`completed`](Self::completed) later returns `token`. No other flush in progress
    /// may have the same token.
    pub fn flush(&mut self, token: u64, file: Arc<OwnedFd>, data_only: bool) -> io::Result<()> {
        assert!(!self.in_flight.contains_key(&token), "a token names one flush at a time");
        if let FlushMethod::Thread(helper) = &self.way {
            let open = Arc::clone(&file);
            helper.run(move |results| {
                let sync = if data_only { rustix::fs::fdatasync } else { rustix::fs::fsync };
                // The data path's loop may have exited.
                let _ = results.send((token, sync(&open).map_err(io::Error::from)));
            });
            self.in_flight.insert(token, file);
            return Ok(());
        }
        let mut operation = opcode::Fsync::new(types::Fd(file.as_raw_fd()));
        if data_only {
            operation = operation.flags(types::FsyncFlags::DATASYNC);
        }
        let entry = operation.build().user_data(token);
        while let FlushMethod::Kernel(ring) = &mut self.way {
            // SAFETY: the entry refers to no memory, and its descriptor stays open in `in_flight`
            // until the completion has been taken.
            let pushed = unsafe { ring.submission().push(&entry) };
            if pushed.is_ok() {
                break;
            }
            self.submit()?;
        }
        self.in_flight.insert(token, file);
        Ok(())
    }

    /// Submits all queued flushes to the kernel. The kernel may accept only some of them, if a
    /// request is invalid or memory is short. The rest are then submitted again.
    ///
    /// # Errors
    /// Fails if the kernel accepts none. The remaining flushes stay queued.
    pub fn submit(&mut self) -> io::Result<()> {
        let FlushMethod::Kernel(ring) = &mut self.way else { return Ok(()) };
        while !ring.submission().is_empty() {
            if ring.submit()? == 0 {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
        Ok(())
    }

    /// Returns the token and result of a finished flush, if there is one.
    pub fn completed(&mut self) -> Option<(u64, io::Result<()>)> {
        let (token, result) = match &mut self.way {
            FlushMethod::Thread(helper) => helper.result()?,
            FlushMethod::Kernel(ring) => {
                if ring.completion().is_empty() && ring.submission().cq_overflow() {
                    // The completion queue has overflowed. Fetch the entries that the kernel has
                    // kept.
                    ring.submit().ok()?;
                }
                let entry = ring.completion().next()?;
                let result = match entry.result() {
                    code if code < 0 => Err(io::Error::from_raw_os_error(-code)),
                    _ => Ok(()),
                };
                (entry.user_data(), result)
            }
        };
        self.in_flight.remove(&token);
        Some((token, result))
    }

    /// Returns a descriptor that becomes readable when a flush has finished. Returns `None` if a
    /// helper thread is used, because that thread signals the waker instead.
    pub fn fd(&self) -> Option<BorrowedFd<'_>> {
        match &self.way {
            // SAFETY: the descriptor stays open as long as the ring exists, and the result borrows
            // the ring.
            FlushMethod::Kernel(ring) => Some(unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) }),
            FlushMethod::Thread(_) => None,
        }
    }
}
