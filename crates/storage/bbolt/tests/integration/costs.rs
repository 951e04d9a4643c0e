//! The number of disk calls that an operation makes.

use std::sync::Arc;

use bbolt::Options;
use disk::testing::{OpKind, RecordingFs};

use crate::support::open_on;

#[test]
fn commit_writes_adjacent_pages_a_megabyte_at_a_time() {
    let dir = tempfile::tempdir().unwrap();
    let fs = Arc::new(RecordingFs::new(dir.path()).unwrap());
    let db = open_on(fs.clone(), &dir.path().join("db"), Options::default()).unwrap();
    let mut tx = db.write().unwrap();
    let mut bucket = tx.create_bucket(b"key").unwrap();
    for key in 0..2000_u32 {
        bucket.put(&key.to_be_bytes(), &[1; 1000]).unwrap();
    }
    let before = fs.op_count();
    tx.commit().unwrap();
    let writes = (before..fs.op_count()).filter(|op| fs.op_kind(*op) == Some(OpKind::Write));
    // The pages take 2 to 4 MiB, and the meta page has its own write.
    let writes = writes.count();
    assert!((3..=6).contains(&writes), "{writes}");
}
