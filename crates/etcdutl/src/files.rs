//! File helpers and read-only database access.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backend::{Bucket, Source, SourceError};
use bytes::Bytes;
use disk::{Fs, RealFs};

use crate::{Error, Interrupt, snapshot_file};

/// Returns the real file system.
pub fn real() -> Arc<dyn Fs> {
    Arc::new(RealFs)
}

/// A callback that receives a key and its value.
type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), Error> + 'a;

/// Fails with the message of etcd's tool if `path` does not exist.
pub fn must_exist(path: &Path) -> Result<(), Error> {
    std::fs::metadata(path)
        .map(|_| ())
        .map_err(Error::file("stat", path))
}

/// A read-only view of a database file.
#[derive(Clone, Debug)]
pub struct Database {
    /// The read transaction.
    pub tx: bbolt::ReadTx,
    /// Holds the file lock.
    db: bbolt::Db,
}

impl Database {
    /// Opens a database or a snapshot with a shared lock. Waits up to `timeout` for a writer to
    /// release its lock; `None` waits indefinitely.
    pub fn open(fs: Arc<dyn Fs>, path: &Path, timeout: Option<Duration>) -> Result<Self, Error> {
        Self::open_until(fs, path, timeout, &Interrupt::default())
    }

    /// Like [`Database::open`], but `interrupt` also ends the wait. An operation that handles
    /// signals must use this for any file that another process may have locked.
    pub fn open_until(
        fs: Arc<dyn Fs>,
        path: &Path,
        timeout: Option<Duration>,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        if path.is_dir() {
            return Err(bbolt::Error::Invalid.into());
        }
        let options = bbolt::Options {
            read_only: true,
            lock_timeout: timeout,
            cancel_lock_wait: Some(interrupt.flag()),
            ..bbolt::Options::default()
        };
        let db = bbolt::Db::open(fs, path, options).map_err(|error| match error {
            bbolt::Error::Timeout | bbolt::Error::Io { .. } => error.into(),
            _ => snapshot_file::explain(&RealFs, path, error.into()),
        })?;
        let tx = db.read()?;
        Ok(Self { tx, db })
    }

    /// Returns the page size in bytes.
    pub fn page_size(&self) -> u32 {
        self.db.page_size()
    }

    /// Returns the value of a key. A missing bucket counts as empty.
    pub fn value(&self, bucket: Bucket, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        match self.tx.bucket(bucket.name().as_bytes())? {
            Some(bucket) => Ok(bucket.get(key)?),
            None => Ok(None),
        }
    }

    /// Calls `visit` for each key-value pair of a bucket in key order, stopping at the first error.
    pub fn visit(&self, bucket: Bucket, visit: &mut Visit<'_>) -> Result<(), Error> {
        let Some(bucket) = self.tx.bucket(bucket.name().as_bytes())? else {
            return Ok(());
        };
        bucket.try_for_each(|(key, value)| visit(key, value.unwrap_or_default()))
    }
}

impl Source for Database {
    fn get(&self, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, SourceError> {
        Ok(self.value(bucket, key)?.map(Bytes::copy_from_slice))
    }

    fn for_each(
        &self,
        bucket: Bucket,
        visit: &mut dyn FnMut(&[u8], &[u8]),
    ) -> Result<(), SourceError> {
        self.visit(bucket, &mut |key, value| {
            visit(key, value);
            Ok(())
        })?;
        Ok(())
    }
}

/// Maps an error from opening the backend to a message with the path. The usual cause is a running
/// member's lock.
pub fn cannot_open(path: &Path) -> impl FnOnce(backend::Error) -> Error + use<'_> {
    move |error| match &error {
        backend::Error::File(cause) if matches!(**cause, bbolt::Error::Timeout) => locked(path),
        _ => {
            let message = format!("failed to open database {}: {error}", path.display());
            snapshot_file::explain(&RealFs, path, Error::Other(message))
        }
    }
}

/// Returns the error for a timeout on the database lock.
pub fn locked(path: &Path) -> Error {
    Error::Other(format!(
        "failed to open database {}: timeout: another process has locked it; is etcd running on it?",
        path.display()
    ))
}

/// Logs the line that etcd's tool logs when it opens a database.
pub fn log_opening(path: &Path, timeout: Option<Duration>) {
    let timeout = go_compat::GoDuration(timeout.unwrap_or_default());
    tracing::info!(
        target: "bbolt",
        "Opening db file ({}) with mode -rw------- and with options: {{Timeout: {timeout}, NoFreelistSync: true, \
         ReadOnly: false, NoSync: false}}",
        path.display()
    );
}
