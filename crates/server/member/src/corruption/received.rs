//! Lists of corrupt records that arrive with a snapshot.
//!
//! A list is stored before its database, as `member/corrupt-records-INDEX`, where INDEX is the
//! database's consistent index. It moves to `member/corrupt-records` only after that database is
//! installed, so the database is never without its list, wherever the member crashes.

use std::io;

use bootstrap::{DataDir, Marker};
use disk::Fs;
use mvcc::CorruptList;

use super::markers::{decode, encode};

/// The received lists of a data directory.
#[derive(Clone, Copy)]
pub(crate) struct ReceivedLists<'a> {
    pub dirs: &'a DataDir,
    pub fs: &'a dyn Fs,
}

impl ReceivedLists<'_> {
    /// Returns the list for the database at `index`, which is empty if none has arrived.
    pub fn read(&self, index: u64) -> io::Result<CorruptList> {
        let marker = Marker::ReceivedRecords(index);
        let Some(content) = self.dirs.read_marker(self.fs, marker)? else {
            return Ok(CorruptList::default());
        };
        decode(&content, index).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Stores the list for the database at `index` durably. Calls must not overlap.
    pub fn store(&self, index: u64, mut list: CorruptList) -> io::Result<()> {
        // Another leader's database at the same index may be about to be installed.
        merge(&mut list, self.read(index).unwrap_or_default());
        let (marker, content) = (Marker::ReceivedRecords(index), encode(&list, index));
        self.dirs.write_marker(self.fs, marker, &content)
    }

    /// Makes `list` the marker of the installed database at `index`, unless it is empty, and removes
    /// the lists that are then obsolete.
    pub fn settle(&self, index: u64, list: &CorruptList) -> io::Result<()> {
        if !list.records.is_empty() {
            let content = encode(list, index);
            self.dirs
                .write_marker(self.fs, Marker::CorruptRecords, &content)?;
        }
        for marker in self.dirs.markers(self.fs)? {
            if matches!(marker, Marker::ReceivedRecords(stored) if stored <= index) {
                self.dirs.remove_marker(self.fs, marker)?;
            }
        }
        Ok(())
    }
}

/// Adds the records of `other` that `list` does not have. Listing an intact record does no harm: a
/// store drops it when it finds that the checksum matches.
pub(super) fn merge(list: &mut CorruptList, other: CorruptList) {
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
    use mvcc::CorruptRecord;

    use super::*;
    use crate::corruption::markers::Markers;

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
        let (dirs, fs) = (&DataDir::new(dir.path(), None), &RealFs);
        dirs.prepare(fs).unwrap();
        let lists = ReceivedLists { dirs, fs };
        for (index, position) in [(7, "b"), (7, "a"), (20, "c")] {
            lists.store(index, list(&[position])).unwrap();
        }
        assert_eq!(Markers::read(dirs, fs, 5).unwrap().corrupt, None);
        for index in [7, 9] {
            assert_eq!(
                Markers::read(dirs, fs, index).unwrap().corrupt,
                Some(list(&["a", "b"]))
            );
        }
        assert_eq!(dirs.local_state(fs).received_corrupt, [20]);
        assert_eq!(lists.read(20).unwrap(), list(&["c"]));
    }

    #[test]
    fn a_start_fails_until_the_received_list_is_the_marker() {
        let dir = tempfile::tempdir().unwrap();
        let (dirs, fs) = (&DataDir::new(dir.path(), None), &RealFs);
        dirs.prepare(fs).unwrap();
        ReceivedLists { dirs, fs }.store(7, list(&["a"])).unwrap();
        let obstacle = dirs.marker(Marker::CorruptRecords).with_extension("tmp");
        std::fs::create_dir(&obstacle).unwrap();
        assert!(Markers::read(dirs, fs, 7).is_err());
        std::fs::remove_dir(&obstacle).unwrap();
        let markers = Markers::read(dirs, fs, 7).unwrap();
        assert_eq!(markers.corrupt, Some(list(&["a"])));
    }
}
