//! The disk ring: flushes that run beside the module's thread instead of stopping it.
//!
//! A flush takes a fraction of a millisecond to seconds; meanwhile the thread goes on receiving,
//! shipping and acknowledging. Writes themselves go to the page cache with `pwrite`, which is
//! faster than a ring for one copy of bytes (reference: docs/performance.md).
//!
//! Where the kernel gives no ring, a helper thread flushes, one file after the other.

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

/// Flushes that may be under way at once; more wait for room.
const ENTRIES: u32 = 256;

/// Flushes under way. The loop learns of an end by the descriptor or by its waker.
pub struct FlushRing {
    way: FlushMethod,
    /// Keeps each descriptor open until its flush has ended.
    flying: HashMap<u64, Arc<OwnedFd>>,
}

enum FlushMethod {
    Kernel(Box<IoUring>),
    Thread(HelperThread<(u64, io::Result<()>)>),
}

impl FlushRing {
    /// Makes a ring, or does without where the kernel forbids io_uring
    /// (`kernel.io_uring_disabled`, the filters of containers) or has no memory for it.
    pub fn new(waker: &Arc<Waker>) -> Self {
        static TOLD: Once = Once::new();
        match IoUring::new(ENTRIES) {
            Ok(ring) => Self::by(FlushMethod::Kernel(Box::new(ring))),
            Err(error) => {
                TOLD.call_once(|| {
                    tracing::warn!(%error, "no io_uring here: a thread syncs, one file at a time");
                });
                Self::without(waker)
            }
        }
    }

    fn without(waker: &Arc<Waker>) -> Self {
        Self::by(FlushMethod::Thread(HelperThread::new("havre-flush", Arc::clone(waker))))
    }

    fn by(way: FlushMethod) -> Self {
        Self { way, flying: HashMap::new() }
    }

    /// Queues a flush of an open file: its data and what is needed to read them back, or
    /// everything. `token` names it in [`completed`](Self::completed) and must not be under way.
    pub fn flush(&mut self, token: u64, file: Arc<OwnedFd>, data_only: bool) -> io::Result<()> {
        assert!(!self.flying.contains_key(&token), "a token names one flush at a time");
        if let FlushMethod::Thread(helper) = &self.way {
            let open = Arc::clone(&file);
            helper.run(move |results| {
                let sync = if data_only { rustix::fs::fdatasync } else { rustix::fs::fsync };
                // The loop may have ended.
                let _ = results.send((token, sync(&open).map_err(io::Error::from)));
            });
            self.flying.insert(token, file);
            return Ok(());
        }
        let mut operation = opcode::Fsync::new(types::Fd(file.as_raw_fd()));
        if data_only {
            operation = operation.flags(types::FsyncFlags::DATASYNC);
        }
        let entry = operation.build().user_data(token);
        while let FlushMethod::Kernel(ring) = &mut self.way {
            // SAFETY: the entry refers to no memory, and its descriptor stays open in `flying`
            // until the completion has been taken.
            let pushed = unsafe { ring.submission().push(&entry) };
            if pushed.is_ok() {
                break;
            }
            self.submit()?;
        }
        self.flying.insert(token, file);
        Ok(())
    }

    /// Hands everything queued to the kernel. It may take a part only (a request is bad, or there
    /// is no memory for all of them): the rest is offered again until it takes nothing.
    ///
    /// # Errors
    /// If it takes nothing; what is queued stays queued.
    pub fn submit(&mut self) -> io::Result<()> {
        let FlushMethod::Kernel(ring) = &mut self.way else { return Ok(()) };
        while !ring.submission().is_empty() {
            if ring.submit()? == 0 {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
        Ok(())
    }

    /// Takes a flush that has ended: its token and result.
    pub fn completed(&mut self) -> Option<(u64, io::Result<()>)> {
        let (token, result) = match &mut self.way {
            FlushMethod::Thread(helper) => helper.result()?,
            FlushMethod::Kernel(ring) => {
                if ring.completion().is_empty() && ring.submission().cq_overflow() {
                    // More have ended than the ring has room for: the kernel has kept the others.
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
        self.flying.remove(&token);
        Some((token, result))
    }

    /// Becomes readable when a flush has ended; `None`: the waker tells it.
    pub fn fd(&self) -> Option<BorrowedFd<'_>> {
        match &self.way {
            // SAFETY: the descriptor is open as long as the ring, which the result borrows.
            FlushMethod::Kernel(ring) => Some(unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) }),
            FlushMethod::Thread(_) => None,
        }
    }
}
