//! Reads moments as people write them, and selects the part of a journal between them.

use std::time::{Duration, UNIX_EPOCH};

use havre_runtime::events;

use crate::syntax::SyntaxError;

const SECOND_US: u64 = 1_000_000;
const DAY_US: u64 = 86_400 * SECOND_US;
/// How much `--around` shows before a moment and after it, in microseconds.
const AROUND_US: u64 = 60 * SECOND_US;

/// A moment as written: `2026-12-18 14:32:05`, or without the date the first such time in the
/// journal. UTC, as in the logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenTime {
    /// Days since 1970.
    day: Option<u64>,
    /// Microseconds since midnight.
    us: u64,
}

impl std::str::FromStr for WrittenTime {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let wrong = || {
            SyntaxError::Invalid(format!(
                "`{text}` is no time: write \"2026-12-18 14:32:05\" or 14:32, in UTC as in logs"
            ))
        };
        let (date, time) = match text.trim().split_once([' ', 'T']) {
            Some((date, time)) => (Some(date), time),
            None => (None, text.trim()),
        };
        let day = date.map(|date| day_of(date).ok_or_else(wrong)).transpose()?;
        Ok(Self { day, us: us_of(time.trim_end_matches('Z')).ok_or_else(wrong)? })
    }
}

/// Microseconds since midnight of `14:32`, `14:32:05` or `14:32:05.25`.
fn us_of(time: &str) -> Option<u64> {
    let mut parts = time.split(':');
    let hour: u64 = parts.next()?.parse().ok().filter(|hour| *hour < 24)?;
    let minute: u64 = parts.next()?.parse().ok().filter(|minute| *minute < 60)?;
    let (second, fraction) =
        parts.next().map_or(("0", ""), |s| s.split_once('.').unwrap_or((s, "")));
    let second: u64 = second.parse().ok().filter(|second| *second < 60)?;
    if parts.next().is_some() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let micros: u64 = format!("{fraction:0<6.6}").parse().ok()?;
    Some(((hour * 60 + minute) * 60 + second) * SECOND_US + micros)
}

/// Days since 1970 of `2026-12-18`.
fn day_of(date: &str) -> Option<u64> {
    let year: u64 =
        date.split('-').next()?.parse().ok().filter(|year| (1970..10_000).contains(year))?;
    // Counting 365 days a year leaves out the leap days: fewer than 2,000 until the year 10000.
    let first = (year - 1970) * 365;
    (first..first + 3_000).find(|day| events::time::date_of(day * DAY_US / SECOND_US) == date)
}

/// A moment as the logs show it.
pub fn stamp(unix_us: u64) -> String {
    events::time::stamp(UNIX_EPOCH + Duration::from_micros(unix_us))
}

/// A part of a journal.
#[derive(Debug, Clone, Default)]
pub struct JournalWindow {
    /// `None`: from the beginning.
    pub from: Option<WrittenTime>,
    /// `None`: to the end.
    pub until: Option<WrittenTime>,
    /// The moment in its middle, instead of both.
    pub around: Option<WrittenTime>,
    /// The same in microseconds since 1970, once the journal has begun.
    span: Option<(u64, u64)>,
}

impl JournalWindow {
    /// The part between two moments, or around one.
    pub const fn new(
        from: Option<WrittenTime>,
        until: Option<WrittenTime>,
        around: Option<WrittenTime>,
    ) -> Self {
        Self { from, until, around, span: None }
    }

    /// Turns the written times into moments, which needs the first moment of the journal: a time
    /// without a date is the first such time after it. Only the first call counts.
    pub(super) fn begins(&mut self, begin_us: u64) {
        let at = |time: WrittenTime, earliest: u64| match time.day {
            Some(day) => day * DAY_US + time.us,
            None => {
                let today = earliest / DAY_US * DAY_US + time.us;
                // Written to the minute or second, it may be the one in which the journal begins.
                if today + 60 * SECOND_US > earliest { today } else { today + DAY_US }
            }
        };
        let (from, until, around) = (self.from, self.until, self.around);
        self.span.get_or_insert_with(|| {
            if let Some(middle) = around.map(|time| at(time, begin_us)) {
                return (middle.saturating_sub(AROUND_US), middle + AROUND_US);
            }
            let from = from.map_or(0, |time| at(time, begin_us));
            (from, until.map_or(u64::MAX, |time| at(time, from.max(begin_us))))
        });
    }

    /// Whether it holds this moment.
    pub(super) fn has(&self, unix_us: u64) -> bool {
        self.span.is_some_and(|(from, until)| (from..=until).contains(&unix_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(from: &str, until: &str, around: &str) -> (String, String) {
        let read = |text: &str| (!text.is_empty()).then(|| text.parse().expect("a time"));
        let mut window = JournalWindow::new(read(from), read(until), read(around));
        // 2026-12-18 23:30:10.
        window.begins(1_797_636_610 * SECOND_US);
        let (from, until) = window.span.expect("it has begun");
        (stamp(from), stamp(until))
    }

    #[test]
    fn a_time_without_a_date_is_the_first_such_time_in_the_journal() {
        let expected = ("2026-12-18 23:30:00.000000", "2026-12-19 00:10:05.250000");
        assert_eq!(span("23:30", "00:10:05.25", ""), (expected.0.into(), expected.1.into()));
        let expected = ("2026-12-19 14:31:00.000000", "2026-12-19 14:33:00.000000");
        assert_eq!(span("", "", "14:32"), (expected.0.into(), expected.1.into()));
        assert_eq!(span("", "", "2026-12-19T14:32:00Z"), (expected.0.into(), expected.1.into()));
    }

    #[test]
    fn what_is_no_time_is_refused() {
        for text in ["", "14", "24:00", "14:60", "1:2:3:4", "2026-02-30 10:00", "18.12. 14:32"] {
            let read = text.parse::<WrittenTime>();
            assert!(read.is_err_and(|error| error.to_string().contains("is no time")), "{text}");
        }
    }
}
