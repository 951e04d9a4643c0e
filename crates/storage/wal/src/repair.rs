//! Repair of a torn WAL tail.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use disk::{File, Fs, LockKind, OpenOptions};

use crate::Error;
use crate::error::WithPath;
use crate::frame::{
    LENGTH_WORD_BYTES, Record, declared_length, kind, length_word, parse_length_word,
};
use crate::names::list_segments;
use crate::reader::{Decoder, Source, is_torn};

/// Size of one read and write when copying a segment.
const COPY_CHUNK_BYTES: usize = 64 << 10;
/// The copy of the intact records may take this fraction of the free disk space.
const FREE_SPACE_DIVISOR: u64 = 4;

/// Truncates the last segment after its last complete record, if it ends inside a record. A copy of
/// the original is kept as `<name>.broken`, as far as the disk has room. Does nothing if the
/// segment ends cleanly.
///
/// Any other corruption, such as a wrong checksum or length that a torn write cannot explain, is an
/// error. It may affect acknowledged entries, so the operator must decide what to do.
pub fn repair(fs: &dyn Fs, dir: &Path) -> Result<(), Error> {
    let mut segments = list_segments(fs, dir)?;
    let (_, name) = segments.pop().ok_or(Error::FileNotFound)?;
    let path = dir.join(name);
    let file = fs.open(&path, OpenOptions::write()).at(&path)?;
    match file.try_lock(LockKind::OpenFileWrite) {
        Err(e) if e.kind() == ErrorKind::WouldBlock => return Err(Error::Locked),
        other => other.at(&path)?,
    }
    tracing::info!(path = %path.display(), "repairing");
    let mut decoder = Decoder::new(vec![Source {
        file: file.clone(),
        path: path.clone(),
    }])?;
    let torn = loop {
        match decoder.next() {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(()),
            Err(e) if e.is_unexpected_eof() => break e,
            Err(e) => {
                tracing::warn!(path = %path.display(), error = %e, "failed to repair");
                return Err(e);
            }
        }
    };
    let position = decoder.valid_offset();
    if spans_later_records(file.as_ref(), position).at(&path)? {
        let file = path.file_name().unwrap_or_default();
        return Err(Error::Malformed {
            what: "length of a record",
            file: file.to_string_lossy().into_owned(),
            position,
        });
    }
    save_broken_copy(fs, file.as_ref(), &path, position)?;
    file.set_len(decoder.valid_offset()).at(&path)?;
    file.sync_all().at(&path)?;
    tracing::info!(path = %path.display(), error = %torn, "repaired");
    Ok(())
}

/// Maximum number of bytes of a frame that are searched for records.
const MAX_SEARCH_BYTES: u64 = 128 << 20;
/// Maximum size of the fields before the data of a record, rounded up to the alignment of frames.
const MAX_HEADER_BYTES: usize = 16;

/// Returns whether the claimed length of the frame at `position` spans further records. In that
/// case the length word is corrupt rather than torn, and truncating the log there would discard
/// acknowledged entries.
fn spans_later_records(file: &dyn File, position: u64) -> io::Result<bool> {
    let start = position + LENGTH_WORD_BYTES as u64;
    let size = file.len()?;
    if start >= size {
        return Ok(false);
    }
    let mut word = [0; LENGTH_WORD_BYTES];
    file.read_exact_at(&mut word, position)?;
    let (length, _) = parse_length_word(u64::from_le_bytes(word));
    let mut claimed = vec![0; length.min(size - start).min(MAX_SEARCH_BYTES) as usize];
    file.read_exact_at(&mut claimed, start)?;
    // A value can contain frames too. They prove nothing if the record confirms the length word, or
    // if the tear begins right after that word.
    let header = &claimed[..claimed.len().min(MAX_HEADER_BYTES)];
    if declared_length(header) == Some(length) || is_torn(header, start) {
        return Ok(false);
    }
    let frames = (8..claimed.len()).step_by(8);
    Ok(frames
        .filter_map(|at| frame_at(&claimed[at..]).map(|(record, len)| (record, at + len)))
        // The rolling checksum proves that one record follows another.
        .any(|(record, end)| {
            let next = claimed.get(end..).and_then(frame_at);
            next.is_some_and(|(next, _)| {
                next.kind != kind::CRC
                    && !next.data.is_empty()
                    && crc32c::crc32c_append(record.crc, next.data) == next.crc
            })
        }))
}

/// Parses the frame at the start of `bytes` and returns its record and the frame length.
fn frame_at(bytes: &[u8]) -> Option<(Record<'_>, usize)> {
    let (word, rest) = bytes.split_first_chunk::<LENGTH_WORD_BYTES>()?;
    let word = u64::from_le_bytes(*word);
    let length = usize::try_from(parse_length_word(word).0).ok()?;
    let (expected, padding) = length_word(length);
    if word == 0 || word != expected {
        return None;
    }
    let record = Record::parse(rest.get(..length)?)?;
    (kind::METADATA..=kind::SNAPSHOT)
        .contains(&record.kind)
        .then_some((record, LENGTH_WORD_BYTES + length + padding))
}

/// Copies the segment to `<name>.broken` for later inspection. No start reads the copy, so on a
/// tight disk it has only the bytes from `torn_at` on, and on a full one it is omitted.
fn save_broken_copy(fs: &dyn Fs, file: &dyn File, path: &Path, torn_at: u64) -> Result<(), Error> {
    let mut name = path.as_os_str().to_owned();
    name.push(".broken");
    let copy_path = PathBuf::from(name);
    let free = fs.free_space(&disk::parent(path)).unwrap_or(u64::MAX);
    let start = if torn_at <= free / FREE_SPACE_DIVISOR {
        0
    } else {
        torn_at
    };
    match copy_sparsely(fs, file, start, &copy_path) {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded
            ) =>
        {
            tracing::warn!(path = %path.display(), %error, "no room for a copy of the torn WAL segment");
            let _ = fs.remove_file(&copy_path);
            Ok(())
        }
        copied => copied.at(&copy_path),
    }
}

/// Copies the bytes from `offset` on to the same offsets of a new file. Chunks of zeros become holes.
fn copy_sparsely(fs: &dyn Fs, file: &dyn File, mut offset: u64, to: &Path) -> io::Result<()> {
    let options = OpenOptions {
        truncate: true,
        ..OpenOptions::create()
    };
    let copy = fs.open(to, options)?;
    let mut chunk = vec![0; COPY_CHUNK_BYTES];
    let zeros = vec![0; COPY_CHUNK_BYTES];
    loop {
        let n = file.read_at(&mut chunk, offset)?;
        if n == 0 {
            break;
        }
        if chunk[..n] != zeros[..n] {
            copy.write_all_at(&chunk[..n], offset)?;
        }
        offset += n as u64;
    }
    copy.set_len(offset)?;
    copy.sync_all()
}
