//! Backend errors.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// An error from opening, reading or writing the database.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The database file could not be opened, read or written, or has corrupt pages.
    #[error(transparent)]
    File(#[from] Arc<bbolt::Error>),
    /// An operation on another file or on the directory failed.
    #[error("{path}: {source}")]
    Io {
        /// The affected file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
    /// An earlier commit failed. The file's content is unknown, and nothing more is written.
    #[error("failed to commit tx: {0}")]
    Poisoned(Arc<str>),
    /// The backend was closed before the operation completed.
    #[error("backend is closed")]
    Closed,
    /// Defragmentation would take the disk space that commits and the WAL need.
    #[error(
        "not enough disk space: {} are free, and the copy and the log need {}",
        go_compat::human_bytes(*free),
        go_compat::human_bytes(*needed)
    )]
    NoRoom {
        /// The free disk space in bytes.
        free: u64,
        /// The required disk space in bytes.
        needed: u64,
    },
    /// Defragmentation was aborted, or found a structure that etcd never writes.
    #[error("cannot rewrite the database: {0}")]
    Rewrite(&'static str),
}

impl From<bbolt::Error> for Error {
    fn from(error: bbolt::Error) -> Self {
        Self::File(Arc::new(error))
    }
}

impl Error {
    pub(crate) fn io(path: &std::path::Path, source: io::Error) -> Self {
        Self::Io {
            path: path.to_path_buf(),
            source: Arc::new(source),
        }
    }
}
