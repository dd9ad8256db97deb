//! Batches changes before they are sent to the target, like `TCP_CORK`. Sent alone, a change needs
//! a send call, a wake-up of the target and an acknowledgement. Together these cost more than
//! writing a block.
//!
//! Changes are held back only while the data path's loop is awake, and for at most a millisecond.
//! Batching does not weaken any guarantee, because everything is sent immediately when a request
//! waits for the target.

use std::time::Duration;

use havre_core::time::Instant;

const HOLD_MAX: Duration = Duration::from_millis(1);
const BYTES_MAX: usize = 128 << 10;
/// How often a busy loop checks for acknowledgements while no request is waiting for one.
const LISTEN_PERIOD: Duration = Duration::from_micros(250);

#[derive(Debug, Default)]
pub(super) struct StreamCork {
    bytes: usize,
    since: Option<Instant>,
    listen_at: Instant,
}

impl StreamCork {
    /// Records a newly queued change that may be held back.
    pub(super) const fn add(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Records a newly queued message that must be sent immediately.
    pub(super) const fn pull(&mut self) {
        self.bytes = usize::MAX;
    }

    /// Returns whether the queued data should still be held back.
    pub(super) fn holds(&mut self, now: Instant) -> bool {
        (1..BYTES_MAX).contains(&self.bytes) && now < *self.since.get_or_insert(now) + HOLD_MAX
    }

    /// Records a flush. If the socket did not accept all the data, the loop retries the rest in
    /// every iteration.
    pub(super) const fn flushed(&mut self) {
        (self.bytes, self.since) = (0, None);
    }

    /// Makes the next call of [`listens`](Self::listens) return `true`, because data may have
    /// arrived.
    pub(super) const fn listen(&mut self) {
        self.listen_at = Instant::ZERO;
    }

    /// Returns whether it is time to check for incoming data.
    pub(super) fn listens(&mut self, now: Instant) -> bool {
        let due = now >= self.listen_at;
        if due {
            self.listen_at = now + LISTEN_PERIOD;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_held_until_they_are_many_or_old_or_one_cannot_wait() {
        let (mut cork, now) = (StreamCork::default(), Instant::from_millis(7));
        assert!(!cork.holds(now), "the rest of an earlier send");
        let ends: [fn(&mut StreamCork) -> Duration; 3] = [
            |_| HOLD_MAX,
            |cork| {
                cork.add(BYTES_MAX);
                Duration::ZERO
            },
            |cork| {
                cork.pull();
                cork.add(1);
                Duration::ZERO
            },
        ];
        for end in ends {
            cork.add(4096);
            assert!(cork.holds(now) && cork.holds(now + HOLD_MAX / 2));
            let later = end(&mut cork);
            assert!(!cork.holds(now + later));
            cork.flushed();
        }
    }
}
