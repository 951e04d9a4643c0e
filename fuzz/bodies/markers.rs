//! Fuzz body for the marker files of a data directory.

use data_dir::{DataDir, Marker, Vote};
use disk::RealFs;

/// Returns whether the input is valid as any marker. No content may lift the ban on voting.
pub fn run(input: &[u8]) -> bool {
    let root = tempfile::tempdir().unwrap();
    let dirs = DataDir::new(root.path(), None);
    std::fs::create_dir(&dirs.member).unwrap();
    for marker in [
        Marker::AutoJoin,
        Marker::Diverged,
        Marker::FailedEntry,
        Marker::IncompleteLog,
    ] {
        std::fs::write(dirs.marker(marker), input).unwrap();
    }
    assert_eq!(dirs.vote(&RealFs, false).unwrap(), Vote::AfterCatchUp);
    assert!(dirs.read_reason(&RealFs, Marker::Diverged).is_some());
    let _ = (dirs.marked_removed(&RealFs), dirs.is_force_spent(&RealFs));
    let index = dirs.read_index_marker(&RealFs, Marker::FailedEntry);
    let record = serde_json::from_slice::<auto_join::Record>(input);
    let history = backup::write::Marker::decode(input);
    if let Some(marker) = history {
        assert_eq!(backup::write::Marker::decode(&marker.encode()), history);
    }
    index.is_some() || record.is_ok() || history.is_some()
}
