//! Fuzz body for the marker files of a data directory.

use data_dir::{DataDir, Marker};
use disk::RealFs;

/// Returns whether the input is valid as any marker. No content may lift the ban on voting.
pub fn run(input: &[u8]) -> bool {
    let root = tempfile::tempdir().unwrap();
    let dirs = DataDir::new(root.path(), None);
    std::fs::create_dir(&dirs.member).unwrap();
    for marker in [
        Marker::AutoJoin,
        Marker::BackupHistory,
        Marker::Diverged,
        Marker::FailedEntry,
        Marker::IncompleteLog,
    ] {
        std::fs::write(dirs.marker(marker), input).unwrap();
    }
    let state = dirs.local_state(&RealFs);
    assert!(state.gap.is_some() && state.diverged.is_some());
    let read = || {
        Some(
            dirs.backup_marker::<backup::write::MarkerContent>(&RealFs)?
                .history,
        )
    };
    let content = read();
    if let Some(marker) = &content {
        dirs.write_backup_marker(&RealFs, marker).unwrap();
        assert_eq!(read(), content);
    }
    let history = content.and_then(|content| content.marker);
    state.failed_entry.is_some() || state.join.is_some() || history.is_some()
}
