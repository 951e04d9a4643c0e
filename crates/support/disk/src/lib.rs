//! File system abstraction.
//!
//! All data that must survive a crash goes through [`Fs`] and [`File`]. Tests can therefore record
//! every write and sync, build the image that a crash would leave at any point, and make any
//! operation fail. Production code uses [`RealFs`].
//!
//! Architecture invariant: this crate knows no file format.

mod access;
mod ext4;
mod map;
mod mounts;
mod ownership;
mod real;
mod recent;
mod residency;
pub mod testing;
mod unlinked;
mod write_behind;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use access::{check_creatable_dir, check_writable_dir, check_writable_file};
pub use map::{KernelReadAhead, Map};
pub use mounts::{Volume, listed_volumes, unmounted_volumes};
pub use ownership::{for_file, for_member, may_change_owners};
pub use real::{RealFs, volume_bytes};
pub use residency::{CachedWindow, if_cached, may_wait};
pub use write_behind::WriteBehind;

/// Options for opening a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// Allow writing. Reading is always allowed.
    pub write: bool,
    /// Create the file if it is missing.
    pub create: bool,
    /// Create the file, and fail with [`io::ErrorKind::AlreadyExists`] if it exists. Implies
    /// `create`.
    pub create_new: bool,
    /// Truncate the file to length 0.
    pub truncate: bool,
    /// Unix permission bits for a new file, before the umask. 0 means 0o600.
    pub mode: u32,
}

impl OpenOptions {
    /// Returns options for reading an existing file.
    pub fn read() -> Self {
        Self::default()
    }

    /// Returns options for reading and writing an existing file.
    pub fn write() -> Self {
        Self {
            write: true,
            ..Self::default()
        }
    }

    /// Returns options for reading and writing a file that is created if it is missing.
    pub fn create() -> Self {
        Self {
            write: true,
            create: true,
            ..Self::default()
        }
    }
}

/// Kind of advisory lock. `flock` and open file description locks do not exclude each other, so a
/// Go process is only excluded by the kind that it uses itself: `flock` for the database, and open
/// file description locks for WAL segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// `flock(2)` exclusive.
    FlockExclusive,
    /// `flock(2)` shared.
    FlockShared,
    /// `fcntl(F_OFD_SETLK)` write lock on the whole file.
    OpenFileWrite,
}

/// Identity of a file, independent of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    /// Device number.
    pub device: u64,
    /// Inode number on that device.
    pub inode: u64,
}

/// An open file. All methods take `&self` and explicit offsets, so threads can share a file.
pub trait File: Send + Sync + std::fmt::Debug {
    /// Reads up to `buf.len()` bytes at `offset`, and returns 0 at the end of the file. Signals do
    /// not interrupt it.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes the whole buffer at `offset`.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;
    /// Makes the content durable, along with the size needed to read it back (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// Makes the content and all metadata durable (`fsync`).
    fn sync_all(&self) -> io::Result<()>;
    /// Writes the dirty pages of a range to the disk and waits for them, so that a later sync of
    /// any file on that disk does not queue behind them. This does not make the data durable; only
    /// a sync does. Returns immediately where it is unsupported. After an error the state of the
    /// written data is unknown, as after a failed sync.
    fn write_back(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
    /// Starts what [`File::write_back`] does, without waiting for the disk. That call, or a sync,
    /// reports the errors.
    fn start_write_back(&self, _offset: u64, _len: u64) {}
    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Returns the identity of this file. Its path may refer to another file by now.
    fn id(&self) -> io::Result<FileId>;
    /// Truncates the file, or extends it with zeros, to `len` bytes.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Preallocates the range `[0, len)`. Unwritten parts read as zeros. Uses `fallocate` mode 0,
    /// or `ftruncate` if the file system does not support that.
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Like [`File::allocate`], but may skip the bytes before `start`. XFS demands free space for
    /// the whole range, even for the part that is allocated already.
    fn allocate_from(&self, _start: u64, len: u64) -> io::Result<()> {
        self.allocate(len)
    }
    /// Returns whether the file system is known to keep a written block in its place when it is
    /// written again. A copy-on-write file system needs new space instead.
    fn overwrites_in_place(&self) -> bool;
    /// Acquires the lock without blocking. Fails with [`io::ErrorKind::WouldBlock`] if it is
    /// already held.
    fn try_lock(&self, kind: LockKind) -> io::Result<()>;
    /// Releases the lock. Closing the last handle also releases it.
    fn unlock(&self, kind: LockKind) -> io::Result<()>;
    /// Maps the first `len` bytes, shared and read-only. The mapping may extend beyond the end of
    /// the file, but the caller must not access pages there. Later writes to the file are visible
    /// in the mapping.
    fn map(&self, len: u64) -> io::Result<Map>;

    /// Fills the whole buffer or fails with [`io::ErrorKind::UnexpectedEof`].
    fn read_exact_at(&self, mut buf: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buf.is_empty() {
            match self.read_at(buf, offset) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(n) => {
                    buf = &mut buf[n..];
                    offset += n as u64;
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }
}

/// One entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// File name without its directory.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// File system operations.
pub trait Fs: Send + Sync + std::fmt::Debug {
    /// Opens a file.
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>>;
    /// Creates a directory and its parents, each with `mode`. Existing directories are not changed.
    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()>;
    /// Returns the entries of a directory, sorted bytewise. Names that are not UTF-8 are skipped.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Renames atomically. The rename is durable only after [`Fs::sync_dir`] on the parent.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Atomically swaps two paths. The swap is durable only after [`Fs::sync_dir`] on both parents.
    /// Fails without any change if the file system does not support it.
    fn exchange(&self, _one: &Path, _other: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory recursively. A missing directory is not an error.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Returns whether the path exists.
    fn exists(&self, path: &Path) -> bool;
    /// Returns the identity of the file at `path`.
    fn id(&self, path: &Path) -> io::Result<FileId>;
    /// Returns the number of bytes that this process can still write to the file system containing
    /// `path`. Returns `u64::MAX` if the file system reports no size, as some FUSE file systems do.
    fn free_space(&self, path: &Path) -> io::Result<u64>;
}

/// Creates a directory and its missing parents, and makes their directory entries durable. Until
/// its parent is synced, a crash can lose a new directory along with its content.
pub fn create_dir_durably(fs: &dyn Fs, path: &Path, mode: u32) -> io::Result<()> {
    let mut parents = Vec::new();
    let mut missing = path.to_path_buf();
    while !fs.exists(&missing) {
        missing = parent(&missing);
        parents.push(missing.clone());
    }
    fs.create_dir_all(path, mode)?;
    parents
        .iter()
        .rev()
        .try_for_each(|dir| sync_dir_if_supported(fs, dir))
}

/// Syncs a directory if possible. A killed process may have left unsynced changes to it that exist
/// only in the page cache.
///
/// It is not an error if the process may use the directory but not open it, or if the file system
/// cannot sync directories.
pub fn sync_dir_if_supported(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
    match fs.sync_dir(dir) {
        Err(e)
            if matches!(
                e.kind(),
                io::ErrorKind::PermissionDenied
                    | io::ErrorKind::InvalidInput
                    | io::ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        other => other,
    }
}

/// Returns the OS error for a full disk, for callers that detect the condition before writing.
pub fn no_space() -> io::Error {
    io::Error::from_raw_os_error(libc::ENOSPC)
}

/// Returns the directory that contains `path`, or `.` for a bare file name.
pub fn parent(path: &Path) -> PathBuf {
    match path.parent() {
        Some(p) if !p.as_os_str().is_empty() => p.to_path_buf(),
        _ => PathBuf::from("."),
    }
}
