//! Gradual truncation of large files that were unlinked while open.
//!
//! A file system mounted with `discard`, as in many cloud images, discards all blocks of a deleted
//! file at once when it is last closed. That can take half a millisecond per megabyte, and stalls
//! every sync of other files meanwhile.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use primitives::Mutex;
use rustix::fs::fstatvfs;

use crate::real::free_bytes;

/// Number of bytes freed per step. Smaller files are simply closed.
pub(crate) const TRUNCATE_STEP_BYTES: u64 = 2 << 20;
/// Pause between two steps.
const STEP_INTERVAL: Duration = Duration::from_millis(30);
/// Capacity of the truncation queue. Files that do not fit are freed at once.
const MAX_QUEUED_FILES: usize = 256;

/// Linux `fcntl` command that selects the signal for a lease break.
const F_SETSIG: libc::c_int = 10;

/// The files of one server that wait for truncation. One thread serves them all, because they share
/// the disk. It runs only while there are any.
#[derive(Default)]
struct Truncation(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    files: VecDeque<(File, u64)>,
    /// Total size of the files that are queued or being truncated, so zero if the thread is not
    /// running. They are freed at once if disk space runs low.
    bytes: u64,
}

impl Truncation {
    /// Queues a file. If that is not possible, closes it.
    fn push(self: &Arc<Self>, file: File, len: u64) {
        let mut queue = self.0.lock();
        let this = Arc::clone(self);
        if queue.files.len() < MAX_QUEUED_FILES
            && (queue.bytes > 0 || threads::spawn("free-space", move || this.run()).is_ok())
        {
            queue.bytes += len;
            queue.files.push_back((file, len));
        }
    }

    fn run(&self) {
        let mut queue = self.0.lock();
        while let Some((file, len)) = queue.files.pop_front() {
            drop(queue);
            // After an error, closing the file frees the rest.
            let _ = truncate_gradually(&file, || self.0.lock().bytes);
            drop(file);
            queue = self.0.lock();
            queue.bytes -= len;
        }
    }
}

/// Queues `file` for gradual truncation if it is large and unlinked. Call this just before closing
/// it, once this process no longer maps it.
pub(crate) fn on_close(file: &File) {
    let Ok(metadata) = file.metadata() else {
        return;
    };
    if metadata.nlink() == 0
        && metadata.len() > TRUNCATE_STEP_BYTES
        // On a tight disk, the caller may need the space as soon as the file is closed.
        && fstatvfs(file).is_ok_and(|stats| has_headroom(free_bytes(&stats), metadata.len()))
        && let Ok(file) = file.try_clone()
    {
        threads::local::<Truncation>().push(file, metadata.len());
    }
}

/// Truncates the file step by step until one step remains. Stops early if another process is using
/// the file, disk space runs low, or the server has stopped. `queued` returns the queue's size.
fn truncate_gradually(file: &File, queued: impl Fn() -> u64) -> io::Result<()> {
    let mut len = file.metadata()?.len();
    while len > TRUNCATE_STEP_BYTES
        && !threads::is_closing()
        && is_sole_user(file)
        && has_headroom(free_bytes(&fstatvfs(file)?), queued())
    {
        len -= TRUNCATE_STEP_BYTES;
        file.set_len(len)?;
        // Freed blocks are discarded at the next journal commit, which this sync forces. It also
        // writes any dirty pages of the remainder, but the files deleted here are old.
        file.sync_data()?;
        thread::sleep(STEP_INTERVAL);
    }
    Ok(())
}

/// Returns whether the free space is more than twice the size of the queued files.
fn has_headroom(free: u64, queued: u64) -> bool {
    free / 2 > queued
}

/// Returns whether this is the only open handle or mapping of the file, which is when the kernel
/// grants a write lease. Another process may be copying the deleted file, and that copy must not be
/// cut short.
fn is_sole_user(file: &File) -> bool {
    let fcntl = |command: libc::c_int, value: libc::c_int| {
        // SAFETY: the descriptor is open for as long as `file` lives; no memory is passed.
        unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 }
    };
    // Opening the file through `/proc` during the lease sends a signal to this process. The
    // default, `SIGIO`, would kill it.
    fcntl(F_SETSIG, libc::SIGURG)
        && fcntl(libc::F_SETLEASE, libc::F_WRLCK)
        && fcntl(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::fs::FileExt as _;

    use super::*;
    use crate::{Fs as _, OpenOptions, RealFs};

    const FILE_LEN: usize = 3 * TRUNCATE_STEP_BYTES as usize + 5;

    fn content() -> Vec<u8> {
        vec![7; FILE_LEN]
    }

    fn removed() -> (File, File) {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().write_all_at(&content(), 0).unwrap();
        let reader = File::open(file.path()).unwrap();
        (file.into_file(), reader)
    }

    #[test]
    fn unlinked_file_is_truncated_after_last_reader_closes() {
        let (file, mut reader) = removed();
        truncate_gradually(&file, || 0).unwrap();
        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert!(read == content());

        drop(reader);
        truncate_gradually(&file, || 0).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 5);
    }

    #[test]
    fn low_disk_space_frees_files_at_once() {
        assert!(!has_headroom(200 << 20, 6 << 30));
        assert!(has_headroom(13 << 30, 6 << 30));
    }

    #[test]
    fn mapping_prevents_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = RealFs.open(&path, OpenOptions::create()).unwrap();
        file.write_all_at(&content(), 0).unwrap();
        let map = file.map(FILE_LEN as u64).unwrap();
        let id = file.id().unwrap();
        RealFs.remove_file(&path).unwrap();
        drop(file);
        thread::sleep(STEP_INTERVAL * 5);
        // SAFETY: the mapping has the length of the file, and nothing writes to the file.
        let mapped = unsafe { std::slice::from_raw_parts(map.as_ptr(), map.len()) };
        assert!(mapped == content());

        // Without the mapping, the file is truncated. This process keeps it open until the last
        // step.
        drop(map);
        let is_open = || {
            let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            open.filter_map(|entry| std::fs::metadata(entry.path()).ok())
                .any(|metadata| metadata.ino() == id.inode && metadata.dev() == id.device)
        };
        let is_closed = (0..3000).any(|_| {
            thread::sleep(STEP_INTERVAL);
            !is_open()
        });
        assert!(is_closed);
    }
}
