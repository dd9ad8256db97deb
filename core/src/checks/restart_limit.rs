//! The restart limit (`maxloop`) stops an application that keeps failing, so that it is not
//! repaired for ever. It counts the detected failures within a time window (`loop_interval`).
//!
//! ```text
//!            detection, count <= maxloop: repair         count > maxloop: stop
//!   Counting ---------------------------------> Counting ----------------------> Stopped
//!      ^  window over, or an administrator acted             maxloop_retry: back-off |
//!      +-----------------------------------------------------------------------------+
//! ```
//! The count is made durable before a repair begins, so a power cut during a repair does not reset
//! it. Time during which the power is off does not count towards the window.
//!
//! With `maxloop_retry`, every stop that the checks have decided is followed by an automatic start,
//! after a back-off delay that doubles each time. If the module then runs for a whole window
//! without a failure, the delay returns to its initial value. The start stays due until the module
//! has a role again, so that no power cut or failback in between can cancel it.

use std::time::Duration;

use crate::{
    checks_record::{ChecksRecord, LoopStatus},
    mutant::{self, Mutant},
    time::Instant,
};

/// The delay before an automatic start doubles up to this value.
const RETRY_PAUSE_MAX: Duration = Duration::from_mins(10);
/// A node that has given up rejoins early, as secondary, if its peer has served for this long. The
/// time doubles with each retry, to slow down an application that soon fails on both nodes.
const REJOIN_DELAY: Duration = Duration::from_secs(1);
const REJOIN_DOUBLINGS_MAX: u32 = 5;

/// The state of the module, as far as its automatic start depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub enum RetryStage {
    /// The module is starting, waiting, failing back or about to stop.
    #[default]
    Changing,
    /// The module runs the application or replicates it.
    HasRole,
    Stopped,
    /// The module is stopped, and its peer has taken the application over.
    Replaced,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct LoopSettings {
    /// `maxloop`: the number of failures that are repaired in one window. One more failure stops
    /// the module.
    pub max: u32,
    /// `loop_interval`: the length of the window. Zero disables the restart limit.
    pub interval: Duration,
    /// `maxloop_retry`: the initial delay before an automatic start. With `None`, the module stays
    /// stopped.
    pub retry: Option<Duration>,
}

/// The restart limit's decision about a detected failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartLimitOutcome {
    /// Repair the failure.
    Go,
    /// Stop the module, because the limit has been exceeded.
    Exhausted,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct RestartLimit {
    settings: LoopSettings,
    count: u32,
    /// How long the window had been open at the time `since`.
    age: Duration,
    since: Instant,
    retries: u32,
    stopped: bool,
    retry_at: Option<Instant>,
    /// Whether an administrator or the daemon's exit has ended the module. A script that fails
    /// while that command waits must not bring an automatic start.
    ended_by: Option<ModuleEnd>,
    stage: RetryStage,
    stage_since: Instant,
}

/// A command after which the module stays stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum ModuleEnd {
    Stop,
    /// An automatic start is left to the next run of the daemon.
    Shutdown,
}

impl RestartLimit {
    /// Restores the state from the record saved on disk. If an automatic start is due, it comes
    /// after the initial delay, because a reboot may have removed the cause.
    pub fn new(settings: LoopSettings, record: &ChecksRecord, now: Instant) -> Self {
        Self {
            settings,
            count: record.count,
            age: record.age,
            since: now,
            retries: record.retries,
            stopped: record.stopped,
            retry_at: settings.retry.filter(|_| record.stopped).map(|pause| now + pause),
            ended_by: None,
            stage: RetryStage::Changing,
            stage_since: now,
        }
    }

    /// Returns whether the restart limit is enabled.
    pub fn counts(&self) -> bool {
        !self.settings.interval.is_zero()
    }

    fn age(&self, now: Instant) -> Duration {
        self.age.saturating_add(now.since(self.since))
    }

    fn begin_window(&mut self, now: Instant) {
        (self.age, self.since) = (Duration::ZERO, now);
    }

    fn expire(&mut self, now: Instant) {
        if !self.stopped && self.age(now) >= self.settings.interval {
            self.count = 0;
            self.retries = 0;
        }
    }

    pub fn detected(&mut self, now: Instant) -> RestartLimitOutcome {
        if !self.counts() {
            return RestartLimitOutcome::Go;
        }
        self.expire(now);
        if self.count == 0 {
            self.begin_window(now);
        }
        self.count = self.count.saturating_add(1);
        if self.count <= self.settings.max || mutant::active(Mutant::LoopForever) {
            return RestartLimitOutcome::Go;
        }
        self.stopped = self.ended_by != Some(ModuleEnd::Stop);
        self.retry_at = self.pause().map(|pause| now + pause);
        RestartLimitOutcome::Exhausted
    }

    /// Returns the delay before the next automatic start. The delay doubles with each automatic
    /// start.
    fn pause(&self) -> Option<Duration> {
        let first = self.settings.retry.filter(|_| self.ended_by != Some(ModuleEnd::Stop))?;
        let factor = 1u32.checked_shl(self.retries.min(20)).unwrap_or(u32::MAX);
        Some(first.saturating_mul(factor).min(RETRY_PAUSE_MAX.max(first)))
    }

    /// Schedules an automatic start, because the checks are about to stop the module. Returns
    /// whether the configuration asks for that start.
    pub fn give_up(&mut self, now: Instant) -> bool {
        self.retry_at = self.pause().map(|pause| now + pause);
        self.stopped |= self.retry_at.is_some();
        self.retry_at.is_some()
    }

    /// Counts a failure that a script repairs itself (`incloop`). This never stops the module.
    pub fn increment(&mut self, now: Instant) {
        let (stopped, retry_at) = (self.stopped, self.retry_at);
        self.detected(now);
        (self.stopped, self.retry_at) = (stopped, retry_at);
    }

    /// Resets the count after a command from an administrator. An automatic start stays due.
    /// Returns whether anything changed.
    pub fn reset(&mut self) -> bool {
        let before = (self.count, self.retries, self.stopped);
        (self.count, self.retries) = (0, 0);
        self.stopped &= self.settings.retry.is_some();
        before != (self.count, self.retries, self.stopped)
    }

    /// Cancels the automatic start. Returns whether the checks had stopped the module.
    pub fn cancel_retry(&mut self) -> bool {
        self.retry_at = None;
        std::mem::take(&mut self.stopped)
    }

    /// Notes the administrator's latest wish. `None` means that the module shall run.
    pub fn end(&mut self, end: Option<ModuleEnd>) {
        let is_final = end == Some(ModuleEnd::Shutdown) && self.ended_by.is_some();
        self.retry_at.take_if(|_| end.is_some());
        self.ended_by = if is_final { self.ended_by } else { end };
    }

    pub fn enter(&mut self, now: Instant, stage: RetryStage) {
        (self.stage, self.stage_since) = (stage, now);
        // Another command has replaced the stop.
        self.ended_by.take_if(|_| stage == RetryStage::HasRole);
    }

    /// Returns for how long the module has had its role without a restart.
    pub fn has_had_role_for(&self, now: Instant) -> Option<Duration> {
        (self.stage == RetryStage::HasRole).then(|| now.since(self.stage_since))
    }

    /// Returns whether an automatic start is due. If so, the count is reset and the next delay is
    /// doubled.
    pub fn retry(&mut self, now: Instant) -> bool {
        let due = self.deadline().is_some_and(|at| now >= at);
        if due {
            (self.count, self.retries) = (0, self.retries.saturating_add(1));
            self.stage_since = now;
            self.begin_window(now);
            self.give_up(now);
        }
        due
    }

    /// Returns the time of the automatic start, if the module is stopped.
    pub fn deadline(&self) -> Option<Instant> {
        match self.stage {
            _ if self.ended_by.is_some() => None,
            _ if mutant::active(Mutant::NeverRetries) => None,
            RetryStage::Changing | RetryStage::HasRole => None,
            RetryStage::Stopped => self.retry_at.map(|at| at.max(self.stage_since)),
            RetryStage::Replaced => {
                let delay = REJOIN_DELAY * (1 << self.retries.min(REJOIN_DOUBLINGS_MAX));
                self.retry_at.map(|at| at.clamp(self.stage_since, self.stage_since + delay))
            }
        }
    }

    /// Copies the state of the restart limit into the record.
    pub fn save(&self, now: Instant, record: &mut ChecksRecord) {
        record.count = self.count;
        let open = self.count > 0 || self.retries > 0;
        record.age = if open { self.age(now) } else { Duration::ZERO };
        record.retries = self.retries;
        record.stopped = self.stopped;
    }

    pub fn status(&self, now: Instant) -> LoopStatus {
        let open = self.counts() && self.count > 0 && self.age(now) < self.settings.interval;
        let count = if open || self.stopped { self.count } else { 0 };
        LoopStatus {
            count,
            max: self.settings.max,
            reached: self.counts() && count > self.settings.max,
            until: open.then(|| now + (self.settings.interval - self.age(now))),
            retry_at: self.deadline(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    fn settings(retry: Option<Duration>) -> LoopSettings {
        LoopSettings { max: 3, interval: HOUR * 24, retry }
    }

    fn at(minutes: u64) -> Instant {
        Instant::ZERO + Duration::from_mins(minutes)
    }

    fn fresh(retry: Option<Duration>) -> RestartLimit {
        restored(retry, &ChecksRecord::default(), Instant::ZERO)
    }

    fn restored(retry: Option<Duration>, record: &ChecksRecord, now: Instant) -> RestartLimit {
        let mut restart_limit = RestartLimit::new(settings(retry), record, now);
        restart_limit.enter(now, RetryStage::Stopped);
        restart_limit
    }

    #[test]
    fn the_fourth_detection_within_the_window_stops() {
        let mut restart_limit = fresh(None);
        let verdicts = [1, 2, 3, 4].map(|minute| restart_limit.detected(at(minute)));
        assert_eq!(
            verdicts,
            [
                RestartLimitOutcome::Go,
                RestartLimitOutcome::Go,
                RestartLimitOutcome::Go,
                RestartLimitOutcome::Exhausted
            ]
        );
        assert!(restart_limit.status(at(4)).reached);
        assert_eq!(restart_limit.deadline(), None, "the module stays stopped");
    }

    #[test]
    fn the_window_begins_with_the_first_detection_and_its_end_resets_the_count() {
        let mut restart_limit = fresh(None);
        for minute in [0, 1, 2] {
            restart_limit.detected(at(minute));
        }
        assert_eq!(restart_limit.status(at(60 * 24 - 1)).count, 3);
        assert_eq!(restart_limit.status(at(60 * 24)).count, 0);
        assert_eq!(restart_limit.detected(at(60 * 24)), RestartLimitOutcome::Go);
        assert_eq!(restart_limit.status(at(60 * 24)).count, 1);
    }

    #[test]
    fn a_power_cut_does_not_reset_the_count() {
        let mut restart_limit = fresh(None);
        let mut record = ChecksRecord::default();
        for minute in [10, 20, 30] {
            restart_limit.detected(at(minute));
            restart_limit.save(at(minute), &mut record);
        }
        assert_eq!((record.count, record.age), (3, Duration::from_mins(20)));
        let mut restart_limit = RestartLimit::new(settings(None), &record, at(1));
        assert_eq!(restart_limit.detected(at(2)), RestartLimitOutcome::Exhausted);
    }

    #[test]
    fn an_administrator_resets_the_count() {
        let mut restart_limit = fresh(None);
        for minute in [1, 2, 3, 4] {
            restart_limit.detected(at(minute));
        }
        assert!(restart_limit.reset());
        assert!(!restart_limit.reset(), "there is nothing more to reset");
        assert_eq!(restart_limit.detected(at(5)), RestartLimitOutcome::Go);
    }

    #[test]
    fn retries_wait_longer_each_time_and_survive_a_restart() {
        let pause = Duration::from_mins(2);
        let mut restart_limit = fresh(Some(pause));
        let mut now = Instant::ZERO;
        for expected in [2, 4, 8, 10, 10] {
            while restart_limit.detected(now) == RestartLimitOutcome::Go {
                now += Duration::from_secs(1);
            }
            let due = now + Duration::from_mins(expected);
            assert_eq!(restart_limit.deadline(), Some(due));
            assert!(!restart_limit.retry(due.before(Duration::from_nanos(1))));
            let mut record = ChecksRecord::default();
            restart_limit.save(now, &mut record);
            let again = restored(Some(pause), &record, at(1));
            assert_eq!(again.deadline(), Some(at(1) + pause), "a reboot may have helped");
            now = due;
            assert!(restart_limit.retry(now));
        }
    }

    /// Reports failures until the restart limit stops the module. Returns the time of the automatic
    /// start.
    fn exhausted(restart_limit: &mut RestartLimit, now: Instant) -> Option<Instant> {
        while restart_limit.detected(now) == RestartLimitOutcome::Go {}
        restart_limit.deadline()
    }

    #[test]
    fn a_window_without_detections_makes_the_pause_short_again_also_across_a_restart() {
        let pause = Some(Duration::from_mins(5));
        let mut restart_limit = fresh(pause);
        assert_eq!(exhausted(&mut restart_limit, at(0)), Some(at(5)));
        assert!(restart_limit.retry(at(5)));
        assert!(restart_limit.cancel_retry(), "the module has a role again");
        let mut record = ChecksRecord::default();
        restart_limit.save(at(65), &mut record);
        assert_eq!(record.age, HOUR);
        let mut early = restored(pause, &record, at(0));
        assert_eq!(exhausted(&mut early, at(60 * 22)), Some(at(60 * 22 + 10)));
        let mut late = restored(pause, &record, at(0));
        assert_eq!(exhausted(&mut late, at(60 * 23)), Some(at(60 * 23 + 5)));
    }

    #[test]
    fn a_module_started_after_a_stop_by_maxloop_is_repaired_again_when_the_window_is_over() {
        let mut restart_limit = fresh(Some(HOUR));
        exhausted(&mut restart_limit, at(0));
        let mut record = ChecksRecord::default();
        restart_limit.save(at(0), &mut record);
        let mut restart_limit = restored(Some(HOUR), &record, at(0));
        assert!(restart_limit.cancel_retry());
        assert!(!restart_limit.cancel_retry(), "only the first call reports the stop");
        assert_eq!(restart_limit.deadline(), None);
        assert_eq!(
            restart_limit.clone().detected(at(1)),
            RestartLimitOutcome::Exhausted,
            "the count is kept"
        );
        assert_eq!(restart_limit.detected(at(60 * 24)), RestartLimitOutcome::Go);
    }

    #[test]
    fn a_start_stays_due_through_a_failback_and_a_command_and_comes_early_beside_a_primary() {
        let mut restart_limit = fresh(Some(Duration::from_mins(5)));
        assert!(restart_limit.give_up(at(0)));
        restart_limit.enter(at(1), RetryStage::Changing);
        restart_limit.reset();
        assert!(!restart_limit.retry(at(6)));
        restart_limit.enter(at(7), RetryStage::Stopped);
        assert!(restart_limit.retry(at(7)));
        assert_eq!(restart_limit.deadline(), Some(at(17)), "the start may not take effect");
        restart_limit.enter(at(8), RetryStage::Replaced);
        assert_eq!(restart_limit.deadline(), Some(at(8) + REJOIN_DELAY * 2));
        assert!(!fresh(None).give_up(at(0)));
    }

    #[test]
    fn a_window_of_zero_disables_the_restart_limit() {
        let none = LoopSettings { max: 0, interval: Duration::ZERO, retry: None };
        let mut restart_limit = RestartLimit::new(none, &ChecksRecord::default(), Instant::ZERO);
        assert!(
            (0..100).all(|minute| restart_limit.detected(at(minute)) == RestartLimitOutcome::Go)
        );
    }

    #[test]
    fn incloop_counts_but_never_stops_the_module() {
        let mut restart_limit = fresh(Some(HOUR));
        for minute in 0..4 {
            restart_limit.increment(at(minute));
        }
        assert!(restart_limit.status(at(4)).reached);
        assert_eq!(restart_limit.deadline(), None);
    }
}
