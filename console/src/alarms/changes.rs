//! Which changes of one module's verdict are worth a message. Pure: time is an argument, and counts
//! from when the daemon first saw the module.

use std::{collections::VecDeque, time::Duration};

use havre_core::verdict::{Protection, Responsible, Verdict};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How long a verdict must last; a swap passes through others on its way.
const SETTLED: Duration = Duration::from_secs(5);
/// The same for one that ends by itself, and the time that a daemon has to find the other nodes.
const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// After this, a verdict that never settles is told as it is.
const UNREST_MAX: Duration = Duration::from_secs(120);
/// After so many messages within an hour, there is a pause before each further one.
const BURST_MAX: usize = 10;
const HOUR: Duration = Duration::from_secs(3_600);
const PAUSE: Duration = Duration::from_secs(300);

/// The part of a verdict whose changes are told.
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

    /// That a repair has begun is no news; that it now needs a person is.
    pub(super) fn is_new_after(self, told: Self) -> bool {
        self.protection != told.protection
            || (self.responsible != told.responsible && self.responsible != Responsible::Havre)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AlarmNeed {
    Tell,
    /// Something has happened and left no news. The history knows whether it was a failure.
    TellIfFailed,
}

#[derive(Debug, Default)]
pub(super) struct ChangeFilter {
    /// What receivers believe; `None` while the daemon starts.
    told: Option<AlarmLevel>,
    /// The last level, the starts of the application until then, and since when both are so.
    seen: Option<(AlarmLevel, u64)>,
    seen_since: Duration,
    /// Since when there are changes that were neither told nor found to have passed.
    unrest_since: Option<Duration>,
    has_looked: bool,
    messages: VecDeque<Duration>,
}

impl ChangeFilter {
    /// `stored` is what any node told last. `starts` shows a restart between two calls.
    pub(super) fn observe(
        &mut self,
        now: Duration,
        level: AlarmLevel,
        starts: u64,
        stored: Option<AlarmLevel>,
    ) -> Option<AlarmNeed> {
        if self.seen.replace((level, starts)) != Some((level, starts)) {
            (self.seen_since, self.has_looked) = (now, false);
            self.unrest_since.get_or_insert(now);
        }
        let is_calm = level.responsible == Responsible::Nobody;
        if self.told.is_none() && (is_calm || now >= WAIT_LIMIT) {
            self.told = stored.or(Some(if is_calm { level } else { AlarmLevel::PROTECTED }));
        }
        let is_restless = now - self.unrest_since? >= UNREST_MAX;
        let has_lasted = |span| is_restless || now - self.seen_since >= span;
        if !has_lasted(SETTLED) || self.pauses(now) {
            return None;
        }
        let passes = level.responsible == Responsible::Havre;
        match self.told.map(|told| level.is_new_after(told)) {
            Some(true) if !passes || has_lasted(WAIT_LIMIT) => return Some(AlarmNeed::Tell),
            Some(false) => self.unrest_since = None,
            _ => {}
        }
        // A takeover is told when it is done, with the time that it took.
        let is_under_way = passes && level.protection >= Protection::NotRunning;
        let looks = !is_under_way && !std::mem::replace(&mut self.has_looked, true);
        looks.then_some(AlarmNeed::TellIfFailed)
    }

    pub(super) fn told(&mut self, now: Duration, level: AlarmLevel) {
        (self.told, self.unrest_since) = (Some(level), None);
        self.messages.push_front(now);
        self.messages.truncate(BURST_MAX);
    }

    fn pauses(&self, now: Duration) -> bool {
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

    /// The messages, with their seconds, for levels that last so many seconds each.
    fn told(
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
                filter.told(now, level);
                all.push((second, level));
            }
        }
        all
    }

    #[test]
    fn a_swap_is_not_told_and_a_takeover_that_looks_the_same_is() {
        let course = [(FINE, 10), (MOVES, 20), (ALONE, 1), (COPIES, 2), (FINE, 300)];
        assert_eq!(told(None, None, &course), []);
        assert_eq!(told(None, Some(10), &course), [(38, FINE)]);
    }

    #[test]
    fn a_death_and_its_repair_are_two_messages() {
        let course = [(FINE, 10), (MOVES, 10), (ALONE, 200), (COPIES, 200), (FINE, 200)];
        assert_eq!(told(None, Some(10), &course), [(25, ALONE), (425, FINE)]);
    }

    #[test]
    fn what_should_end_by_itself_is_told_when_it_lasts_and_when_it_fails() {
        let course = [(FINE, 10), (COPIES, 90), (ALONE, 200)];
        assert_eq!(told(None, None, &course), [(70, COPIES), (105, ALONE)]);
    }

    #[test]
    fn a_daemon_that_starts_tells_only_what_receivers_do_not_know() {
        let boot = [(STOPPED, 40), (COPIES, 10), (FINE, 200)];
        assert_eq!(told(Some(FINE), None, &boot), []);
        assert_eq!(told(Some(STOPPED), None, &boot), [(55, FINE)]);
        assert_eq!(told(Some(STOPPED), None, &[(STOPPED, 200)]), []);
        assert_eq!(told(None, None, &[(STOPPED, 200)]), [(60, STOPPED)]);
    }

    #[test]
    fn flapping_is_neither_kept_secret_nor_a_flood_and_its_end_is_told() {
        assert!(!told(None, None, &[(STOPPED, 2), (MOVES, 2)].repeat(40)).is_empty());
        let hour = [[(FINE, 10), (ALONE, 10)].repeat(180), vec![(STOPPED, 310)]].concat();
        let all = told(None, None, &hour);
        assert!(all.len() <= 23 && all[all.len() - 1].1 == STOPPED, "{all:?}");
    }
}
