//! Database handle: opening, locking, closing, and the state shared by transactions.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use disk::{File, Fs, LockKind, Map, OpenOptions};
use primitives::{Condvar, Mutex, MutexGuard};

use crate::commit::CommitStats;
use crate::error::Error;
use crate::format::{Meta, TxId};
use crate::freelist::{Freelist, Readers, Span};
use crate::growth::FreeRuns;
use crate::options::Options;
use crate::read::ReadTx;
use crate::space::Space;
use crate::write::WriteTx;
use crate::{open, walk};

/// A handle to an open database. Clones share the database. It is closed by [`Db::close`], or when
/// the last clone and the last transaction are dropped.
#[derive(Clone, Debug)]
pub struct Db {
    shared: Arc<DbInner>,
}

/// Database statistics, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// ID of the last committed transaction.
    pub txid: u64,
    /// Pages that can be allocated immediately.
    pub free_pages: u64,
    /// Pages that become free once the readers of older states have finished.
    pub pending_pages: u64,
    /// Open read transactions.
    pub open_readers: u64,
    /// Commits since the database was opened.
    pub commits: u64,
    /// Statistics of the last commit.
    pub last_commit: CommitStats,
}

/// State shared by all handles and transactions.
#[derive(Debug)]
pub(crate) struct DbInner {
    pub(crate) file: Arc<dyn File>,
    pub(crate) options: Options,
    pub(crate) page_size: u32,
    state: Mutex<State>,
    writer: Mutex<Option<Box<Writer>>>,
    writer_returned: Condvar,
    poison: OnceLock<String>,
    closed: AtomicBool,
    free_pages: AtomicU64,
    pending_pages: AtomicU64,
    stats: Mutex<(u64, CommitStats)>,
}

/// The last committed state and the open readers.
#[derive(Debug)]
struct State {
    meta: Meta,
    map: Arc<Map>,
    readers: Readers,
    /// The oldest state whose last reader has finished since pages were last released.
    oldest_closed: Option<TxId>,
}

/// State owned by the open write transaction.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) freelist: Freelist,
    pub(crate) freelist_page: Option<Span>,
    pub(crate) file_len: u64,
    /// Buffer in which pages are encoded for writing.
    pub(crate) scratch: Vec<u8>,
    /// Whether the free pages are known. No transaction may commit until they are.
    is_scanned: bool,
}

/// Interval between attempts to acquire a file lock that another process holds.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Db {
    /// Opens a database, and creates it if it is missing and not opened read-only. Waits for
    /// another process's lock according to [`Options::lock_timeout`].
    ///
    /// Opening for writing includes [`Db::scan`], unless the file exceeds
    /// [`Options::max_scan_at_open_bytes`].
    #[allow(clippy::needless_pass_by_value)] // Callers hand the file system over, like a file to its owner.
    pub fn open(fs: Arc<dyn Fs>, path: &Path, options: Options) -> Result<Db, Error> {
        let file = open_locked(fs.as_ref(), path, &options)?;
        let created =
            !options.read_only && open::create_if_new(fs.as_ref(), file.as_ref(), path, &options)?;
        let newest = open::read_meta(file.as_ref())?;
        if !options.read_only && !options.no_sync && !created {
            open::make_durable(fs.as_ref(), file.as_ref(), path, &newest)?;
        }
        let meta = newest.meta;
        let file_len = file.len().map_err(Error::io("read length of database"))?;
        let map = Arc::new(open::map(
            file.as_ref(),
            &options,
            meta.high_water * u64::from(meta.page_size),
            file_len,
        )?);
        let writer = (!options.read_only).then(|| {
            Box::new(Writer {
                freelist: Freelist::default(),
                freelist_page: None,
                file_len,
                scratch: Vec::new(),
                is_scanned: options.append_only,
            })
        });
        let shared = DbInner {
            file,
            page_size: meta.page_size,
            options,
            state: Mutex::new(State {
                meta,
                map,
                readers: Readers::new(),
                oldest_closed: None,
            }),
            writer: Mutex::new(writer),
            writer_returned: Condvar::new(),
            poison: OnceLock::new(),
            closed: AtomicBool::new(false),
            free_pages: AtomicU64::new(0),
            pending_pages: AtomicU64::new(0),
            stats: Mutex::default(),
        };
        let db = Db {
            shared: Arc::new(shared),
        };
        if !db.is_read_only() && db.size() <= db.shared.options.max_scan_at_open_bytes {
            db.scan()?;
        }
        Ok(db)
    }

    /// Visits every reachable page to find the free ones, unless that has been done. Fails if a
    /// page is referenced twice or is out of bounds. Readers can run meanwhile. The first write
    /// transaction scans if necessary, and all pages count as in use until then.
    pub fn scan(&self) -> Result<(), Error> {
        self.write().map(drop)
    }

    /// Begins a read transaction on the last committed state. Never waits for a writer.
    pub fn read(&self) -> Result<ReadTx, Error> {
        ReadTx::begin(&self.shared)
    }

    /// Begins a write transaction. Blocks while another one is open.
    pub fn write(&self) -> Result<WriteTx, Error> {
        WriteTx::begin(&self.shared)
    }

    /// Makes the results of [`WriteTx::commit_unsynced`] durable. An error rejects all later writes.
    pub fn sync(&self) -> Result<(), Error> {
        if self.shared.options.no_sync {
            return Ok(());
        }
        let result = self
            .shared
            .file
            .sync_all()
            .map_err(Error::io("sync database"));
        result.inspect_err(|error| self.shared.set_poison(error))
    }

    /// Returns the size of the last committed state in bytes, including free pages. The file may be
    /// longer.
    pub fn size(&self) -> u64 {
        let meta = self.shared.lock_state().meta;
        meta.high_water * u64::from(meta.page_size)
    }

    /// Returns [`Db::size`] minus the free pages. Pages pinned by an old reader count as in use. A
    /// read-only database does not know its free pages.
    pub fn size_in_use(&self) -> u64 {
        let free = self.shared.free_pages.load(Ordering::Relaxed);
        self.size()
            .saturating_sub(free * u64::from(self.shared.page_size))
    }

    /// Frees the pages of readers that have finished since the last commit. The next write
    /// transaction does this anyway; call it to update [`Db::size_in_use`] sooner. Blocks while a
    /// write transaction is open.
    pub fn reclaim(&self) {
        if let Ok(writer) = self.shared.take_writer() {
            self.shared.return_writer(writer);
        }
    }

    /// Returns the runs of free pages, as far as they are known. Like [`Db::reclaim`], it first frees the
    /// pages of finished readers, and blocks while a write transaction is open.
    pub fn free_runs(&self) -> Vec<FreeRuns> {
        let Ok(writer) = self.shared.take_writer() else {
            return Vec::new();
        };
        let runs = writer.freelist.runs();
        self.shared.return_writer(writer);
        runs
    }

    /// Returns the page size in bytes.
    pub fn page_size(&self) -> u32 {
        self.shared.page_size
    }

    /// Returns whether the database was opened read-only.
    pub fn is_read_only(&self) -> bool {
        self.shared.options.read_only
    }

    /// Returns the current statistics.
    pub fn stats(&self) -> Stats {
        let (txid, open_readers) = {
            let state = self.shared.lock_state();
            (
                state.meta.txid,
                state.readers.values().sum::<usize>() as u64,
            )
        };
        let (commits, last_commit) = *self.shared.stats.lock();
        Stats {
            txid,
            free_pages: self.shared.free_pages.load(Ordering::Relaxed),
            pending_pages: self.shared.pending_pages.load(Ordering::Relaxed),
            open_readers,
            commits,
            last_commit,
        }
    }

    /// Waits for the open write transaction and rejects new transactions. Open read transactions
    /// keep working. The file lock is held until the last of them finishes, because another process
    /// could otherwise overwrite their pages.
    pub fn close(self) -> Result<(), Error> {
        let writer = if self.is_read_only() {
            None
        } else {
            self.shared.take_writer().ok()
        };
        {
            // Set the flag under the lock that waiters check it with, so that no wakeup is lost.
            let _slot = self.shared.writer.lock();
            self.shared.closed.store(true, Ordering::SeqCst);
        }
        drop(writer);
        // Wake the threads that wait for the write transaction, so that they fail with `Closed`.
        self.shared.writer_returned.notify_all();
        let state = self.shared.lock_state();
        if state.readers.is_empty() {
            self.shared.unlock().map_err(Error::io("unlock database"))
        } else {
            Ok(())
        }
    }
}

impl DbInner {
    fn lock_state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn check_open(&self) -> Result<(), Error> {
        if self.closed.load(Ordering::SeqCst) {
            Err(Error::Closed)
        } else {
            Ok(())
        }
    }

    /// Registers a reader of the last committed state.
    pub(crate) fn begin_read(&self) -> Result<(Meta, Arc<Map>), Error> {
        let mut state = self.lock_state();
        self.check_open()?;
        let meta = state.meta;
        *state.readers.entry(meta.txid).or_default() += 1;
        Ok((meta, state.map.clone()))
    }

    /// Unregisters a reader.
    pub(crate) fn end_read(&self, txid: TxId) {
        let mut state = self.lock_state();
        if let Some(count) = state.readers.get_mut(&txid) {
            *count -= 1;
            if *count == 0 {
                state.readers.remove(&txid);
                state.oldest_closed = Some(state.oldest_closed.map_or(txid, |c| c.min(txid)));
            }
            if state.readers.is_empty() && self.closed.load(Ordering::SeqCst) {
                // If this fails, closing the file releases the lock a moment later.
                let _ = self.unlock();
            }
        }
    }

    fn unlock(&self) -> std::io::Result<()> {
        self.file.unlock(lock_kind(&self.options))
    }

    /// Returns the last committed state, for the writer.
    pub(crate) fn committed(&self) -> (Meta, Arc<Map>) {
        let state = self.lock_state();
        (state.meta, state.map.clone())
    }

    /// Finds the free pages, unless they are known.
    pub(crate) fn scan(&self, writer: &mut Writer) -> Result<(), Error> {
        if writer.is_scanned {
            return Ok(());
        }
        let (meta, map) = self.committed();
        let size = meta.high_water * u64::from(meta.page_size);
        if size <= self.options.max_prefetch_bytes {
            map.prefetch(size);
        }
        // SAFETY: `read_meta` has compared the high-water mark with the length of the file, and
        // nothing writes to it without the writer, which this function borrows.
        let space = unsafe { Space::new(&map, meta.page_size, meta.high_water, None) };
        let space = space
            .with_checked_reads(self.options.checks_scan)
            .with_releases(true);
        let inventory = walk::inventory(space, &meta)?;
        writer.freelist = inventory.freelist;
        writer.freelist_page = inventory.freelist_page;
        writer.is_scanned = true;
        let free = writer.freelist.free_pages();
        self.free_pages.store(free, Ordering::Relaxed);
        Ok(())
    }

    /// Blocks until the writer state is available and takes it.
    pub(crate) fn take_writer(&self) -> Result<Box<Writer>, Error> {
        if self.options.read_only {
            return Err(Error::ReadOnly);
        }
        let mut slot = self.writer.lock();
        loop {
            self.check_open()?;
            if let Some(reason) = self.poison.get() {
                return Err(Error::Poisoned(reason.clone()));
            }
            if let Some(mut writer) = slot.take() {
                self.release(&mut writer.freelist);
                return Ok(writer);
            }
            slot = self.writer_returned.wait(slot);
        }
    }

    /// Returns the writer state and wakes the next writer.
    pub(crate) fn return_writer(&self, writer: Box<Writer>) {
        *self.writer.lock() = Some(writer);
        self.writer_returned.notify_one();
    }

    /// Frees the pages that no reader needs anymore. Works on a copy of the reader list, so that
    /// new readers are not blocked. Those see the last committed state, which contains no pending
    /// page.
    fn release(&self, freelist: &mut Freelist) {
        let (readers, closed) = {
            let mut state = self.lock_state();
            (state.readers.clone(), state.oldest_closed.take())
        };
        freelist.release(&readers, closed);
        self.free_pages
            .store(freelist.free_pages(), Ordering::Relaxed);
        self.pending_pages
            .store(freelist.pending_pages(), Ordering::Relaxed);
    }

    /// Makes a committed state visible to new transactions.
    pub(crate) fn publish(
        &self,
        writer: &mut Writer,
        meta: Meta,
        map: Arc<Map>,
        allocated: &[Span],
        freed: &[Span],
        stats: CommitStats,
    ) {
        let (readers, old_map) = {
            let mut state = self.lock_state();
            debug_assert!(meta.high_water >= state.meta.high_water);
            debug_assert_eq!(meta.txid, state.meta.txid.wrapping_add(1));
            state.meta = meta;
            (
                state.readers.clone(),
                std::mem::replace(&mut state.map, map),
            )
        };
        // Unmapping a large file is slow, so do it outside the lock.
        drop(old_map);
        writer
            .freelist
            .commit(meta.txid, allocated, freed, &readers);
        self.release(&mut writer.freelist);
        let mut commits = self.stats.lock();
        *commits = (commits.0 + 1, stats);
    }

    /// Rejects all later writes.
    pub(crate) fn set_poison(&self, error: &Error) {
        // Keep the first error.
        let _ = self.poison.set(error.to_string());
    }
}

fn lock_kind(options: &Options) -> LockKind {
    if options.read_only {
        LockKind::FlockShared
    } else {
        LockKind::FlockExclusive
    }
}

/// Maximum number of retries because the file was replaced while it was being opened. The limit
/// lets the open succeed on file systems whose inode numbers are not stable.
const MAX_REOPEN_ATTEMPTS: usize = 10;

/// Opens and locks the file. The previous lock holder may have replaced it meanwhile, as
/// defragmentation does. The opened file would then be unlinked and writes to it lost, so this
/// retries.
fn open_locked(fs: &dyn Fs, path: &Path, options: &Options) -> Result<Arc<dyn File>, Error> {
    let open_options = if options.read_only {
        OpenOptions::read()
    } else {
        OpenOptions::create()
    };
    let mut waited = Duration::ZERO;
    let mut replaced = 0;
    loop {
        let file = fs
            .open(path, open_options)
            .map_err(Error::io("open database"))?;
        lock(file.as_ref(), options, &mut waited)?;
        let opened = file.id().map_err(Error::io("identify database"))?;
        match fs.id(path) {
            Ok(named) if named == opened || replaced == MAX_REOPEN_ATTEMPTS => return Ok(file),
            Ok(_) => replaced += 1,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(e) => return Err(Error::io("identify database")(e)),
        }
    }
}

fn lock(file: &dyn File, options: &Options, waited: &mut Duration) -> Result<(), Error> {
    loop {
        match file.try_lock(lock_kind(options)) {
            Ok(()) => return Ok(()),
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
            Err(e) => return Err(Error::io("lock database")(e)),
        }
        let cancel = options.cancel_lock_wait.as_ref();
        if options.lock_timeout.is_some_and(|limit| *waited >= limit)
            || cancel.is_some_and(|flag| flag.load(Ordering::Acquire))
        {
            return Err(Error::Timeout);
        }
        std::thread::sleep(LOCK_RETRY_INTERVAL);
        *waited += LOCK_RETRY_INTERVAL;
    }
}
