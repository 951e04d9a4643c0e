//! Integer parsing for JSON numbers in any notation.

/// Number of digits in the largest 64-bit integer.
const MAX_DIGITS: usize = 20;

/// Returns the integer value of a valid JSON number (`5`, `5.0`, `0.5e1`), or `None` if it is
/// fractional or too large.
pub fn parse_integer(text: &str) -> Option<i128> {
    let (negative, text) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, ""));
    let (before, after) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let before = before.trim_start_matches('0');
    let after = after.trim_end_matches('0');
    if before.is_empty() && after.is_empty() {
        return Some(0);
    }
    let exponent: i32 = match exponent {
        "" => 0,
        text => text.parse().ok()?,
    };
    let digits = shifted(before, after, exponent)?;
    let value: i128 = digits.parse().ok()?;
    Some(if negative { -value } else { value })
}

/// Shifts the decimal point by `exponent`. Returns `None` if a fraction remains or there are too
/// many digits.
fn shifted(before: &str, after: &str, exponent: i32) -> Option<String> {
    let moved = exponent.unsigned_abs() as usize;
    if exponent < 0 {
        // Only zeros may end up after the decimal point.
        let (kept, cut) = before.split_at_checked(before.len().checked_sub(moved)?)?;
        let is_integer = after.is_empty() && cut.bytes().all(|digit| digit == b'0');
        return (is_integer && !kept.is_empty() && kept.len() <= MAX_DIGITS)
            .then(|| kept.to_owned());
    }
    if after.len() > moved || before.len().saturating_add(moved) > MAX_DIGITS {
        return None;
    }
    let zeros = moved - after.len();
    Some(format!("{before}{after}{}", "0".repeat(zeros)))
}

#[cfg(test)]
mod tests {
    use super::parse_integer;

    /// The cases are what etcd 3.7.3 accepts and rejects as an int64.
    #[test]
    fn parses_numbers_like_etcd() {
        let good = [
            ("5", 5),
            ("5.0", 5),
            ("5e0", 5),
            ("0.5e1", 5),
            ("-1", -1),
            ("-0", 0),
            ("-0.0", 0),
            ("0e400", 0),
            ("0e99999999999", 0),
            ("10e-1", 1),
            ("1.50e1", 15),
            ("0.00001e5", 1),
            ("10000000000000000000000e-10", 1_000_000_000_000),
            ("1e18", 1_000_000_000_000_000_000),
            ("92233720368547758070e-1", i64::MAX.into()),
        ];
        for (text, value) in good {
            assert_eq!(parse_integer(text), Some(value), "{text}");
        }
        for text in [
            "5.5",
            "1e-1",
            "1e400",
            "0.1e400",
            "1e99999999999",
            "0.5",
            "1e-99",
        ] {
            assert_eq!(parse_integer(text), None, "{text}");
        }
        // The caller checks the bounds of the field's type.
        assert_eq!(parse_integer("9223372036854775808"), Some(1 << 63));
        assert_eq!(
            parse_integer("99999999999999999999999999999999999999999999"),
            None
        );
    }
}
