//! Crash image builder: derives the directory that a crash leaves from a list of operations.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use primitives::Rng;

use super::OpKind;

/// The largest unit that a disk writes atomically.
const SECTOR_BYTES: u64 = 512;
/// All-zero blocks of this size become holes in image files, which keeps preallocated files cheap.
const HOLE_BLOCK_BYTES: usize = 4096;

/// Identifies a file or directory, independently of its name.
pub(super) type NodeId = usize;
/// The entries of each directory.
pub(super) type Tree = HashMap<NodeId, BTreeMap<String, NodeId>>;

/// A change, or a sync that makes changes durable.
#[derive(Debug)]
pub(super) enum Op {
    Link {
        dir: NodeId,
        name: String,
        node: NodeId,
    },
    Unlink {
        dir: NodeId,
        name: String,
    },
    Move {
        from: (NodeId, String),
        to: (NodeId, String),
    },
    /// Swaps two entries of a directory.
    Exchange {
        dir: NodeId,
        names: (String, String),
    },
    Write {
        node: NodeId,
        offset: u64,
        data: Vec<u8>,
    },
    SetLen {
        node: NodeId,
        len: u64,
    },
    Allocate {
        node: NodeId,
        len: u64,
    },
    Sync {
        node: NodeId,
    },
    /// The kernel drops the pages that it could not write, and a later sync does not retry them.
    FailedSync {
        node: NodeId,
    },
    SyncDir {
        dir: NodeId,
    },
}

impl Op {
    pub(super) fn kind(&self) -> OpKind {
        match self {
            Op::Link { .. } => OpKind::Create,
            Op::Unlink { .. } => OpKind::Remove,
            Op::Move { .. } | Op::Exchange { .. } => OpKind::Rename,
            Op::Write { .. } => OpKind::Write,
            Op::SetLen { .. } => OpKind::SetLen,
            Op::Allocate { .. } => OpKind::Allocate,
            Op::Sync { .. } | Op::FailedSync { .. } => OpKind::Sync,
            Op::SyncDir { .. } => OpKind::SyncDir,
        }
    }

    /// Returns the directory whose sync makes this operation durable.
    fn dir(&self) -> Option<NodeId> {
        match self {
            Op::Link { dir, .. } | Op::Unlink { dir, .. } | Op::Exchange { dir, .. } => Some(*dir),
            Op::Move { to, .. } => Some(to.0),
            _ => None,
        }
    }

    /// Returns the file whose size this operation sets.
    fn resized(&self) -> Option<NodeId> {
        match self {
            Op::SetLen { node, .. } | Op::Allocate { node, .. } => Some(*node),
            _ => None,
        }
    }
}

/// The durable state before the first operation.
#[derive(Clone, Debug, Default)]
pub(super) struct Base {
    pub(super) tree: Tree,
    pub(super) content: HashMap<NodeId, Vec<u8>>,
}

/// How unsynced operations are treated.
enum Mode {
    LoseAll,
    KeepAll,
    Choose(Rng),
}

impl Mode {
    /// Returns how many of `count` unsynced, ordered operations reached the disk.
    fn prefix(&mut self, count: usize) -> usize {
        match self {
            Mode::LoseAll => 0,
            Mode::KeepAll => count,
            Mode::Choose(rng) => rng.below(count + 1),
        }
    }
}

/// Replays `ops` on `base` and writes the state that a subsequent crash leaves into `target`.
pub(super) fn build(
    base: &Base,
    ops: &[Op],
    root: NodeId,
    seed: u64,
    target: &Path,
) -> io::Result<()> {
    let mode = match seed {
        0 => Mode::LoseAll,
        1 => Mode::KeepAll,
        _ => Mode::Choose(Rng::new(seed)),
    };
    let mut builder = Builder {
        disk: base.clone(),
        mode,
    };
    builder.replay(ops);
    fs::create_dir_all(target)?;
    builder.write_dir(root, target)
}

struct Builder {
    disk: Base,
    mode: Mode,
}

impl Builder {
    fn replay(&mut self, ops: &[Op]) {
        let mut file_synced: HashMap<NodeId, usize> = HashMap::new();
        let mut written = written_back(ops);
        let mut dir_synced: HashMap<NodeId, usize> = HashMap::new();
        for (i, op) in ops.iter().enumerate() {
            match op {
                Op::Sync { node } => _ = file_synced.insert(*node, i),
                Op::SyncDir { dir } => _ = dir_synced.insert(*dir, i),
                _ => {}
            }
        }
        // File systems journal the entries of a directory and the size of a file, so those changes
        // reach the disk in call order. Data writes do not.
        let mut names = self.budget(ops, &dir_synced, Op::dir);
        let mut sizes = self.budget(ops, &file_synced, Op::resized);
        let synced = |map: &HashMap<NodeId, usize>, node: NodeId, i: usize| {
            map.get(&node).is_some_and(|last| *last > i)
        };
        for (i, op) in ops.iter().enumerate() {
            if let Some(dir) = op.dir() {
                if synced(&dir_synced, dir, i) || take(&mut names, dir) {
                    self.change_name(op);
                }
            } else if let Some(node) = op.resized() {
                if synced(&file_synced, node, i) || take(&mut sizes, node) {
                    self.resize(op);
                }
            } else if let Op::Write { node, offset, data } = op {
                self.write(*node, *offset, data, written.next().unwrap_or(false));
            }
        }
    }

    /// Returns, for each node, how many of its unsynced ordered operations survive.
    fn budget(
        &mut self,
        ops: &[Op],
        synced: &HashMap<NodeId, usize>,
        node_of: fn(&Op) -> Option<NodeId>,
    ) -> HashMap<NodeId, usize> {
        let mut open: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (i, op) in ops.iter().enumerate() {
            if let Some(node) = node_of(op)
                && synced.get(&node).is_none_or(|last| *last < i)
            {
                *open.entry(node).or_default() += 1;
            }
        }
        open.into_iter()
            .map(|(node, count)| (node, self.mode.prefix(count)))
            .collect()
    }

    fn change_name(&mut self, op: &Op) {
        let tree = &mut self.disk.tree;
        match op {
            Op::Link { dir, name, node } => {
                tree.entry(*dir).or_default().insert(name.clone(), *node);
            }
            Op::Unlink { dir, name } => {
                tree.entry(*dir).or_default().remove(name);
            }
            Op::Move { from, to } => {
                // The source entry may never have reached the disk, in which case there is nothing
                // to move.
                if let Some(node) = tree.entry(from.0).or_default().remove(&from.1) {
                    tree.entry(to.0).or_default().insert(to.1.clone(), node);
                }
            }
            Op::Exchange { dir, names } => exchange(tree, *dir, names),
            _ => {}
        }
    }

    fn resize(&mut self, op: &Op) {
        match op {
            Op::SetLen { node, len } => {
                self.disk
                    .content
                    .entry(*node)
                    .or_default()
                    .resize(*len as usize, 0);
            }
            Op::Allocate { node, len } => {
                let content = self.disk.content.entry(*node).or_default();
                let len = content.len().max(*len as usize);
                content.resize(len, 0);
            }
            _ => {}
        }
    }

    fn write(&mut self, node: NodeId, offset: u64, data: &[u8], synced: bool) {
        let content = self.disk.content.entry(node).or_default();
        let rng = match &mut self.mode {
            _ if synced => return put(content, offset, data),
            Mode::LoseAll => return,
            Mode::KeepAll => return put(content, offset, data),
            Mode::Choose(rng) => rng,
        };
        match rng.below(4) {
            0 => {}
            1 => put(content, offset, data),
            _ => {
                if rng.below(2) == 1 {
                    // The new length reached the disk, but not all of the data.
                    let len = content.len().max(offset as usize + data.len());
                    content.resize(len, 0);
                }
                let mut at = 0;
                while at < data.len() {
                    let here = offset + at as u64;
                    let len = ((SECTOR_BYTES - here % SECTOR_BYTES) as usize).min(data.len() - at);
                    if rng.below(2) == 1 {
                        put(content, here, &data[at..at + len]);
                    }
                    at += len;
                }
            }
        }
    }

    fn write_dir(&self, dir: NodeId, target: &Path) -> io::Result<()> {
        for (name, node) in self.disk.tree.get(&dir).into_iter().flatten() {
            let path = target.join(name);
            if self.disk.tree.contains_key(node) {
                fs::create_dir_all(&path)?;
                self.write_dir(*node, &path)?;
            } else {
                let content = self.disk.content.get(node).map_or(&[][..], Vec::as_slice);
                write_file(&path, content)?;
            }
        }
        Ok(())
    }
}

/// Swaps two entries of a directory. If one never reached the disk, the other name ends up missing.
pub(super) fn exchange(tree: &mut Tree, dir: NodeId, (one, other): &(String, String)) {
    let entries = tree.entry(dir).or_default();
    let nodes = (entries.remove(one), entries.remove(other));
    entries.extend(nodes.0.map(|node| (other.clone(), node)));
    entries.extend(nodes.1.map(|node| (one.clone(), node)));
}

/// Returns, for each write, whether the next sync of its file succeeded.
fn written_back(ops: &[Op]) -> std::vec::IntoIter<bool> {
    let mut next_sync: HashMap<NodeId, bool> = HashMap::new();
    let mut written = Vec::new();
    for op in ops.iter().rev() {
        match op {
            Op::Sync { node } => _ = next_sync.insert(*node, true),
            Op::FailedSync { node } => _ = next_sync.insert(*node, false),
            Op::Write { node, .. } => written.push(next_sync.get(node).copied().unwrap_or(false)),
            _ => {}
        }
    }
    written.reverse();
    written.into_iter()
}

/// Consumes one surviving operation of `node`, and returns whether there was one.
fn take(budget: &mut HashMap<NodeId, usize>, node: NodeId) -> bool {
    match budget.get_mut(&node) {
        Some(left) if *left > 0 => {
            *left -= 1;
            true
        }
        _ => false,
    }
}

fn put(content: &mut Vec<u8>, offset: u64, data: &[u8]) {
    let start = offset as usize;
    let end = start + data.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[start..end].copy_from_slice(data);
}

#[allow(clippy::disallowed_methods)] // Test images need no durability.
fn write_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let file = fs::File::create(path)?;
    file.set_len(content.len() as u64)?;
    for (i, block) in content.chunks(HOLE_BLOCK_BYTES).enumerate() {
        if *block != [0; HOLE_BLOCK_BYTES][..block.len()] {
            file.write_all_at(block, (i * HOLE_BLOCK_BYTES) as u64)?;
        }
    }
    Ok(())
}
