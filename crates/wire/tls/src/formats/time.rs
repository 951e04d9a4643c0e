//! Times in certificates and revocation lists.

use jiff::civil::DateTime;

use crate::formats::der::Reader;

/// A time with a two-digit year, from 1950 to 2049. Its seconds are optional.
const UTC_TIME: u8 = 0x17;
/// A time with a four-digit year.
const GENERALIZED_TIME: u8 = 0x18;

pub(crate) fn is_next(reader: &Reader<'_>) -> bool {
    reader.is_at(UTC_TIME) || reader.is_at(GENERALIZED_TIME)
}

/// Reads a time, and returns it in seconds since 1970.
pub(crate) fn read(reader: &mut Reader<'_>) -> Result<i64, &'static str> {
    let (tag, error) = match reader.0.first() {
        Some(&UTC_TIME) => (UTC_TIME, "x509: malformed UTCTime"),
        Some(&GENERALIZED_TIME) => (GENERALIZED_TIME, "x509: malformed GeneralizedTime"),
        _ => return Err("x509: unsupported time format"),
    };
    let text = reader.content(tag).ok_or(error)?;
    parse(tag, text).ok_or(error)
}

fn parse(tag: u8, text: &[u8]) -> Option<i64> {
    const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    let (digits, zone) = text.split_at(text.iter().position(|byte| !byte.is_ascii_digit())?);
    let numbers = two_digit_numbers(digits)?;
    let (century, numbers) = match (tag, numbers.as_slice()) {
        (GENERALIZED_TIME, [century, rest @ ..]) => (*century, rest),
        (_, all @ [50..=99, ..]) => (19, all),
        (_, all) => (20, all),
    };
    let (&[year, month, day, hour, minute], rest) = numbers.split_first_chunk()?;
    let second = match rest {
        [second] => *second,
        [] if tag == UTC_TIME => 0,
        _ => return None,
    };
    let year = i16::from(century) * 100 + i16::from(year);
    let local = DateTime::new(year, month, day, hour, minute, second, 0).ok()?;
    Some(local.duration_since(EPOCH).as_secs() - offset(zone)?)
}

/// Returns the seconds by which a zone is ahead of UTC. UTC itself must be written as `Z`.
fn offset(zone: &[u8]) -> Option<i64> {
    let (sign, digits) = match zone {
        [b'Z'] => return Some(0),
        [b'+', digits @ ..] => (1, digits),
        [b'-', digits @ ..] => (-1, digits),
        _ => return None,
    };
    let [hours @ 0..=24, minutes @ 0..=59] = two_digit_numbers(digits)?[..] else {
        return None;
    };
    let seconds = i64::from(hours) * 3600 + i64::from(minutes) * 60;
    (seconds > 0).then_some(sign * seconds)
}

fn two_digit_numbers(digits: &[u8]) -> Option<Vec<i8>> {
    let number = |pair: &[u8]| match *pair {
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
            Some(((tens - b'0') * 10 + (ones - b'0')) as i8)
        }
        _ => None,
    };
    digits.chunks(2).map(number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn centuries_and_zones_are_applied() {
        for (tag, text, expected) in [
            (UTC_TIME, "700101000001Z", 1),
            (UTC_TIME, "7001010001Z", 60),
            (UTC_TIME, "700101000000+0130", -5400),
            (UTC_TIME, "500101000000Z", -631_152_000),
            (UTC_TIME, "491231235959Z", 2_524_607_999),
            (GENERALIZED_TIME, "99991231235959-0001", 253_402_300_859),
        ] {
            assert_eq!(parse(tag, text.as_bytes()), Some(expected), "{text}");
        }
    }
}
