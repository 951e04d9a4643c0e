//! JSON stream splitter. Its syntax errors match those of Go's `encoding/json`.

/// Maximum nesting depth of objects and arrays.
const MAX_DEPTH: usize = 10_000;

/// An error that prevents reading the next value of a stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SplitError {
    /// A byte that is invalid at its position.
    #[error("invalid character {} {context}", quoted(*.byte))]
    Syntax {
        /// The offending byte.
        byte: u8,
        /// A description of the position, in Go's wording.
        context: String,
    },
    /// The stream ends inside a value.
    #[error("unexpected EOF")]
    UnexpectedEnd,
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
    /// A literal and how many of its bytes were seen.
    Literal(&'static str, u8),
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
        for (at, &byte) in all.iter().enumerate() {
            if self.is_between_values() && is_whitespace(byte) {
                start = at + 1;
                continue;
            }
            let end = match self.step(byte)? {
                Step::More => continue,
                Step::Last => at + 1,
                Step::Past => at,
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
            Ok(Step::Past) => self.take(&[]).map(Some),
            _ => Err(SplitError::UnexpectedEnd),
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

    fn step(&mut self, byte: u8) -> Result<Step, SplitError> {
        self.state = match (self.state, byte) {
            (State::Value | State::FirstItem | State::FirstKey | State::Key, b)
                if is_whitespace(b) =>
            {
                return Ok(Step::More);
            }
            (State::FirstItem, b']') | (State::FirstKey, b'}') => return Ok(self.close()),
            (State::FirstKey | State::Key, b'"') => State::Text,
            (State::FirstKey | State::Key, _) => {
                return Err(syntax_error(
                    byte,
                    "looking for beginning of object key string",
                ));
            }
            (State::Value | State::FirstItem, _) => self.begin(byte)?,
            (State::After, _) => return self.after(byte),
            (State::Text, b'"') => State::After,
            (State::Text, b'\\') => State::Escape,
            (State::Text, 0..0x20) => return Err(syntax_error(byte, "in string literal")),
            (State::Text, _)
            | (State::Escape, b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"') => {
                State::Text
            }
            (State::Escape, b'u') => State::Hex(4),
            (State::Escape, _) => return Err(syntax_error(byte, "in string escape code")),
            (State::Hex(1), b) if b.is_ascii_hexdigit() => State::Text,
            (State::Hex(missing), b) if b.is_ascii_hexdigit() => State::Hex(missing - 1),
            (State::Hex(_), _) => {
                return Err(syntax_error(byte, "in \\u hexadecimal character escape"));
            }
            (State::Literal(word, seen), _) => literal(word, seen, byte)?,
            (number, _) => match in_number(number, byte)? {
                Some(state) => state,
                None => return self.after(byte),
            },
        };
        Ok(Step::More)
    }

    /// Handles the first byte of a value.
    fn begin(&mut self, byte: u8) -> Result<State, SplitError> {
        Ok(match byte {
            b'{' => self.open(byte, Container::Key, State::FirstKey)?,
            b'[' => self.open(byte, Container::Array, State::FirstItem)?,
            b'"' => State::Text,
            b'-' => State::Minus,
            b'0' => State::Zero,
            b'1'..=b'9' => State::Digits,
            b't' => State::Literal("true", 1),
            b'f' => State::Literal("false", 1),
            b'n' => State::Literal("null", 1),
            _ => return Err(syntax_error(byte, "looking for beginning of value")),
        })
    }

    fn open(&mut self, byte: u8, container: Container, state: State) -> Result<State, SplitError> {
        if self.stack.len() == MAX_DEPTH {
            return Err(syntax_error(byte, "exceeded max depth"));
        }
        self.stack.push(container);
        Ok(state)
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
    fn after(&mut self, byte: u8) -> Result<Step, SplitError> {
        let Some(container) = self.stack.last_mut() else {
            return Ok(Step::Past);
        };
        self.state = State::After;
        if is_whitespace(byte) {
            return Ok(Step::More);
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
            (Container::Value, b'}') | (Container::Array, b']') => return Ok(self.close()),
            (Container::Key, _) => return Err(syntax_error(byte, "after object key")),
            (Container::Value, _) => return Err(syntax_error(byte, "after object key:value pair")),
            (Container::Array, _) => return Err(syntax_error(byte, "after array element")),
        };
        Ok(Step::More)
    }
}

fn literal(word: &'static str, seen: u8, byte: u8) -> Result<State, SplitError> {
    let expected = word.as_bytes()[usize::from(seen)];
    if byte != expected {
        let context = format!("in literal {word} (expecting {})", quoted(expected));
        return Err(syntax_error(byte, &context));
    }
    let seen = seen + 1;
    Ok(if usize::from(seen) == word.len() {
        State::After
    } else {
        State::Literal(word, seen)
    })
}

/// Returns the state after the next byte of a number, or `None` if the number ended before it.
fn in_number(state: State, byte: u8) -> Result<Option<State>, SplitError> {
    Ok(Some(match (state, byte) {
        (State::Minus, b'0') => State::Zero,
        (State::Minus, b'1'..=b'9') | (State::Digits, b'0'..=b'9') => State::Digits,
        (State::Minus, _) => return Err(syntax_error(byte, "in numeric literal")),
        (State::Zero | State::Digits, b'.') => State::Point,
        (State::Point | State::Fraction, b'0'..=b'9') => State::Fraction,
        (State::Point, _) => {
            return Err(syntax_error(byte, "after decimal point in numeric literal"));
        }
        (State::Zero | State::Digits | State::Fraction, b'e' | b'E') => State::Exponent,
        (State::Exponent, b'+' | b'-') => State::ExponentSign,
        (State::Exponent | State::ExponentSign | State::ExponentDigits, b'0'..=b'9') => {
            State::ExponentDigits
        }
        (State::Exponent | State::ExponentSign, _) => {
            return Err(syntax_error(byte, "in exponent of numeric literal"));
        }
        _ => return Ok(None),
    }))
}

const fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

fn syntax_error(byte: u8, context: &str) -> SplitError {
    SplitError::Syntax {
        byte,
        context: context.to_owned(),
    }
}

/// Quotes a byte as Go does, treating a non-ASCII byte as Latin-1.
fn quoted(byte: u8) -> String {
    match byte {
        b'\'' => r"'\''".to_owned(),
        b'"' => "'\"'".to_owned(),
        _ => {
            let text = go_compat::quote(char::from(byte).encode_utf8(&mut [0; 2]));
            format!("'{}'", &text[1..text.len() - 1])
        }
    }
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
            assert_eq!(error.as_deref(), Some("unexpected EOF"));
        }
        assert_eq!(split(b" \n", 1), (vec![], None));
        assert_eq!(split(b"-1.5e+3", 2), (vec!["-1.5e+3".to_owned()], None));
    }

    /// The expected messages are those of etcd 3.7.3.
    #[test]
    fn error_messages_match_go() {
        let cases: [(&[u8], &str); 22] = [
            (b"{", "unexpected EOF"),
            (b"-", "unexpected EOF"),
            (b"\"ab\\u12", "unexpected EOF"),
            (b"}", "invalid character '}' looking for beginning of value"),
            (
                b"{\"key\":}",
                "invalid character '}' looking for beginning of value",
            ),
            (
                b"{\"k\":1,}",
                "invalid character '}' looking for beginning of object key string",
            ),
            (
                b"{\"k\":01}",
                "invalid character '1' after object key:value pair",
            ),
            (
                b"{\"k\":5.}",
                "invalid character '}' after decimal point in numeric literal",
            ),
            (
                b"{\"k\":1e}",
                "invalid character '}' in exponent of numeric literal",
            ),
            (
                b"{\"k\":tru}",
                "invalid character '}' in literal true (expecting 'e')",
            ),
            (
                b"{\"k\":\"\\uZ\"}",
                "invalid character 'Z' in \\u hexadecimal character escape",
            ),
            (
                b"{\"k\":\"\\x\"}",
                "invalid character 'x' in string escape code",
            ),
            (
                b"{\"k\":\"a\nb\"}",
                "invalid character '\\n' in string literal",
            ),
            (
                b"{\"k\":\"\x01\"}",
                "invalid character '\\x01' in string literal",
            ),
            (
                b"{'k':1}",
                "invalid character '\\'' looking for beginning of object key string",
            ),
            (
                b"{\"k\":1 \"l\":1}",
                "invalid character '\"' after object key:value pair",
            ),
            (b"{\"k\" \"l\"}", "invalid character '\"' after object key"),
            (b"[1 2]", "invalid character '2' after array element"),
            (b"-x", "invalid character 'x' in numeric literal"),
            (
                b"nulx",
                "invalid character 'x' in literal null (expecting 'l')",
            ),
            (
                b"\xef\xbb\xbf{}",
                "invalid character '\u{ef}' looking for beginning of value",
            ),
            (
                b"[}",
                "invalid character '}' looking for beginning of value",
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(
                split(text, 3).1.as_deref(),
                Some(expected),
                "{}",
                text.escape_ascii()
            );
        }
        let deep = [b'['; 10_001];
        let expected = "invalid character '[' exceeded max depth";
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
            if serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok() {
                prop_assert_eq!(values, [text.trim_matches(' ')]);
                prop_assert_eq!(error, None);
            }
        }

        #[test]
        fn every_split_value_is_valid_json(text in r#"[\[\]{}":,0-9e.\- ]{0,20}"#, chunk in 1..20usize) {
            for value in split(text.as_bytes(), chunk).0 {
                prop_assert!(serde_json::from_str::<serde::de::IgnoredAny>(&value).is_ok());
            }
        }
    }
}
