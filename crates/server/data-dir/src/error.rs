//! Errors of the operations that change a data directory.

use std::io;
use std::path::{Path, PathBuf};

use go_compat::{Hex, os_error, quote};

/// An error from changing a data directory. Messages that etcd also has use its wording.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file operation failed.
    #[error("{operation} {}: {}", path.display(), os_error(source))]
    File {
        /// Go's name for the operation.
        operation: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The WAL cannot be written.
    #[error(transparent)]
    Log(#[from] wal::Error),
    /// The destination data directory is not empty.
    #[error("data-dir {} not empty or could not be read", quoted(.0))]
    DataDirInUse(PathBuf),
    /// The destination WAL directory is not empty.
    #[error("wal-dir {} exists", quoted(.0))]
    WalDirExists(PathBuf),
    /// The database would lie inside the WAL directory.
    #[error("wal-dir {} must not contain the member's database; use a directory of its own", quoted(.0))]
    DatabaseInWalDir(PathBuf),
    /// Another process is staging files for this directory.
    #[error("another restore to {} is running", .0.display())]
    Busy(PathBuf),
    /// A replacement of the files in this directory was cut short.
    #[error(
        "'etcdutl recover' or a migration of v2 keys has not finished replacing the files in {}; run that command again",
        .0.display()
    )]
    HalfReplaced(PathBuf),
    /// An interrupted replacement needs this file.
    #[error(
        "an earlier command has not finished replacing the files, and {} is missing or damaged; \
         mount all volumes at the paths that they had then, and try again",
        .0.display()
    )]
    CannotSettle(PathBuf),
    /// A link leads nowhere.
    #[error("{0}, which does not exist; mount its volume, or remove the link if that data is lost")]
    BrokenLink(crate::Link),
    /// The files in this directory cannot be put back, for this reason.
    #[error("cannot put back {}: {}", .0.display(), .1)]
    CannotUndo(PathBuf, &'static str),
    /// A member holds the lock on this WAL segment or database.
    #[error("another process has locked {}; stop the member first", .0.display())]
    Running(PathBuf),
    /// The member with this ID has committed its own removal.
    #[error(
        "member {} was removed from its cluster and cannot force a new one; to use its data, restore it as a new \
         cluster: etcdutl snapshot restore --skip-hash-check <data-dir>/member/snap/db",
        Hex(*.0)
    )]
    Removed(u64),
}

impl Error {
    pub(crate) fn file(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File {
            operation,
            path: path.to_path_buf(),
            source,
        }
    }
}

fn quoted(path: &Path) -> String {
    quote(&path.display().to_string())
}
