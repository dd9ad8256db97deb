//! Tests of storage health.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// The monitor of a module that has only a state disk and a heartbeat timeout of 5 s.
struct Probed {
    monitor: StorageMonitor,
    limits: StorageLimits,
    last: u64,
}

impl Probed {
    fn new() -> Self {
        let limits = StorageLimits::new(5 * SECOND, 30 * SECOND);
        Self { monitor: StorageMonitor::new(false), limits, last: 0 }
    }

    fn at(&mut self, seconds: u64) -> StorageHealth {
        let now = Instant::from_millis(seconds * 1_000);
        self.monitor.judge(now, &self.limits);
        self.monitor.send_due(now, &self.limits, |_| {
            self.last += 1;
            OpId(self.last)
        });
        self.monitor.health()
    }

    #[track_caller]
    fn answer(&mut self, outcome: &Outcome) {
        assert!(self.monitor.completed(OpId(self.last), outcome));
    }
}

#[test]
fn an_unanswered_probe_is_stalled_then_hung_and_an_answer_ends_both() {
    use StorageHealth::{Healthy, Hung, Stalled};
    let mut probed = Probed::new();
    assert_eq!([0, 3, 4, 29, 30].map(|s| probed.at(s)), [Healthy, Healthy, Stalled, Stalled, Hung]);
    assert_eq!(probed.last, 1, "no further probe is sent while one hangs");
    probed.answer(&Outcome::Done);
    assert_eq!(probed.at(31), Healthy);
}

#[test]
fn a_disk_that_failed_must_answer_twice() {
    let mut probed = Probed::new();
    probed.at(0);
    probed.answer(&Outcome::Failed("input/output error".into()));
    assert_eq!(probed.at(1), StorageHealth::Failed);
    probed.answer(&Outcome::Done);
    assert_eq!(probed.at(2), StorageHealth::Failed);
    probed.answer(&Outcome::Done);
    assert_eq!(probed.at(3), StorageHealth::Healthy);
}

#[test]
fn a_probe_that_was_sent_before_the_demand_proves_nothing() {
    let mut probed = Probed::new();
    probed.at(0);
    probed.monitor.demand_proof();
    probed.answer(&Outcome::Done);
    probed.at(0);
    assert!(!probed.monitor.is_proven());
    probed.answer(&Outcome::Done);
    assert!(probed.monitor.is_proven());
}

#[test]
fn a_stall_is_noticed_within_the_heartbeat_timeout() {
    for seconds in [4, 5, 10, 30, 600] {
        let limits = StorageLimits::new(seconds * SECOND, 30 * SECOND);
        assert!(limits.period + limits.stall.max(limits.hold) <= seconds * SECOND);
    }
}
