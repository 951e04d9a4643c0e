//! What a data directory must not look like when a member starts from it.

use backend::Backend;
use disk::Fs;
use process::StartError;
use wal::WalSnapshot;

use super::DataDir;

/// The log begins at a snapshot, so that what lies before it is in the database alone: without that file nothing
/// can be started but a member that has forgotten everything. To be called before the file is created.
pub(super) fn database_is_there(
    fs: &dyn Fs,
    dirs: &DataDir,
    snapshot: &WalSnapshot,
) -> Result<(), StartError> {
    if snapshot.index == 0 || dirs.has_database(fs) {
        return Ok(());
    }
    let path = dirs.db();
    let path = path.display();
    Err(failed(format!(
        "database file ({path}) of the backend is missing"
    )))
}

/// The log goes on behind a snapshot. What a database lacks of it would never be applied, and nobody would notice.
/// To be called after a received database has taken the place of an older one.
pub(super) fn database_reaches(
    dirs: &DataDir,
    backend: &Backend,
    snapshot: &WalSnapshot,
) -> Result<(), StartError> {
    let index = backend.position().map_or(0, |p| p.index);
    if index >= snapshot.index {
        return Ok(());
    }
    if index == 0 {
        tracing::warn!(
            "snapshot-index" = snapshot.index,
            "consistent index was never saved"
        );
        return Ok(());
    }
    Err(failed(format!(
        "database file ({} index {index}) does not match with snapshot (index {})",
        dirs.db().display(),
        snapshot.index
    )))
}

/// A new log begins at index 1. A database that holds entries already would take those of the new log for old ones
/// and drop them.
pub(super) fn no_foreign_database(dirs: &DataDir, backend: &Backend) -> Result<(), StartError> {
    let Some(position) = backend.position().filter(|p| p.index > 0) else {
        return Ok(());
    };
    Err(failed(format!(
        "database file ({}) holds entries up to {}, but there is no write-ahead log in {}: check --wal-dir, or restore \
         the database with 'etcdutl snapshot restore'",
        dirs.db().display(),
        position.index,
        dirs.wal.display()
    )))
}

/// The error for a log that ends before the database when no other member can send the missing entries. A leader with this
/// log would reuse their indexes for new entries, which the database would skip as applied.
pub(super) fn older_log(dirs: &DataDir, error: &wal::Error) -> StartError {
    let (log, database) = (dirs.wal.display(), dirs.db());
    let database = database.display();
    failed(format!(
        "{error}: the write-ahead log in {log} is older than the database {database}, or damaged; nothing was changed. \
         Put the newest log back. If there is none: remove this member from its cluster and add it again with empty \
         directories, or, if it is the only one, make a new data directory with 'etcdutl snapshot restore \
         --skip-hash-check {database}'"
    ))
}

fn failed(error: String) -> StartError {
    tracing::error!(error, "bootstrap failed");
    StartError::Failed(error)
}
