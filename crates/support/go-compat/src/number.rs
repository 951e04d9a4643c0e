//! Parsing of integers and booleans, as in Go's `strconv`.

use crate::quote;

/// A number parse error. `Display` prints Go's message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("strconv.{function}: parsing {}: {fault}", quote(text))]
pub struct NumberError {
    /// The name of the Go function, such as `ParseInt`.
    pub function: &'static str,
    /// The input.
    pub text: String,
    /// The kind of error.
    pub fault: NumberErrorKind,
}

/// The kind of a [`NumberError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NumberErrorKind {
    /// The input is not a well-formed number.
    #[error("invalid syntax")]
    Syntax,
    /// The value does not fit into the type.
    #[error("value out of range")]
    Range,
}

/// Parses a signed 64-bit integer.
///
/// With a `radix` of 0 the input is a Go literal: decimal, or prefixed with `0x`, `0o`, `0` or
/// `0b`, with optional underscores between digits.
pub fn parse_int(text: &str, radix: u32) -> Result<i64, NumberError> {
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    magnitude(digits, radix)
        .and_then(|magnitude| {
            let magnitude = i128::from(magnitude);
            let number = if negative { -magnitude } else { magnitude };
            i64::try_from(number).map_err(|_| NumberErrorKind::Range)
        })
        .map_err(|fault| error("ParseInt", text, fault))
}

/// Parses an unsigned integer of at most `bits` bits. For `radix`, see [`parse_int`].
pub fn parse_uint(text: &str, radix: u32, bits: u32) -> Result<u64, NumberError> {
    magnitude(text, radix)
        .and_then(|number| {
            let fits = bits >= 64 || number >> bits == 0;
            fits.then_some(number).ok_or(NumberErrorKind::Range)
        })
        .map_err(|fault| error("ParseUint", text, fault))
}

fn error(function: &'static str, text: &str, fault: NumberErrorKind) -> NumberError {
    NumberError {
        function,
        text: text.to_owned(),
        fault,
    }
}

fn magnitude(text: &str, radix: u32) -> Result<u64, NumberErrorKind> {
    let text = text.to_ascii_lowercase();
    if radix != 0 {
        return digits(&text, radix);
    }
    let (radix, rest, has_prefix) = match text.as_bytes() {
        [b'0', b'x', ..] => (16, &text[2..], true),
        [b'0', b'o', ..] => (8, &text[2..], true),
        [b'0', b'b', ..] => (2, &text[2..], true),
        [b'0', _, ..] => (8, &text[1..], true),
        _ => (10, &text[..], false),
    };
    // An underscore must be between two digits, or between the prefix and a digit.
    let underscores_valid =
        !rest.ends_with('_') && !rest.contains("__") && (has_prefix || !rest.starts_with('_'));
    if !underscores_valid {
        return Err(NumberErrorKind::Syntax);
    }
    digits(&rest.replace('_', ""), radix)
}

fn digits(text: &str, radix: u32) -> Result<u64, NumberErrorKind> {
    // `from_str_radix` would accept a sign.
    if text.is_empty() || !text.chars().all(|c| c.is_digit(radix)) {
        return Err(NumberErrorKind::Syntax);
    }
    u64::from_str_radix(text, radix).map_err(|_| NumberErrorKind::Range)
}

/// Parses a boolean as Go's `strconv.ParseBool` does.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_go_literals() {
        use NumberErrorKind::{Range, Syntax};
        for (text, want) in [
            ("0", Ok(0)),
            ("10", Ok(10)),
            ("0x1F", Ok(31)),
            ("0o17", Ok(15)),
            ("017", Ok(15)),
            ("0b11", Ok(3)),
            ("1_000", Ok(1000)),
            ("0x_f", Ok(15)),
            ("18446744073709551615", Ok(u64::MAX)),
            ("18446744073709551616", Err(Range)),
            ("", Err(Syntax)),
            ("-1", Err(Syntax)),
            ("_1", Err(Syntax)),
            ("1__0", Err(Syntax)),
            ("1_", Err(Syntax)),
            ("08", Err(Syntax)),
            ("0x", Err(Syntax)),
            (" 1", Err(Syntax)),
        ] {
            assert_eq!(parse_uint(text, 0, 64).map_err(|e| e.fault), want, "{text}");
        }
        assert_eq!(parse_int("-9223372036854775808", 0), Ok(i64::MIN));
        assert_eq!(
            parse_int("9223372036854775808", 0).unwrap_err().fault,
            Range
        );
        assert_eq!(parse_int("--1", 0).unwrap_err().fault, Syntax);
    }

    #[test]
    fn explicit_radix_accepts_only_digits() {
        assert_eq!(parse_int("-7fF", 16), Ok(-0x7ff));
        for (text, radix) in [("0xff", 16), ("1_0", 10), ("zz", 16)] {
            assert_eq!(
                parse_int(text, radix).unwrap_err().to_string(),
                format!("strconv.ParseInt: parsing \"{text}\": invalid syntax")
            );
        }
        assert_eq!(
            parse_uint("300", 10, 8).unwrap_err().to_string(),
            "strconv.ParseUint: parsing \"300\": value out of range"
        );
    }
}
