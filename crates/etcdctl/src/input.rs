//! Standard input as people and their programs write it.

use std::io::{self, BufRead, Cursor, Read as _};

/// Lines of standard input. The mark that editors put before a text is no part of the first one; UTF-16, in which
/// some shells save files, is read as what it says.
pub struct Lines {
    /// Input that is already in memory; `None` reads standard input, whose buffer all readers share.
    memory: Option<Cursor<Vec<u8>>>,
    begun: bool,
    /// A terminal reports the end of the input only once; another read would block.
    ended: bool,
}

impl Lines {
    /// Nothing is read before it is asked for.
    pub fn new() -> Self {
        Self {
            memory: None,
            begun: false,
            ended: false,
        }
    }

    #[cfg(test)]
    pub fn of(input: impl Into<Vec<u8>>) -> Self {
        Self {
            memory: Some(Cursor::new(input.into())),
            ..Self::new()
        }
    }

    /// The next line with its end; empty at the end of the input.
    pub fn next(&mut self) -> io::Result<Vec<u8>> {
        if !std::mem::replace(&mut self.begun, true) {
            self.ended = !self.begin()?;
        }
        let mut line = Vec::new();
        if !self.ended {
            self.input().read_until(b'\n', &mut line)?;
            self.ended = !line.ends_with(b"\n");
        }
        Ok(line)
    }

    fn input(&mut self) -> Box<dyn BufRead + '_> {
        match &mut self.memory {
            Some(memory) => Box::new(memory),
            None => Box::new(io::stdin().lock()),
        }
    }

    /// Passes over the mark; says whether there is any input.
    fn begin(&mut self) -> io::Result<bool> {
        let mut input = self.input();
        match input.fill_buf()? {
            [] => return Ok(false),
            [0xEF, 0xBB, 0xBF, ..] => input.consume(3),
            [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => {
                let mut all = Vec::new();
                input.read_to_end(&mut all)?;
                drop(input);
                self.memory = Some(Cursor::new(gotext::decode_bom(&all).into_owned()));
            }
            _ => {}
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_no_part_of_the_text() {
        let utf16: Vec<u8> = "\u{FEFF}ä\nb\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for text in ["ä\nb\n".into(), "\u{FEFF}ä\nb\n".into(), utf16] {
            let mut lines = Lines::of(text);
            assert_eq!(lines.next().unwrap(), "ä\n".as_bytes());
            assert_eq!(lines.next().unwrap(), b"b\n");
            assert_eq!(lines.next().unwrap(), b"");
        }
        let mut latin = Lines::of(b"\xe4");
        assert_eq!(latin.next().unwrap(), b"\xe4");
    }
}
