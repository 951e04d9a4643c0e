//! The bytes that commits write.

use backend::Bucket;
use bytes::Bytes;

use crate::common::{at, config, real, revision};

/// Appends `values` with a commit after each `per_commit` of them. Returns the bytes written, and
/// those of the pages in use.
fn append(values: &[Bytes], per_commit: usize) -> (u64, u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    config.bbolt.page_size = 4096;
    let (backend, mut writer) = backend::open(real(), config).unwrap();
    let mut index = 0;
    let mut written = 0;
    for batch in values.chunks(per_commit) {
        for value in batch {
            index += 1;
            writer.put(Bucket::Key, revision(index), value.clone());
            writer.end_entry(at(index));
        }
        backend.flush().unwrap();
        written += backend.file_stats().last_commit.bytes;
    }
    (written, backend.size_in_use())
}

#[test]
fn commit_does_not_rewrite_a_full_leaf() {
    let values = vec![Bytes::from(vec![7; 100_000]); 12];
    let (at_once, in_use) = append(&values, values.len());
    // Only a value that ends its commit without a partner is written again.
    for (per_commit, max_percent) in [(1, 170), (2, 110), (3, 125)] {
        let (written, same_in_use) = append(&values, per_commit);
        let percent = 100 * written / at_once;
        assert!(percent <= max_percent, "{percent}% at {per_commit}");
        assert_eq!(same_in_use, in_use);
    }
}
