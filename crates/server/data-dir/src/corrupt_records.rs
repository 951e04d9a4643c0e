//! The marker files that list corrupt records. Without them a restart would accept those records,
//! because the index computes its checksums from the file.
//!
//! A list that arrives with a snapshot is stored before its database, as `corrupt-records-INDEX`,
//! where INDEX is the database's consistent index. It moves to `corrupt-records` only after that
//! database is installed, so the database is never without its list, wherever the member crashes.

use std::io;

use disk::Fs;
use mvcc::{CorruptList, CorruptRecord, Expected};
use prost::{Message, bytes::Bytes};

use crate::{DataDir, Error, Marker};

/// Content of `member/corrupt-records`. The file ends with the CRC-32C of this message, in big-endian order.
#[derive(Message)]
struct StoredList {
    /// The database had reached this entry when the list was written.
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(int64, tag = "2")]
    compacted: i64,
    #[prost(message, repeated, tag = "3")]
    records: Vec<StoredRecord>,
}

/// The fields of [`CorruptRecord`] and [`Expected`]. A record that should not exist has no checksum.
#[derive(Message)]
struct StoredRecord {
    #[prost(bytes = "bytes", tag = "1")]
    position: Bytes,
    #[prost(fixed32, optional, tag = "2")]
    checksum: Option<u32>,
    #[prost(bytes = "bytes", tag = "3")]
    key: Bytes,
    #[prost(int64, tag = "4")]
    create: i64,
    #[prost(int64, tag = "5")]
    version: i64,
    #[prost(int64, tag = "6")]
    lease: i64,
}

/// Encodes a list for a database that has reached entry `index`. A snapshot message carries the
/// list in the same form.
pub fn encode_corrupt_list(list: &CorruptList, index: u64) -> Vec<u8> {
    let record = |CorruptRecord { position, expected }: &CorruptRecord| StoredRecord {
        position: position.clone(),
        checksum: expected.as_ref().map(|it| it.checksum),
        key: expected.as_ref().map_or(Bytes::new(), |it| it.key.clone()),
        create: expected.as_ref().map_or(0, |it| it.create),
        version: expected.as_ref().map_or(0, |it| it.version),
        lease: expected.as_ref().map_or(0, |it| it.lease),
    };
    let stored = StoredList {
        index,
        compacted: list.compacted,
        records: list.records.iter().map(record).collect(),
    };
    let mut content = stored.encode_to_vec();
    content.extend(crc32c::crc32c(&content).to_be_bytes());
    content
}

/// Returns `None` if the content is corrupt, or was written for a database that was past entry
/// `index`.
pub fn decode_corrupt_list(content: &[u8], index: u64) -> Option<CorruptList> {
    let (message, checksum) = content.split_last_chunk::<4>()?;
    let is_intact = crc32c::crc32c(message) == u32::from_be_bytes(*checksum);
    let stored = StoredList::decode(message).ok();
    let stored = stored.filter(|stored| is_intact && stored.index <= index)?;
    let record = |stored: StoredRecord| CorruptRecord {
        position: stored.position,
        expected: stored.checksum.map(|checksum| Expected {
            key: stored.key,
            checksum,
            create: stored.create,
            version: stored.version,
            lease: stored.lease,
        }),
    };
    Some(CorruptList {
        compacted: stored.compacted,
        records: stored.records.into_iter().map(record).collect(),
    })
}

impl DataDir {
    /// Returns the corrupt records of a database at entry `index` at startup, or `None` if it has no
    /// list. A list that cannot be read is reported and ignored, since etcd would start too.
    ///
    /// Fails if the database has arrived with corrupt records whose list cannot be made the marker.
    /// After the next applied entry, a restart would not recognize that list.
    pub fn recover_corrupt_list(
        &self,
        fs: &dyn Fs,
        index: u64,
    ) -> Result<Option<CorruptList>, Error> {
        let path = self.marker(Marker::CorruptRecords);
        let content = self
            .read(fs, Marker::CorruptRecords)
            .unwrap_or_else(|error| {
                tracing::error!(path = %path.display(), %error, "failed to read a marker file");
                None
            });
        let own = content.map(|content| {
            decode_corrupt_list(&content, index).unwrap_or_else(|| {
                tracing::error!(path = %path.display(), "ignoring a list of corrupt records that is corrupt or belongs to another database");
                CorruptList::default()
            })
        });
        // The member may have stopped while it installed a database with corrupt records.
        let mut received = self.received_list(fs, index);
        if let Some(list) = received.as_mut().ok().filter(|it| !it.records.is_empty()) {
            merge(list, own.unwrap_or_default());
            self.settle_received_lists(fs, index, list)?;
            return received.map(Some);
        }
        if let Err(error) = received.and_then(|it| self.settle_received_lists(fs, index, &it)) {
            tracing::error!(%error, "failed to update a marker file");
        }
        Ok(own)
    }

    /// Replaces the list of the installed database, which has reached entry `index`.
    pub fn write_corrupt_list(
        &self,
        fs: &dyn Fs,
        index: u64,
        list: &CorruptList,
    ) -> Result<(), Error> {
        self.write(
            fs,
            Marker::CorruptRecords,
            &encode_corrupt_list(list, index),
        )
    }

    /// Returns the list for the received database at `index`, which is empty if none has arrived.
    pub fn received_list(&self, fs: &dyn Fs, index: u64) -> Result<CorruptList, Error> {
        let marker = Marker::ReceivedRecords(index);
        let Some(content) = self.read(fs, marker)? else {
            return Ok(CorruptList::default());
        };
        let list = decode_corrupt_list(&content, index).ok_or(io::ErrorKind::InvalidData.into());
        list.map_err(Error::file("read", &self.marker(marker)))
    }

    /// Stores the list for the received database at `index` durably. Calls must not overlap.
    pub fn store_received_list(
        &self,
        fs: &dyn Fs,
        index: u64,
        mut list: CorruptList,
    ) -> Result<(), Error> {
        // Another leader's database at the same index may be about to be installed.
        merge(&mut list, self.received_list(fs, index).unwrap_or_default());
        let content = encode_corrupt_list(&list, index);
        self.write(fs, Marker::ReceivedRecords(index), &content)
    }

    /// Makes `list` that of the installed database at `index`, unless it is empty, and removes the
    /// received lists that are then obsolete.
    pub fn settle_received_lists(
        &self,
        fs: &dyn Fs,
        index: u64,
        list: &CorruptList,
    ) -> Result<(), Error> {
        if !list.records.is_empty() {
            self.write_corrupt_list(fs, index, list)?;
        }
        for marker in self.markers(fs)? {
            if matches!(marker, Marker::ReceivedRecords(stored) if stored <= index) {
                self.remove_marker(fs, marker)?;
            }
        }
        Ok(())
    }
}

/// Adds the records of `other` that `list` does not have. Listing an intact record does no harm: a
/// store drops it when it finds that the checksum matches.
fn merge(list: &mut CorruptList, other: CorruptList) {
    if list.records.is_empty() {
        list.compacted = other.compacted;
    }
    list.records.extend(other.records);
    list.records.sort_by(|a, b| a.position.cmp(&b.position));
    list.records.dedup_by(|a, b| a.position == b.position);
}

#[cfg(test)]
mod tests {
    use disk::RealFs;

    use super::*;

    #[test]
    fn encoding_is_that_of_released_members() {
        let mut list = list(&["a", "b"]);
        list.records[0].expected = Some(Expected {
            key: "k".into(),
            checksum: 1,
            create: 2,
            version: 3,
            lease: 9,
        });
        let content = encode_corrupt_list(&list, 7);
        let message = b"\x08\x07\x10\x03\x1a\x11\x0a\x01a\x15\x01\0\0\0\x1a\x01k\x20\x02\x28\x03\x30\x09\x1a\x03\x0a\x01b";
        let checksum = crc32c::crc32c(message).to_be_bytes();
        assert_eq!(content, [&message[..], &checksum].concat());
    }

    #[test]
    fn decode_rejects_corrupt_list_and_list_ahead_of_database() {
        let expected = Expected {
            key: "key".into(),
            checksum: 0,
            create: 2,
            version: 3,
            lease: 9,
        };
        let record = |position: &'static str, expected| CorruptRecord {
            position: position.into(),
            expected,
        };
        let list = CorruptList {
            compacted: -1,
            records: vec![record("a", Some(expected)), record("b", None)],
        };
        let content = encode_corrupt_list(&list, 7);
        assert_eq!(decode_corrupt_list(&content, 7), Some(list));
        assert_eq!(decode_corrupt_list(&content, 6), None);
        for at in 0..content.len() {
            let mut changed = content.clone();
            changed[at] ^= 1;
            assert_eq!(decode_corrupt_list(&changed, 7), None);
            assert_eq!(decode_corrupt_list(&content[..at.max(1)], 7), None);
        }
    }

    fn list(positions: &[&'static str]) -> CorruptList {
        let record = |position: &&'static str| CorruptRecord {
            position: (*position).into(),
            expected: None,
        };
        CorruptList {
            compacted: 3,
            records: positions.iter().map(record).collect(),
        }
    }

    #[test]
    fn a_restart_adopts_the_list_of_the_installed_database_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = &DataDir::new(dir.path(), None);
        let fs = &RealFs;
        dirs.prepare(fs).unwrap();
        for (index, position) in [(7, "b"), (7, "a"), (20, "c")] {
            dirs.store_received_list(fs, index, list(&[position]))
                .unwrap();
        }
        assert_eq!(dirs.recover_corrupt_list(fs, 5).unwrap(), None);
        for index in [7, 9] {
            assert_eq!(
                dirs.recover_corrupt_list(fs, index).unwrap(),
                Some(list(&["a", "b"]))
            );
        }
        assert_eq!(dirs.local_state(fs).received_corrupt, [20]);
        assert_eq!(dirs.received_list(fs, 20).unwrap(), list(&["c"]));
    }

    #[test]
    fn a_start_fails_until_the_received_list_is_the_marker() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = &DataDir::new(dir.path(), None);
        let fs = &RealFs;
        dirs.prepare(fs).unwrap();
        dirs.store_received_list(fs, 7, list(&["a"])).unwrap();
        let obstacle = dirs.marker(Marker::CorruptRecords).with_extension("tmp");
        std::fs::create_dir(&obstacle).unwrap();
        assert!(dirs.recover_corrupt_list(fs, 7).is_err());
        std::fs::remove_dir(&obstacle).unwrap();
        let recovered = dirs.recover_corrupt_list(fs, 7).unwrap();
        assert_eq!(recovered, Some(list(&["a"])));
    }

    #[test]
    fn a_start_ignores_a_list_that_is_ahead_of_its_database() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = &DataDir::new(dir.path(), None);
        let fs = &RealFs;
        dirs.prepare(fs).unwrap();
        dirs.write_corrupt_list(fs, 7, &list(&["a"])).unwrap();
        let recovered = |index| dirs.recover_corrupt_list(fs, index).unwrap();
        assert_eq!(recovered(6), Some(CorruptList::default()));
        assert_eq!(recovered(7), Some(list(&["a"])));
    }
}
