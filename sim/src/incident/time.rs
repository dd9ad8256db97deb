//! Parses the times given on the command line, and selects the part of a journal between them.

use std::time::{Duration, UNIX_EPOCH};

use havre_runtime::events;

use crate::syntax::SyntaxError;

const SECOND_US: u64 = 1_000_000;
const DAY_US: u64 = 86_400 * SECOND_US;
/// How much `--around` shows before and after the given time, in microseconds.
const AROUND_US: u64 = 60 * SECOND_US;

/// A time given by the user, such as `2026-12-18 14:32:05`. It is in UTC, like the logs. Without a
/// date, it means the first occurrence of that time of day in the journal.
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
                "`{text}` is not a time: write \"2026-12-18 14:32:05\" or 14:32, in UTC as in logs"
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

/// Parses `14:32`, `14:32:05` or `14:32:05.25` into microseconds since midnight.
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

/// Parses a date such as `2026-12-18` into days since 1970.
fn day_of(date: &str) -> Option<u64> {
    let year: u64 =
        date.split('-').next()?.parse().ok().filter(|year| (1970..10_000).contains(year))?;
    // Estimate with 365 days a year and search forwards. The estimate is too low by the number of
    // leap days, which is below 2,000 until the year 10000.
    let first = (year - 1970) * 365;
    (first..first + 3_000).find(|day| events::time::date_of(day * DAY_US / SECOND_US) == date)
}

/// Formats a time as the logs do.
pub fn stamp(unix_us: u64) -> String {
    events::time::stamp(UNIX_EPOCH + Duration::from_micros(unix_us))
}

/// The time range of a journal that is shown.
#[derive(Debug, Clone, Default)]
pub struct JournalWindow {
    /// The start of the range. If `None`, the range starts at the beginning of the journal.
    pub from: Option<WrittenTime>,
    /// The end of the range. If `None`, the range extends to the end of the journal.
    pub until: Option<WrittenTime>,
    /// The middle of the range. If set, it replaces `from` and `until`.
    pub around: Option<WrittenTime>,
    /// The resolved range in microseconds since 1970. Set when the journal's first time is known.
    span: Option<(u64, u64)>,
}

impl JournalWindow {
    /// Creates the range between two times, or around one time.
    pub const fn new(
        from: Option<WrittenTime>,
        until: Option<WrittenTime>,
        around: Option<WrittenTime>,
    ) -> Self {
        Self { from, until, around, span: None }
    }

    /// Resolves the given times against the start of the journal, `begin_us`. A time without a date
    /// means its first occurrence after that start. Only the first call has an effect.
    pub(super) fn begins(&mut self, begin_us: u64) {
        let at = |time: WrittenTime, earliest: u64| match time.day {
            Some(day) => day * DAY_US + time.us,
            None => {
                let today = earliest / DAY_US * DAY_US + time.us;
                // Allow one minute of slack. The user may give a time without seconds, such as
                // 14:32, for a journal that begins at 14:32:10.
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

    /// Returns whether the range contains this time.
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
    fn invalid_times_are_refused() {
        for text in ["", "14", "24:00", "14:60", "1:2:3:4", "2026-02-30 10:00", "18.12. 14:32"] {
            let read = text.parse::<WrittenTime>();
            assert!(read.is_err_and(|error| error.to_string().contains("is not a time")), "{text}");
        }
    }
}
