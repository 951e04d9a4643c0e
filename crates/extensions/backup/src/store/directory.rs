//! A store in a directory, for `file://` URLs.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use disk::{DirEntry, FileId, Fs, OpenOptions};
use primitives::Mutex;

use super::{BYTES_PER_ACTIVITY, Child, Object, Store, check_size};
use crate::{Error, Id};

/// Backups contain password hashes, so only their owner may read them.
const DIR_MODE: u32 = 0o700;
/// A file is written back in chunks of this many bytes, so that the syncs of a WAL on the same disk
/// do not wait for all of it.
const WRITE_CHUNK_BYTES: usize = 512 << 10;
/// Bytes that backups leave free on the member's own file systems, besides room for a copy of the
/// database: for WAL segments and for the database to grow.
const RESERVED_BYTES: u64 = 256 << 20;
/// Backups leave a quarter of the inodes of those file systems free, within these bounds. A member
/// has a few dozen files.
const RESERVED_INODES: (u64, u64) = (64, 1024);
/// The format nests no deeper, and the limit ends a cycle of links.
const MAX_DEPTH: usize = 3;
/// Number of directories whose last object is remembered. A full copy and the increments each write
/// to two.
const MAX_REMEMBERED_DIRS: usize = 4;

/// A directory that holds each object as a file.
#[derive(Debug)]
pub struct Directory {
    fs: Arc<dyn Fs>,
    root: PathBuf,
    /// The data directory of the member that writes.
    data_dir: Option<PathBuf>,
    /// The separate WAL directory of that member.
    wal_dir: Option<PathBuf>,
    volume: Mutex<Volume>,
    /// The last stored object of each recently used directory, newest first.
    last_stored: Mutex<VecDeque<PathBuf>>,
    /// Counts the files that were listed or deleted, and the data that was written.
    activity: AtomicU64,
}

/// What is known about the root. After an unmount it is missing or, if it is the mount point,
/// another directory. Backups there would be on the wrong disk, and hidden by the next mount.
#[derive(Clone, Copy, Debug, Default)]
struct Volume {
    /// The history that the root must contain.
    history: Option<Id>,
    /// The directory that the root was at the last successful check.
    root: Option<FileId>,
    /// Whether the root was missing since. A new directory can get the same inode number.
    was_missing: bool,
}

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| {
        let error = go_compat::os_error(&error);
        Error::Store(format!("{operation} {}: {error}", path.display()))
    }
}

/// Adds the remedies to the error of a missing directory. That is the root, or `history_dir` if the
/// member knows that the root has held it.
fn unmounted(error: &Error, history_dir: Option<&Path>) -> Error {
    let remedy = history_dir.map_or_else(
        || "create that directory if it is new".to_owned(),
        |dir| {
            let dir = dir.display();
            format!(
                "create {dir} to continue without the earlier backups, which requires \
                 --backup-encryption-recipient"
            )
        },
    );
    Error::Store(format!("{error}; mount the backup volume, or {remedy}"))
}

/// Fails if `path` is missing because a link's target is. Backups on an unmounted volume must not
/// look as if they had never been written.
fn reject_broken_link(path: &Path) -> Result<(), Error> {
    let mut missing = path.ancestors().take_while(|dir| !dir.exists());
    match missing.find(|dir| dir.is_symlink()) {
        Some(link) => Err(Error::Store(format!(
            "{} is a broken link; mount its volume, or remove it to continue without its backups",
            link.display()
        ))),
        None => Ok(()),
    }
}

/// Returns the number of reserved inodes if no others are free. A file system without a limit, such
/// as Btrfs, reports a total of 0.
fn reached_inode_reserve(total: u64, free: u64) -> Option<u64> {
    let reserve = (total / 4).clamp(RESERVED_INODES.0, RESERVED_INODES.1);
    (total > 0 && free <= reserve).then_some(reserve)
}

impl Directory {
    /// Returns the store at `root`. A writer passes its `data_dir`. It never creates `root`, because
    /// a missing directory is what an unmounted volume looks like.
    pub fn new(fs: Arc<dyn Fs>, root: &Path, data_dir: Option<&Path>) -> Self {
        Self {
            fs,
            root: root.to_path_buf(),
            data_dir: data_dir.map(Path::to_path_buf),
            wal_dir: None,
            volume: Mutex::default(),
            last_stored: Mutex::default(),
            activity: AtomicU64::new(0),
        }
    }

    /// Sets the writer's `--wal-dir`, whose file system must not fill up either.
    #[must_use]
    pub fn with_wal_dir(mut self, wal_dir: Option<&Path>) -> Self {
        self.wal_dir = wal_dir.map(Path::to_path_buf);
        self
    }

    /// The lock is never held while the file system is used, which can hang.
    /// Fails if the root's volume seems to be unmounted.
    fn require_root(&self) -> Result<(), Error> {
        let known = *self.volume.lock();
        let history_dir = known.history.map(|id| self.root.join(id.to_string()));
        let root = match self.fs.id(&self.root) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && self.data_dir.is_some() => {
                self.volume.lock().was_missing = true;
                let error = failed("stat", &self.root)(error);
                return Err(unmounted(&error, history_dir.as_deref()));
            }
            root => root.map_err(failed("stat", &self.root))?,
        };
        let is_same = known.root == Some(root) && !known.was_missing;
        if !is_same && let Some(dir) = history_dir {
            let found = self.fs.id(&dir);
            found.map_err(|error| unmounted(&failed("stat", &dir)(error), Some(&dir)))?;
        }
        let mut volume = self.volume.lock();
        volume.root = Some(root);
        volume.was_missing = false;
        Ok(())
    }

    /// Returns the bytes that must stay free for the member, or `None` if it uses another file
    /// system than `dir`.
    fn reserve(&self, dir: &Path) -> Option<u64> {
        let device = |path: &Path| self.fs.id(path).ok().map(|id| id.device);
        let own = device(dir)?;
        let is_shared = |dir: &Path| device(dir) == Some(own);
        let data_dir = self.data_dir.as_deref()?;
        let dirs = data_dir::DataDir::new(data_dir, self.wal_dir.as_deref());
        let database = dirs.db();
        if is_shared(data_dir) || is_shared(&database) {
            // A defragmentation or a snapshot from the leader writes a second database.
            let bytes = std::fs::metadata(&database).map_or(0, |file| file.len());
            return Some(RESERVED_BYTES.saturating_add(bytes));
        }
        is_shared(&dirs.wal).then_some(RESERVED_BYTES)
    }

    /// Fails if writing `bytes` to `dir` would leave too little space or too few inodes for the
    /// member, which a full disk stops.
    fn check_space(&self, dir: &Path, bytes: u64) -> Result<(), Error> {
        // A link can lead to another file system than that of the root.
        let existing = dir.ancestors().find(|dir| self.fs.exists(dir));
        let dir = existing.unwrap_or(&self.root);
        let Some(reserve) = self.reserve(dir) else {
            return Ok(());
        };
        let free = self.fs.free_space(dir).unwrap_or(u64::MAX);
        let reserved = if free < reserve.saturating_add(bytes) {
            go_compat::human_bytes(reserve)
        } else if let Ok(stats) = rustix::fs::statvfs(dir)
            && let Some(inodes) = reached_inode_reserve(stats.f_files, stats.f_favail)
        {
            format!("{inodes} inodes")
        } else {
            return Ok(());
        };
        Err(Error::Store(format!(
            "{} is on the member's own file system, where backups leave {reserved} free",
            self.root.display()
        )))
    }

    /// Returns the entries of `dir`, which need not exist. Listings follow links, as writes do.
    fn entries(&self, dir: &str) -> Result<Vec<DirEntry>, Error> {
        let path = self.root.join(dir);
        let mut entries = match self.fs.read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return reject_broken_link(&path).map(|()| Vec::new());
            }
            entries => entries.map_err(failed("open", &path))?,
        };
        for entry in entries.iter_mut().filter(|entry| !entry.is_dir) {
            // Histories and groups have such names. A foreign link may lead to a hung mount.
            if entry.name.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                let path = path.join(&entry.name);
                entry.is_dir = path.is_symlink() && !path.is_file();
            }
        }
        Ok(entries)
    }

    fn write(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let options = OpenOptions {
            truncate: true,
            ..OpenOptions::create()
        };
        let file = self.fs.open(path, options)?;
        let mut offset = 0;
        for chunk in content.chunks(WRITE_CHUNK_BYTES) {
            file.write_all_at(chunk, offset)?;
            if chunk.len() == WRITE_CHUNK_BYTES {
                file.write_back(offset, chunk.len() as u64)?;
            }
            offset += chunk.len() as u64;
            let activity = (chunk.len() as u64).div_ceil(BYTES_PER_ACTIVITY);
            self.activity.fetch_add(activity, Ordering::Relaxed);
        }
        file.sync_all()
    }

    /// Makes the name of the new object at `path` durable.
    fn sync_name(&self, path: PathBuf) -> Result<(), Error> {
        let dir = disk::parent(&path);
        let earlier = {
            let mut last_stored = self.last_stored.lock();
            let at = last_stored.iter().position(|it| it.parent() == Some(&dir));
            at.and_then(|at| last_stored.remove(at))
        };
        // A writer that was killed may have created the ancestors without syncing them. But while an
        // earlier object exists, the directory is still the one whose ancestors were synced for it.
        let is_anchored = earlier.is_some_and(|it| it != path && self.fs.exists(&it));
        let top = if is_anchored { &dir } else { &self.root };
        for dir in dir.ancestors().take_while(|dir| dir.starts_with(top)) {
            disk::sync_dir_if_supported(self.fs.as_ref(), dir).map_err(failed("sync", dir))?;
        }
        let mut last_stored = self.last_stored.lock();
        last_stored.truncate(MAX_REMEMBERED_DIRS - 1);
        last_stored.push_front(path);
        Ok(())
    }

    fn walk(
        &self,
        dir: &str,
        after: &str,
        depth: usize,
        found: &mut Vec<Object>,
    ) -> Result<(), Error> {
        for entry in self.entries(dir)? {
            let name = format!("{dir}/{}", entry.name);
            self.activity.fetch_add(1, Ordering::Relaxed);
            if !entry.name.starts_with(|c: char| c.is_ascii_digit()) {
                // It is foreign, and may be unreadable or a pipe that blocks when it is opened.
                if !entry.is_dir && *name > *after {
                    found.push(Object { name, bytes: 0 });
                }
            } else if entry.is_dir {
                if depth < MAX_DEPTH && (*name > *after || after.starts_with(&name)) {
                    self.walk(&name, after, depth + 1, found)?;
                }
            } else if *name > *after {
                let path = self.root.join(&name);
                match self
                    .fs
                    .open(&path, OpenOptions::read())
                    .and_then(|file| file.len())
                {
                    Ok(bytes) => found.push(Object { name, bytes }),
                    // It was renamed or pruned meanwhile.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(failed("open", &path)(error)),
                }
            }
        }
        Ok(())
    }
}

impl Store for Directory {
    fn put(&self, name: &str, content: Bytes) -> Result<(), Error> {
        self.require_root()?;
        let path = self.root.join(name);
        let temporary = self.root.join(format!("{name}.tmp"));
        let dir = disk::parent(&path);
        self.check_space(&dir, content.len() as u64)?;
        self.fs
            .create_dir_all(&dir, DIR_MODE)
            .map_err(failed("mkdir", &dir))?;
        let written = self.write(&temporary, &content);
        if let Err(error) = written.and_then(|()| self.fs.rename(&temporary, &path)) {
            // A leftover is pruned with its neighbours.
            let _ = self.fs.remove_file(&temporary);
            return Err(failed("write", &path)(error));
        }
        self.sync_name(path)
    }

    fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, Error> {
        let path = self.root.join(name);
        let file = match self.fs.open(&path, OpenOptions::read()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.require_root()?;
                return Err(Error::Missing(name.to_owned()));
            }
            file => file.map_err(failed("open", &path))?,
        };
        let bytes = file.len().map_err(failed("stat", &path))?;
        check_size(name, bytes, max_bytes)?;
        let mut content = vec![0; bytes as usize];
        file.read_exact_at(&mut content, 0)
            .map_err(failed("read", &path))?;
        Ok(content.into())
    }

    fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, Error> {
        self.require_root()?;
        let mut found = Vec::new();
        self.walk(dir, after, 0, &mut found)?;
        // An unmounted volume must not look like an empty history.
        self.require_root()?;
        Ok(found)
    }

    fn children(&self, dir: &str) -> Result<Vec<Child>, Error> {
        self.require_root()?;
        let entries = self.entries(dir)?;
        // An unmounted volume must not look like an empty history.
        self.require_root()?;
        let child = |entry: DirEntry| Child {
            name: format!("{dir}/{}", entry.name)
                .trim_start_matches('/')
                .to_owned(),
            is_dir: entry.is_dir,
        };
        Ok(entries.into_iter().map(child).collect())
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        let paths: Vec<PathBuf> = names.iter().map(|name| self.root.join(name)).collect();
        for neighbours in paths.chunk_by(|a, b| a.parent() == b.parent()) {
            for path in neighbours {
                match self.fs.remove_file(path) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    removed => removed.map_err(failed("remove", path))?,
                }
                self.activity.fetch_add(1, Ordering::Relaxed);
            }
            // Pieces must not vanish in a power failure that brings their manifests back.
            let dir = disk::parent(&neighbours[0]);
            if self.fs.exists(&dir) {
                disk::sync_dir_if_supported(self.fs.as_ref(), &dir)
                    .map_err(failed("sync", &dir))?;
                // This fails unless the directory is empty, even if another writer is filling it.
                let _ = std::fs::remove_dir(&dir);
            }
        }
        Ok(())
    }

    fn activity(&self) -> u64 {
        self.activity.load(Ordering::Relaxed)
    }

    fn expect_history(&self, history: Id) {
        self.volume.lock().history = Some(history);
    }
}
