//! Timestamps in Go's `time.RFC3339Nano` format.
//!
//! Times are offsets from the Unix epoch. `jiff::Timestamp` is not used because it ends a day
//! before Go's largest time, 9999-12-31.

use std::time::{SystemTime, UNIX_EPOCH};

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// Formats nanoseconds since the Unix epoch in UTC, without trailing zeros in the fraction.
pub fn format_rfc3339(unix_nanos: i64) -> String {
    let time = EPOCH.saturating_add(SignedDuration::from_nanos(unix_nanos));
    format!("{time}Z")
}

/// Parses a time with any UTC offset into nanoseconds since the Unix epoch. A time outside the
/// range of `i64` (the years 1677 to 2262) saturates.
pub fn parse_rfc3339(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time()?);
    let offset = SignedDuration::from_secs(pieces.to_numeric_offset()?.seconds().into());
    Some(saturate((local.duration_since(EPOCH) - offset).as_nanos()))
}

/// Converts a system time to nanoseconds since the Unix epoch, saturating like [`parse_rfc3339`].
pub fn unix_nanos(time: SystemTime) -> i64 {
    saturate(match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    })
}

fn saturate(nanos: i128) -> i64 {
    nanos.clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_every_utc_offset() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1970-01-01T01:30:00.5+01:30", 500_000_000),
            ("1969-12-31T19:00:00.000000001-05:00", 1),
            ("2000-02-28T18:30:00.0-05:30", 951_782_400_000_000_000),
            ("2026-11-20T11:46:43.431740508Z", 1_795_175_203_431_740_508),
            ("9999-12-31T23:59:59Z", i64::MAX),
            ("0001-01-01T00:00:00Z", i64::MIN),
        ] {
            assert_eq!(parse_rfc3339(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn rejects_incomplete_and_impossible_times() {
        for text in [
            "",
            "é",
            "1970-01-01",
            "1970-13-01T00:00:00Z",
            "1970-01-01T00:00:00",
            "1970-01-01T00:00:00.5",
            "1970-01-01T00:00:00+1",
            "1970-01-01T00:00:+1Z",
        ] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }

    #[test]
    fn formats_without_trailing_zeros() {
        assert_eq!(format_rfc3339(500_000_000), "1970-01-01T00:00:00.5Z");
        let leap_day = UNIX_EPOCH + std::time::Duration::from_hours(264_384);
        assert_eq!(format_rfc3339(unix_nanos(leap_day)), "2000-02-29T00:00:00Z");
    }

    proptest! {
        #[test]
        fn round_trips(nanos: i64) {
            prop_assert_eq!(parse_rfc3339(&format_rfc3339(nanos)), Some(nanos));
        }

        #[test]
        fn never_panics(text in "[0-9T:.Z+é-]{0,40}") {
            let _ = parse_rfc3339(&text);
        }
    }
}
