//! Times as the document has them (RFC 3339), and as nanoseconds since 1970.

use time::{Date, Month, OffsetDateTime, Time, UtcOffset};

/// Stands for "never".
pub(crate) const NEVER: &str = "0001-01-01T00:00:00Z";

/// Reads a time of any zone. Times that do not fit become the nearest one that does; `None` for what is no time.
pub fn parse(text: &str) -> Option<i64> {
    let number = |from: usize, to: usize| -> Option<u32> {
        let digits = text.get(from..to)?;
        let is_number = digits.bytes().all(|b| b.is_ascii_digit());
        is_number.then(|| digits.parse().ok())?
    };
    let small = |from, to| number(from, to).and_then(|n| u8::try_from(n).ok());
    let month = Month::try_from(small(5, 7)?).ok()?;
    let date = Date::from_calendar_date(number(0, 4)? as i32, month, small(8, 10)?).ok()?;
    let rest = text.get(19..)?;
    let digits = rest.strip_prefix('.').unwrap_or_default();
    let digits = &digits[..digits.len()
        - digits
            .trim_start_matches(|c: char| c.is_ascii_digit())
            .len()];
    let nanos = format!("{digits:0<9.9}").parse().ok()?;
    let time = Time::from_hms_nano(small(11, 13)?, small(14, 16)?, small(17, 19)?, nanos).ok()?;
    let zone = match rest.strip_prefix('.') {
        Some(fraction) => &fraction[digits.len()..],
        None => rest,
    };
    let moment = date.with_time(time).assume_offset(offset(zone)?);
    let nanos = moment.unix_timestamp_nanos();
    Some(nanos.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
}

/// `Z`, or `+01:30`.
fn offset(zone: &str) -> Option<UtcOffset> {
    if zone == "Z" {
        return Some(UtcOffset::UTC);
    }
    let sign = match zone.get(..1)? {
        "+" => 1,
        "-" => -1,
        _ => return None,
    };
    let (hours, minutes) = zone[1..].split_once(':')?;
    let number = |digits: &str| i8::try_from(digits.parse::<u8>().ok()?).ok();
    UtcOffset::from_hms(sign * number(hours)?, sign * number(minutes)?, 0).ok()
}

/// Writes a time as Go does: in UTC, with as many digits behind the second as it needs.
pub fn format(nanos: i64) -> String {
    let Ok(moment) = OffsetDateTime::from_unix_timestamp_nanos(nanos.into()) else {
        return NEVER.to_owned(); // all numbers of 64 bits are times
    };
    let mut text = format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}",
        moment.year(),
        u8::from(moment.month()),
        moment.day(),
        moment.hour(),
        moment.minute(),
        moment.second()
    );
    if moment.nanosecond() > 0 {
        let fraction = format!(".{:09}", moment.nanosecond());
        text.push_str(fraction.trim_end_matches('0'));
    }
    text.push('Z');
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn times_of_all_zones_are_read() {
        for (text, want) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("1970-01-01T01:30:00.5+01:30", Some(500_000_000)),
            ("1969-12-31T19:00:00.000000001-05:00", Some(1)),
            ("2026-12-21T07:13:20Z", Some(1_797_837_200_000_000_000)),
            ("9999-12-31T23:59:59Z", Some(i64::MAX)),
            ("1970-01-01", None),
            ("1970-13-01T00:00:00Z", None),
            ("1970-01-01T00:00:00", None),
            ("1970-01-01T00:00:00+1", None),
            ("é", None),
        ] {
            assert_eq!(parse(text), want, "{text}");
        }
        assert_eq!(format(500_000_000), "1970-01-01T00:00:00.5Z");
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_back(nanos: i64) {
            prop_assert_eq!(parse(&format(nanos)), Some(nanos));
        }

        #[test]
        fn no_text_panics(text in "[0-9T:.Z+é-]{0,40}") {
            let _ = parse(&text);
        }
    }
}
