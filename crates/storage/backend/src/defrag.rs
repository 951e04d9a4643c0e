//! Online defragmentation: rewrites the database file without its free pages.
//!
//! The database is copied in steps, each from the latest committed state, so no old state stays
//! pinned for long. Commits to the old file continue meanwhile. If they change keys that the copy
//! has already passed, those keys are tracked ([`crate::defrag_tracker`]) and copied again. When
//! few remain, commits are suspended, the remaining keys are copied, and the new file is renamed
//! over the old one. Changes wait in memory during the suspension, so neither readers nor writers
//! are blocked.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use disk::{OpenOptions, WriteBehind};

use crate::defrag_tracker::DefragTracker;
use crate::shared::BackendState;
use crate::{Bucket, Error, file};
use go_compat::human_bytes;

/// Number of puts by which one commit of the copy gains on the writers. It is etcd's batch size.
const PUTS_PER_STEP: usize = 10_000;
/// Number of bytes by which one commit of the copy gains on the writers. Bounds how long a step
/// occupies the disk.
const BYTES_PER_STEP: usize = 4 << 20;
/// Number of bytes copied before the mapped pages of both files are released to the OS.
const RELEASE_INTERVAL_BYTES: u64 = 32 << 20;
const FILL_PERCENT: f64 = 0.9;
/// Maximum number of stale keys left to copy while commits are suspended.
const MAX_FINAL_STALE_KEYS: usize = 1000;
/// Maximum number of catch-up passes. After that, commits are suspended however many stale keys
/// remain.
const MAX_CATCH_UP_PASSES: usize = 16;

/// Disk space reserved for the next step, and for the commits and WAL appends during it, which stop
/// the member if the disk is full.
const STEP_RESERVE_BYTES: u64 = 16 << 20;
/// Disk space reserved for new writes if a reader keeps the old file, and its free pages, on the disk.
const READER_RESERVE_BYTES: u64 = 64 << 20;

/// File name prefix of the temporary copy.
pub(crate) const TEMP_FILE_PREFIX: &str = "db.tmp.";

/// Progress callback. Receives the number of key and value bytes copied so far, and returns false
/// to abort.
pub(crate) type ProgressCallback<'s> = &'s dyn Fn(u64) -> bool;

/// Number of attempts to switch files while there are long readers, and the delay between them. Most
/// such readers finish within milliseconds.
const MAX_SWITCH_ATTEMPTS: usize = 40;
const SWITCH_RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// How much a defragmentation yields to the other users of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Nothing else reads or writes, so the copy may take all free space.
    Offline,
    /// Leaves room for the writers.
    Manual,
    /// Also fails if a long reader would keep the replaced file on the disk.
    Automatic,
}

/// Defragments the file. If an error occurs before the switch to the new file, the old one stays in
/// use.
pub(crate) fn run(
    shared: &BackendState,
    on_progress: ProgressCallback<'_>,
    mode: Mode,
) -> Result<(), Error> {
    let _exclusive = shared.maintenance();
    let start = Instant::now();
    let size = shared.size();
    let in_use = shared.in_use();
    let path = shared
        .dir()
        .join(format!("{TEMP_FILE_PREFIX}{}", random_suffix()));
    tracing::info!(
        path = %shared.path().display(),
        "current-db-size-bytes" = size,
        "current-db-size" = human_bytes(size),
        "current-db-size-in-use-bytes" = in_use,
        "current-db-size-in-use" = human_bytes(in_use),
        "defragmenting"
    );
    let result = rewrite(shared, &path, on_progress, mode);
    if let Err(error) = result {
        *shared.defrag_tracker.lock() = None;
        // The temporary file no longer exists if it was already renamed.
        let _ = shared.fs.remove_file(&path);
        tracing::error!(path = %shared.path().display(), error = %error, "failed to defragment");
        return Err(error);
    }
    let took = start.elapsed();
    tracing::info!(
        path = %shared.path().display(),
        "current-db-size-bytes-diff" = shared.size() as i64 - size as i64,
        "current-db-size-bytes" = shared.size(),
        "current-db-size" = human_bytes(shared.size()),
        "current-db-size-in-use-bytes-diff" = shared.in_use() as i64 - in_use as i64,
        "current-db-size-in-use-bytes" = shared.in_use(),
        "current-db-size-in-use" = human_bytes(shared.in_use()),
        took = %go_compat::GoDuration(took),
        "finished defragmenting directory"
    );
    if let Some(observer) = &shared.config.observer {
        observer.defragmented(took);
    }
    Ok(())
}

/// Returns a file name suffix. It only has to differ from those of orphaned copies.
fn random_suffix() -> u32 {
    RandomState::new().build_hasher().finish() as u32
}

/// Returns the free disk space. It is unlimited on file systems that do not report it.
fn free_bytes(shared: &BackendState) -> u64 {
    shared.fs.free_space(&shared.dir()).unwrap_or(u64::MAX)
}

/// Fails unless the disk has room for `bytes` more of the copy, and for the writes until the next check.
fn check_room(shared: &BackendState, mode: Mode, bytes: u64) -> Result<(), Error> {
    // Uncommitted changes go to both files, and the WAL grows by about as much meanwhile.
    let reserve = STEP_RESERVE_BYTES + 3 * shared.layers().pending() as u64;
    // A small copy is the way out of a nearly full disk, and is done before much is written.
    let needed = bytes.saturating_add(reserve.min(shared.in_use()));
    let free = free_bytes(shared);
    if mode != Mode::Offline && free < needed {
        return Err(Error::NoRoom { free, needed });
    }
    Ok(())
}

/// Returns the size of all keys and values of the `key` bucket, a lower bound on that of the copy.
fn record_bytes(shared: &BackendState) -> Result<u64, Error> {
    let mut total = 0;
    let mut next = Some(Vec::new());
    // One long transaction would keep commits from reusing pages, on a disk that is already tight.
    while let Some(start) = next.take() {
        check_alive(shared)?;
        let source = shared.handle().read()?.with_checked_reads();
        let mut scan = file::Scan::new(&source, Bucket::Key, &start, None)?;
        let limit = total + RELEASE_INTERVAL_BYTES;
        while let Some((key, value)) = scan.next()? {
            if total >= limit && *key > start[..] {
                next = Some(key.to_vec());
                break;
            }
            total += (key.len() + value.len()) as u64;
        }
        source.release_memory();
    }
    Ok(total)
}

fn rewrite(
    shared: &BackendState,
    path: &Path,
    on_progress: ProgressCallback<'_>,
    mode: Mode,
) -> Result<(), Error> {
    if check_room(shared, mode, shared.in_use()).is_err() {
        // After a compaction, the pages in use can be mostly empty.
        check_room(shared, mode, record_bytes(shared)?)?;
    }
    // As in etcd, the new file has this host's page size, wherever the old one came from.
    let options = shared.config.bbolt.clone();
    failpoint::fail!(defragOpenFileError => |error| Error::io(path, error));
    let target = bbolt::Db::open(shared.fs.clone(), path, options)?;
    let mut copy = Copier {
        shared,
        target,
        name: Vec::new(),
        key: Vec::new(),
        copied: 0,
    };
    failpoint::pass!(defragBeforeCopy);
    failpoint::fail!(defragdbFail => |error| Error::io(path, error));
    let check = |copied| {
        check_alive(shared)?;
        if !on_progress(copied) {
            return Err(Error::Rewrite("the operation was canceled"));
        }
        let appended = with_tracker(shared, |tracker| tracker.appended());
        check_room(shared, mode, appended.bytes as u64)
    };
    let failed = |error| Error::io(path, error);
    let mut write_behind = write_behind(shared, path, mode).map_err(failed)?;
    while copy.step()? {
        if let Some(write_behind) = &mut write_behind {
            write_behind.on_progress(copy.copied);
        }
        check(copy.copied)?;
    }
    write_behind
        .map_or(Ok(()), WriteBehind::finish)
        .map_err(failed)?;
    check_alive(shared)?;
    let mut previous = usize::MAX;
    for _ in 0..MAX_CATCH_UP_PASSES {
        let stale = copy.catch_up()?;
        // Passes that no longer get shorter would not shorten the suspension either.
        if stale <= MAX_FINAL_STALE_KEYS || stale >= previous {
            break;
        }
        previous = stale;
        check(copy.copied)?;
    }
    for _ in 0..MAX_SWITCH_ATTEMPTS {
        if copy.switch_files(path, mode)? {
            return Ok(());
        }
        std::thread::sleep(SWITCH_RETRY_INTERVAL);
        check(copy.copied)?;
    }
    Err(Error::Rewrite(
        "a snapshot, a backup or another reader would keep the old file on the disk",
    ))
}

/// Starts the thread that keeps the disk busy during a tool's copy. A member's commits write their own
/// pages back, in chunks that its WAL can wait for.
fn write_behind(shared: &BackendState, path: &Path, mode: Mode) -> io::Result<Option<WriteBehind>> {
    let options = &shared.config.bbolt;
    if mode != Mode::Offline || options.no_sync || options.writeback_chunk_bytes.is_some() {
        return Ok(None);
    }
    WriteBehind::new(shared.fs.open(path, OpenOptions::write())?).map(Some)
}

/// Fails if the backend has failed, is closing or is about to be replaced: a new file would be
/// useless.
fn check_alive(shared: &BackendState) -> Result<(), Error> {
    match shared.control.failure() {
        Some(error) => Err(error),
        None if shared.control.is_stopping() => Err(Error::Closed),
        None if !shared.may_defrag() => Err(Error::Rewrite(
            "the database is about to be closed or replaced",
        )),
        None => Ok(()),
    }
}

/// Calls `f` with the tracker. The first call of a defragmentation starts the tracking.
fn with_tracker<T>(shared: &BackendState, f: impl FnOnce(&mut DefragTracker) -> T) -> T {
    let mut tracker = shared.defrag_tracker.lock();
    f(tracker.get_or_insert_with(DefragTracker::new))
}

struct Copier<'s> {
    shared: &'s BackendState,
    target: bbolt::Db,
    /// The last bucket name and key copied. An empty key sorts before all keys of the bucket.
    name: Vec<u8>,
    key: Vec<u8>,
    /// Key and value bytes copied so far.
    copied: u64,
}

impl Copier<'_> {
    /// Copies the next keys from the latest committed state. Returns whether more remain.
    fn step(&mut self) -> Result<bool, Error> {
        let appended = with_tracker(self.shared, DefragTracker::start_step);
        let source = self.shared.handle().read()?.with_checked_reads();
        // On a slow disk, steps of a fixed size never reach the end of a growing bucket.
        let budget = StepBudget {
            ops: PUTS_PER_STEP + appended.records,
            bytes: BYTES_PER_STEP + appended.bytes.min(self.shared.config.max_pending_bytes),
        };
        let before = self.copied;
        let more = self.copy_batch(&source, budget)?;
        if before / RELEASE_INTERVAL_BYTES != self.copied / RELEASE_INTERVAL_BYTES {
            source.release_memory();
            self.target.read()?.release_memory();
        }
        if more {
            with_tracker(self.shared, |tracker| {
                tracker.end_step(&self.name, &self.key);
            });
        }
        Ok(more)
    }

    fn copy_batch(
        &mut self,
        source: &bbolt::ReadTx,
        mut budget: StepBudget,
    ) -> Result<bool, Error> {
        let mut tx = self.target.write()?;
        for name in source.buckets() {
            let name = name?;
            if name[..] < self.name[..] {
                continue;
            }
            if name[..] > self.name[..] {
                self.name = name.to_vec();
                self.key.clear();
            }
            if !self.copy_bucket(source, &mut tx, &mut budget)? {
                tx.commit_unsynced()?;
                return Ok(true);
            }
        }
        tx.commit_unsynced()?;
        // A crash before the rename discards the copy, so all steps can share one sync.
        self.target.sync()?;
        Ok(false)
    }

    /// Copies the rest of the current bucket. Returns `false` if the step's budget runs out first.
    fn copy_bucket(
        &mut self,
        source: &bbolt::ReadTx,
        tx: &mut bbolt::WriteTx,
        budget: &mut StepBudget,
    ) -> Result<bool, Error> {
        let Some(from) = source.bucket(&self.name)? else {
            return Ok(true);
        };
        tx.create_bucket_if_missing(&self.name)?;
        let mut to = tx.bucket(&self.name)?.ok_or(bbolt::Error::BucketNotFound)?;
        to.set_fill_percent(FILL_PERCENT);
        let mut cursor = from.cursor();
        let mut item = if self.key.is_empty() {
            cursor.first()?
        } else {
            cursor.seek(&self.key)?
        };
        if item.is_some_and(|(key, _)| *key == self.key[..]) {
            item = cursor.next()?;
        }
        if let Some((key, _)) = item {
            to.begin_leaf(key)?;
        }
        let mut last = None;
        while let Some((key, value)) = item {
            // The next step may begin a new leaf. Within a pair, that would shift all later pairs.
            if budget.is_exhausted() && !last.map_or(Ok(false), |last| to.ends_unpaired(last))? {
                break;
            }
            let value = value.ok_or(Error::Rewrite("nested buckets are not supported"))?;
            to.put(key, value)?;
            budget.consume(key.len() + value.len());
            self.copied += (key.len() + value.len()) as u64;
            last = Some(key);
            item = cursor.next()?;
        }
        if let Some(last) = last {
            self.key = last.to_vec();
        }
        Ok(item.is_none())
    }

    /// Re-copies the keys that changed after the copy passed them, and returns their number.
    fn catch_up(&mut self) -> Result<usize, Error> {
        let stale = with_tracker(self.shared, DefragTracker::take_stale);
        let source = self.shared.handle().read()?.with_checked_reads();
        let count = stale.len();
        recopy(&self.target, &source, stale)?;
        Ok(count)
    }

    /// Copies the last stale keys with commits suspended, then switches to the new file. Returns
    /// false if long readers prevent that.
    fn switch_files(&self, path: &Path, mode: Mode) -> Result<bool, Error> {
        let is_tight = free_bytes(self.shared) < READER_RESERVE_BYTES.min(self.shared.in_use());
        let is_held_up = || (mode == Mode::Automatic || is_tight) && self.shared.long_readers.any();
        if is_held_up() {
            return Ok(false);
        }
        let mut store = self.shared.store();
        check_alive(self.shared)?;
        let stale = with_tracker(self.shared, DefragTracker::take_stale);
        let source = store.db.read()?;
        recopy(&self.target, &source, stale)?;
        let base = self.target.read()?;
        // Both files have the same content now. Readers move first, in one step with the check, so
        // that none can begin on the old file during the rename.
        let mut layers = self.shared.layers_mut();
        if is_held_up() {
            return Ok(false);
        }
        let replaced = layers.rebase(base);
        drop(layers);
        failpoint::pass!(defragBeforeRename);
        if let Err(error) = self.shared.fs.rename(path, self.shared.path()) {
            let abandoned = self.shared.layers_mut().rebase(source);
            drop(abandoned);
            return Err(Error::io(path, error));
        }
        // After the rename, a crash may lose the old file, so a failure cannot be rolled back.
        if let Err(error) = self.shared.fs.sync_dir(&self.shared.dir()) {
            return Err(self.shared.fail(&Error::io(path, error)));
        }
        *self.shared.defrag_tracker.lock() = None;
        let old = std::mem::replace(&mut store.db, self.target.clone());
        self.shared.set_handle(store.db.clone());
        drop(store);
        drop((old, replaced, source));
        Ok(true)
    }
}

/// Updates `keys` in `target` to their state in `source`.
fn recopy(
    target: &bbolt::Db,
    source: &bbolt::ReadTx,
    keys: impl IntoIterator<Item = (Bucket, crate::layer::Key)>,
) -> Result<(), Error> {
    let mut tx = target.write()?;
    for (bucket, key) in keys {
        let name = bucket.name().as_bytes();
        tx.create_bucket_if_missing(name)?;
        let mut to = tx.bucket(name)?.ok_or(bbolt::Error::BucketNotFound)?;
        to.set_fill_percent(FILL_PERCENT);
        let from = source.bucket(name)?;
        match from.map(|from| from.get(&key)).transpose()?.flatten() {
            Some(value) => to.put(&key, value)?,
            None => drop(to.delete(&key)?),
        }
    }
    tx.commit()?;
    Ok(())
}

/// Remaining capacity of one copy step.
struct StepBudget {
    ops: usize,
    bytes: usize,
}

impl StepBudget {
    fn is_exhausted(&self) -> bool {
        self.ops == 0 || self.bytes == 0
    }

    fn consume(&mut self, bytes: usize) {
        self.ops = self.ops.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// Removes temporary files left by a crash during defragmentation. The caller holds the database
/// lock, so no other process is defragmenting.
pub fn remove_orphaned_files(fs: &dyn disk::Fs, dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs.read_dir(dir) else {
        return Vec::new();
    };
    let orphans = entries
        .into_iter()
        .filter(|entry| !entry.is_dir && entry.name.starts_with(TEMP_FILE_PREFIX));
    let mut removed = Vec::new();
    for entry in orphans {
        let path = dir.join(&entry.name);
        match fs.remove_file(&path) {
            Ok(()) => {
                tracing::info!(path = %path.display(), "found orphaned defragmentation file; deleting");
                removed.push(path);
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), error = %error, "failed to delete orphaned defragmentation file");
            }
        }
    }
    removed
}
