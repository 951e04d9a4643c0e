//! Files that were removed while they were open: their space is given back in small steps.
//!
//! A file system that tells the disk which blocks are free (the mount option `discard`, which many cloud images have) does
//! so for a whole file at once when its last user has gone. The disk can take half a millisecond per megabyte for that,
//! and no sync of any other file ends meanwhile.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use rustix::fs::fstatvfs;

use crate::real::free_bytes;

/// Bytes that are given back at a time. Shorter files just go.
pub(crate) const STEP: u64 = 2 << 20;
/// Rest between two steps.
const PAUSE: Duration = Duration::from_millis(30);
/// Files that may wait for their turn; more are given back at once.
const WAITING: usize = 256;

/// Of Linux: which signal tells of a lease.
const F_SETSIG: libc::c_int = 10;

/// The thread that gives space back, from the first long file on. One for all: they share the disk.
static TURN: LazyLock<Option<SyncSender<(File, u64)>>> = LazyLock::new(|| {
    let (turn, files) = sync_channel(WAITING);
    let thread = thread::Builder::new().name("free-space".to_owned());
    thread.spawn(move || work(&files)).ok().map(|_| turn)
});

/// Bytes of all files that wait, or have their turn. They are free as soon as somebody needs them.
static WAITING_BYTES: AtomicU64 = AtomicU64::new(0);

/// For a file that is about to be closed, and that this process has no mapping of any more.
pub(crate) fn closing(file: &File) {
    let Ok(found) = file.metadata() else { return };
    if found.nlink() == 0
        && found.len() > STEP
        && let Some(turn) = &*TURN
        && let Ok(file) = file.try_clone()
    {
        WAITING_BYTES.fetch_add(found.len(), Ordering::Relaxed);
        // One that finds no place is closed at once.
        if turn.try_send((file, found.len())).is_err() {
            WAITING_BYTES.fetch_sub(found.len(), Ordering::Relaxed);
        }
    }
}

fn work(files: &Receiver<(File, u64)>) {
    while let Ok((file, len)) = files.recv() {
        // What is left after an error goes with the file.
        let _ = shorten(&file);
        drop(file);
        WAITING_BYTES.fetch_sub(len, Ordering::Relaxed);
    }
}

/// Takes steps from the end of the file until one is left, or until somebody has a use for the rest or for its space.
fn shorten(file: &File) -> io::Result<()> {
    let mut len = file.metadata()?.len();
    let waiting = || WAITING_BYTES.load(Ordering::Relaxed);
    while len > STEP && has_no_other_user(file) && has_time(free_bytes(&fstatvfs(file)?), waiting())
    {
        len -= STEP;
        file.set_len(len)?;
        // The disk hears of free blocks with the next commit of the file system's journal. What was never written of the
        // rest is, too, but the files that are removed here are old.
        file.sync_data()?;
        thread::sleep(PAUSE);
    }
    Ok(())
}

/// Whether a file system with so many free bytes has room for all that waits once more, and for as much again.
fn has_time(free: u64, waiting: u64) -> bool {
    free / 2 > waiting
}

/// A copy that somebody makes of a removed file has to become whole. The system gives a lease for writing only to
/// who is the only one that has the file open or mapped.
fn has_no_other_user(file: &File) -> bool {
    let control = |command: libc::c_int, value: libc::c_int| {
        // SAFETY: the descriptor is open for as long as `file` lives; no memory is passed.
        unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 }
    };
    // Whoever opens the file during the lease, by its number in `/proc`, has a signal sent to this process. The usual one
    // would end it.
    control(F_SETSIG, libc::SIGURG)
        && control(libc::F_SETLEASE, libc::F_WRLCK)
        && control(libc::F_SETLEASE, libc::F_UNLCK)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::unix::fs::FileExt as _;

    use super::*;
    use crate::{Fs as _, OpenOptions, RealFs};

    const LEN: usize = 3 * STEP as usize + 5;

    fn content() -> Vec<u8> {
        vec![7; LEN]
    }

    fn removed() -> (File, File) {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().write_all_at(&content(), 0).unwrap();
        let reader = File::open(file.path()).unwrap();
        (file.into_file(), reader)
    }

    #[test]
    fn a_removed_file_gets_shorter_when_its_last_reader_has_gone() {
        let (file, mut reader) = removed();
        shorten(&file).unwrap();
        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert!(read == content());

        drop(reader);
        shorten(&file).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 5);
    }

    #[test]
    fn a_disk_without_room_for_what_waits_gets_it_at_once() {
        assert!(!has_time(200 << 20, 6 << 30));
        assert!(has_time(13 << 30, 6 << 30));
    }

    #[test]
    fn a_mapping_keeps_a_removed_file_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let file = RealFs.open(&path, OpenOptions::create()).unwrap();
        file.write_all_at(&content(), 0).unwrap();
        let map = file.map(LEN as u64, false).unwrap();
        let id = file.id().unwrap();
        RealFs.remove_file(&path).unwrap();
        drop(file);
        thread::sleep(PAUSE * 5);
        // SAFETY: the mapping has the length of the file, which nobody writes.
        let mapped = unsafe { std::slice::from_raw_parts(map.as_ptr(), map.len()) };
        assert!(mapped == content());

        // Then it goes: this process has it open until the last step is done.
        drop(map);
        let is_open = || {
            let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            open.filter_map(|entry| std::fs::metadata(entry.path()).ok())
                .any(|found| found.ino() == id.inode && found.dev() == id.device)
        };
        let has_gone = (0..3000).any(|_| {
            thread::sleep(PAUSE);
            !is_open()
        });
        assert!(has_gone);
    }
}
