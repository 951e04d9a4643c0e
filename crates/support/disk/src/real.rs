//! The operating system's file system.

use std::fs;
use std::io;
use std::ops::Deref;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{CWD, FallocateFlags, FlockOperation, FsWord, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::{DirEntry, File, FileId, Fs, LockKind, Map, OpenOptions, ext4, unlinked};

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealFs;

#[derive(Debug)]
struct RealFile(Arc<SharedFile>);

/// An open file that stays alive for as long as this process has a handle or a mapping of it.
#[derive(Debug)]
pub(crate) struct SharedFile(fs::File);

impl Deref for SharedFile {
    type Target = fs::File;

    fn deref(&self) -> &fs::File {
        &self.0
    }
}

impl Drop for SharedFile {
    fn drop(&mut self) {
        unlinked::on_close(&self.0);
    }
}

/// Maximum number of attempts of a preallocation that signals interrupt. Some file systems abort it
/// on any signal, and a profiler sends a hundred per second.
const MAX_INTERRUPTIONS: usize = 10;

/// Returns whether an optional system call failed because the kernel, the file system, a sandbox or
/// a seccomp filter does not offer it. None of these is an error of the disk.
pub(crate) fn is_unavailable(errno: Errno) -> bool {
    use Errno as E;
    [
        E::NOSYS,
        E::OPNOTSUPP,
        E::PERM,
        E::ACCESS,
        E::INVAL,
        E::NODEV,
        E::SPIPE,
    ]
    .contains(&errno)
}

/// Writes a range back by calling `sync_file_range` with its flags. Succeeds if the system does not
/// offer that call.
fn write_back_with(sync_file_range: impl Fn(libc::c_uint) -> io::Result<()>) -> io::Result<()> {
    let all = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    let Err(error) = sync_file_range(all) else {
        return Ok(());
    };
    // The call consumes a write error, which a later sync would not report again, and on NFS or
    // FUSE that error can have any number. Without flags, the call does no I/O.
    if Errno::from_io_error(&error).is_some_and(is_unavailable) && sync_file_range(0).is_err() {
        return Ok(());
    }
    Err(error)
}

/// Preallocates space by calling `reserve`. Returns false if the file system does not support it,
/// or if every attempt is interrupted.
fn reserve(mut reserve: impl FnMut() -> rustix::io::Result<()>) -> io::Result<bool> {
    for _ in 0..MAX_INTERRUPTIONS {
        match reserve() {
            Ok(()) => return Ok(true),
            Err(Errno::INTR) => {}
            Err(e) if is_unavailable(e) => return Ok(false),
            Err(e) => return Err(e.into()),
        }
    }
    Ok(false)
}

/// Returns the available bytes. A file system that reports zero blocks has an unknown size and is
/// not full.
pub(crate) fn free_bytes(stats: &rustix::fs::StatVfs) -> u64 {
    if stats.f_blocks == 0 {
        u64::MAX
    } else {
        stats.f_bavail.saturating_mul(stats.f_frsize)
    }
}

/// Returns the size of the file system that contains `path`, or 0 if it reports none.
pub fn volume_bytes(path: &Path) -> io::Result<u64> {
    let stats = rustix::fs::statvfs(path)?;
    Ok(stats.f_blocks.saturating_mul(stats.f_frsize))
}

fn id_of(metadata: &fs::Metadata) -> FileId {
    FileId {
        device: metadata.dev(),
        inode: metadata.ino(),
    }
}

impl RealFile {
    /// Calls `sync_file_range`.
    fn sync_range(&self, offset: u64, len: u64, flags: libc::c_uint) -> io::Result<()> {
        let (Ok(offset), Ok(len)) = (offset.try_into(), len.try_into()) else {
            return Err(io::ErrorKind::InvalidInput.into());
        };
        // SAFETY: the descriptor is open for as long as `self` lives; no memory is passed.
        match unsafe { libc::sync_file_range(self.0.as_raw_fd(), offset, len, flags) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

impl File for RealFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            match FileExt::read_at(&**self.0, buf, offset) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        FileExt::write_all_at(&**self.0, buf, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn write_back(&self, offset: u64, len: u64) -> io::Result<()> {
        write_back_with(|flags| self.sync_range(offset, len, flags))
    }

    fn start_write_back(&self, offset: u64, len: u64) {
        let _ = self.sync_range(offset, len, libc::SYNC_FILE_RANGE_WRITE);
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn id(&self) -> io::Result<FileId> {
        Ok(id_of(&self.0.metadata()?))
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.allocate_from(0, len)
    }

    fn allocate_from(&self, start: u64, len: u64) -> io::Result<()> {
        let bytes = len.saturating_sub(start);
        let all = || rustix::fs::fallocate(&**self.0, FallocateFlags::empty(), start, bytes);
        if !reserve(all)? && self.len()? < len {
            self.set_len(len)?;
        }
        Ok(())
    }

    fn overwrites_in_place(&self) -> bool {
        const EXT4: FsWord = 0xEF53;
        const XFS: FsWord = 0x5846_5342;
        rustix::fs::fstatfs(&**self.0).is_ok_and(|stats| matches!(stats.f_type, EXT4 | XFS))
    }

    fn try_lock(&self, kind: LockKind) -> io::Result<()> {
        let result = match kind {
            LockKind::FlockExclusive => {
                rustix::fs::flock(self.0.as_fd(), FlockOperation::NonBlockingLockExclusive)
            }
            LockKind::FlockShared => {
                rustix::fs::flock(self.0.as_fd(), FlockOperation::NonBlockingLockShared)
            }
            LockKind::OpenFileWrite => {
                return ofd_lock(
                    &self.0,
                    libc::F_WRLCK,
                    FlockOperation::NonBlockingLockExclusive,
                );
            }
        };
        result.map_err(io::Error::from)
    }

    fn unlock(&self, kind: LockKind) -> io::Result<()> {
        match kind {
            LockKind::FlockExclusive | LockKind::FlockShared => {
                rustix::fs::flock(self.0.as_fd(), FlockOperation::Unlock).map_err(io::Error::from)
            }
            LockKind::OpenFileWrite => ofd_lock(&self.0, libc::F_UNLCK, FlockOperation::Unlock),
        }
    }

    fn map(&self, len: u64) -> io::Result<Map> {
        let len = usize::try_from(len).map_err(|_| io::ErrorKind::InvalidInput)?;
        let mut options = memmap2::MmapOptions::new();
        options.len(len);
        Ok(Map::new(options.map_raw_read_only(&**self.0)?, &self.0))
    }
}

/// Sets an open file description lock on the whole file. rustix offers only per-process locks.
/// Where there are no such locks, uses `flock` with `fallback`, as etcd does.
fn ofd_lock(file: &fs::File, kind: libc::c_int, fallback: FlockOperation) -> io::Result<()> {
    // SAFETY: `flock` is a plain C structure for which all zeros is a valid value.
    let mut request: libc::flock = unsafe { std::mem::zeroed() };
    request.l_type = kind as libc::c_short;
    request.l_whence = libc::SEEK_SET as libc::c_short;
    // SAFETY: the descriptor is open for as long as `file` lives, and the pointer is to a live,
    // initialised structure of the type that this command takes.
    let rc = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const request) };
    if rc == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    match Errno::from_io_error(&error) {
        Some(Errno::AGAIN | Errno::ACCESS) => Err(io::ErrorKind::WouldBlock.into()),
        Some(errno) if is_unavailable(errno) => Ok(rustix::fs::flock(file, fallback)?),
        _ => Err(error),
    }
}

pub(crate) fn open(path: &Path, options: OpenOptions) -> io::Result<fs::File> {
    let mode = if options.mode == 0 {
        0o600
    } else {
        options.mode
    };
    fs::OpenOptions::new()
        .read(true)
        .write(options.write)
        .create(options.create)
        .create_new(options.create_new)
        .truncate(options.truncate)
        .mode(mode)
        .open(path)
}

pub(crate) fn wrap(file: fs::File) -> Arc<dyn File> {
    Arc::new(RealFile(Arc::new(SharedFile(file))))
}

impl Fs for RealFs {
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        open(path, options).map(wrap)
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(mode)
            .create(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string() {
                entries.push(DirEntry {
                    name,
                    is_dir: entry.file_type()?.is_dir(),
                });
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    #[allow(clippy::disallowed_methods)] // This is the wrapper that all other code must use instead.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE).map_err(io::Error::from)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        // Keep a large file open, so that it can be truncated gradually. The open may fail, because
        // deleting a file does not require write permission on it.
        let metadata = fs::symlink_metadata(path);
        let is_large = metadata.is_ok_and(|metadata| {
            metadata.is_file() && metadata.len() > unlinked::TRUNCATE_STEP_BYTES
        });
        let file = is_large.then(|| self.open(path, OpenOptions::write()));
        fs::remove_file(path)?;
        drop(file);
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        match fs::remove_dir_all(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn id(&self, path: &Path) -> io::Result<FileId> {
        Ok(id_of(&fs::metadata(path)?))
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        let stats = rustix::fs::statvfs(path)?;
        let for_root = ext4::free_bytes_for_root(path, &stats);
        Ok(free_bytes(&stats).max(for_root.unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_system_without_size_is_not_full() {
        let mut stats = rustix::fs::statvfs("/").unwrap();
        stats.f_blocks = 0;
        stats.f_bavail = 0;
        stats.f_frsize = 4096;
        assert_eq!(free_bytes(&stats), u64::MAX);
        stats.f_blocks = 10;
        stats.f_bavail = 0;
        assert_eq!(free_bytes(&stats), 0);
        stats.f_bavail = 3;
        assert_eq!(free_bytes(&stats), 3 * 4096);
    }

    #[test]
    fn interrupted_preallocation_is_retried() {
        let mut results = [Err(Errno::INTR), Err(Errno::INTR), Ok(())].into_iter();
        assert!(reserve(|| results.next().unwrap()).unwrap());
        assert!(!reserve(|| Err(Errno::INTR)).unwrap());
        assert!(!reserve(|| Err(Errno::OPNOTSUPP)).unwrap());
        let full = reserve(|| Err(Errno::NOSPC)).unwrap_err();
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    fn write_error_is_not_mistaken_for_an_unavailable_call() {
        for errno in [Errno::ACCESS, Errno::PERM, Errno::INVAL, Errno::NODEV] {
            let failing_disk = |flags| match flags {
                0 => Ok(()),
                _ => Err(errno.into()),
            };
            assert!(write_back_with(failing_disk).is_err());
            assert!(write_back_with(|_| Err(errno.into())).is_ok());
        }
        assert!(write_back_with(|_| Err(Errno::IO.into())).is_err());
    }
}
