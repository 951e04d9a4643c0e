//! Receiver for a database sent by the leader.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use disk::{File, Fs, OpenOptions};

use crate::error::WithPath;
use crate::{Error, Observer};

/// Number of bytes written back to the disk in one request. Two requests are in flight, so that the
/// disk never waits for the next one. A WAL sync queues behind no more than those.
const WRITEBACK_CHUNK_BYTES: u64 = 512 << 10;

/// Counter that gives concurrent transfers distinct file names.
static NEXT_TRANSFER_ID: AtomicU64 = AtomicU64::new(0);

/// Writes a database to `tmp<n>` and renames the file when it is complete. Dropping the receiver
/// before that deletes the file.
#[derive(Debug)]
pub struct DbReceiver {
    fs: Arc<dyn Fs>,
    file: Arc<dyn File>,
    temporary: PathBuf,
    target: PathBuf,
    written: u64,
    /// Number of bytes whose writeback has started.
    started: u64,
    start: Instant,
    observer: Arc<dyn Observer>,
    finished: bool,
}

impl DbReceiver {
    pub(super) fn new(
        fs: Arc<dyn Fs>,
        dir: &Path,
        target: PathBuf,
        observer: Arc<dyn Observer>,
    ) -> Result<Self, Error> {
        let start = Instant::now();
        let (file, temporary) = loop {
            let path = dir.join(format!(
                "tmp{:09}",
                NEXT_TRANSFER_ID.fetch_add(1, Ordering::Relaxed)
            ));
            let options = OpenOptions {
                create_new: true,
                ..OpenOptions::create()
            };
            match fs.open(&path, options) {
                Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => {}
                other => break (other.at(&path)?, path),
            }
        };
        Ok(Self {
            fs,
            file,
            temporary,
            target,
            written: 0,
            started: 0,
            start,
            observer,
            finished: false,
        })
    }

    /// Appends `bytes` to the file.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.file
            .write_all_at(bytes, self.written)
            .at(&self.temporary)?;
        self.written += bytes.len() as u64;
        while self.written - self.started >= WRITEBACK_CHUNK_BYTES {
            self.file
                .start_write_back(self.started, WRITEBACK_CHUNK_BYTES);
            if let Some(previous) = self.started.checked_sub(WRITEBACK_CHUNK_BYTES) {
                // An error reported here is not reported again by the sync.
                self.file
                    .write_back(previous, WRITEBACK_CHUNK_BYTES)
                    .at(&self.temporary)?;
            }
            self.started += WRITEBACK_CHUNK_BYTES;
        }
        Ok(())
    }

    /// Returns the path of the temporary file, so that the caller can validate it before
    /// [`DbReceiver::finish`].
    pub fn path(&self) -> &Path {
        &self.temporary
    }

    /// Makes the database durable under its final name and returns its size in bytes. An existing
    /// file with that name is left unchanged.
    pub fn finish(mut self) -> Result<u64, Error> {
        let sync_start = Instant::now();
        self.file.sync_all().at(&self.temporary)?;
        let sync = sync_start.elapsed();
        if !self.fs.exists(&self.target) {
            self.fs
                .rename(&self.temporary, &self.target)
                .at(&self.target)?;
            self.finished = true;
            failpoint::pass!(snapDBRenameBeforeDirSync);
        }
        // Sync even if the file already existed, because its creator may have failed at this step.
        let dir = disk::parent(&self.target);
        failpoint::fail!(snapDBDirSyncError => |source| Error::Io { path: dir, source });
        self.fs.sync_dir(&dir).at(&dir)?;
        self.observer.snap_db_saved(sync, self.start.elapsed());
        let path = self.target.display().to_string();
        let bytes = self.written;
        tracing::info!(path, bytes, "saved database snapshot to disk");
        Ok(self.written)
    }
}

impl Drop for DbReceiver {
    fn drop(&mut self) {
        if !self.finished
            && let Err(error) = self.fs.remove_file(&self.temporary)
        {
            let path = self.temporary.display().to_string();
            tracing::warn!(path, %error, "failed to remove temporary file");
        }
    }
}
