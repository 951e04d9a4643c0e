//! File names of segments and snapshots, which consist of two 16-digit hexadecimal numbers.

use std::path::Path;

use disk::Fs;

use crate::Error;
use crate::error::WithPath;

/// Name of a segment: its sequence number and the index of the first entry it can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentName {
    pub seq: u64,
    pub index: u64,
}

impl SegmentName {
    pub fn parse(name: &str) -> Option<Self> {
        let (seq, index) = parse_pair(name.strip_suffix(".wal")?)?;
        Some(Self { seq, index })
    }
}

impl std::fmt::Display for SegmentName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}-{:016x}.wal", self.seq, self.index)
    }
}

/// Parses `a-b`, where each number has at most 16 hexadecimal digits. Shorter numbers are accepted
/// because Go's width-limited scan accepts them.
pub(crate) fn parse_pair(stem: &str) -> Option<(u64, u64)> {
    let (a, b) = stem.split_once('-')?;
    Some((parse_hex(a)?, parse_hex(b)?))
}

pub(crate) fn parse_hex(digits: &str) -> Option<u64> {
    if digits.is_empty() || digits.len() > 16 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    u64::from_str_radix(digits, 16).ok()
}

/// Returns the segments in a directory, sorted by name. Unrelated files are logged and skipped.
pub(crate) fn list_segments(fs: &dyn Fs, dir: &Path) -> Result<Vec<(SegmentName, String)>, Error> {
    let mut segments = Vec::new();
    for entry in fs.read_dir(dir).at(dir)? {
        match SegmentName::parse(&entry.name) {
            Some(name) => segments.push((name, entry.name)),
            None if entry.name.strip_suffix(".tmp").is_some() => {} // A preallocated segment.
            None => tracing::warn!(path = %entry.name, "ignored file in WAL directory"),
        }
    }
    if segments.is_empty() {
        return Err(Error::FileNotFound);
    }
    Ok(segments)
}

/// Returns whether the directory contains a segment, which means that the member is initialized. A
/// missing or unreadable directory counts as empty, as in etcd.
pub fn exists(fs: &dyn Fs, dir: &Path) -> bool {
    fs.read_dir(dir).is_ok_and(|entries| {
        entries
            .iter()
            .any(|e| e.name.strip_suffix(".wal").is_some())
    })
}

/// Returns whether the directory contains an unused preallocated segment, which means that the WAL
/// was not closed cleanly.
pub(crate) fn was_interrupted(fs: &dyn Fs, dir: &Path) -> bool {
    // Assume the worst if the directory cannot be read.
    fs.read_dir(dir).map_or(true, |entries| {
        entries.iter().any(|e| is_preallocated(&e.name))
    })
}

/// Returns whether `name` is that of a preallocated segment, created by Stele or by etcd.
pub(crate) fn is_preallocated(name: &str) -> bool {
    name.strip_suffix(".tmp")
        .is_some_and(|stem| !stem.is_empty() && stem.bytes().all(|b| b.is_ascii_digit()))
}

/// Marks a directory with the files of a removed member, at the start of its name or after a dot.
pub const SET_ASIDE_PREFIX: &str = "removed-";

/// Returns whether a directory entry with this name holds data that was set aside.
pub fn is_set_aside(name: &str) -> bool {
    let name = name.rsplit('.').next().unwrap_or_default();
    name.starts_with(SET_ASIDE_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sixteen_hex_digits_each() {
        let name = SegmentName {
            seq: 0x1a,
            index: 0xfeed,
        };
        assert_eq!(name.to_string(), "000000000000001a-000000000000feed.wal");
        assert_eq!(SegmentName::parse(&name.to_string()), Some(name));
    }

    #[test]
    fn rejects_invalid_segment_names() {
        for name in [
            "", ".wal", "1.wal", "0-0", "x-0.wal", "0-.wal", "-.wal", "0-+1.wal",
        ] {
            assert_eq!(SegmentName::parse(name), None, "{name}");
        }
        assert_eq!(
            SegmentName::parse("00000000000000000-0000000000000000.wal"),
            None
        );
        assert_eq!(
            SegmentName::parse("0-1.wal"),
            Some(SegmentName { seq: 0, index: 1 })
        );
    }
}
