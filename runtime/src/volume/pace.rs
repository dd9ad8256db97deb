//! Decides whether the loop of a data path performs a sync itself or hands it to another thread.
//!
//! Handing a sync over, for example to the disk ring (io_uring), costs two thread switches. On a
//! fast disk, those take as long as the sync itself. The loop therefore performs the sync itself if
//! it has nothing else to do and syncs are known to be short. On a slow disk it occasionally
//! performs a sync itself, to measure whether the disk has become faster.

use std::time::Duration;

/// The loop performs syncs itself if their average duration is at most this.
const SHORT: Duration = Duration::from_millis(1);
/// On a slow disk, the loop still performs every 64th sync itself, to measure the disk's speed.
const PROBE_EVERY: u32 = 64;

/// Tracks the average duration of a disk's syncs.
#[derive(Debug, Default)]
pub struct SyncPace {
    usual: Duration,
    left_out: u32,
}

impl SyncPace {
    /// Returns whether the loop may perform the next sync itself.
    pub fn allows(&mut self) -> bool {
        if self.usual <= SHORT {
            return true;
        }
        self.left_out = (self.left_out + 1) % PROBE_EVERY;
        self.left_out == 0
    }

    /// Records the duration of a sync that the loop performed itself.
    pub fn took(&mut self, time: Duration) {
        self.usual = (self.usual * 7 + time) / 8;
        if self.usual > SHORT && time < SHORT / 2 {
            self.usual = time;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_is_measured_occasionally_and_one_fast_sync_resets_the_average() {
        let mut pace = SyncPace::default();
        assert!(pace.allows());
        pace.took(SHORT * 100);
        let allowed = (0..10 * PROBE_EVERY).filter(|_| pace.allows()).count();
        assert_eq!(allowed, 10, "one of {PROBE_EVERY}");
        pace.took(SHORT / 10);
        assert!(pace.allows() && pace.allows());
    }
}
