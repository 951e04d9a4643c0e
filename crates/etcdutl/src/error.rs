//! Errors of `etcdutl`. Messages that etcd's tool also has use its exact wording.

use std::io;
use std::path::{Path, PathBuf};

use go_compat::os_error;

/// An error from an `etcdutl` operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A signal interrupted the operation, and its partial output was removed.
    #[error("interrupted")]
    Interrupted,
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
    /// The path is not a member's data directory.
    #[error("{} is not a data directory: pass the directory that contains `member`", .0.display())]
    NoDataDir(PathBuf),
    /// An error from the bbolt file.
    #[error("{}", database_message(.0))]
    Database(#[from] bbolt::Error),
    /// An error from the backend.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The WAL cannot be read or written.
    #[error("{}", wal_message(.0))]
    Log(#[from] wal::Error),
    /// The key-value store cannot be read.
    #[error(transparent)]
    Store(#[from] mvcc::Error),
    /// The storage version cannot be detected or changed.
    #[error(transparent)]
    StorageVersion(#[from] membership::StorageVersionError),
    /// The data of a `.snap` file cannot be read.
    #[error(transparent)]
    Document(#[from] v2store::DocumentError),
    /// The membership in a `.snap` file cannot be read.
    #[error(transparent)]
    OldCluster(#[from] v2store::ClusterError),
    /// The initial cluster configuration is invalid.
    #[error(transparent)]
    InitialCluster(#[from] membership::InitialClusterError),
    /// A URL is invalid.
    #[error(transparent)]
    Url(#[from] go_compat::UrlError),
    /// The database has corrupt pages.
    #[error("snapshot file integrity check failed. {} errors found.\n{}", .0.len(), .0.join("\n"))]
    Integrity(Vec<String>),
    /// The snapshot does not end with its checksum.
    #[error("snapshot missing hash but --skip-hash-check=false")]
    NoDigest,
    /// The snapshot's checksum does not match its content.
    #[error("expected sha256 {}, got {}", decimal(expected), decimal(got))]
    Digest {
        /// The checksum stored in the file.
        expected: [u8; 32],
        /// The checksum computed from the content.
        got: [u8; 32],
    },
    /// An error whose cause is evident from the file.
    #[error("{source}: {defect}")]
    Explained {
        /// The error.
        source: Box<Error>,
        /// What is wrong with the file.
        defect: String,
    },
    /// The destination data directory is not empty.
    #[error("{}", data_dir::Error::DataDirInUse(.0.clone()))]
    DataDirInUse(PathBuf),
    /// The data directory cannot be changed.
    #[error(transparent)]
    Directory(data_dir::Error),
    /// Any other error, as a message.
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub(crate) fn file<'p>(
        operation: &'static str,
        path: &'p Path,
    ) -> impl FnOnce(io::Error) -> Self + use<'p> {
        move |source| Self::File {
            operation,
            path: path.to_path_buf(),
            source,
        }
    }
}

impl From<data_dir::Error> for Error {
    fn from(error: data_dir::Error) -> Self {
        match error {
            data_dir::Error::DataDirInUse(dir) => Self::DataDirInUse(dir),
            data_dir::Error::Log(error) => Self::Log(error),
            other => Self::Directory(other),
        }
    }
}

/// Converts an I/O error without a path, such as from standard output or a connection.
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Other(os_error(&error))
    }
}

/// Formats a bbolt error, with Go's wording for operating system errors.
fn database_message(error: &bbolt::Error) -> String {
    match error {
        bbolt::Error::Io { context, source } => format!("{context}: {}", os_error(source)),
        other => other.to_string(),
    }
}

/// Formats a WAL error, with Go's wording for operating system errors.
fn wal_message(error: &wal::Error) -> String {
    match error {
        wal::Error::Io { path, source } => format!("{}: {}", path.display(), os_error(source)),
        other => other.to_string(),
    }
}

/// Formats bytes as Go prints a byte slice.
fn decimal(bytes: &[u8]) -> String {
    let bytes: Vec<String> = bytes.iter().map(u8::to_string).collect();
    format!("[{}]", bytes.join(" "))
}
