//! WAL and snapshot file errors.

use std::io;
use std::path::PathBuf;

/// A WAL or snapshot file error. The messages match etcd's for the same condition, because
/// operators search for them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The directory contains no segment.
    #[error("wal: file not found")]
    FileNotFound,
    /// Every segment starts after the index at which replay must start.
    #[error("wal: file not found which matches the snapshot index '{0}'")]
    FileNotFoundForIndex(u64),
    /// A segment between the first and the last one is missing.
    #[error("wal: file sequence numbers (starting from {0}) do not increase continuously")]
    NotContinuous(u64),
    /// The directory already contains segments.
    #[error("file already exists")]
    AlreadyExists,
    /// The directory for a new WAL contains unrelated files.
    #[error("{dir} contains files that are not part of a write-ahead log: {found}", dir = dir.display())]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
        /// Some of the unrelated file names.
        found: String,
    },
    /// The database contains entries that are missing from the log.
    #[error("adjusted commit index {applied} exceeds the last WAL entry index {last}")]
    MissingAppliedEntries {
        /// Index of the last entry in the database.
        applied: u64,
        /// Index of the last entry in the log.
        last: u64,
    },
    /// Two segments carry different metadata.
    #[error("wal: conflicting metadata found")]
    MetadataConflict,
    /// A snapshot record has the requested index but a different term.
    #[error("wal: snapshot mismatch")]
    SnapshotMismatch,
    /// No snapshot record has the requested index.
    #[error("wal: snapshot not found")]
    SnapshotNotFound,
    /// A record's checksum does not match the rolling checksum.
    #[error(
        "walpb: crc mismatch: expected: {expected:x} computed: {computed:x}: in file '{file}' at position: {position}"
    )]
    CrcMismatch {
        /// The checksum stored in the record.
        expected: u32,
        /// The checksum computed from the data read.
        computed: u32,
        /// Name of the segment.
        file: String,
        /// Offset of the frame in the segment, in bytes.
        position: u64,
    },
    /// The log ends inside a record. This is typical of a torn write, and can be repaired.
    #[error("unexpected EOF: in file '{file}' at position: {position}")]
    UnexpectedEof {
        /// Name of the segment.
        file: String,
        /// Offset up to which the segment is valid, in bytes.
        position: u64,
    },
    /// A frame claims more bytes than its file has. A torn write can also cause this.
    #[error(
        "unexpected EOF: [wal] max entry size limit exceeded when reading \"{file}\", recBytes: {length}, fileSize({size}) - offset({position}) - padBytes({padding}) = entryLimit({limit})"
    )]
    FrameTooLong {
        /// Name of the segment.
        file: String,
        /// Length that the frame claims, in bytes.
        length: u64,
        /// Length of the file.
        size: u64,
        /// Offset of the frame in the segment.
        position: u64,
        /// Padding that the frame claims, in bytes.
        padding: u64,
        /// The largest length that would have been accepted.
        limit: u64,
    },
    /// A record cannot be decoded, although its checksum is correct or it does not look torn.
    #[error("wal: malformed {what}: in file '{file}' at position: {position}")]
    Malformed {
        /// The item that could not be decoded.
        what: &'static str,
        /// Name of the segment.
        file: String,
        /// Offset of the frame in the segment.
        position: u64,
    },
    /// A record has an unknown type.
    #[error("unexpected block type {0}")]
    UnexpectedType(i64),
    /// Replay found an entry that would leave a gap in the log.
    #[error(
        "wal: slice bounds out of range, snapshot[Index: {start_index}, Term: {start_term}], current entry[Index: {index}, Term: {term}], len(ents): {collected}"
    )]
    SliceOutOfRange {
        /// Index of the snapshot at which replay started.
        start_index: u64,
        /// Term of that snapshot.
        start_term: u64,
        /// Index of the offending entry.
        index: u64,
        /// Term of the offending entry.
        term: u64,
        /// Number of entries collected before it.
        collected: usize,
    },
    /// Another process, or another handle in this one, has locked the segment.
    #[error("fileutil: file already locked")]
    Locked,
    /// The entries to append would leave a gap in the log. Nothing was written.
    #[error("wal: entry {got} does not continue a log that ends at {last}")]
    Gap {
        /// Index of the last entry of the log.
        last: u64,
        /// Index of the offending entry.
        got: u64,
    },
    /// A snapshot record lacks its required conf state. Nothing was written.
    #[error("Saved (not-initial) snapshot is missing ConfState: index:{index} term:{term}")]
    MissingConfState {
        /// Index of the snapshot.
        index: u64,
        /// Term of the snapshot.
        term: u64,
    },
    /// An earlier write or sync failed, so the disk state is unknown. The member must be restarted.
    #[error("wal: stopped after an earlier write error")]
    Poisoned,
    /// A torn segment could not be repaired.
    #[error("failed to repair WAL: {0}")]
    Repair(#[source] Box<Error>),
    /// A `.snap` file is empty.
    #[error("snap: empty snapshot")]
    EmptySnapshot,
    /// A `.snap` file does not match its checksum.
    #[error("snap: crc mismatch")]
    SnapCrcMismatch,
    /// A `.snap` file cannot be decoded.
    #[error("snap: malformed snapshot: {0}")]
    SnapMalformed(#[source] prost::DecodeError),
    /// A `.snap` file exceeds the size limit.
    #[error("snap: malformed snapshot: {0} bytes")]
    SnapTooLong(u64),
    /// There is no usable `.snap` file.
    #[error("snap: no available snapshot")]
    NoSnapshot,
    /// There is no `.snap.db` file for the requested index.
    #[error("snap: snapshot file doesn't exist")]
    NoDbSnapshot,
    /// A file system operation failed.
    #[error("{path}: {source}", path = path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

impl Error {
    /// Returns whether the log ends inside a record, as it does after a crash during a write.
    /// [`crate::Wal::open`] repairs this once. Read-only readers stop there without an error.
    pub fn is_unexpected_eof(&self) -> bool {
        matches!(
            self,
            Error::UnexpectedEof { .. } | Error::FrameTooLong { .. }
        )
    }

    /// Returns whether the disk is full. The member must stop in that case too.
    pub fn is_storage_full(&self) -> bool {
        matches!(self, Error::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
    }
}

/// Attaches a path to an I/O error.
pub(crate) trait WithPath<T> {
    fn at(self, path: &std::path::Path) -> Result<T, Error>;
}

impl<T> WithPath<T> for io::Result<T> {
    fn at(self, path: &std::path::Path) -> Result<T, Error> {
        self.map_err(|source| Error::Io {
            path: path.to_path_buf(),
            source,
        })
    }
}
