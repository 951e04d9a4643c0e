//! The database's file lock, which a start takes before it reads the data directory. Until then
//! another process may change any file in it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use disk::{File, Fs, LockKind, OpenOptions};

use crate::page_scan::open_failed;
use crate::{DataDir, StartError};

/// Interval between two attempts to take the lock.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// A wait for the lock is logged after this long.
const LOG_THRESHOLD: Duration = Duration::from_secs(10);
/// How long the backend waits for the lock that a [`DatabaseLock`] has released to it. If another
/// server takes it in between, the start fails, because what it has read becomes stale.
pub(super) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The lock of a database that is not open yet. Dropping it releases the lock.
pub struct DatabaseLock(Arc<dyn File>);

impl DatabaseLock {
    /// Waits until no other process uses the database. Returns `None` if the file is missing, or
    /// after an I/O error, which opening the database reports.
    pub fn acquire(
        fs: &dyn Fs,
        dirs: &DataDir,
        timeout: Option<Duration>,
    ) -> Result<Option<Self>, StartError> {
        let path = dirs.db();
        let began = Instant::now();
        let mut is_logged = false;
        // Each attempt opens the file again, because its holder may replace it.
        while let Ok(file) = fs.open(&path, OpenOptions::write()) {
            match file.try_lock(LockKind::FlockExclusive) {
                Ok(()) => return Ok(Some(Self(file))),
                Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(_) => break,
            }
            let waited = began.elapsed();
            if timeout.is_some_and(|timeout| waited >= timeout) {
                return Err(open_failed(&path, &bbolt::Error::Timeout.into()));
            }
            if waited >= LOG_THRESHOLD && !std::mem::replace(&mut is_logged, true) {
                tracing::info!(
                    path = %path.display(),
                    took = %go_compat::GoDuration(waited),
                    "db file is flocked by another process, or taking too long"
                );
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        Ok(None)
    }
}

impl Drop for DatabaseLock {
    fn drop(&mut self) {
        // Closing the file would not suffice while a forked child shares it.
        let _ = self.0.unlock(LockKind::FlockExclusive);
    }
}
