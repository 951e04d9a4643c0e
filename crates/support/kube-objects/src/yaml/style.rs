//! The choice of quotes for a string.
//!
//! It is kubectl's, except where that would let a parser read other data. kubectl does not quote
//! the merge key `<<`, numbers and dates that are out of Go's range, or Unicode's line separators.

/// Words that YAML 1.1 reads as something other than a string.
const KEYWORDS: [&str; 40] = [
    "", "~", "null", "Null", "NULL", "<<", "y", "Y", "yes", "Yes", "YES", "n", "N", "no", "No",
    "NO", "true", "True", "TRUE", "false", "False", "FALSE", "on", "On", "ON", "off", "Off", "OFF",
    ".nan", ".NaN", ".NAN", ".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF", "-.inf", "-.Inf",
    "-.INF",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Single,
    Double,
    /// A block after `|`.
    Literal,
}

impl Style {
    pub(super) fn of(text: &str) -> Self {
        if !text.chars().all(|c| c == '\n' || is_printable(c)) {
            Self::Double
        } else if text.contains('\n') {
            let has_trailing_space = text.ends_with(' ') || text.contains(" \n");
            if has_trailing_space {
                Self::Double
            } else {
                Self::Literal
            }
        } else if KEYWORDS.contains(&text) || is_number(text) || is_base_60(text) || is_date(text) {
            Self::Double
        } else if has_syntax(text) {
            Self::Single
        } else {
            Self::Plain
        }
    }

    pub(super) fn quote(self) -> &'static str {
        match self {
            Self::Plain | Self::Literal => "",
            Self::Single => "'",
            Self::Double => "\"",
        }
    }

    /// Returns the escape sequence for a character that needs one.
    pub(super) fn escape(self, c: char) -> Option<String> {
        const SHORT: [(char, char); 14] = [
            ('"', '"'),
            ('\\', '\\'),
            ('\0', '0'),
            ('\x07', 'a'),
            ('\x08', 'b'),
            ('\t', 't'),
            ('\n', 'n'),
            ('\x0b', 'v'),
            ('\x0c', 'f'),
            ('\r', 'r'),
            ('\x1b', 'e'),
            ('\u{85}', 'N'),
            ('\u{2028}', 'L'),
            ('\u{2029}', 'P'),
        ];
        if self != Self::Double {
            return (self == Self::Single && c == '\'').then(|| "''".to_owned());
        }
        match (SHORT.iter().find(|(raw, _)| *raw == c), u32::from(c)) {
            (Some((_, letter)), _) => Some(format!("\\{letter}")),
            _ if is_printable(c) => None,
            (_, code @ ..=0xff) => Some(format!("\\x{code:02X}")),
            (_, code @ ..=0xffff) => Some(format!("\\u{code:04X}")),
            (_, code) => Some(format!("\\U{code:08X}")),
        }
    }
}

pub(super) fn is_line_break(c: char) -> bool {
    matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

fn is_printable(c: char) -> bool {
    matches!(c, ' '..='~' | '\u{a0}'..='\u{fffd}') && c != '\u{feff}' && !is_line_break(c)
}

/// Returns whether a parser would take a part of an unquoted line for YAML's own syntax.
fn has_syntax(text: &str) -> bool {
    text.starts_with(|c| " #,[]{}&*!|>'\"%@`".contains(c))
        || ["---", "...", "- ", "? "]
            .iter()
            .any(|start| text.starts_with(start))
        || ["-", "?"].contains(&text)
        || text.ends_with([' ', ':'])
        || text.contains(": ")
        || text.contains(" #")
}

fn is_digits(text: &str, radix: u32) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_digit(radix))
}

fn unsigned(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn is_number(text: &str) -> bool {
    if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return false;
    }
    let text = text.replace('_', "").to_ascii_lowercase();
    match unsigned(&text).split_at_checked(2) {
        Some(("0x", digits)) => is_digits(digits, 16),
        Some(("0o", digits)) => is_digits(digits, 8),
        // kubectl's parser accepts a sign after this prefix.
        Some(("0b", digits)) => is_digits(unsigned(digits), 2),
        // Rust would also parse "inf" and "nan".
        _ => !text.contains('n') && text.parse::<f64>().is_ok(),
    }
}

/// Recognizes numbers such as `1:30` and `1:30:00.5`.
fn is_base_60(text: &str) -> bool {
    let is_decimal = |part: &str| part.chars().all(|c| c.is_ascii_digit() || c == '_');
    let is_place =
        |part: &str| matches!(part.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9']);
    let text = unsigned(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    whole.split_once(':').is_some_and(|(first, places)| {
        first.starts_with(|c: char| c.is_ascii_digit())
            && is_decimal(first)
            && places.split(':').all(is_place)
            && is_decimal(fraction)
    })
}

/// Recognizes a date, alone or with a time.
fn is_date(text: &str) -> bool {
    let are_fields = |text: &str, separator: char, count: usize| {
        let is_field = |field: &str| field.len() <= 2 && is_digits(field, 10);
        text.split(separator).count() == count && text.split(separator).all(is_field)
    };
    let Some((year, rest)) = text.split_once('-') else {
        return false;
    };
    let (day, time) = rest.split_at(rest.find(['T', 't', ' ']).unwrap_or(rest.len()));
    if year.len() != 4 || !is_digits(year, 10) || !are_fields(day, '-', 2) {
        return false;
    }
    let Some((separator, time)) = time.split_at_checked(1) else {
        return true;
    };
    let (time, zone) = time.split_at(time.find(['Z', '+', '-']).unwrap_or(time.len()));
    let (clock, fraction) = time.split_once(['.', ',']).unwrap_or((time, "0"));
    let is_zone = match separator {
        " " => zone.is_empty(),
        _ => zone == "Z" || are_fields(unsigned(zone), ':', 2),
    };
    are_fields(clock.trim_start_matches(' '), ':', 3) && is_digits(fraction, 10) && is_zone
}
