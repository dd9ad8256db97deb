//! Parses durations. Configuration files, scenario files and options all use this syntax.
//!
//! A duration is a number, which may have decimals, with one of the suffixes `d h min m s ms us`.
//! In an attribute, the suffix may be left out, and then the attribute's unit applies. There, a
//! non-zero value below that unit is rejected, and zero must not have the suffix of another unit.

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
    /// The text is not a number with an optional suffix.
    Syntax,
    /// The value is smaller than the attribute's unit, so it would be rounded to 0.
    RoundsToZero,
    /// The value is 0 with a suffix other than the attribute's unit.
    ZeroInOtherUnit,
    /// The value is too large to represent.
    TooLarge,
}

/// Parses a duration, and returns it in microseconds with the unit in which it was written. Without
/// a suffix, the unit is `default`.
fn read(text: &str, default: Option<TimeUnit>) -> Result<(u64, TimeUnit), TimeError> {
    let text = text.trim();
    let suffix = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number = &text[..text.len() - suffix.len()];
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    let unit = match suffix.trim_start() {
        // Without a suffix, `30.000` could mean thirty thousand.
        "" => default.filter(|_| whole == number),
        "min" => Some(TimeUnit::Minutes),
        suffix => TimeUnit::ALL.into_iter().find(|unit| unit.suffix() == suffix),
    };
    let is_number = whole.len() + decimals.len() > 0 && !decimals.contains('.');
    let unit = unit.filter(|_| is_number).ok_or(TimeError::Syntax)?;
    let digit = |byte: u8| u64::from(byte - b'0') * unit.micros();
    let whole =
        whole.bytes().try_fold(0_u64, |sum, it| sum.checked_mul(10)?.checked_add(digit(it)));
    let tenths = decimals.bytes().rev().fold(0, |sum, it| sum / 10 + digit(it));
    let micros = whole.and_then(|whole| whole.checked_add((tenths + 5) / 10));
    Ok((micros.ok_or(TimeError::TooLarge)?, unit))
}

/// Parses the value of an attribute. A number without a suffix is in `unit`.
pub fn parse(text: &str, unit: TimeUnit) -> Result<Duration, TimeError> {
    match read(text, Some(unit))? {
        (0, _) if text.contains(|c| ('1'..='9').contains(&c)) => Err(TimeError::RoundsToZero),
        (0, given) if given != unit => Err(TimeError::ZeroInOtherUnit),
        (micros @ 1.., _) if micros < unit.micros() => Err(TimeError::RoundsToZero),
        (micros, _) => Ok(Duration::from_micros(micros)),
    }
}

/// Parses a duration outside a configuration file. It needs a suffix, unless there is a `default`.
pub fn parse_free(text: &str, default: Option<TimeUnit>) -> Result<Duration, TimeError> {
    read(text, default).map(|(micros, _)| Duration::from_micros(micros))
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
            ("2min", 120_000_000),
            ("1.5s", 1_500_000),
            ("0.125h", 450_000_000),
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
    fn anything_but_a_number_with_a_known_suffix_is_refused() {
        for text in ["", "s", "-1", "1.5", "1.2.3s", ".s", "1 week", "1S", "0x10", "१"] {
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
