//! Long files, written from beginning to end: the disk takes what is there while the rest is still on its way.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};

use crate::File;

/// So many new bytes are worth a turn of the disk. They are few, since the log of a member on the same disk waits for them.
const PIECE: u64 = 1 << 20;

/// A thread that sends a file to the disk behind whoever writes it, so that the sync at its end has little left to do.
#[derive(Debug)]
pub struct WriteBehind {
    written: Option<Sender<()>>,
    thread: Option<JoinHandle<io::Result<()>>>,
    /// The thread hears of the next bytes when there are as many.
    next: u64,
}

impl WriteBehind {
    /// For a file that nobody has written yet.
    pub fn new(file: Arc<dyn File>) -> io::Result<Self> {
        let (written, news) = mpsc::channel();
        let thread = thread::Builder::new()
            .name("write-behind".to_owned())
            .spawn(move || send(&*file, &news))?;
        Ok(Self {
            written: Some(written),
            thread: Some(thread),
            next: PIECE,
        })
    }

    /// The file has all its bytes up to `end`.
    pub fn reached(&mut self, end: u64) {
        if end >= self.next
            && let Some(written) = &self.written
        {
            self.next = end + PIECE;
            // A thread that has ended says why at the end.
            let _ = written.send(());
        }
    }

    /// Waits for the disk. Its error is told here only: a later sync of the file would know nothing of it. Without one the
    /// file still needs its sync.
    pub fn finish(mut self) -> io::Result<()> {
        self.join()
    }

    fn join(&mut self) -> io::Result<()> {
        self.written = None;
        let ended = self.thread.take().map(JoinHandle::join);
        ended
            .unwrap_or(Ok(Ok(())))
            .unwrap_or_else(|_| Err(io::Error::other("the thread that syncs has panicked")))
    }
}

impl Drop for WriteBehind {
    /// Nobody uses the file after this. Whoever gives up has an error to tell that came first.
    fn drop(&mut self) {
        let _ = self.join();
    }
}

fn send(file: &dyn File, written: &Receiver<()>) -> io::Result<()> {
    while written.recv().is_ok() {
        // One sync for all that came meanwhile. It empties the disk's own cache, too, which can take as long as the rest.
        while written.try_recv().is_ok() {}
        file.sync_data()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fault, OpKind, RecordingFs};
    use crate::{Fs, OpenOptions};

    /// Writes some pieces. The disk refuses one of them, and no other one, if there is an `error`.
    fn write(error: Option<i32>) -> io::Result<()> {
        let dir = tempfile::tempdir().unwrap();
        let fs = RecordingFs::new(dir.path()).unwrap();
        let file = fs.open(&dir.path().join("a"), OpenOptions::create())?;
        if let Some(errno) = error {
            fs.fail(Fault {
                kind: OpKind::Sync,
                skip: 0,
                errno,
                forever: false,
            });
        }
        let mut behind = WriteBehind::new(Arc::clone(&file))?;
        for piece in 1..5 {
            file.write_all_at(b"end", piece * PIECE - 3)?;
            behind.reached(piece * PIECE);
        }
        let sent = behind.finish();
        file.sync_all().expect("the disk is well again");
        sent
    }

    #[test]
    fn an_error_of_the_disk_is_told_though_the_last_sync_succeeds() {
        write(None).unwrap();
        let error = write(Some(libc::EIO)).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EIO));
    }
}
