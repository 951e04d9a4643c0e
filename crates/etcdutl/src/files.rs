//! Data directory layout, file helpers and read-only database access.

use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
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

/// The paths of a member's files.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The data directory.
    pub root: PathBuf,
    /// The directory of the database and of snapshot files.
    pub snap: PathBuf,
    /// The WAL directory.
    pub wal: PathBuf,
}

/// A callback that receives a key and its value.
type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), Error> + 'a;

impl Layout {
    /// Returns the layout under `root`, with an optional separate WAL directory.
    pub fn new(root: &Path, wal_dir: Option<&Path>) -> Self {
        let member = root.join("member");
        Self {
            root: root.to_path_buf(),
            snap: member.join("snap"),
            wal: wal_dir.map_or_else(|| member.join("wal"), Path::to_path_buf),
        }
    }

    /// Returns the data directories directly below the root, one of which the user may have meant.
    pub(crate) fn nested_data_dirs(&self) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(&self.root).into_iter().flatten();
        let mut dirs: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        dirs.retain(|dir| Self::new(dir, None).snap.is_dir());
        dirs.sort_unstable();
        dirs
    }

    /// Returns the path of the database file.
    pub fn db(&self) -> PathBuf {
        self.snap.join("db")
    }
}

/// Fails with the message of etcd's tool if `path` does not exist.
pub fn must_exist(path: &Path) -> Result<(), Error> {
    std::fs::metadata(path)
        .map(|_| ())
        .map_err(Error::file("stat", path))
}

/// Durably replaces the directory `name` with `new`, and keeps the previous content as `old`. All
/// three must have the same parent, and the content of `new` must already be durable.
pub(crate) fn replace(fs: &dyn Fs, new: &Path, name: &Path, old: &Path) -> Result<(), Error> {
    let rename = |from: &Path, to: &Path| fs.rename(from, to).map_err(Error::file("rename", to));
    let parent = disk::parent(name);
    let sync = || fs.sync_dir(&parent).map_err(Error::file("sync", &parent));
    // The entry for `new` must be durable before it is swapped in.
    sync()?;
    // `name` must exist at all times: a member that starts and finds nothing would bootstrap a new
    // cluster. Renaming `new` to `old` first makes the exchange the last step, so after a crash the
    // previous content already has its final name.
    rename(new, old)?;
    if fs.exchange(old, name).is_err() {
        // Not every file system supports an atomic exchange.
        rename(old, new)?;
        rename(name, old)?;
        rename(new, name).inspect_err(|_| drop(rename(old, name)))?;
    }
    sync()
}

/// Creates or overwrites a small file, and syncs it and its directory.
pub(crate) fn write_durably(fs: &dyn Fs, path: &Path, content: &[u8]) -> Result<(), Error> {
    let write = || {
        let file = fs.open(path, disk::OpenOptions::create())?;
        file.set_len(0)?;
        file.write_all_at(content, 0)?;
        file.sync_all()?;
        fs.sync_dir(&disk::parent(path))
    };
    write().map_err(Error::file("write", path))
}

/// Recursively gives `path` the owner and group of `owner`, so that the member's user can access
/// what root has created. Root keeps the files if it would lose its own access to them.
pub(crate) fn chown_like(path: &Path, owner: &Path) -> Result<(), Error> {
    let expected = std::fs::metadata(owner).map_err(Error::file("stat", owner))?;
    if rustix::process::geteuid().is_root() && !disk::may_change_owners() {
        return Ok(());
    }
    let mut pending = vec![path.to_path_buf()];
    while let Some(path) = pending.pop() {
        let found = std::fs::metadata(&path).map_err(Error::file("stat", &path))?;
        if (found.uid(), found.gid()) != (expected.uid(), expected.gid()) {
            chown(&path, Some(expected.uid()), Some(expected.gid()))
                .map_err(Error::file("chown", &path))?;
        }
        if found.is_dir() {
            let entries = std::fs::read_dir(&path).map_err(Error::file("open", &path))?;
            pending.extend(entries.flatten().map(|entry| entry.path()));
        }
    }
    Ok(())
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
        let mut cursor = bucket.cursor();
        let mut item = cursor.first()?;
        while let Some((key, value)) = item {
            visit(key, value.unwrap_or_default())?;
            item = cursor.next()?;
        }
        Ok(())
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
