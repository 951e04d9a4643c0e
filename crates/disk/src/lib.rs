//! The seam to the file system.
//!
//! Everything that must survive a crash goes through [`Fs`] and [`File`], so that tests can record every
//! write and sync, build the image a crash would leave at any point, and make any step fail. The
//! product uses [`RealFs`].
//!
//! Architecture invariant: this crate knows no file format.

mod behind;
mod nameless;
mod owned;
mod real;
pub mod testing;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use behind::WriteBehind;
pub use owned::{for_file, for_member};
pub use real::RealFs;

/// How a file is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenOptions {
    /// Allow writing. Reading is always allowed.
    pub write: bool,
    /// Create the file if it is missing.
    pub create: bool,
    /// Fail with [`io::ErrorKind::AlreadyExists`] if it is there; implies `create`.
    pub create_new: bool,
    /// Cut the file to length 0.
    pub truncate: bool,
    /// Unix permission bits for a new file, before the umask; 0 means 0o600.
    pub mode: u32,
}

impl OpenOptions {
    /// Read an existing file.
    pub fn read() -> Self {
        Self::default()
    }

    /// Read and write an existing file.
    pub fn write() -> Self {
        Self {
            write: true,
            ..Self::default()
        }
    }

    /// Read and write, creating the file if missing.
    pub fn create() -> Self {
        Self {
            write: true,
            create: true,
            ..Self::default()
        }
    }
}

/// Which advisory lock to take. The kinds do not exclude each other: a Go process is only kept out by
/// the kind it uses itself (flock for the database, open-file-description locks for WAL segments).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// `flock(2)` exclusive.
    FlockExclusive,
    /// `flock(2)` shared.
    FlockShared,
    /// `fcntl(F_OFD_SETLK)` write lock on the whole file.
    OpenFileWrite,
}

/// Tells files apart, whatever their names are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileId {
    /// Number of the device it lies on.
    pub device: u64,
    /// Its number there.
    pub inode: u64,
}

/// An open file. All methods take `&self`; offsets are explicit, so a file can be shared by threads.
pub trait File: Send + Sync + std::fmt::Debug {
    /// Reads up to `buf.len()` bytes at `offset`; 0 means end of file. Signals do not interrupt it.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes the whole buffer at `offset`.
    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;
    /// Makes content (and the size needed to read it back) durable: `fdatasync`.
    fn sync_data(&self) -> io::Result<()>;
    /// Makes content and all metadata durable: `fsync`.
    fn sync_all(&self) -> io::Result<()>;
    /// Sends written bytes of a range to the disk and returns when it has them, so that no later sync, of any file on
    /// it, waits behind a long queue. Makes nothing durable: that takes a sync. What cannot do it returns at once.
    /// After an error nothing is known of what was written, as after that of a sync.
    fn write_back(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Which file this is. Its name may belong to another one by now.
    fn id(&self) -> io::Result<FileId>;
    /// Cuts or extends (with zeros) to `len` bytes.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Reserves space so that `[0, len)` exists and reads as zeros where nothing was written
    /// (`fallocate` mode 0, `ftruncate` where the file system has none).
    fn allocate(&self, len: u64) -> io::Result<()>;
    /// Takes the lock without waiting; [`io::ErrorKind::WouldBlock`] when somebody else has it.
    fn try_lock(&self, kind: LockKind) -> io::Result<()>;
    /// Gives the lock back. Closing the last handle does the same.
    fn unlock(&self, kind: LockKind) -> io::Result<()>;
    /// Maps `len` bytes from offset 0, shared and read-only. The mapping may reach beyond the end of
    /// the file; the caller must not touch pages there. Later writes through the file are visible.
    fn map(&self, len: u64, populate: bool) -> io::Result<Map>;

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

/// A shared read-only mapping of a file.
#[derive(Debug)]
pub struct Map {
    inner: memmap2::MmapRaw,
    /// Outlives the mapping: a file that has no name any more is made shorter when nobody uses it.
    _file: Arc<real::Opened>,
}

/// Bytes of a mapping whose memory goes back at a time. Other threads that need new memory wait until the system is
/// through with them.
const RELEASED: usize = 32 << 20;

impl Drop for Map {
    fn drop(&mut self) {
        // Otherwise all would go at once.
        if self.len() > RELEASED {
            self.release();
        }
    }
}

impl Map {
    /// First byte of the mapping. Reading a page beyond the end of the file kills the process, and
    /// bytes that are written through the file change under the reader: whoever makes a slice of this
    /// proves that its range lies inside the file and is not written while the slice lives.
    pub fn as_ptr(&self) -> *const u8 {
        self.inner.as_ptr()
    }

    /// Length of the mapping in bytes.
    pub fn len(&self) -> usize {
        self.inner.len()
    }

    /// Whether the mapping has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Gives the memory of pages that were read back to the system. They stay readable: they come from the file
    /// again. For who reads a file that is longer than the memory it may take.
    pub fn release(&self) {
        for start in (0..self.len()).step_by(RELEASED) {
            let len = RELEASED.min(self.len() - start);
            // SAFETY: the range lies inside the mapping, which lives as long as `self`. It is shared and read-only, so that the
            // file has all its bytes, and whoever reads them later gets the same.
            unsafe {
                // What cannot be given back stays; nothing depends on it.
                let start = self.as_ptr().add(start);
                libc::madvise(start.cast_mut().cast(), len, libc::MADV_DONTNEED);
            }
        }
    }

    /// Has the system read a range now. An error says that the disk cannot give it; whoever just looks at such bytes ends
    /// the process. Systems that cannot tell say nothing.
    pub fn fetch(&self, offset: u64, len: u64) -> io::Result<()> {
        let place = |value| usize::try_from(value).map_err(|_| io::ErrorKind::InvalidInput);
        let advice = memmap2::Advice::PopulateRead;
        let fetched = self.inner.advise_range(advice, place(offset)?, place(len)?);
        match fetched.as_ref().map_err(io::Error::raw_os_error) {
            Err(Some(libc::EFAULT | libc::EHWPOISON)) => {
                Err(io::Error::from_raw_os_error(libc::EIO))
            }
            _ => Ok(()),
        }
    }

    /// Keeps the first `len` bytes of the mapping in memory (`mlock`). Bytes beyond the end of the file
    /// cannot be locked.
    pub fn lock(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).unwrap_or(usize::MAX).min(self.len());
        // SAFETY: the range lies inside the mapping, which lives as long as `self`; locking changes
        // nothing that safe code can see.
        let rc = unsafe { libc::mlock(self.as_ptr().cast(), len) };
        if rc == 0 {
            Ok(())
        } else {
            Err(io::Error::last_os_error())
        }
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

/// The file system.
pub trait Fs: Send + Sync + std::fmt::Debug {
    /// Opens a file.
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>>;
    /// Creates a directory and its parents, each with `mode`. Existing ones are left alone.
    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()>;
    /// Names in a directory, sorted bytewise. Names that are not UTF-8 are left out.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>>;
    /// Renames atomically; durable only after [`Fs::sync_dir`] of the parent.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives two names what the other one had, in one step; durable only after [`Fs::sync_dir`] of the parents. Not every
    /// file system can: then it fails and has changed nothing.
    fn exchange(&self, _one: &Path, _other: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with all in it; no error if it is missing.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Whether something is at the path.
    fn exists(&self, path: &Path) -> bool;
    /// Which file has this name.
    fn id(&self, path: &Path) -> io::Result<FileId>;
    /// Bytes that this process can still write to the file system a path lies on; the largest number if it has no
    /// size, as some in user space.
    fn free_space(&self, path: &Path) -> io::Result<u64>;
}

/// Creates a directory and the parents that are missing, and makes their names durable. What is put into a
/// directory can be lost with it as long as the directory above is not synced.
pub fn create_dir_durably(fs: &dyn Fs, path: &Path, mode: u32) -> io::Result<()> {
    let mut above = Vec::new();
    let mut missing = path.to_path_buf();
    while !fs.exists(&missing) {
        missing = parent(&missing);
        above.push(missing.clone());
    }
    fs.create_dir_all(path, mode)?;
    above.iter().rev().try_for_each(|dir| settle_dir(fs, dir))
}

/// Makes the names in a directory durable that an earlier process may have changed without syncing them: one that is
/// killed leaves them in memory, where the next one finds them. Who may use the names in a directory need not be
/// allowed to open it, and not every file system syncs directories; neither is an error.
pub fn settle_dir(fs: &dyn Fs, dir: &Path) -> io::Result<()> {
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

/// What the operating system answers on a full disk, for those who find out before they write.
pub fn no_space() -> io::Error {
    io::Error::from_raw_os_error(libc::ENOSPC)
}

/// The directory a path lies in, `.` for a bare name.
pub fn parent(path: &Path) -> PathBuf {
    match path.parent() {
        Some(p) if !p.as_os_str().is_empty() => p.to_path_buf(),
        _ => PathBuf::from("."),
    }
}
