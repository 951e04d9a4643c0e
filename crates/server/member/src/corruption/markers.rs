//! Persistence of findings. The index recomputes its checksums from the file at start-up and digests start empty, so without
//! these marker files a restart would accept corrupt data.

use std::io;
use std::path::Path;
use std::sync::Arc;

use backend::SnapshotImage;
use bootstrap::{DataDir, Gap, Marker};
use bytes::Bytes;
use disk::Fs;
use mvcc::{CorruptList, CorruptRecord, Expected};
use prost::Message;

use super::Findings;
use super::received::{ReceivedLists, merge};
use crate::Member;

/// The contents of the marker files that describe the database.
#[derive(Debug, Default)]
pub(crate) struct Markers {
    /// The unrepaired records; `None` if there is no such file.
    pub corrupt: Option<CorruptList>,
    /// Why the majority contradicts this member.
    pub diverged: Option<String>,
    /// Whether the log ended before the database at startup, although no volume was lost.
    pub has_short_log: bool,
    /// Whether the member had never published itself from this directory at startup.
    pub is_unpublished: bool,
}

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

impl Markers {
    /// Reads the markers for a database at entry `index`. One that cannot be read is reported and ignored, since etcd would
    /// start too.
    ///
    /// Fails if the database has arrived with corrupt records whose list cannot be made the marker. After the next applied
    /// entry, a restart would not recognize that list, and would accept the records.
    pub fn read(dirs: &DataDir, fs: &dyn Fs, index: u64) -> io::Result<Self> {
        let read = |marker| {
            dirs.read_marker(fs, marker).unwrap_or_else(|error| {
                tracing::error!(path = %dirs.marker(marker).display(), %error, "failed to read a marker file");
                None
            })
        };
        let mut corrupt = read(Marker::CorruptRecords).map(|content| {
            decode(&content, index).unwrap_or_else(|| {
                let path = dirs.marker(Marker::CorruptRecords);
                tracing::error!(path = %path.display(), "ignoring a list of corrupt records that is corrupt or belongs to another database");
                CorruptList::default()
            })
        });
        // The member may have stopped while it installed a database with corrupt records.
        let lists = ReceivedLists { dirs, fs };
        match lists.read(index) {
            Ok(mut list) if !list.records.is_empty() => {
                merge(&mut list, corrupt.take().unwrap_or_default());
                lists.settle(index, &list).map_err(|error| {
                    let path = dirs.marker(Marker::CorruptRecords);
                    let text = format!("failed to update {}: {error}", path.display());
                    io::Error::new(error.kind(), text)
                })?;
                corrupt = Some(list);
            }
            list => {
                if let Err(error) = list.and_then(|empty| lists.settle(index, &empty)) {
                    tracing::error!(%error, "failed to update a marker file");
                }
            }
        }
        let reason = |content: Vec<u8>| String::from_utf8_lossy(&content).trim().to_owned();
        let state = dirs.local_state(fs);
        Ok(Self {
            corrupt,
            diverged: read(Marker::Quarantined).map(reason),
            has_short_log: state.gap == Some(Gap::ShortLog),
            is_unpublished: state.is_unpublished,
        })
    }
}

/// Encodes a list for a database that has reached entry `index`.
pub(super) fn encode(list: &CorruptList, index: u64) -> Vec<u8> {
    let record = |record: &CorruptRecord| {
        let position = record.position.clone();
        match &record.expected {
            None => StoredRecord {
                position,
                ..StoredRecord::default()
            },
            Some(expected) => StoredRecord {
                position,
                checksum: Some(expected.checksum),
                key: expected.key.clone(),
                create: expected.create,
                version: expected.version,
                lease: expected.lease,
            },
        }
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
pub(crate) fn decode(content: &[u8], index: u64) -> Option<CorruptList> {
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

/// Fills in the leases that the keys of these records are attached to.
pub(super) fn add_leases(member: &Member, list: &mut CorruptList) {
    let lessor = member.lessor();
    for record in &mut list.records {
        if let Some(expected) = &mut record.expected {
            expected.lease = lessor.lease_of(&expected.key).unwrap_or(0);
        }
    }
}

/// Writes `list` to `member/corrupt-records`, or removes the file if the list is empty. Blocks.
pub(super) fn save_corrupt_list(member: &Member, markers: &mut Markers, list: &CorruptList) {
    let wanted = Some(list).filter(|list| !list.records.is_empty());
    if markers.corrupt.as_ref() == wanted {
        return;
    }
    let content = wanted.map(|list| {
        let mut list = list.clone();
        add_leases(member, &mut list);
        let index = member
            .backend
            .position()
            .map_or(0, |position| position.index);
        encode(&list, index)
    });
    // Commit the backend first. A restart must neither replay an entry that used a record while
    // it was still intact, nor see leases older than the list. A failed commit stops the
    // member.
    let is_durable = content.is_none() || member.backend.flush().is_ok();
    if is_durable
        && member
            .files
            .save_marker(Marker::CorruptRecords, content.as_deref())
    {
        markers.corrupt = wanted.cloned();
    }
}

/// Updates `member/quarantined` to match the findings. Blocks.
pub(crate) fn save_divergence(member: &Member) {
    let mut markers = member.corruption.markers.lock();
    let diverged = member.corruption.findings().diverged;
    if markers.diverged != diverged
        && member
            .files
            .save_marker(Marker::Quarantined, diverged.as_deref().map(str::as_bytes))
    {
        markers.diverged = diverged;
    }
}

/// Runs `replace`, which installs the leader's `database` with the corrupt records that the leader has listed. Forgets
/// every finding about the old one.
pub(crate) fn replace_database(
    member: &Member,
    database: &Path,
    replace: impl FnOnce(&CorruptList) -> Result<(), apply::Fatal>,
) -> Result<(), apply::Fatal> {
    let failed = |error: &dyn std::fmt::Display| apply::Fatal::Restore(error.to_string());
    let image = SnapshotImage::open(Arc::clone(&member.files.fs), database);
    let position = image.and_then(|image| Ok(image.view()?.position()));
    let index = position.map_err(|e| failed(&e))?.unwrap_or_default().index;
    let (dirs, fs) = (&member.files.dirs, member.files.fs.as_ref());
    let lists = ReceivedLists { dirs, fs };
    let corrupt = lists.read(index).map_err(|e| failed(&e))?;
    let mut markers = member.corruption.markers.lock();
    // The snapshot is already in the WAL, so a restart from this point on installs it too.
    for marker in Marker::OF_DATABASE {
        dirs.remove_marker(fs, marker).map_err(|e| failed(&e))?;
    }
    replace(&corrupt)?;
    // No entry may be applied before this, or a restart would not recognize the list.
    lists.settle(index, &corrupt).map_err(|e| failed(&e))?;
    *markers = Markers::default();
    if !corrupt.records.is_empty() {
        markers.corrupt = Some(corrupt);
        member.corruption.review_requested.notify_one();
    }
    member.metrics.own.corrupt_records.set(0);
    member.corruption.update_findings(|findings| {
        *findings = Findings {
            generation: findings.generation + 1,
            catching_up: findings.catching_up,
            ..Findings::default()
        };
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let content = encode(&list, 7);
        assert_eq!(decode(&content, 7), Some(list));
        assert_eq!(decode(&content, 6), None);
        for at in 0..content.len() {
            let mut changed = content.clone();
            changed[at] ^= 1;
            assert_eq!(decode(&changed, 7), None);
            assert_eq!(decode(&content[..at.max(1)], 7), None);
        }
    }
}
