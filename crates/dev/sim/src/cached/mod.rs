//! File system with a simulated page cache, which supports repeated power failures in place.

mod names;
mod pages;
#[cfg(test)]
mod tests;

use primitives::{Mutex, MutexGuard, Rng};
use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use disk::testing::{Fault, OpKind};
use disk::{DirEntry, File, FileId, Fs, LockKind, Map, OpenOptions, RealFs};

use names::Names;
use pages::{Pages, SECTOR_BYTES, Survival};

/// The error (`ESRCH`) that every call returns once the process has been killed.
const KILLED_ERRNO: i32 = libc::ESRCH;

/// A file system over a real directory that tracks which changes are durable.
///
/// [`disk::testing::RecordingFs`] records every operation, to build many crash images of one run.
/// This one keeps only unsynced changes, which makes it cheap enough for long runs with many
/// crashes. After [`CachedFs::cut_power`], the directory itself is the crash image, and the next
/// process starts in it.
///
/// It never really syncs or preallocates.
#[derive(Clone, Debug)]
pub struct CachedFs {
    shared: Arc<FsInner>,
}

#[derive(Debug)]
struct FsInner {
    root: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// File contents by number. Files are numbered in the order in which they were first opened.
    files: BTreeMap<usize, Pages>,
    /// File numbers by inode. Each tracked file is held open, so that its inode is not reused.
    numbers: HashMap<u64, usize>,
    next_number: usize,
    names: Names,
    faults: Vec<Fault>,
    /// Number of mutating or syncing calls so far.
    changes: u64,
    killed_at: Option<u64>,
    /// Whether a call was attempted after the kill point.
    killed: bool,
    /// Number of injected failures so far.
    failures: u64,
    /// Whether syncs report success without doing anything.
    ignores_syncs: bool,
    full: bool,
    /// Whether no free space is reported, although writes succeed.
    is_nearly_full: bool,
}

impl CachedFs {
    /// Tracks the existing directory `root`, whose current contents count as durable. Removed files
    /// are kept in the sibling directory `<root>.removed` until their removal is durable.
    pub fn new(root: &Path) -> io::Result<Self> {
        let removed = removed_dir(root);
        fs::create_dir_all(&removed)?;
        let state = State {
            files: BTreeMap::new(),
            numbers: HashMap::new(),
            next_number: 0,
            names: Names::new(removed),
            faults: Vec::new(),
            changes: 0,
            killed_at: None,
            killed: false,
            failures: 0,
            ignores_syncs: false,
            full: false,
            is_nearly_full: false,
        };
        Ok(Self {
            shared: Arc::new(FsInner {
                root: root.to_path_buf(),
                state: Mutex::new(state),
            }),
        })
    }

    /// Deletes all files, and returns an empty disk at the same path. No file may be open.
    pub fn replace(&self) -> io::Result<Self> {
        fs::remove_dir_all(removed_dir(self.root()))?;
        fs::remove_dir_all(self.root())?;
        fs::create_dir(self.root())?;
        Self::new(self.root())
    }

    /// Kills the process after `changes` more mutating calls. From then on, every call fails
    /// without effect.
    pub fn kill_after(&self, changes: u64) {
        let mut state = self.shared.lock();
        state.killed_at = Some(state.changes + changes);
    }

    /// Returns whether the process attempted a call after its kill point. If it did not, it can
    /// keep running after [`CachedFs::restart`].
    pub fn killed(&self) -> bool {
        self.shared.lock().killed
    }

    /// Clears the kill point. The next process sees everything that the killed one wrote, durable
    /// or not.
    pub fn restart(&self) {
        let mut state = self.shared.lock();
        state.killed_at = None;
        state.killed = false;
    }

    /// Simulates a power failure; `seed` decides which unsynced changes survive.
    ///
    /// Each sector keeps its content as of the last sync or of some later write. File sizes and
    /// directory entries are those after some prefix of the unsynced changes. No file may be open
    /// or mapped during the call.
    pub fn cut_power(&self, seed: u64) -> io::Result<()> {
        let mut rng = Rng::new(seed);
        let survival = Survival::draw(&mut rng);
        let mut state = self.shared.lock();
        for pages in state.files.values_mut() {
            pages.lose(survival, &mut rng)?;
        }
        let gone = state.names.lose(survival, &mut rng)?;
        state.forget(&gone);
        Ok(())
    }

    /// Arms a fault; see [`disk::testing::RecordingFs::fail`].
    pub fn fail(&self, fault: Fault) {
        self.shared.lock().faults.push(fault);
    }

    /// Disarms all faults and ends the disk-full condition.
    pub fn clear_faults(&self) {
        let mut state = self.shared.lock();
        state.faults.clear();
        state.full = false;
    }

    /// Returns the number of injected failures so far.
    pub fn failures(&self) -> u64 {
        self.shared.lock().failures
    }

    /// Makes the disk full: writes beyond a file's allocated space fail.
    pub fn fill(&self) {
        self.shared.lock().full = true;
    }

    /// Sets whether the disk reports no free space although writes succeed.
    pub fn set_nearly_full(&self, is_nearly_full: bool) {
        self.shared.lock().is_nearly_full = is_nearly_full;
    }

    /// Makes syncs report success without doing anything. Used to verify that the simulator detects
    /// the resulting data loss.
    pub fn ignore_syncs(&self) {
        self.shared.lock().ignores_syncs = true;
    }

    /// Returns the tracked directory.
    pub fn root(&self) -> &Path {
        &self.shared.root
    }
}

fn removed_dir(root: &Path) -> PathBuf {
    let mut removed = root.as_os_str().to_owned();
    removed.push(".removed");
    removed.into()
}

impl FsInner {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Counts a call, and returns an error if it must fail.
    fn hit(&mut self, kind: OpKind) -> io::Result<()> {
        if self.killed_at.is_some_and(|n| self.changes >= n) {
            self.killed = true;
            return Err(io::Error::from_raw_os_error(KILLED_ERRNO));
        }
        if !matches!(
            kind,
            OpKind::Open | OpKind::Read | OpKind::ReadDir | OpKind::Map | OpKind::Lock
        ) {
            self.changes += 1;
        }
        let mut errno = None;
        self.faults.retain_mut(|fault| {
            if fault.kind != kind || errno.is_some() {
                return true;
            }
            if fault.skip > 0 {
                fault.skip -= 1;
                return true;
            }
            errno = Some(fault.errno);
            fault.forever
        });
        self.failures += u64::from(errno.is_some());
        errno.map_or(Ok(()), |errno| Err(io::Error::from_raw_os_error(errno)))
    }

    /// Returns the number of a newly opened file, and starts tracking it if necessary.
    fn number(&mut self, path: &Path, file: &Arc<dyn File>) -> io::Result<usize> {
        let inode = file.id()?.inode;
        if let Some(number) = self.numbers.get(&inode) {
            return Ok(*number);
        }
        let own = RealFs.open(path, OpenOptions::write())?;
        let number = self.next_number;
        self.next_number += 1;
        self.numbers.insert(inode, number);
        self.files.insert(number, Pages::new(own)?);
        Ok(number)
    }

    fn forget(&mut self, inodes: &[u64]) {
        for inode in inodes {
            if let Some(number) = self.numbers.remove(inode) {
                self.files.remove(&number);
            }
        }
    }
}

impl Fs for CachedFs {
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        let mut state = self.shared.lock();
        state.hit(OpKind::Open)?;
        let existed = path.exists();
        let creates = !existed && (options.create || options.create_new);
        if creates {
            state.hit(OpKind::Create)?;
        }
        // Truncate below instead, where the old content is recorded.
        let kept = OpenOptions {
            truncate: false,
            ..options
        };
        let file = RealFs.open(path, kept)?;
        if creates {
            state.names.created(path);
        }
        let number = state.number(path, &file)?;
        if options.truncate
            && existed
            && let Some(pages) = state.files.get_mut(&number)
        {
            pages.set_len(0)?;
        }
        Ok(Arc::new(CachedFile {
            shared: Arc::clone(&self.shared),
            number,
            file,
        }))
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        let missing: Vec<&Path> = path.ancestors().take_while(|dir| !dir.exists()).collect();
        let mut state = self.shared.lock();
        if !missing.is_empty() {
            state.hit(OpKind::Create)?;
        }
        RealFs.create_dir_all(path, mode)?;
        for dir in missing.into_iter().rev() {
            state.names.created(dir);
        }
        Ok(())
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.shared.lock().hit(OpKind::ReadDir)?;
        RealFs.read_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.shared.lock();
        state.hit(OpKind::Rename)?;
        state.names.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.shared.lock();
        state.hit(OpKind::Remove)?;
        state.names.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.shared.lock();
        state.hit(OpKind::Remove)?;
        if path.exists() {
            state.names.remove(path)
        } else {
            Ok(())
        }
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // Directories outside the root count as durable.
        if !path.starts_with(&self.shared.root) {
            return Ok(());
        }
        let mut state = self.shared.lock();
        state.hit(OpKind::SyncDir)?;
        if !state.ignores_syncs {
            let gone = state.names.sync(path)?;
            state.forget(&gone);
        }
        Ok(())
    }

    fn exists(&self, path: &Path) -> bool {
        RealFs.exists(path)
    }

    fn id(&self, path: &Path) -> io::Result<FileId> {
        RealFs.id(path)
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        let state = self.shared.lock();
        if state.full || state.is_nearly_full {
            return Ok(0);
        }
        RealFs.free_space(path)
    }
}

#[derive(Debug)]
struct CachedFile {
    shared: Arc<FsInner>,
    number: usize,
    file: Arc<dyn File>,
}

impl CachedFile {
    /// Changes the file size, unless the call must fail. A file whose removal is durable is no
    /// longer tracked, because its content cannot be observed after a crash.
    fn resize(&self, kind: OpKind, len: u64, grow_only: bool) -> io::Result<()> {
        let mut state = self.shared.lock();
        state.hit(kind)?;
        let Some(pages) = state.files.get_mut(&self.number) else {
            return self.file.set_len(len);
        };
        if grow_only {
            pages.reserve(len)
        } else {
            pages.set_len(len)
        }
    }

    /// Writes dirty data to the disk. It becomes durable only if `flushes` is set.
    fn write_out(&self, flushes: bool) -> io::Result<()> {
        let mut state = self.shared.lock();
        let synced = state.hit(OpKind::Sync);
        let durable = flushes && !state.ignores_syncs;
        let Some(pages) = state.files.get_mut(&self.number) else {
            return synced;
        };
        match &synced {
            Ok(()) if durable => pages.sync(),
            Err(e) if e.raw_os_error() != Some(KILLED_ERRNO) => pages.abandon_dirty(),
            _ => {}
        }
        synced
    }
}

/// Returns how many bytes a write that fails halfway stores. Kernels write whole pages, so the
/// length is rounded down to a sector boundary.
fn torn_write_len(len: usize, offset: u64) -> usize {
    let end = offset + len as u64 / 2;
    (end / SECTOR_BYTES * SECTOR_BYTES).saturating_sub(offset) as usize
}

impl File for CachedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.shared.lock().hit(OpKind::Read)?;
        self.file.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.shared.lock();
        let mut failed = state.hit(OpKind::Write);
        let State {
            files,
            failures,
            full,
            ..
        } = &mut *state;
        let Some(pages) = files.get_mut(&self.number) else {
            return failed.and_then(|()| self.file.write_all_at(buf, offset));
        };
        if failed.is_ok() && *full && offset + buf.len() as u64 > pages.reserved() {
            failed = Err(disk::no_space());
            *failures += 1;
        }
        let data = match &failed {
            Ok(()) => buf,
            Err(e) if e.raw_os_error() == Some(KILLED_ERRNO) => return failed,
            Err(_) => &buf[..torn_write_len(buf.len(), offset)],
        };
        pages.write(data, offset)?;
        failed
    }

    fn sync_data(&self) -> io::Result<()> {
        self.write_out(true)
    }

    fn sync_all(&self) -> io::Result<()> {
        self.write_out(true)
    }

    fn write_back(&self, _offset: u64, _len: u64) -> io::Result<()> {
        self.write_out(false)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn id(&self) -> io::Result<FileId> {
        self.file.id()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.resize(OpKind::SetLen, len, false)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.resize(OpKind::Allocate, len, true)
    }

    fn overwrites_in_place(&self) -> bool {
        true
    }

    fn try_lock(&self, kind: LockKind) -> io::Result<()> {
        self.shared.lock().hit(OpKind::Lock)?;
        self.file.try_lock(kind)
    }

    fn unlock(&self, kind: LockKind) -> io::Result<()> {
        self.file.unlock(kind)
    }

    fn map(&self, len: u64) -> io::Result<Map> {
        self.shared.lock().hit(OpKind::Map)?;
        self.file.map(len)
    }
}
