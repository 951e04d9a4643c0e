//! Timestamp formats for log lines and file names.

use std::fmt::Write as _;

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

/// Appends the local time as etcd's log lines show it: `2026-11-20T14:03:05.931794Z`, or with an
/// offset without a colon, `+0200`.
pub(crate) fn push(out: &mut String, at: Timestamp, zone: &TimeZone) {
    let offset = zone.to_offset(at);
    let _ = write!(out, "{:.6}", offset.to_datetime(at));
    push_offset(out, offset, "");
}

/// Appends the local time in RFC 3339 format without fractional seconds:
/// `2026-11-20T14:03:05+02:00`.
pub(crate) fn push_seconds(out: &mut String, at: Timestamp, zone: &TimeZone) {
    let offset = zone.to_offset(at);
    let _ = write!(out, "{:.0}", offset.to_datetime(at));
    push_offset(out, offset, ":");
}

fn push_offset(out: &mut String, offset: Offset, separator: &str) {
    let seconds = offset.seconds();
    if seconds == 0 {
        out.push('Z');
    } else {
        let minutes = seconds.unsigned_abs() / 60;
        let sign = if seconds < 0 { '-' } else { '+' };
        let _ = write!(
            out,
            "{sign}{:02}{separator}{:02}",
            minutes / 60,
            minutes % 60
        );
    }
}

/// Formats the timestamp in the name of a rotated file: `2026-11-20T14-03-05.931`.
pub(crate) fn file_stamp(at: Timestamp, zone: &TimeZone) -> String {
    format!("{:.3}", zone.to_datetime(at)).replace(':', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_have_no_colon_and_utc_is_z() {
        let at = Timestamp::new(1_700_000_000, 931_794_999).unwrap();
        let zone = |hours, minutes| {
            let seconds = (hours * 60 + minutes) * 60;
            TimeZone::fixed(Offset::from_seconds(seconds).unwrap())
        };
        for (zone, want) in [
            (TimeZone::UTC, "2023-11-14T22:13:20.931794Z"),
            (zone(2, 0), "2023-11-15T00:13:20.931794+0200"),
            (zone(-3, -30), "2023-11-14T18:43:20.931794-0330"),
        ] {
            let mut out = String::new();
            push(&mut out, at, &zone);
            assert_eq!(out, want);
        }
        let mut out = String::new();
        push_seconds(&mut out, at, &zone(2, 0));
        assert_eq!(out, "2023-11-15T00:13:20+02:00");
        out.clear();
        push(&mut out, Timestamp::UNIX_EPOCH, &TimeZone::UTC);
        assert_eq!(out, "1970-01-01T00:00:00.000000Z");
        assert_eq!(file_stamp(at, &TimeZone::UTC), "2023-11-14T22-13-20.931");
    }
}
