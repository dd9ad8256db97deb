//! The *window* holds the records of the replication stream that have been sent but not yet
//! received by the target. Both the number of these records and their total size are limited.
//!
//! Space is reserved when a change is admitted, before the change is applied. An applied change
//! cannot be undone, so the window must be sure to have space for it.
//!
//! A barrier (such as `fsync`) waits for everything in the window. The window therefore also has an
//! adaptive limit, which allows only as much data as the network delivers quickly. The limit grows
//! while records arrive quickly. It shrinks when a record takes much longer than the fastest one
//! did.

use std::{collections::VecDeque, time::Duration};

use crate::{ids::Seq, time::Instant};

/// The minimum of the adaptive limit. The limit starts at this value, and returns to it if the
/// window stays mostly empty for `LIMIT_LIFETIME`.
const LIMIT_BYTES_MIN: u64 = 256 << 10;
const LIMIT_LIFETIME: Duration = Duration::from_secs(1);
/// The limit is lowered if a record takes this much longer to arrive than the fastest record did.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(250);

/// The maximum number of payload bytes that are admitted but not yet received by the target.
pub const WINDOW_BYTES_MAX: u64 = 8 << 20;

/// The maximum number of records that are admitted but not yet received by the target.
pub const WINDOW_RECORDS_MAX: usize = 4_096;

/// Tracks the records in transit to the target, and the target's acknowledgements.
#[derive(Debug, Clone)]
pub struct ShippingWindow {
    shipped: VecDeque<(Seq, u32, Instant)>,
    shipped_bytes: u64,
    reserved: usize,
    reserved_bytes: u64,
    last: Seq,
    received: Seq,
    durable: Seq,
    limit_bytes: u64,
    limit_until: Instant,
    fastest: Duration,
    /// The time between sending and acknowledgement, for the most recently acknowledged record.
    delay: Duration,
}

/// An acknowledgement that contradicts what was shipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid acknowledgement from the target: it reports position {received} as received and \
     {durable} as durable, but the last position sent is {last}"
)]
pub struct InvalidAcknowledgement {
    received: Seq,
    durable: Seq,
    last: Seq,
}

impl Default for ShippingWindow {
    fn default() -> Self {
        Self {
            shipped: VecDeque::with_capacity(WINDOW_RECORDS_MAX + 64),
            shipped_bytes: 0,
            reserved: 0,
            reserved_bytes: 0,
            last: Seq(0),
            received: Seq(0),
            durable: Seq(0),
            limit_bytes: LIMIT_BYTES_MIN,
            limit_until: Instant::ZERO,
            fastest: Duration::MAX,
            delay: Duration::ZERO,
        }
    }
}

impl ShippingWindow {
    /// Returns the last position that was allocated.
    pub const fn last(&self) -> Seq {
        self.last
    }

    /// Returns the position up to which the target has received the stream.
    pub const fn received(&self) -> Seq {
        self.received
    }

    /// Returns the position up to which the stream is durable on the target.
    pub const fn durable(&self) -> Seq {
        self.durable
    }

    /// Returns whether another change of `bytes` may be admitted. A change that is larger than the
    /// whole window is admitted when the window is empty.
    pub fn has_room(&self, bytes: u32) -> bool {
        let records = self.shipped.len() + self.reserved;
        let used = self.shipped_bytes + self.reserved_bytes;
        records == 0
            || (records < WINDOW_RECORDS_MAX && used + u64::from(bytes) <= WINDOW_BYTES_MAX)
    }

    /// Returns whether the adaptive limit is reached. If so, further records would only wait in a
    /// queue. The last admitted record may exceed the limit.
    pub fn is_busy(&self, now: Instant) -> bool {
        self.shipped_bytes + self.reserved_bytes >= self.limit_bytes(now)
    }

    pub fn is_slow(&self) -> bool {
        self.delay > QUEUE_DELAY_MAX / 2
    }

    fn limit_bytes(&self, now: Instant) -> u64 {
        if now < self.limit_until { self.limit_bytes } else { LIMIT_BYTES_MIN }
    }

    /// Adjusts the adaptive limit after a record of `bytes` took `delay` to be acknowledged.
    fn adapt(&mut self, now: Instant, bytes: u64, delay: Duration) {
        (self.fastest, self.delay) = (self.fastest.min(delay), delay);
        let limit = self.limit_bytes(now);
        let is_used = 2 * self.shipped_bytes >= limit;
        if delay > self.fastest + QUEUE_DELAY_MAX {
            self.limit_bytes = limit.saturating_sub(bytes / 2).max(LIMIT_BYTES_MIN);
        } else if is_used {
            self.limit_bytes = (limit + bytes).min(WINDOW_BYTES_MAX);
        }
        if is_used {
            self.limit_until = now + LIMIT_LIFETIME + self.fastest;
        }
    }

    /// Reserves space for an admitted change.
    pub fn reserve(&mut self, bytes: u32) {
        self.reserved += 1;
        self.reserved_bytes += u64::from(bytes);
    }

    /// Releases the space that was reserved for a change. The change is either being shipped now,
    /// or will never be shipped.
    pub fn unreserve(&mut self, bytes: u32) {
        self.reserved -= 1;
        self.reserved_bytes -= u64::from(bytes);
    }

    /// Allocates the next position for a record of `bytes`.
    pub fn ship(&mut self, now: Instant, bytes: u32) -> Seq {
        self.last = self.last.next();
        self.shipped.push_back((self.last, bytes, now));
        self.shipped_bytes += u64::from(bytes);
        self.last
    }

    /// Processes an acknowledgement from the target.
    pub fn acknowledge(
        &mut self,
        now: Instant,
        received: Seq,
        durable: Seq,
    ) -> Result<(), InvalidAcknowledgement> {
        if received > self.last || durable > received {
            return Err(InvalidAcknowledgement { received, durable, last: self.last });
        }
        self.received = self.received.max(received);
        self.durable = self.durable.max(durable);
        while let Some((seq, bytes, at)) = self.shipped.front().copied() {
            if seq > self.received {
                break;
            }
            self.adapt(now, bytes.into(), now.since(at));
            self.shipped_bytes -= u64::from(bytes);
            self.shipped.pop_front();
        }
        Ok(())
    }

    /// Discards all records in transit. The numbering of positions continues.
    pub fn discard(&mut self) {
        self.shipped.clear();
        self.shipped_bytes = 0;
        (self.limit_until, self.fastest) = (Instant::ZERO, Duration::MAX);
        self.received = self.last;
        self.durable = self.last;
    }

    /// Returns whether every record after the position `after` is still available to be sent again.
    pub fn can_resume(&self, after: Seq) -> bool {
        after >= self.received && after <= self.last
    }

    /// Returns whether the target has yet to acknowledge the receipt of a record.
    pub fn is_waiting(&self) -> bool {
        self.received < self.last
    }
}

#[cfg(test)]
mod tests;
