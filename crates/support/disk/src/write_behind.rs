//! Write-behind for large, sequentially written files: syncs earlier data while the rest is still
//! being written.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::JoinHandle;

use crate::File;

/// Number of new bytes that trigger a sync. Kept small, because the WAL of a member on the same
/// disk waits for that sync.
const SYNC_INTERVAL_BYTES: u64 = 1 << 20;

/// A thread that syncs a file while it is being written, so that the final sync has little left to
/// do.
#[derive(Debug)]
pub struct WriteBehind {
    written: Option<Sender<()>>,
    thread: Option<JoinHandle<io::Result<()>>>,
    /// File offset at which the thread is next notified.
    next: u64,
}

impl WriteBehind {
    /// Starts the thread for a new, empty file.
    pub fn new(file: Arc<dyn File>) -> io::Result<Self> {
        let (written, notifications) = mpsc::channel();
        let thread = threads::spawn("write-behind", move || sync_loop(&*file, &notifications))?;
        Ok(Self {
            written: Some(written),
            thread: Some(thread),
            next: SYNC_INTERVAL_BYTES,
        })
    }

    /// Reports that the file has been written up to offset `end`.
    pub fn on_progress(&mut self, end: u64) {
        if end >= self.next
            && let Some(written) = &self.written
        {
            self.next = end + SYNC_INTERVAL_BYTES;
            // If the thread has exited, `finish` reports its error.
            let _ = written.send(());
        }
    }

    /// Waits for the thread. A sync error is reported only here; a later sync of the file would not
    /// repeat it. On success, the caller must still sync the file.
    pub fn finish(mut self) -> io::Result<()> {
        self.join()
    }

    fn join(&mut self) -> io::Result<()> {
        self.written = None;
        let joined = self.thread.take().map(JoinHandle::join);
        joined
            .unwrap_or(Ok(Ok(())))
            .unwrap_or_else(|_| Err(io::Error::other("the write-behind thread panicked")))
    }
}

impl Drop for WriteBehind {
    /// Joins the thread, so that it no longer uses the file. Its error is ignored, because a caller
    /// that aborts has an earlier error to report.
    fn drop(&mut self) {
        let _ = self.join();
    }
}

fn sync_loop(file: &dyn File, written: &Receiver<()>) -> io::Result<()> {
    while written.recv().is_ok() {
        // One sync covers all notifications so far. It also flushes the disk's write cache, which
        // can take as long as the writes.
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

    /// Writes a few chunks. With `error`, exactly one sync fails with that errno.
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
        let mut write_behind = WriteBehind::new(Arc::clone(&file))?;
        for chunk in 1..5 {
            file.write_all_at(b"end", chunk * SYNC_INTERVAL_BYTES - 3)?;
            write_behind.on_progress(chunk * SYNC_INTERVAL_BYTES);
        }
        let result = write_behind.finish();
        file.sync_all().expect("the fault was injected only once");
        result
    }

    #[test]
    fn reports_sync_error_even_if_final_sync_succeeds() {
        write(None).unwrap();
        let error = write(Some(libc::EIO)).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EIO));
    }
}
