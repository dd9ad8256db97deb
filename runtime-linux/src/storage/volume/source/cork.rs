//! Changes for which nobody waits leave together: one send, one wake-up of the target and one
//! acknowledgement cost more than writing a block.
//!
//! They are held only while the loop is awake, and a millisecond at most. No promise depends on it:
//! whatever waits for the target has everything sent at once.

use std::time::Duration;

use havre_core::time::Instant;

const HOLD_MAX: Duration = Duration::from_millis(1);
const BYTES_MAX: usize = 128 << 10;
/// How often a busy loop looks for acknowledgements for which nobody waits.
const LISTEN_PERIOD: Duration = Duration::from_micros(250);

#[derive(Debug, Default)]
pub(super) struct StreamCork {
    bytes: usize,
    since: Option<Instant>,
    listen_at: Instant,
}

impl StreamCork {
    /// A change that can wait was queued.
    pub(super) const fn add(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Something was queued that cannot wait.
    pub(super) const fn pull(&mut self) {
        self.bytes = usize::MAX;
    }

    /// Whether what is queued is to stay for now.
    pub(super) fn holds(&mut self, now: Instant) -> bool {
        (1..BYTES_MAX).contains(&self.bytes) && now < *self.since.get_or_insert(now) + HOLD_MAX
    }

    /// The socket was given what it takes; the rest is offered in every turn.
    pub(super) const fn flushed(&mut self) {
        (self.bytes, self.since) = (0, None);
    }

    /// Something may have arrived.
    pub(super) const fn listen(&mut self) {
        self.listen_at = Instant::ZERO;
    }

    /// Whether it is time to look what has arrived.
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
