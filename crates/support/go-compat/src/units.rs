//! Durations in days and sizes with units, for the options that etcd does not have.
//!
//! Every value that Go accepts keeps its meaning. An error names the accepted form.

use crate::duration::parse_with_units;

const DAY: (&str, u64) = ("d", 86_400_000_000_000);

/// Parses a Go duration that may also count days of 24 hours (`7d`, `1d12h`) into nanoseconds.
pub fn parse_long_duration(text: &str) -> Result<i64, String> {
    parse_with_units(text, &[DAY])
        .map_err(|error| format!("{error}; write a duration such as 30s, 15m, 12h or 7d"))
}

/// Parses a whole number with a unit (`500MB`, `1GiB`) into bytes. As in Kubernetes, the `B` of a
/// larger unit may be left out.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit: Option<u64> = match &text[number.len()..] {
        "B" => Some(1),
        "k" | "K" | "kB" | "KB" => Some(1000),
        "M" | "MB" => Some(1_000_000),
        "G" | "GB" => Some(1_000_000_000),
        "T" | "TB" => Some(1_000_000_000_000),
        "Ki" | "KiB" => Some(1 << 10),
        "Mi" | "MiB" => Some(1 << 20),
        "Gi" | "GiB" => Some(1 << 30),
        "Ti" | "TiB" => Some(1 << 40),
        _ => None,
    };
    unit.and_then(|unit| unit.checked_mul(number.trim_end().parse().ok()?))
        .ok_or_else(|| "write a whole number, or a size such as 500MB, 512MiB or 1GiB".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_duration;

    #[test]
    fn days_extend_gos_durations() {
        for (text, same) in [
            ("7d", "168h"),
            ("1d12h", "36h"),
            ("-0.5d", "-12h"),
            ("90s", "90s"),
            ("0", "0"),
        ] {
            assert_eq!(parse_long_duration(text).ok(), parse_duration(same).ok());
        }
        assert!(parse_duration("7d").is_err());
        for text in ["", "7", "d", "1w", "7 days", "999999d"] {
            assert!(parse_long_duration(text).unwrap_err().ends_with("or 7d"));
        }
    }

    #[test]
    fn sizes_have_decimal_or_binary_units() {
        for (text, bytes) in [("1GiB", 1 << 30), ("2 Mi", 2 << 20), ("5kB", 5000)] {
            assert_eq!(parse_size(text), Ok(bytes));
        }
        for text in ["", "GiB", "1.5GiB", "-1MB", "1m", "1é", "99999999TiB"] {
            assert!(parse_size(text).unwrap_err().ends_with("or 1GiB"));
        }
    }
}
