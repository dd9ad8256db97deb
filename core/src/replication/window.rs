//! The window: records shipped and not yet received by the target, bounded in number and bytes.
//!
//! Room is reserved when a change is admitted, before it is applied, because an applied change
//! must be shipped: there is no way to take it back.
//!
//! A barrier waits for everything in the window. So the window is filled only as far as the link
//! empties it in a moment: the limit grows while records arrive quickly, and shrinks otherwise.

use std::{collections::VecDeque, time::Duration};

use crate::{ids::Seq, time::Instant};

/// The limit at the start, and after a time in which the window was hardly used.
const LIMIT_BYTES_MIN: u64 = 256 << 10;
const LIMIT_LIFETIME: Duration = Duration::from_secs(1);
/// How much longer than the fastest one a record may take without lowering the limit.
const QUEUE_DELAY_MAX: Duration = Duration::from_millis(250);

/// Payload bytes admitted and not yet received by the target.
pub const WINDOW_BYTES_MAX: u64 = 8 << 20;

/// Records admitted and not yet received by the target.
pub const WINDOW_RECORDS_MAX: usize = 4_096;

/// Counts what is under way to the target and what the target said.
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
    /// Of the last record that was received.
    delay: Duration,
}

/// An acknowledgement that contradicts what was shipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the target acknowledged {received} received and {durable} durable of {last} shipped")]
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
    /// The last position given out.
    pub const fn last(&self) -> Seq {
        self.last
    }

    /// Everything up to here was received by the target.
    pub const fn received(&self) -> Seq {
        self.received
    }

    /// Everything up to here is durable at the target.
    pub const fn durable(&self) -> Seq {
        self.durable
    }

    /// Whether another change of `bytes` may be admitted. A change larger than the whole window
    /// is admitted alone.
    pub fn has_room(&self, bytes: u32) -> bool {
        let records = self.shipped.len() + self.reserved;
        let used = self.shipped_bytes + self.reserved_bytes;
        records == 0
            || (records < WINDOW_RECORDS_MAX && used + u64::from(bytes) <= WINDOW_BYTES_MAX)
    }

    /// Whether more would only wait in a queue. The last record may exceed the limit.
    pub fn is_busy(&self, now: Instant) -> bool {
        self.shipped_bytes + self.reserved_bytes >= self.limit_bytes(now)
    }

    pub fn is_slow(&self) -> bool {
        self.delay > QUEUE_DELAY_MAX / 2
    }

    fn limit_bytes(&self, now: Instant) -> u64 {
        if now < self.limit_until { self.limit_bytes } else { LIMIT_BYTES_MIN }
    }

    /// A record of `bytes` has been received after `delay`.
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

    /// Sets room aside for an admitted change.
    pub fn reserve(&mut self, bytes: u32) {
        self.reserved += 1;
        self.reserved_bytes += u64::from(bytes);
    }

    /// Gives the room of an admitted change back, because it will be shipped now or never.
    pub fn unreserve(&mut self, bytes: u32) {
        self.reserved -= 1;
        self.reserved_bytes -= u64::from(bytes);
    }

    /// Gives out the next position for something that counts `bytes`.
    pub fn ship(&mut self, now: Instant, bytes: u32) -> Seq {
        self.last = self.last.next();
        self.shipped.push_back((self.last, bytes, now));
        self.shipped_bytes += u64::from(bytes);
        self.last
    }

    /// Takes an acknowledgement.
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

    /// Forgets what was shipped: positions go on, nothing is under way.
    pub fn discard(&mut self) {
        self.shipped.clear();
        self.shipped_bytes = 0;
        (self.limit_until, self.fastest) = (Instant::ZERO, Duration::MAX);
        self.received = self.last;
        self.durable = self.last;
    }

    /// Whether everything from `after` on is still remembered, so that it can be sent again.
    pub fn can_resume(&self, after: Seq) -> bool {
        after >= self.received && after <= self.last
    }

    /// Whether the target still owes an acknowledgement of receipt.
    pub fn is_waiting(&self) -> bool {
        self.received < self.last
    }
}

#[cfg(test)]
mod tests;
