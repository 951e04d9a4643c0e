//! Record decoder for a sequence of segments. All input is treated as untrusted.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::File;

use crate::Error;
use crate::error::WithPath;
use crate::frame::{LENGTH_WORD_BYTES, Record, kind, parse_length_word};
use crate::locations::Location;

/// Minimum size of one read from a segment.
const READ_CHUNK_BYTES: usize = 256 * 1024;
/// Maximum record size. A gRPC request has at most 2 GiB regardless of `--max-request-bytes`, and
/// the extra MiB covers its envelope. A longer record is rejected before any memory is allocated
/// for it.
const MAX_RECORD_BYTES: u64 = (2 << 30) + (1 << 20);
/// Disks write whole sectors, so a torn write shows up as a sector of zeros.
const SECTOR_BYTES: usize = 512;

/// A segment to read from.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub file: Arc<dyn File>,
    pub path: PathBuf,
}

impl Source {
    fn name(&self) -> String {
        file_name(&self.path)
    }
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .map_or_else(String::new, |n| n.to_string_lossy().into_owned())
}

/// Read buffer over one file.
#[derive(Debug)]
struct Window {
    source: Source,
    size: u64,
    /// Bytes read from the file. Those before `start` have been consumed.
    buf: Vec<u8>,
    start: usize,
    /// File offset of the first byte after `buf`.
    next: u64,
}

impl Window {
    fn new(source: Source) -> Result<Self, Error> {
        let size = source.file.len().at(&source.path)?;
        Ok(Self {
            source,
            size,
            buf: Vec::new(),
            start: 0,
            next: 0,
        })
    }

    /// Buffers `n` bytes if the file has that many. Memory use grows with the bytes actually read,
    /// not with `n`.
    fn fill(&mut self, n: usize) -> Result<(), Error> {
        while self.buf.len() - self.start < n {
            if self.start > 0 {
                self.buf.drain(..self.start);
                self.start = 0;
            }
            let missing = n - self.buf.len();
            let old = self.buf.len();
            self.buf.resize(
                old + missing.clamp(READ_CHUNK_BYTES, 4 * READ_CHUNK_BYTES),
                0,
            );
            let got = match self.source.file.read_at(&mut self.buf[old..], self.next) {
                Ok(got) => got,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {
                    self.buf.truncate(old);
                    continue;
                }
                Err(source) => {
                    return Err(Error::Io {
                        path: self.source.path.clone(),
                        source,
                    });
                }
            };
            self.buf.truncate(old + got);
            self.next += got as u64;
            if got == 0 {
                return Ok(());
            }
        }
        Ok(())
    }

    fn available(&self) -> &[u8] {
        &self.buf[self.start..]
    }
}

/// Reads the records of a sequence of segments and verifies the rolling checksum.
#[derive(Debug)]
pub(crate) struct Decoder {
    window: Window,
    rest: VecDeque<Source>,
    crc: u32,
    /// Offset up to which the current segment is valid.
    valid: u64,
    /// Length of the frame that was returned last. The next call consumes it.
    used: usize,
}

impl Decoder {
    /// Creates a decoder positioned at the start of the first source. Fails if there is none.
    pub fn new(sources: Vec<Source>) -> Result<Self, Error> {
        let mut rest: VecDeque<Source> = sources.into();
        let first = rest.pop_front().ok_or(Error::FileNotFound)?;
        Ok(Self {
            window: Window::new(first)?,
            rest,
            crc: 0,
            valid: 0,
            used: 0,
        })
    }

    /// Creates a decoder for the rest of one segment. `crc` is the rolling checksum at `offset`.
    pub fn at(source: Source, offset: u64, crc: u32) -> Result<Self, Error> {
        let mut decoder = Self::new(vec![source])?;
        decoder.window.next = offset;
        decoder.valid = offset;
        decoder.crc = crc;
        Ok(decoder)
    }

    /// Returns the location of the record that was returned last, given the checksum before it.
    pub fn last_location(&self, crc: u32) -> Location<'_> {
        Location {
            file: &self.window.source.file,
            path: &self.window.source.path,
            offset: self.valid - self.used as u64,
            crc,
        }
    }

    /// Returns the rolling checksum after the last record.
    pub fn crc(&self) -> u32 {
        self.crc
    }

    /// Returns the offset up to which the current segment is valid. At the end of the log, that is
    /// the last segment.
    pub fn valid_offset(&self) -> u64 {
        self.valid
    }

    /// Returns the next verified record, or `None` at the clean end of the last segment. A checksum
    /// record has already been applied, and is returned only for information.
    pub fn next(&mut self) -> Result<Option<Record<'_>>, Error> {
        self.window.start += std::mem::take(&mut self.used);
        let (length, padding) = loop {
            match self.length_word()? {
                Some(found) => break found,
                None => match self.rest.pop_front() {
                    Some(source) => {
                        self.window = Window::new(source)?;
                        self.valid = 0;
                    }
                    None => return Ok(None),
                },
            }
        };
        self.window.fill(LENGTH_WORD_BYTES + length + padding)?;
        if self.window.available().len() < LENGTH_WORD_BYTES + length + padding {
            return Err(self.unexpected_eof());
        }
        self.check(length, padding)?;
        let frame = LENGTH_WORD_BYTES + length + padding;
        self.used = frame;
        self.valid += frame as u64;
        // Parse again, because the checks above need to borrow `self`. This costs only a few
        // instructions.
        let record =
            Record::parse(&self.window.available()[LENGTH_WORD_BYTES..LENGTH_WORD_BYTES + length]);
        Ok(record)
    }

    /// Returns the length and padding of the next frame, or `None` at the end of the segment:
    /// either the end of the file or the zeros of preallocated space.
    fn length_word(&mut self) -> Result<Option<(usize, usize)>, Error> {
        self.window.fill(LENGTH_WORD_BYTES)?;
        let Some(word) = self.window.available().first_chunk::<LENGTH_WORD_BYTES>() else {
            let at_end = self.window.available().is_empty();
            return if at_end {
                Ok(None)
            } else {
                Err(self.unexpected_eof())
            };
        };
        let word = u64::from_le_bytes(*word);
        if word == 0 {
            return Ok(None);
        }
        let (length, padding) = parse_length_word(word);
        let limit = self
            .window
            .size
            .saturating_sub(self.valid)
            .saturating_sub(padding);
        if length > limit {
            return Err(Error::FrameTooLong {
                file: self.window.source.name(),
                length,
                size: self.window.size,
                position: self.valid,
                padding,
                limit,
            });
        }
        if length > MAX_RECORD_BYTES {
            return Err(self.malformed("record (too long)"));
        }
        Ok(Some((length as usize, padding as usize)))
    }

    /// Parses the frame, verifies its checksum and advances the rolling checksum.
    fn check(&mut self, length: usize, padding: usize) -> Result<(), Error> {
        let data =
            &self.window.available()[LENGTH_WORD_BYTES..LENGTH_WORD_BYTES + length + padding];
        let (expected, computed, malformed) = match Record::parse(&data[..length]) {
            None => (0, 0, true),
            Some(record) if record.kind == kind::CRC => {
                // A decoder that starts in the middle of the log adopts the first checksum.
                if self.crc != 0 && record.crc != self.crc {
                    return Err(self.mismatch(record.crc, self.crc));
                }
                self.crc = record.crc;
                return Ok(());
            }
            Some(record) => {
                let crc = crc32c::crc32c_append(self.crc, record.data);
                if crc == record.crc {
                    self.crc = crc;
                    return Ok(());
                }
                (record.crc, crc, false)
            }
        };
        if self.rest.is_empty() && is_torn(data, self.valid + LENGTH_WORD_BYTES as u64) {
            return Err(self.unexpected_eof());
        }
        Err(if malformed {
            self.malformed("record")
        } else {
            self.mismatch(expected, computed)
        })
    }

    /// Returns an error for the record that was returned last.
    pub fn malformed_last(&self, what: &'static str) -> Error {
        let position = self.valid - self.used as u64;
        Error::Malformed {
            what,
            file: self.window.source.name(),
            position,
        }
    }

    fn malformed(&self, what: &'static str) -> Error {
        Error::Malformed {
            what,
            file: self.window.source.name(),
            position: self.valid,
        }
    }

    fn mismatch(&self, expected: u32, computed: u32) -> Error {
        Error::CrcMismatch {
            expected,
            computed,
            file: self.window.source.name(),
            position: self.valid,
        }
    }

    fn unexpected_eof(&self) -> Error {
        Error::UnexpectedEof {
            file: self.window.source.name(),
            position: self.valid,
        }
    }
}

/// Returns whether an invalid frame looks like a torn write: its part within some sector is all
/// zeros. `offset` is the file offset of `data`.
pub(crate) fn is_torn(data: &[u8], offset: u64) -> bool {
    let first = SECTOR_BYTES - (offset % SECTOR_BYTES as u64) as usize;
    let (head, tail) = data.split_at(first.min(data.len()));
    std::iter::once(head)
        .chain(tail.chunks(SECTOR_BYTES))
        .any(|s| s.iter().all(|b| *b == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sectors_are_aligned_to_file_offsets() {
        let mut data = vec![1u8; 1024];
        data[504..1016].fill(0);
        // The zeros fill a whole sector if the data starts 8 bytes into a sector.
        assert!(is_torn(&data, 8));
        // They do not if it starts elsewhere.
        assert!(!is_torn(&data, 16));
        // In a partial sector at either end, only the frame's own bytes count.
        assert!(is_torn(&[1, 1, 0, 0], 510));
        assert!(is_torn(&[0, 0, 1, 1], 510));
        assert!(!is_torn(&[0, 1, 1, 0], 510));
    }
}
