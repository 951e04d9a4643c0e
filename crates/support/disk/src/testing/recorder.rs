//! File system implementation that records every operation.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use primitives::{Mutex, MutexGuard};

use super::faults::{Fault, Faults, OpKind};
use super::image::{self, Base, NodeId, Op, Tree};
use crate::{DirEntry, File, FileId, Fs, LockKind, Map, OpenOptions, RealFs};

const ROOT: NodeId = 0;
/// The error that every operation of a killed process returns: "no such process".
const KILLED_ERRNO: i32 = libc::ESRCH;

/// A file system on top of a real directory that records every change, for building crash images
/// and injecting faults.
#[derive(Clone, Debug)]
pub struct RecordingFs {
    shared: Arc<Recording>,
}

#[derive(Debug)]
struct Recording {
    root: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    base: Base,
    live: Tree,
    nodes: usize,
    ops: Vec<Op>,
    faults: Faults,
    free_space: Option<u64>,
    /// The operation count at which the process is killed.
    killed_at: Option<usize>,
}

impl RecordingFs {
    /// Starts recording below the directory `root`, which must exist. Its current content counts as
    /// durable.
    pub fn new(root: &Path) -> io::Result<Self> {
        let mut state = State {
            nodes: ROOT + 1,
            ..State::default()
        };
        state.scan(ROOT, root)?;
        state.live.clone_from(&state.base.tree);
        let shared = Recording {
            root: root.to_path_buf(),
            state: Mutex::new(state),
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Returns the number of recorded operations (changes and syncs).
    pub fn op_count(&self) -> usize {
        self.shared.lock().ops.len()
    }

    /// Returns the kind of operation `n`, counting from 0.
    pub fn op_kind(&self, n: usize) -> Option<OpKind> {
        self.shared.lock().ops.get(n).map(Op::kind)
    }

    /// Writes a state that a crash directly after the first `n` operations can leave into `target`,
    /// which is created if missing and must be empty. Synced operations always survive. For the
    /// others, the seed decides:
    ///
    /// * With seed 0, none survive.
    /// * With seed 1, all survive.
    /// * With any other seed, some survive. Writes are lost, kept or torn at 512-byte sectors.
    ///   Changes to a file's size or to a directory's entries survive up to some point in their
    ///   order.
    ///
    /// A file's operations become durable when it is synced. Directory entries become durable with
    /// `sync_dir` on their directory, which for a rename is the target directory.
    pub fn crash_image(&self, n: usize, seed: u64, target: &Path) -> io::Result<()> {
        let state = self.shared.lock();
        let n = n.min(state.ops.len());
        image::build(&state.base, &state.ops[..n], ROOT, seed, target)
    }

    /// Arms a fault. Several can be armed, and each counts calls separately. A failed write leaves
    /// the first half of its bytes in the file. A failed sync makes nothing durable, and later
    /// syncs do not cover the earlier writes either, because the kernel considers their pages
    /// clean.
    pub fn fail(&self, fault: Fault) {
        self.shared.lock().faults.arm(fault);
    }

    /// Disarms all faults.
    pub fn clear_faults(&self) {
        self.shared.lock().faults.clear();
    }

    /// Simulates killing the process once `ops` operations have been recorded in total. Every later
    /// operation fails without effect. Earlier changes stay in the directory, durable or not, as
    /// they would in the page cache.
    pub fn kill_at(&self, ops: usize) {
        self.shared.lock().killed_at = Some(ops);
    }

    /// Simulates starting a new process on the same machine. It sees everything that the killed one
    /// did, and a crash can still lose unsynced changes. Drop the killed process's open files
    /// first.
    pub fn restart(&self) {
        self.shared.lock().killed_at = None;
    }

    /// Sets the free space that is reported. Writes do not reduce it.
    pub fn set_free_space(&self, bytes: u64) {
        self.shared.lock().free_space = Some(bytes);
    }

    /// Returns the recorded directory.
    pub fn root(&self) -> &Path {
        &self.shared.root
    }
}

impl Recording {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the components of `path` relative to the root.
    fn names(&self, path: &Path) -> io::Result<Vec<String>> {
        let inside = path.strip_prefix(&self.root).map_err(|_| {
            io::Error::other(format!(
                "{} is outside of the recorded directory {}",
                path.display(),
                self.root.display()
            ))
        })?;
        Ok(inside
            .components()
            .map(|c| c.as_os_str().to_string_lossy().into_owned())
            .collect())
    }
}

impl State {
    /// Counts a call, and returns an error if it must fail.
    fn hit(&mut self, kind: OpKind) -> io::Result<()> {
        if self.killed_at.is_some_and(|n| self.ops.len() >= n) {
            return Err(io::Error::from_raw_os_error(KILLED_ERRNO));
        }
        self.faults.hit(kind)
    }

    /// Records the current content of a directory as durable.
    fn scan(&mut self, dir: NodeId, path: &Path) -> io::Result<()> {
        let mut names = BTreeMap::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let node = self.nodes;
            self.nodes += 1;
            names.insert(entry.file_name().to_string_lossy().into_owned(), node);
            if entry.file_type()?.is_dir() {
                self.scan(node, &entry.path())?;
            } else {
                self.base.content.insert(node, fs::read(entry.path())?);
            }
        }
        self.base.tree.insert(dir, names);
        Ok(())
    }

    fn find(&self, names: &[String]) -> Option<NodeId> {
        names
            .iter()
            .try_fold(ROOT, |dir, name| self.live.get(&dir)?.get(name).copied())
    }

    /// Returns the parent directory and the last component of a path.
    fn locate(&self, names: &[String]) -> io::Result<(NodeId, String)> {
        let (last, dirs) = names.split_last().ok_or(io::ErrorKind::InvalidInput)?;
        let dir = self.find(dirs).ok_or(io::ErrorKind::NotFound)?;
        Ok((dir, last.clone()))
    }

    fn link(&mut self, dir: NodeId, name: String, is_dir: bool) -> NodeId {
        let node = self.nodes;
        self.nodes += 1;
        if is_dir {
            self.live.insert(node, BTreeMap::new());
            // Record that the node is a directory, even if none of its entries ever reaches the
            // disk.
            self.base.tree.insert(node, BTreeMap::new());
        }
        self.live.entry(dir).or_default().insert(name.clone(), node);
        self.ops.push(Op::Link { dir, name, node });
        node
    }

    fn unlink(&mut self, names: &[String]) -> io::Result<()> {
        let (dir, name) = self.locate(names)?;
        self.live.entry(dir).or_default().remove(&name);
        self.ops.push(Op::Unlink { dir, name });
        Ok(())
    }
}

impl Fs for RecordingFs {
    fn open(&self, path: &Path, options: OpenOptions) -> io::Result<Arc<dyn File>> {
        let names = self.shared.names(path)?;
        let mut state = self.shared.lock();
        state.hit(OpKind::Open)?;
        let existed = state.find(&names).is_some();
        if !existed && (options.create || options.create_new) {
            state.hit(OpKind::Create)?;
        }
        let file = RealFs.open(path, options)?;
        let node = match state.find(&names) {
            Some(node) => node,
            None => {
                let (dir, name) = state.locate(&names)?;
                state.link(dir, name, false)
            }
        };
        if existed && options.truncate {
            state.ops.push(Op::SetLen { node, len: 0 });
        }
        Ok(Arc::new(RecordingFile {
            shared: self.shared.clone(),
            node,
            file,
        }))
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        let names = self.shared.names(path)?;
        let mut state = self.shared.lock();
        if state.find(&names).is_some() {
            return RealFs.create_dir_all(path, mode);
        }
        state.hit(OpKind::Create)?;
        RealFs.create_dir_all(path, mode)?;
        for depth in 1..=names.len() {
            if state.find(&names[..depth]).is_none() {
                let (dir, name) = state.locate(&names[..depth])?;
                state.link(dir, name, true);
            }
        }
        Ok(())
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.shared.lock().hit(OpKind::ReadDir)?;
        RealFs.read_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let from_names = self.shared.names(from)?;
        let to_names = self.shared.names(to)?;
        let mut state = self.shared.lock();
        state.hit(OpKind::Rename)?;
        let from_entry = state.locate(&from_names)?;
        let to_entry = state.locate(&to_names)?;
        RealFs.rename(from, to)?;
        if let Some(node) = state
            .live
            .entry(from_entry.0)
            .or_default()
            .remove(&from_entry.1)
        {
            state
                .live
                .entry(to_entry.0)
                .or_default()
                .insert(to_entry.1.clone(), node);
        }
        state.ops.push(Op::Move {
            from: from_entry,
            to: to_entry,
        });
        Ok(())
    }

    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        let one_names = self.shared.names(one)?;
        let other_names = self.shared.names(other)?;
        let mut state = self.shared.lock();
        state.hit(OpKind::Rename)?;
        let entries = (state.locate(&one_names)?, state.locate(&other_names)?);
        // A crash image can only swap entries atomically within one directory.
        if entries.0.0 != entries.1.0 {
            return Err(io::ErrorKind::Unsupported.into());
        }
        RealFs.exchange(one, other)?;
        let dir = entries.0.0;
        let names = (entries.0.1, entries.1.1);
        image::exchange(&mut state.live, dir, &names);
        state.ops.push(Op::Exchange { dir, names });
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let names = self.shared.names(path)?;
        let mut state = self.shared.lock();
        state.hit(OpKind::Remove)?;
        RealFs.remove_file(path)?;
        state.unlink(&names)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let names = self.shared.names(path)?;
        let mut state = self.shared.lock();
        state.hit(OpKind::Remove)?;
        RealFs.remove_dir_all(path)?;
        if state.find(&names).is_some() {
            state.unlink(&names)
        } else {
            Ok(())
        }
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // Paths outside the root count as durable.
        let Ok(names) = self.shared.names(path) else {
            return Ok(());
        };
        let mut state = self.shared.lock();
        state.hit(OpKind::SyncDir)?;
        // Skip the real sync for speed: images are built from the recording.
        let dir = state.find(&names).ok_or(io::ErrorKind::NotFound)?;
        state.ops.push(Op::SyncDir { dir });
        Ok(())
    }

    fn exists(&self, path: &Path) -> bool {
        RealFs.exists(path)
    }

    fn id(&self, path: &Path) -> io::Result<FileId> {
        RealFs.id(path)
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        let simulated = self.shared.lock().free_space;
        simulated.map_or_else(|| RealFs.free_space(path), Ok)
    }
}

#[derive(Debug)]
struct RecordingFile {
    shared: Arc<Recording>,
    node: NodeId,
    file: Arc<dyn File>,
}

impl RecordingFile {
    fn sync(&self) -> io::Result<()> {
        self.write_out(Some(Op::Sync { node: self.node }))
    }

    /// Counts as a sync for fault injection, and records `done` if it succeeds.
    fn write_out(&self, done: Option<Op>) -> io::Result<()> {
        let mut state = self.shared.lock();
        let written = state.hit(OpKind::Sync);
        match &written {
            Ok(()) => state.ops.extend(done),
            Err(e) if e.raw_os_error() == Some(KILLED_ERRNO) => {}
            Err(_) => state.ops.push(Op::FailedSync { node: self.node }),
        }
        written
    }
}

impl File for RecordingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.shared.lock().hit(OpKind::Read)?;
        self.file.read_at(buf, offset)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.shared.lock();
        let failed = state.hit(OpKind::Write);
        let data = match &failed {
            Ok(()) => buf,
            Err(e) if e.raw_os_error() == Some(KILLED_ERRNO) => return failed,
            Err(_) => &buf[..buf.len() / 2],
        };
        if !data.is_empty() {
            self.file.write_all_at(data, offset)?;
            state.ops.push(Op::Write {
                node: self.node,
                offset,
                data: data.to_vec(),
            });
        }
        failed
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync()
    }

    fn write_back(&self, _offset: u64, _len: u64) -> io::Result<()> {
        self.write_out(None)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn id(&self) -> io::Result<FileId> {
        self.file.id()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.shared.lock();
        state.hit(OpKind::SetLen)?;
        self.file.set_len(len)?;
        state.ops.push(Op::SetLen {
            node: self.node,
            len,
        });
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let mut state = self.shared.lock();
        state.hit(OpKind::Allocate)?;
        self.file.allocate(len)?;
        state.ops.push(Op::Allocate {
            node: self.node,
            len,
        });
        Ok(())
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
