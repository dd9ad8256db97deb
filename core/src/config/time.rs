//! Parses the time values of attributes. A time is an integer, either in the attribute's own unit
//! or with a unit suffix.
//!
//! The suffixes are `d h m s ms us`. A non-zero value that is smaller than the attribute's unit is
//! rejected. Zero must be written without a suffix or with the suffix of the attribute's unit.

use std::{fmt, time::Duration};

/// A unit of time, given by a suffix or implied by an attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeUnit {
    /// `d`
    Days,
    /// `h`
    Hours,
    /// `m`
    Minutes,
    /// `s`
    Seconds,
    /// `ms`
    Milliseconds,
    /// `us`
    Microseconds,
}

impl TimeUnit {
    const ALL: [Self; 6] = [
        Self::Days,
        Self::Hours,
        Self::Minutes,
        Self::Seconds,
        Self::Milliseconds,
        Self::Microseconds,
    ];

    /// Returns the unit's suffix.
    pub const fn suffix(self) -> &'static str {
        match self {
            Self::Days => "d",
            Self::Hours => "h",
            Self::Minutes => "m",
            Self::Seconds => "s",
            Self::Milliseconds => "ms",
            Self::Microseconds => "us",
        }
    }

    /// Returns the unit's length in microseconds.
    pub const fn micros(self) -> u64 {
        match self {
            Self::Days => 86_400_000_000,
            Self::Hours => 3_600_000_000,
            Self::Minutes => 60_000_000,
            Self::Seconds => 1_000_000,
            Self::Milliseconds => 1_000,
            Self::Microseconds => 1,
        }
    }
}

/// The reason why a text is not a valid time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeError {
    /// The text is not an integer with an optional suffix.
    Syntax,
    /// The value is smaller than the attribute's unit, so it would be rounded to 0.
    RoundsToZero,
    /// The value is 0 with a suffix other than the attribute's unit.
    ZeroInOtherUnit,
    /// The value is too large to represent.
    TooLarge,
}

/// Parses `text` as a time. A number without a suffix is in `unit`.
pub fn parse(text: &str, unit: TimeUnit) -> Result<Duration, TimeError> {
    let text = text.trim();
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, suffix) = text.split_at(digits);
    if number.is_empty() {
        return Err(TimeError::Syntax);
    }
    let suffix = suffix.trim_start();
    let given = match suffix {
        "" => unit,
        _ => *TimeUnit::ALL.iter().find(|u| u.suffix() == suffix).ok_or(TimeError::Syntax)?,
    };
    let number: u64 = number.parse().map_err(|_| TimeError::TooLarge)?;
    if number == 0 && given != unit {
        return Err(TimeError::ZeroInOtherUnit);
    }
    let micros = number.checked_mul(given.micros()).ok_or(TimeError::TooLarge)?;
    if micros != 0 && micros < unit.micros() {
        return Err(TimeError::RoundsToZero);
    }
    Ok(Duration::from_micros(micros))
}

/// Displays a duration in the largest unit that represents it exactly.
pub struct DurationText(pub Duration);

impl fmt::Display for DurationText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = u64::try_from(self.0.as_micros()).unwrap_or(u64::MAX);
        if micros == 0 {
            return f.write_str("0");
        }
        let exact = TimeUnit::ALL.iter().find(|u| micros.is_multiple_of(u.micros()));
        let unit = exact.copied().unwrap_or(TimeUnit::Microseconds);
        write!(f, "{}{}", micros / unit.micros(), unit.suffix())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_numbers_are_in_the_unit_of_the_attribute() {
        assert_eq!(parse("700", TimeUnit::Milliseconds), Ok(Duration::from_millis(700)));
        assert_eq!(parse("24", TimeUnit::Hours), Ok(Duration::from_hours(24)));
        assert_eq!(parse("300", TimeUnit::Seconds), Ok(Duration::from_secs(300)));
    }

    #[test]
    fn suffixes_override_the_unit_of_the_attribute() {
        for (text, micros) in [
            ("1d", 86_400_000_000),
            ("2h", 7_200_000_000),
            ("3m", 180_000_000),
            ("4s", 4_000_000),
            ("5ms", 5_000),
            (" 6 ms ", 6_000),
        ] {
            let expected = Ok(Duration::from_micros(micros));
            assert_eq!(parse(text, TimeUnit::Milliseconds), expected, "{text}");
        }
        assert_eq!(parse("7us", TimeUnit::Microseconds), Ok(Duration::from_micros(7)));
    }

    #[test]
    fn a_value_smaller_than_the_unit_is_refused() {
        assert_eq!(parse("999us", TimeUnit::Milliseconds), Err(TimeError::RoundsToZero));
        assert_eq!(parse("1000us", TimeUnit::Milliseconds), Ok(Duration::from_millis(1)));
        assert_eq!(parse("59m", TimeUnit::Hours), Err(TimeError::RoundsToZero));
        assert_eq!(parse("90m", TimeUnit::Hours), Ok(Duration::from_mins(90)));
    }

    #[test]
    fn zero_is_bare_or_in_the_unit_of_the_attribute() {
        assert_eq!(parse("0", TimeUnit::Hours), Ok(Duration::ZERO));
        assert_eq!(parse("0h", TimeUnit::Hours), Ok(Duration::ZERO));
        assert_eq!(parse("0s", TimeUnit::Hours), Err(TimeError::ZeroInOtherUnit));
    }

    #[test]
    fn anything_but_an_integer_with_a_known_suffix_is_refused() {
        for text in ["", "s", "-1", "1.5s", "1 week", "1S", "0x10", "१"] {
            assert_eq!(parse(text, TimeUnit::Seconds), Err(TimeError::Syntax), "{text}");
        }
        assert_eq!(parse("99999999999999999999", TimeUnit::Seconds), Err(TimeError::TooLarge));
        assert_eq!(parse("999999999999999999d", TimeUnit::Seconds), Err(TimeError::TooLarge));
    }

    #[test]
    fn times_are_written_in_the_largest_unit_that_divides_them() {
        assert_eq!(DurationText(Duration::from_millis(30_000)).to_string(), "30s");
        assert_eq!(DurationText(Duration::from_millis(700)).to_string(), "700ms");
        assert_eq!(DurationText(Duration::from_hours(48)).to_string(), "2d");
        assert_eq!(DurationText(Duration::ZERO).to_string(), "0");
    }
}
