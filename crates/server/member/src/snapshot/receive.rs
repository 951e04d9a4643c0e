//! Snapshot receiver: stores a database from the leader and validates it before Raft sees the
//! snapshot. A rejected transfer changes nothing, and the leader sends another one.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use backend::{Bucket, SnapshotImage};
use bootstrap::DataDir;
use bytes::Bytes;
use disk::Fs;
use membership::Membership;
use mvcc::CorruptList;
use peer_transport::BoxError;
use primitives::Mutex;
use wal::snap::{DbReceiver, Snapshotter};

/// Stores incoming databases.
#[derive(Clone)]
pub(crate) struct SnapshotReceiver {
    fs: Arc<dyn Fs>,
    dirs: DataDir,
    snapshotter: Snapshotter,
    /// Transfers can overlap; their writes of markers and lists must not.
    marker: Arc<Mutex<()>>,
}

impl SnapshotReceiver {
    pub fn new(fs: &Arc<dyn Fs>, dirs: &DataDir, snapshotter: &Snapshotter) -> Self {
        Self {
            fs: Arc::clone(fs),
            dirs: dirs.clone(),
            snapshotter: snapshotter.clone(),
            marker: Arc::default(),
        }
    }

    /// Begins to receive the database of the snapshot at `index`.
    pub fn begin(
        &self,
        index: u64,
        settings: membership::Settings,
    ) -> Result<Box<dyn peer_transport::SnapshotFile>, BoxError> {
        Ok(Box::new(Transfer {
            file: self.snapshotter.receive_db(index)?,
            receiver: self.clone(),
            index,
            settings,
            context: Bytes::new(),
        }))
    }
}

struct Transfer {
    file: DbReceiver,
    receiver: SnapshotReceiver,
    index: u64,
    settings: membership::Settings,
    /// The encoded list of the database's corrupt records, or nothing.
    context: Bytes,
}

impl peer_transport::SnapshotFile for Transfer {
    fn set_context(&mut self, context: Bytes) {
        self.context = context;
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), BoxError> {
        Ok(self.file.write(bytes)?)
    }

    fn finish(self: Box<Self>) -> Result<u64, BoxError> {
        let SnapshotReceiver {
            fs, dirs, marker, ..
        } = &self.receiver;
        let mut corrupt = CorruptList::default();
        if !self.context.is_empty() {
            let list = data_dir::decode_corrupt_list(&self.context, u64::MAX);
            corrupt = list.ok_or("invalid list of corrupt records")?;
        }
        let index = validate(fs, self.file.path(), self.settings, &corrupt)
            .map_err(|error| format!("invalid database: {error}"))?;
        if index < self.index {
            let wanted = self.index;
            return Err(format!(
                "the database is at entry {index}, before its snapshot at {wanted}"
            )
            .into());
        }
        // An etcd leader that is still replaying its log sends a database that is ahead of its
        // snapshot. A restart must not mistake the gap between this member's log and that database
        // for lost entries.
        if index > self.index {
            let _exclusive = marker.lock();
            dirs.mark_snapshot_ahead(fs.as_ref(), index)?;
        }
        if !corrupt.records.is_empty() {
            tracing::warn!(
                records = corrupt.records.len(),
                "received a snapshot with corrupt records"
            );
            let _exclusive = marker.lock();
            dirs.store_received_list(fs.as_ref(), index, corrupt)?;
        }
        Ok(self.file.finish()?)
    }
}

/// Reads every page of a database and decodes what the state machine will load, which excludes the `corrupt` records.
/// Returns its consistent index.
fn validate(
    fs: &Arc<dyn Fs>,
    path: &Path,
    settings: membership::Settings,
    corrupt: &CorruptList,
) -> Result<u64, BoxError> {
    let mut listed = BTreeSet::new();
    for record in &corrupt.records {
        // The index is built from what the list expects.
        if record.expected.is_some() {
            mvcc::Revision::parse(&record.position)?;
        }
        listed.insert(&record.position[..]);
    }
    let view = SnapshotImage::open(Arc::clone(fs), path)?
        .view()?
        .with_checked_reads();
    let mut leases = Vec::new();
    for bucket in Bucket::ALL {
        // In file order, a database that exceeds the page cache is read sequentially.
        view.chunks(bucket, 1)?.try_for_each(0, |key, value| {
            if bucket == Bucket::Key && !listed.contains(key) {
                mvcc::Revision::parse(key)?;
                mvcc::parse_record(value)?;
            } else if bucket == Bucket::Lease {
                leases.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            }
            Ok::<_, mvcc::Error>(())
        })?;
    }
    lease::Lessor::new(0).recover_records(leases)?;
    Membership::load(settings, &view)?;
    Ok(view.position().map_or(0, |position| position.index))
}

#[cfg(test)]
mod tests {
    use backend::Position;

    use super::*;

    /// A database at entry 7.
    fn database(dir: &Path) -> Vec<u8> {
        let (backend, mut writer) = backend::open(
            Arc::new(disk::RealFs),
            backend::Config::new(dir.join("source")),
        )
        .unwrap();
        for main in 2..200 {
            let record = api::RawKv::encode(b"key", 2, main, main - 1, &[b'v'; 100], 0);
            let position = mvcc::Revision::new(main, 0).plain_key();
            writer.put(Bucket::Key, position.as_ref(), record.encoded().clone());
        }
        writer.end_entry(Position { index: 7, term: 1 });
        let mut bytes = Vec::new();
        backend.snapshot().unwrap().write_to(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn only_a_valid_database_that_reaches_its_snapshot_is_stored() {
        let dir = tempfile::tempdir().unwrap();
        let fs: Arc<dyn Fs> = Arc::new(disk::RealFs);
        let dirs = DataDir::new(dir.path(), None);
        dirs.prepare(fs.as_ref()).unwrap();
        let snapshotter = Snapshotter::new(Arc::clone(&fs), &dirs.snap, Arc::new(wal::NoObserver));
        let receiver = SnapshotReceiver::new(&fs, &dirs, &snapshotter);
        let settings = membership::Settings {
            local_id: 1,
            cluster_id: 1,
            max_learners: 1,
            server_version: membership::Version::RELEASE,
        };
        let is_stored = |index, bytes: &[u8]| {
            let mut file = receiver.begin(index, settings).unwrap();
            file.write(bytes).unwrap();
            let finished = file.finish();
            assert_eq!(finished.is_ok(), snapshotter.find_db(index).is_ok());
            finished.is_ok()
        };
        let valid = database(dir.path());
        let mut undecodable = valid.clone();
        let at = valid
            .windows(5)
            .rposition(|bytes| bytes == b"\x0a\x03key")
            .unwrap();
        undecodable[at + 1] = 0xff;
        for invalid in [
            &[][..],
            &vec![7; 20_000],
            &valid[..valid.len() / 2],
            &undecodable,
        ] {
            assert!(!is_stored(7, invalid));
        }
        assert!(!is_stored(8, &valid));
        assert!(is_stored(7, &valid));
        assert_eq!(dirs.local_state(fs.as_ref()).snapshot_ahead, None);
        assert!(is_stored(5, &valid));
        assert_eq!(dirs.local_state(fs.as_ref()).snapshot_ahead, Some(7));
    }
}
