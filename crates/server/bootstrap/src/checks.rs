//! Startup checks that the database and the WAL belong together.

use data_dir::Refusal;
use go_compat::quote;

use super::{DataDir, Marker};
use crate::StartError;

/// The fatal log message of a member that shuts down on corruption, and of every later start on
/// that data directory.
pub const DATA_DIVERGED: &str = "the data of this member are not those of its cluster";

/// Words the plan's refusal of a start. `cause` is the error of a log that ends early.
pub fn refused(dirs: &DataDir, refusal: &Refusal, cause: Option<&wal::Error>) -> StartError {
    let root = dirs.root.display();
    let (message, error) = match refusal {
        Refusal::ShortLog => return short_log_error(dirs, cause),
        Refusal::OtherMember { owner, name } => (
            "the data directory belongs to another member",
            format!(
                "{root} is that of member {}, not {}; attach the right volume, or an empty one",
                quote(owner),
                quote(name)
            ),
        ),
        Refusal::Diverged(reason) => (
            DATA_DIVERGED,
            format!(
                "{reason}; remove the member and add it again with an empty data directory. To start it anyway, delete {}",
                dirs.marker(Marker::Diverged).display()
            ),
        ),
        Refusal::Forked { fork, last_write } => (
            "this member has writes that the forced cluster lacks, and waits for the operator",
            format!(
                "a new cluster was forced after entry {fork}, and lacks entry {last_write} of {root}; nothing was changed"
            ),
        ),
    };
    StartError::Fatal { message, error }
}

/// Fails if the WAL starts at a `snapshot` other than 0, because only the missing database has the
/// earlier state. Must be called before the database file is created.
pub(super) fn needs_no_database(dirs: &DataDir, snapshot: u64) -> Result<(), StartError> {
    if snapshot == 0 {
        return Ok(());
    }
    Err(failed(format!(
        "database file ({}) of the backend is missing",
        dirs.db().display()
    )))
}

/// Fails if the database's `index` is before the `snapshot` at which the WAL starts, because the
/// entries in between would be silently lost. Must be called after a received database has replaced
/// the older one.
pub(super) fn reaches_snapshot(
    dirs: &DataDir,
    index: u64,
    snapshot: u64,
) -> Result<(), StartError> {
    if index >= snapshot {
        return Ok(());
    }
    if index == 0 {
        tracing::warn!(
            "snapshot-index" = snapshot,
            "consistent index was never saved"
        );
        return Ok(());
    }
    Err(failed(format!(
        "database file ({} index {index}) does not match with snapshot (index {snapshot})",
        dirs.db().display()
    )))
}

/// Fails if the database has applied entries but there is no WAL. A new WAL starts at index 1, so
/// its entries would be skipped as already applied.
pub(super) fn no_foreign_database(dirs: &DataDir, index: u64) -> Result<(), StartError> {
    if index == 0 {
        return Ok(());
    }
    Err(failed(format!(
        "database file ({}) holds entries up to {index}, but there is no write-ahead log in {}: check --wal-dir, or restore \
         the database with 'etcdutl snapshot restore'",
        dirs.db().display(),
        dirs.wal.display()
    )))
}

/// Returns the error for a member with `--auto-join` that is neither empty nor able to restart.
pub(super) fn database_without_log(dirs: &DataDir) -> StartError {
    failed(format!(
        "there is a database file ({}), but no write-ahead log in {}: check --wal-dir, or move {} away to join as a new \
         member",
        dirs.db().display(),
        dirs.wal.display(),
        dirs.member.display()
    ))
}

/// Returns the error for a WAL that ends before the database when no other member can send the
/// missing entries.
fn short_log_error(dirs: &DataDir, cause: Option<&wal::Error>) -> StartError {
    if let Some(wal::Error::MissingAppliedEntries { applied, last }) = cause {
        tracing::error!(
            "adjusted-commit-index" = applied,
            "last-wal-entry-index" = last,
            "adjusted commit index is ahead of the last WAL entry"
        );
    }
    let cause = cause.map_or_default(|cause| format!("{cause}: "));
    let log = dirs.wal.display();
    let database = dirs.db();
    let database = database.display();
    failed(format!(
        "{cause}the write-ahead log in {log} is older than the database {database}, or corrupt; nothing was changed. \
         Restore the newest log. If there is none, remove this member from its cluster and re-add it with empty \
         directories, or, if it is the only member, create a new data directory with 'etcdutl snapshot restore \
         --skip-hash-check {database}'"
    ))
}

/// Logs a failure as etcd does, and returns it.
pub(super) fn failed(error: impl std::fmt::Display) -> StartError {
    let error = error.to_string();
    tracing::error!(error, "bootstrap failed");
    StartError::Failed(error)
}

#[cfg(test)]
mod tests {
    use disk::RealFs;

    use super::*;

    #[test]
    fn rejects_diverged_directory_with_reason_and_remedy() {
        let home = tempfile::tempdir().unwrap();
        let dir = DataDir::new(&home.path().join("data"), None);
        dir.prepare(&RealFs).unwrap();
        dir.mark_diverged(&RealFs, "it is wrong").unwrap();
        let reason = dir.local_state(&RealFs).diverged.unwrap();
        let error = refused(&dir, &Refusal::Diverged(reason), None).to_string();
        assert!(error.contains("cluster: it is wrong; remove"), "{error}");
        std::fs::remove_file(error.rsplit_once("delete ").unwrap().1).unwrap();
        assert_eq!(dir.local_state(&RealFs).diverged, None);
    }
}
