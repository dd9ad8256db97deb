//! Handles Ctrl-C: the benchmark stops between two steps, so that it can remove its mounts, modules
//! and files.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

extern "C" fn note(_signal: libc::c_int) {
    INTERRUPTED.store(true, Ordering::Relaxed);
}

/// Makes SIGINT, SIGTERM and SIGHUP set a flag instead of terminating this process. Child processes
/// still terminate on these signals.
pub(super) fn catch() {
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler only stores to an atomic, which a signal handler may do.
        unsafe { libc::signal(signal, note as *const () as libc::sighandler_t) };
    }
}

pub(super) fn check() -> Result<()> {
    ensure!(!INTERRUPTED.load(Ordering::Relaxed), "interrupted");
    Ok(())
}

/// Replaces `result` with the error "interrupted" if a signal has arrived, because the signal is
/// then the likely cause of any failure.
pub(super) fn explain<T>(result: Result<T>) -> Result<T> {
    check().and(result)
}
