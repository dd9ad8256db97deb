//! Formats and parses wall-clock time, in UTC, for logs. No failover decision depends on this time.

use std::time::{SystemTime, UNIX_EPOCH};

use time::{OffsetDateTime, PrimitiveDateTime, macros::format_description};

/// Formats a time as `2021-08-06 08:40:20.909224`, in UTC.
pub fn stamp(moment: SystemTime) -> String {
    let since = moment.duration_since(UNIX_EPOCH).unwrap_or_default();
    let at = utc(since.as_secs());
    let (hour, minute, second) = at.to_hms();
    format!("{} {hour:02}:{minute:02}:{second:02}.{:06}", at.date(), since.subsec_micros())
}

/// Parses a [`stamp`] into milliseconds since 1970. Returns `None` for any other text.
pub fn ms_of_stamp(stamp: &str) -> Option<u64> {
    let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second].[subsecond]");
    let at = PrimitiveDateTime::parse(stamp, format).ok()?.assume_utc();
    u64::try_from(at.unix_timestamp_nanos() / 1_000_000).ok()
}

/// Formats a time in seconds since 1970 as a UTC date, such as `2021-08-06`.
pub fn date_of(seconds: u64) -> String {
    utc(seconds).date().to_string()
}

/// Converts seconds since 1970 to a date and time. The result is capped at the end of the year
/// 9999.
pub fn utc(seconds: u64) -> OffsetDateTime {
    let at = i64::try_from(seconds).ok().and_then(|s| OffsetDateTime::from_unix_timestamp(s).ok());
    at.unwrap_or(PrimitiveDateTime::MAX.assume_utc())
}

/// Returns the current time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    unix_ms(SystemTime::now())
}

/// Converts a time to milliseconds since 1970. Returns 0 for an earlier time.
pub fn unix_ms(moment: SystemTime) -> u64 {
    let since = moment.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn known_times_are_formatted_correctly() {
        let at = |seconds, micros| {
            UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_micros(micros)
        };
        assert_eq!(stamp(at(0, 0)), "1970-01-01 00:00:00.000000");
        assert_eq!(stamp(at(951_782_399, 5)), "2000-02-28 23:59:59.000005");
        assert_eq!(stamp(at(951_782_400, 0)), "2000-02-29 00:00:00.000000");
        assert_eq!(stamp(at(1_628_239_220, 909_224)), "2021-08-06 08:40:20.909224");
        assert_eq!(date_of(4_102_444_799), "2099-12-31");
    }

    #[test]
    fn a_stamp_is_read_as_it_was_written() {
        for ms in (0..50_000).map(|day: u64| day * 86_399_987) {
            assert_eq!(ms_of_stamp(&stamp(UNIX_EPOCH + Duration::from_millis(ms))), Some(ms));
        }
        for other in ["", "2021-08-06", "0000-00-00 00:00:00.000000", "202é-08-06 08:40:20.909"] {
            assert_eq!(ms_of_stamp(other), None);
        }
    }
}
