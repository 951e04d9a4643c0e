//! Line reader for standard input that handles byte order marks.

use std::io::{self, BufRead, Cursor, Read as _};

use encoding_rs::{Encoding, UTF_8};

/// Lines of standard input. A leading byte order mark is skipped, and UTF-16, which some shells
/// write, is converted to UTF-8.
///
/// Other input is not decoded, because keys and values are bytes, and a decoder would replace those
/// that are not UTF-8.
pub struct Lines {
    /// Input that is already in memory; `None` reads standard input, whose buffer all readers share.
    memory: Option<Cursor<Vec<u8>>>,
    started: bool,
    /// A terminal reports the end of the input only once; another read would block.
    at_eof: bool,
}

impl Lines {
    /// Creates the reader. Nothing is read until the first line is requested.
    pub fn new() -> Self {
        Self {
            memory: None,
            started: false,
            at_eof: false,
        }
    }

    #[cfg(test)]
    pub fn from_bytes(input: impl Into<Vec<u8>>) -> Self {
        Self {
            memory: Some(Cursor::new(input.into())),
            ..Self::new()
        }
    }

    /// Returns the next line including its terminator, or an empty vector at EOF.
    pub fn next(&mut self) -> io::Result<Vec<u8>> {
        if !std::mem::replace(&mut self.started, true) {
            self.at_eof = !self.skip_bom()?;
        }
        let mut line = Vec::new();
        if !self.at_eof {
            self.input().read_until(b'\n', &mut line)?;
            self.at_eof = !line.ends_with(b"\n");
        }
        Ok(line)
    }

    fn input(&mut self) -> Box<dyn BufRead + '_> {
        match &mut self.memory {
            Some(memory) => Box::new(memory),
            None => Box::new(io::stdin().lock()),
        }
    }

    /// Consumes the byte order mark, if any. Returns `false` if the input is empty.
    fn skip_bom(&mut self) -> io::Result<bool> {
        let mut input = self.input();
        let start = input.fill_buf()?;
        if start.is_empty() {
            return Ok(false);
        }
        match Encoding::for_bom(start) {
            Some((encoding, length)) if encoding == UTF_8 => input.consume(length),
            Some((encoding, _)) => {
                let mut all = Vec::new();
                input.read_to_end(&mut all)?;
                drop(input);
                let (text, _, is_invalid) = encoding.decode(&all);
                if is_invalid {
                    return Err(io::Error::other("the input is not valid UTF-16"));
                }
                self.memory = Some(Cursor::new(text.into_owned().into()));
            }
            None => {}
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_bom_and_decodes_utf16() {
        let utf16: Vec<u8> = "\u{FEFF}ä\nb\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for text in ["ä\nb\n".into(), "\u{FEFF}ä\nb\n".into(), utf16] {
            let mut lines = Lines::from_bytes(text);
            assert_eq!(lines.next().unwrap(), "ä\n".as_bytes());
            assert_eq!(lines.next().unwrap(), b"b\n");
            assert_eq!(lines.next().unwrap(), b"");
        }
    }

    #[test]
    fn bytes_are_never_replaced() {
        let mut latin = Lines::from_bytes(b"\xe4");
        assert_eq!(latin.next().unwrap(), b"\xe4");
        assert!(Lines::from_bytes(b"\xff\xfea\0\0\xd8").next().is_err());
    }
}
