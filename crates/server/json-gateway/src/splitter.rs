//! JSON stream splitter.
//!
//! `serde_json` cannot resume in the middle of a value, so a scanner finds where each value ends or
//! becomes invalid. `serde_json` then describes the error.

use serde::de::IgnoredAny;

use crate::tokens::plain_length;

/// Maximum nesting depth of objects and arrays.
const MAX_DEPTH: usize = 10_000;

/// An error that prevents reading the next value of a stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    /// The value is malformed or incomplete.
    #[error("invalid JSON: {0}")]
    Syntax(String),
    /// The value is nested too deeply.
    #[error("invalid JSON: nested deeper than {MAX_DEPTH} levels")]
    TooDeep,
    /// The value exceeds the size limit.
    #[error("the value is longer than {0} bytes")]
    TooLong(usize),
}

/// Splits a byte stream into JSON values, buffering one incomplete value up to a size limit.
///
/// Objects and arrays are complete at their last byte, and other values at the byte that follows
/// them.
#[derive(Debug)]
pub struct Splitter {
    state: State,
    stack: Vec<Container>,
    value: Vec<u8>,
    limit: usize,
}

/// The scanner state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Before a value.
    Value,
    /// After `[`.
    FirstItem,
    /// After `{`.
    FirstKey,
    /// After a comma in an object.
    Key,
    /// After a value or key.
    After,
    Text,
    Escape,
    /// Inside a `\u` escape, with the number of digits still missing.
    Hex(u8),
    Minus,
    Zero,
    Digits,
    Point,
    Fraction,
    Exponent,
    ExponentSign,
    ExponentDigits,
    /// Inside a literal, with the bytes still missing.
    Literal(&'static [u8]),
}

/// The part of a container that is being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Container {
    Key,
    Value,
    Array,
}

/// The effect of scanning one byte.
enum Step {
    /// The byte is part of the value, or whitespace.
    More,
    /// The byte is the last one of the value.
    Last,
    /// The value ended before this byte.
    Past,
}

impl Splitter {
    /// Creates a splitter for values of at most `limit` bytes.
    pub const fn new(limit: usize) -> Self {
        Self {
            state: State::Value,
            stack: Vec::new(),
            value: Vec::new(),
            limit,
        }
    }

    /// Returns the number of buffered bytes of the incomplete value.
    pub const fn buffered_bytes(&self) -> usize {
        self.value.len()
    }

    /// Consumes `input` until a value is complete, and advances `input` past the consumed bytes.
    /// The splitter must not be used after an error.
    pub fn next(&mut self, input: &mut &[u8]) -> Result<Option<Vec<u8>>, SplitError> {
        let all = *input;
        // The offset in `input` at which the value starts.
        let mut start = 0;
        let mut scanned = 0;
        loop {
            if self.state == State::Text {
                scanned += plain_length(&all[scanned..]);
            }
            let Some(&byte) = all.get(scanned) else {
                break;
            };
            scanned += 1;
            if self.is_between_values() && is_whitespace(byte) {
                start = scanned;
                continue;
            }
            let end = match self.step(byte) {
                Some(Step::More) => continue,
                Some(Step::Last) => scanned,
                Some(Step::Past) => scanned - 1,
                None if self.stack.len() > MAX_DEPTH => return Err(SplitError::TooDeep),
                None => return Err(self.syntax_error(&all[start..])),
            };
            *input = &all[end..];
            return self.take(&all[start..end]).map(Some);
        }
        *input = &[];
        self.buffer(&all[start..])?;
        Ok(None)
    }

    /// Signals the end of the stream. Returns the last value if it ends there.
    pub fn end(&mut self) -> Result<Option<Vec<u8>>, SplitError> {
        if self.is_between_values() {
            return Ok(None);
        }
        match self.step(b' ') {
            Some(Step::Past) => self.take(&[]).map(Some),
            _ => Err(self.syntax_error(&[])),
        }
    }

    /// Returns whether no byte of the next value has been read.
    fn is_between_values(&self) -> bool {
        self.state == State::Value && self.stack.is_empty() && self.value.is_empty()
    }

    fn buffer(&mut self, bytes: &[u8]) -> Result<(), SplitError> {
        if self.value.len() + bytes.len() > self.limit {
            return Err(SplitError::TooLong(self.limit));
        }
        self.value.extend_from_slice(bytes);
        Ok(())
    }

    fn take(&mut self, rest: &[u8]) -> Result<Vec<u8>, SplitError> {
        self.buffer(rest)?;
        self.state = State::Value;
        Ok(std::mem::take(&mut self.value))
    }

    /// Describes the first error in the buffered bytes followed by `rest`.
    fn syntax_error(&mut self, rest: &[u8]) -> SplitError {
        self.value.extend_from_slice(rest);
        let error = serde_json::from_slice::<IgnoredAny>(&self.value).err();
        SplitError::Syntax(error.map_or_default(|error| error.to_string()))
    }

    /// Scans one byte. Returns `None` if it is invalid at its position.
    fn step(&mut self, byte: u8) -> Option<Step> {
        self.state = match (self.state, byte) {
            (State::Value | State::FirstItem | State::FirstKey | State::Key, b)
                if is_whitespace(b) =>
            {
                return Some(Step::More);
            }
            (State::FirstItem, b']') | (State::FirstKey, b'}') => return Some(self.close()),
            (State::Value | State::FirstItem, _) => self.begin(byte)?,
            (State::After, _) => return self.after(byte),
            (State::Text, b'"') => State::After,
            (State::Text, b'\\') => State::Escape,
            (State::FirstKey | State::Key, b'"')
            | (State::Text, 0x20..)
            | (State::Escape, b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"') => {
                State::Text
            }
            (State::Escape, b'u') => State::Hex(4),
            (State::Hex(1), b) if b.is_ascii_hexdigit() => State::Text,
            (State::Hex(missing), b) if b.is_ascii_hexdigit() => State::Hex(missing - 1),
            (State::Literal([last]), b) if b == *last => State::After,
            (State::Literal([next, rest @ ..]), b) if b == *next => State::Literal(rest),
            (State::Minus, b'0') => State::Zero,
            (State::Minus, b'1'..=b'9') | (State::Digits, b'0'..=b'9') => State::Digits,
            (State::Zero | State::Digits, b'.') => State::Point,
            (State::Point | State::Fraction, b'0'..=b'9') => State::Fraction,
            (State::Zero | State::Digits | State::Fraction, b'e' | b'E') => State::Exponent,
            (State::Exponent, b'+' | b'-') => State::ExponentSign,
            (State::Exponent | State::ExponentSign | State::ExponentDigits, b'0'..=b'9') => {
                State::ExponentDigits
            }
            // The number ended before this byte.
            (State::Zero | State::Digits | State::Fraction | State::ExponentDigits, _) => {
                return self.after(byte);
            }
            _ => return None,
        };
        Some(Step::More)
    }

    /// Handles the first byte of a value.
    fn begin(&mut self, byte: u8) -> Option<State> {
        Some(match byte {
            b'{' => self.open(Container::Key, State::FirstKey)?,
            b'[' => self.open(Container::Array, State::FirstItem)?,
            b'"' => State::Text,
            b'-' => State::Minus,
            b'0' => State::Zero,
            b'1'..=b'9' => State::Digits,
            b't' => State::Literal(b"rue"),
            b'f' => State::Literal(b"alse"),
            b'n' => State::Literal(b"ull"),
            _ => return None,
        })
    }

    fn open(&mut self, container: Container, state: State) -> Option<State> {
        self.stack.push(container);
        (self.stack.len() <= MAX_DEPTH).then_some(state)
    }

    fn close(&mut self) -> Step {
        self.stack.pop();
        self.state = State::After;
        if self.stack.is_empty() {
            Step::Last
        } else {
            Step::More
        }
    }

    /// Handles a byte that follows a value or key.
    fn after(&mut self, byte: u8) -> Option<Step> {
        let Some(container) = self.stack.last_mut() else {
            return Some(Step::Past);
        };
        self.state = State::After;
        if is_whitespace(byte) {
            return Some(Step::More);
        }
        self.state = match (*container, byte) {
            (Container::Key, b':') => {
                *container = Container::Value;
                State::Value
            }
            (Container::Value, b',') => {
                *container = Container::Key;
                State::Key
            }
            (Container::Array, b',') => State::Value,
            (Container::Value, b'}') | (Container::Array, b']') => return Some(self.close()),
            _ => return None,
        };
        Some(Step::More)
    }
}

const fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns all values in `text`, and the final error if there is one.
    fn split(text: &[u8], chunk: usize) -> (Vec<String>, Option<String>) {
        let mut splitter = Splitter::new(1 << 20);
        let mut values = Vec::new();
        for mut chunk in text.chunks(chunk.max(1)) {
            loop {
                match splitter.next(&mut chunk) {
                    Ok(Some(value)) => values.push(String::from_utf8_lossy(&value).into_owned()),
                    Ok(None) => break,
                    Err(error) => return (values, Some(error.to_string())),
                }
            }
        }
        match splitter.end() {
            Ok(last) => {
                values.extend(last.map(|value| String::from_utf8_lossy(&value).into_owned()));
                (values, None)
            }
            Err(error) => (values, Some(error.to_string())),
        }
    }

    #[test]
    fn splits_values_at_any_chunk_size() {
        let text = b" {\"a\":[1,{}]}{} \n[]7 \"x\"true nul";
        for chunk in 1..text.len() {
            let (values, error) = split(text, chunk);
            assert_eq!(
                values,
                ["{\"a\":[1,{}]}", "{}", "[]", "7", "\"x\"", "true"],
                "{chunk}"
            );
            assert!(error.unwrap().starts_with("invalid JSON: EOF"));
        }
        assert_eq!(split(b" \n", 1), (vec![], None));
        assert_eq!(split(b"-1.5e+3", 2), (vec!["-1.5e+3".to_owned()], None));
    }

    /// etcd 3.7.3 rejects each of these too.
    #[test]
    fn rejects_malformed_values_with_the_error_of_serde_json() {
        let cases: [&[u8]; 22] = [
            b"{",
            b"-",
            b"\"ab\\u12",
            b"}",
            b"{\"key\":}",
            b"{\"k\":1,}",
            b"{\"k\":01}",
            b"{\"k\":5.}",
            b"{\"k\":1e}",
            b"{\"k\":tru}",
            b"{\"k\":\"\\uZ\"}",
            b"{\"k\":\"\\x\"}",
            b"{\"k\":\"a\nb\"}",
            b"{\"k\":\"\x01\"}",
            b"{'k':1}",
            b"{\"k\":1 \"l\":1}",
            b"{\"k\" \"l\"}",
            b"[1 2]",
            b"-x",
            b"nulx",
            b"\xef\xbb\xbf{}",
            b"[}",
        ];
        for text in cases {
            let shown = text.escape_ascii();
            let cause = serde_json::from_slice::<IgnoredAny>(text).unwrap_err();
            let expected = (vec![], Some(format!("invalid JSON: {cause}")));
            assert_eq!(split(text, text.len()), expected, "{shown}");
            assert!(split(text, 3).1.is_some(), "{shown}");
        }
        let deep = [b'['; 10_001];
        let expected = "invalid JSON: nested deeper than 10000 levels";
        assert_eq!(split(&deep, 4096).1.as_deref(), Some(expected));
    }

    #[test]
    fn rejects_long_values_excluding_leading_whitespace() {
        let mut splitter = Splitter::new(8);
        let blanks = [b' '; 100];
        assert_eq!(splitter.next(&mut &blanks[..]), Ok(None));
        assert_eq!(
            splitter.next(&mut &b"{      }"[..]).unwrap().unwrap().len(),
            8
        );
        assert_eq!(
            splitter.next(&mut &b"{       }"[..]),
            Err(SplitError::TooLong(8))
        );
    }

    proptest! {
        #[test]
        fn valid_json_is_one_value(text in r#"[\[\]{}":,0-9eE.+\-a-u\\ ]{0,20}"#, chunk in 1..20usize) {
            let (values, error) = split(text.as_bytes(), chunk);
            if serde_json::from_str::<IgnoredAny>(&text).is_ok() {
                prop_assert_eq!(values, [text.trim_matches(' ')]);
                prop_assert_eq!(error, None);
            }
        }

        #[test]
        fn every_split_value_is_valid_json(text in r#"[\[\]{}":,0-9e.\- ]{0,20}"#, chunk in 1..20usize) {
            for value in split(text.as_bytes(), chunk).0 {
                prop_assert!(serde_json::from_str::<IgnoredAny>(&value).is_ok());
            }
        }
    }
}
