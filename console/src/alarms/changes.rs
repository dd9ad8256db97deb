//! Decides which changes of a module's verdict deserve an alarm. The verdict says whether the
//! module is protected.
//!
//! The code is pure. The time is passed as an argument, and is zero when the daemon first sees the
//! module.

use std::{collections::VecDeque, time::Duration};

use havre_core::verdict::{Protection, Responsible, Verdict};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How long a verdict must last before it is reported. A switchover passes through short-lived
/// verdicts, which must not raise alarms.
const SETTLED: Duration = Duration::from_secs(5);
/// If Havre is expected to fix a problem automatically, the verdict must last this long before it
/// is reported. A daemon that has just started also gets this long to find the other nodes.
const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// A verdict that keeps changing is reported after this time anyway.
const FLAPPING_MAX: Duration = Duration::from_secs(120);
/// After this many alarms within an hour, each further alarm is preceded by a pause.
const BURST_MAX: usize = 10;
const HOUR: Duration = Duration::from_secs(3_600);
pub(super) const PAUSE: Duration = Duration::from_secs(300);

/// The part of a verdict that matters for alarms. Only a change of this part raises an alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(super) struct AlarmLevel {
    pub(super) protection: Protection,
    pub(super) responsible: Responsible,
}

impl AlarmLevel {
    const PROTECTED: Self =
        Self { protection: Protection::Protected, responsible: Responsible::Nobody };

    pub(super) fn of(verdict: &Verdict) -> Self {
        Self { protection: verdict.protection, responsible: verdict.responsible }
    }

    /// Returns whether this level deserves an alarm, given that `reported` was sent last. A change
    /// of protection always does. So does a change of who must act, unless Havre itself has begun a
    /// repair.
    pub(super) fn is_new_after(self, reported: Self) -> bool {
        self.protection != reported.protection
            || (self.responsible != reported.responsible && self.responsible != Responsible::Havre)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AlarmNeed {
    Tell,
    /// Something has happened, but the level needs no alarm. Raise one only if the history shows a
    /// failure.
    TellIfFailed,
}

#[derive(Debug, Default)]
pub(super) struct ChangeFilter {
    /// The level in the last alarm to the receivers. `None` while the daemon is starting.
    reported: Option<AlarmLevel>,
    /// The level and the number of application starts, as last observed. `seen_since` is the time
    /// of the last change to either.
    seen: Option<(AlarmLevel, u64)>,
    seen_since: Duration,
    /// When the oldest unreported change happened. This is cleared when the change is reported or
    /// turns out to have been temporary.
    changing_since: Option<Duration>,
    has_checked_history: bool,
    messages: VecDeque<Duration>,
}

impl ChangeFilter {
    /// Records an observation, and returns whether an alarm is needed.
    ///
    /// `stored` is the last level that any node reported. `starts` counts how often the application
    /// has started. That count reveals a restart that happened between two calls.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        level: AlarmLevel,
        starts: u64,
        stored: Option<AlarmLevel>,
    ) -> Option<AlarmNeed> {
        if self.seen.replace((level, starts)) != Some((level, starts)) {
            (self.seen_since, self.has_checked_history) = (now, false);
            self.changing_since.get_or_insert(now);
        }
        let is_calm = level.responsible == Responsible::Nobody;
        if self.reported.is_none() && (is_calm || now >= WAIT_LIMIT) {
            self.reported = stored.or(Some(if is_calm { level } else { AlarmLevel::PROTECTED }));
        }
        let is_flapping = now - self.changing_since? >= FLAPPING_MAX;
        let has_lasted = |span| is_flapping || now - self.seen_since >= span;
        if !has_lasted(SETTLED) || self.pauses(now) {
            return None;
        }
        let is_transient = level.responsible == Responsible::Havre;
        match self.reported.map(|reported| level.is_new_after(reported)) {
            Some(true) if !is_transient || has_lasted(WAIT_LIMIT) => return Some(AlarmNeed::Tell),
            Some(false) => self.changing_since = None,
            _ => {}
        }
        // A failover is reported only when it is complete, so that the alarm can give its duration.
        let is_under_way = is_transient && level.protection >= Protection::NotRunning;
        let checks_history =
            !is_under_way && !std::mem::replace(&mut self.has_checked_history, true);
        checks_history.then_some(AlarmNeed::TellIfFailed)
    }

    pub(super) fn reported(&mut self, now: Duration, level: AlarmLevel) {
        (self.reported, self.changing_since) = (Some(level), None);
        self.messages.push_front(now);
        self.messages.truncate(BURST_MAX);
    }

    /// Returns whether alarms are being held back, because there have been too many.
    pub(super) fn pauses(&self, now: Duration) -> bool {
        let is_within = |place, span| self.messages.get(place).is_some_and(|at| now - *at < span);
        is_within(BURST_MAX - 1, HOUR) && is_within(0, PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn level(protection: Protection, responsible: Responsible) -> AlarmLevel {
        AlarmLevel { protection, responsible }
    }
    const FINE: AlarmLevel = AlarmLevel::PROTECTED;
    const MOVES: AlarmLevel = level(Protection::NotRunning, Responsible::Havre);
    const STOPPED: AlarmLevel = level(Protection::NotRunning, Responsible::Technician);
    const COPIES: AlarmLevel = level(Protection::Unprotected, Responsible::Havre);
    const ALONE: AlarmLevel = level(Protection::Unprotected, Responsible::Technician);

    /// Plays a sequence of levels, each lasting the given number of seconds. Returns the alarms
    /// with their times.
    fn reported(
        stored: Option<AlarmLevel>,
        mut failure_at: Option<u64>,
        course: &[(AlarmLevel, usize)],
    ) -> Vec<(u64, AlarmLevel)> {
        let (mut filter, mut all) = (ChangeFilter::default(), Vec::new());
        let levels = course.iter().flat_map(|(level, seconds)| vec![*level; *seconds]);
        for (second, level) in (0..).zip(levels) {
            let now = Duration::from_secs(second);
            let Some(need) = filter.observe(now, level, 0, stored) else { continue };
            if failure_at.take_if(|at| *at <= second).is_some() || need == AlarmNeed::Tell {
                filter.reported(now, level);
                all.push((second, level));
            }
        }
        all
    }

    #[test]
    fn a_switchover_raises_no_alarm_but_a_failover_with_the_same_levels_does() {
        let course = [(FINE, 10), (MOVES, 20), (ALONE, 1), (COPIES, 2), (FINE, 300)];
        assert_eq!(reported(None, None, &course), []);
        assert_eq!(reported(None, Some(10), &course), [(38, FINE)]);
    }

    #[test]
    fn a_failure_and_its_repair_are_two_alarms() {
        let course = [(FINE, 10), (MOVES, 10), (ALONE, 200), (COPIES, 200), (FINE, 200)];
        assert_eq!(reported(None, Some(10), &course), [(25, ALONE), (425, FINE)]);
    }

    #[test]
    fn an_automatic_repair_is_reported_if_it_takes_long_or_fails() {
        let course = [(FINE, 10), (COPIES, 90), (ALONE, 200)];
        assert_eq!(reported(None, None, &course), [(70, COPIES), (105, ALONE)]);
    }

    #[test]
    fn a_starting_daemon_reports_only_what_receivers_do_not_know() {
        let boot = [(STOPPED, 40), (COPIES, 10), (FINE, 200)];
        assert_eq!(reported(Some(FINE), None, &boot), []);
        assert_eq!(reported(Some(STOPPED), None, &boot), [(55, FINE)]);
        assert_eq!(reported(Some(STOPPED), None, &[(STOPPED, 200)]), []);
        assert_eq!(reported(None, None, &[(STOPPED, 200)]), [(60, STOPPED)]);
    }

    #[test]
    fn flapping_is_reported_at_a_limited_rate_and_so_is_its_end() {
        assert!(!reported(None, None, &[(STOPPED, 2), (MOVES, 2)].repeat(40)).is_empty());
        let hour = [[(FINE, 10), (ALONE, 10)].repeat(180), vec![(STOPPED, 310)]].concat();
        let all = reported(None, None, &hour);
        assert!(all.len() <= 23 && all[all.len() - 1].1 == STOPPED, "{all:?}");
    }
}
