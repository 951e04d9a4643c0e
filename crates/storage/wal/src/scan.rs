//! Record-by-record WAL reader, for inspection tools.

use std::path::Path;

use api::raftpb::{Entry, HardState};
use disk::Fs;
use prost::Message;

use crate::frame::{StateTag, kind};
use crate::reader::Decoder;
use crate::replay::{all_segments, open_segments};
use crate::{Error, WalSnapshot};

/// One record of a log.
#[derive(Clone, Debug, PartialEq)]
pub enum LogRecord {
    /// The rolling checksum at the start of a segment.
    Checksum(u32),
    /// An encoded `etcdserverpb.Metadata`.
    Metadata(Vec<u8>),
    /// An entry. It replaces earlier entries at its index and above.
    Entry(Entry),
    /// A hard state. The last one wins.
    State(HardState),
    /// A record that a snapshot exists.
    Snapshot(WalSnapshot),
}

/// Reads records in the order in which they were written, without locking or changing anything.
/// Holds only one record in memory at a time.
#[derive(Debug)]
pub struct Scan {
    decoder: Decoder,
    tag: Option<u32>,
}

impl Scan {
    /// Scans all segments, starting with the oldest.
    pub fn all(fs: &dyn Fs, dir: &Path) -> Result<Self, Error> {
        let decoder = Decoder::new(all_segments(fs, dir)?)?;
        Ok(Self { decoder, tag: None })
    }

    /// Scans from the segment that contains `index`. The sequence numbers must be consecutive.
    pub fn from_index(fs: &dyn Fs, dir: &Path, index: u64) -> Result<Self, Error> {
        let opened = open_segments(fs, dir, index, false)?;
        let decoder = Decoder::new(opened.into_iter().map(|o| o.source).collect())?;
        Ok(Self { decoder, tag: None })
    }

    /// Returns the tag of the last hard state so far; see [`crate::Wal::set_tag`].
    pub fn tag(&self) -> Option<u32> {
        self.tag
    }

    /// Returns the next record, or `None` at the end. If the log ends inside a record, fails with
    /// an error for which [`Error::is_unexpected_eof`] is true.
    #[allow(clippy::should_implement_trait)] // Not an `Iterator`, because reading cannot continue after an error.
    pub fn next(&mut self) -> Result<Option<LogRecord>, Error> {
        let Some(record) = self.decoder.next()? else {
            return Ok(None);
        };
        let decoded = match record.kind {
            kind::CRC => Ok(LogRecord::Checksum(record.crc)),
            kind::METADATA => Ok(LogRecord::Metadata(record.data.to_vec())),
            kind::ENTRY => Entry::decode(record.data)
                .map(LogRecord::Entry)
                .map_err(|_| "entry"),
            kind::STATE => {
                self.tag = StateTag::of(record.data);
                let state = HardState::decode(record.data);
                state.map(LogRecord::State).map_err(|_| "hard state")
            }
            kind::SNAPSHOT => WalSnapshot::decode(record.data)
                .map(LogRecord::Snapshot)
                .map_err(|_| "snapshot"),
            other => return Err(Error::UnexpectedType(other)),
        };
        match decoded {
            Ok(record) => Ok(Some(record)),
            Err(what) => Err(self.decoder.malformed_last(what)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use disk::{OpenOptions, RealFs};

    use super::*;
    use crate::frame::{put_crc, put_data};
    use crate::{Options, Wal};

    /// The checksum shows that the record was written completely, so it is not a torn write.
    #[test]
    fn undecodable_record_with_a_valid_checksum_fails_every_reader_and_is_kept() {
        for (kind, name) in [
            (kind::ENTRY, "entry"),
            (kind::STATE, "hard state"),
            (kind::SNAPSHOT, "snapshot"),
        ] {
            let home = tempfile::tempdir().unwrap();
            let mut bytes = Vec::new();
            let dir = home.path();
            let start = &WalSnapshot::default();
            put_crc(&mut bytes, 0);
            let crc = put_data(&mut bytes, kind::SNAPSHOT, 0, &start.encode_to_vec());
            let offset = bytes.len() as u64;
            put_data(&mut bytes, kind, crc, &[0xff]);
            let file = RealFs.open(&dir.join("0-0.wal"), OpenOptions::create());
            let file = file.unwrap();
            file.write_all_at(&bytes, 0).unwrap();

            let mut errors = vec![
                crate::read_only(&RealFs, dir, start).unwrap_err(),
                crate::snapshots_after(&RealFs, dir, 0).unwrap_err(),
                Wal::open(Arc::new(RealFs), dir, start, Options::default()).unwrap_err(),
            ];
            if kind != kind::ENTRY {
                errors.push(crate::valid_snapshots(&RealFs, dir).unwrap_err());
            }
            for error in errors {
                let is_named = matches!(error, Error::Malformed { what, position, .. }
                    if (what, position) == (name, offset));
                assert!(is_named, "{name} at {offset}: {error}");
            }
            assert_eq!(file.len().unwrap(), bytes.len() as u64);
        }
    }
}
