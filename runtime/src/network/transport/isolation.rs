//! Lets a drill cut this daemon off from the other nodes and the witness for a limited time.
//!
//! While the isolation lasts, no datagram is sent or received, so heartbeats and leases lapse as in
//! a network failure. The isolation ends by itself, and does not outlive the daemon.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
/// The end of the isolation, in milliseconds since [`EPOCH`]. This is not a lock, because threads
/// with real-time priority read it.
static UNTIL_MS: AtomicU64 = AtomicU64::new(0);

fn since_epoch_ms(ahead: Duration) -> u64 {
    u64::try_from(EPOCH.elapsed().saturating_add(ahead).as_millis()).unwrap_or(u64::MAX)
}

/// Drops all datagrams for `span` from now on. A span of zero ends an earlier isolation.
pub fn isolate_for(span: Duration) {
    UNTIL_MS.store(since_epoch_ms(span), Ordering::Release);
}

pub(super) fn is_isolated() -> bool {
    let until_ms = UNTIL_MS.load(Ordering::Acquire);
    until_ms > 0 && since_epoch_ms(Duration::ZERO) < until_ms
}
