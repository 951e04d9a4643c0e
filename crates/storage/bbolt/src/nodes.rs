//! In-memory nodes: the part of the tree that a write transaction has changed.

use bytes::Bytes;

use crate::error::{Error, corrupt};
use crate::format::PageId;
use crate::page::{Location, Page};

/// Index of a changed node in its transaction.
pub(crate) type NodeId = u32;

/// A child of a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Child {
    /// Unchanged, in the file.
    Page(PageId),
    /// Changed, in memory.
    Node(NodeId),
}

/// An element of a leaf. The value's location directly follows the key's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeafEntry {
    pub(crate) location: Location,
    pub(crate) key_len: u32,
    pub(crate) value_len: u32,
    pub(crate) flags: u32,
}

/// An element of a branch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BranchEntry {
    pub(crate) location: Location,
    pub(crate) key_len: u32,
    pub(crate) child: Child,
}

/// The elements of a node.
#[derive(Clone, Debug)]
pub(crate) enum Entries {
    Leaf(Vec<LeafEntry>),
    Branch(Vec<BranchEntry>),
}

/// A changed node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) entries: Entries,
    /// Whether elements were removed, so that the node may need to be merged with a sibling.
    pub(crate) shrunk: bool,
}

impl Node {
    pub(crate) fn leaf() -> Node {
        Node {
            entries: Entries::Leaf(Vec::new()),
            shrunk: false,
        }
    }

    pub(crate) fn len(&self) -> usize {
        match &self.entries {
            Entries::Leaf(entries) => entries.len(),
            Entries::Branch(entries) => entries.len(),
        }
    }

    pub(crate) fn is_leaf(&self) -> bool {
        matches!(self.entries, Entries::Leaf(_))
    }

    /// Creates a node from the elements of a page. Fails unless the keys are ascending: otherwise
    /// searches would be wrong and the next commit would spread the corruption.
    pub(crate) fn from_page(page: &Page<'_>) -> Result<Node, Error> {
        let mut last: &[u8] = &[];
        let mut ordered = |index: usize, key| {
            if index > 0 && key <= last {
                return Err(corrupt(page.id(), "keys out of order"));
            }
            last = key;
            Ok(())
        };
        // The count has been checked against the length of the page.
        let entries = if page.is_leaf() {
            let mut entries = Vec::with_capacity(page.count() + 1);
            for i in 0..page.count() {
                let element = page.element(i)?;
                ordered(i, element.key)?;
                entries.push(LeafEntry {
                    location: element.location,
                    key_len: element.key.len() as u32,
                    value_len: element.value.len() as u32,
                    flags: element.flags,
                });
            }
            Entries::Leaf(entries)
        } else {
            let mut entries = Vec::with_capacity(page.count() + 1);
            for i in 0..page.count() {
                let (key, location) = page.key(i)?;
                ordered(i, key)?;
                let child = Child::Page(page.child(i)?);
                entries.push(BranchEntry {
                    location,
                    key_len: key.len() as u32,
                    child,
                });
            }
            Entries::Branch(entries)
        };
        Ok(Node {
            entries,
            shrunk: false,
        })
    }
}

/// A value that a transaction writes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'v> {
    Borrowed(&'v [u8]),
    /// The transaction may keep a reference instead of a copy.
    Shared(&'v Bytes),
}

impl<'v> Value<'v> {
    pub(crate) fn as_slice(self) -> &'v [u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

/// Storage for the keys and values that a transaction writes, in chunks that never move.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    chunks: Vec<Chunk>,
    /// Index of the chunk that receives copies.
    open: usize,
}

/// Bytes whose offsets continue from the first field into the second.
#[derive(Debug)]
struct Chunk {
    copied: Vec<u8>,
    /// A value whose key is all of `copied`, or else empty.
    shared: Bytes,
}

/// Chunks start small, for transactions that change one key, and double in size. The maximum is
/// below the size at which allocators request fresh memory from the OS for every allocation.
const MIN_CHUNK_BYTES: usize = 4 << 10;
const MAX_CHUNK_BYTES: usize = 64 << 10;
/// Size of the smallest value that is shared. A copy of a smaller one costs less than a chunk.
const MIN_SHARED_BYTES: usize = 1 << 10;

impl Arena {
    /// Stores a key and its value, and returns the location of the key.
    pub(crate) fn add(&mut self, key: &[u8], value: Value<'_>) -> Location {
        match value {
            Value::Shared(value) if value.len() >= MIN_SHARED_BYTES => self.share(key, value),
            _ => self.copy(key, value.as_slice()),
        }
    }

    fn share(&mut self, key: &[u8], value: &Bytes) -> Location {
        self.chunks.push(Chunk {
            copied: key.to_vec(),
            shared: value.clone(),
        });
        Location {
            chunk: self.chunks.len() as u32,
            offset: 0,
        }
    }

    fn copy(&mut self, key: &[u8], value: &[u8]) -> Location {
        let len = key.len() + value.len();
        let open = self.chunks.get(self.open).filter(|it| it.shared.is_empty());
        let open = open.map(|it| &it.copied);
        if open.is_none_or(|it| it.capacity() - it.len() < len) {
            let grown = open.map_or(MIN_CHUNK_BYTES, |it| 2 * it.capacity());
            self.open = self.chunks.len();
            self.chunks.push(Chunk {
                copied: Vec::with_capacity(grown.min(MAX_CHUNK_BYTES).max(len)),
                shared: Bytes::new(),
            });
        }
        let chunk = &mut self.chunks[self.open].copied;
        let offset = chunk.len() as u64;
        chunk.extend_from_slice(key);
        chunk.extend_from_slice(value);
        Location {
            chunk: self.open as u32 + 1,
            offset,
        }
    }

    /// Returns `len` bytes of a key or of a value. The two may not be adjacent in memory.
    pub(crate) fn get(&self, location: Location, len: usize) -> &[u8] {
        let chunk = &self.chunks[location.chunk as usize - 1];
        let start = location.offset as usize;
        match start.checked_sub(chunk.copied.len()) {
            Some(start) => &chunk.shared[start..start + len],
            None => &chunk.copied[start..start + len],
        }
    }
}

/// All changed nodes of a transaction and the bytes they refer to.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    pub(crate) arena: Arena,
    nodes: Vec<Node>,
}

impl Nodes {
    pub(crate) fn add(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        (self.nodes.len() - 1) as NodeId
    }

    pub(crate) fn get(&self, id: NodeId) -> &Node {
        &self.nodes[id as usize]
    }

    pub(crate) fn get_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id as usize]
    }

    /// Returns the elements of a node that must be a leaf.
    pub(crate) fn leaf_mut(&mut self, id: NodeId) -> Result<&mut Vec<LeafEntry>, Error> {
        match &mut self.nodes[id as usize].entries {
            Entries::Leaf(entries) => Ok(entries),
            Entries::Branch(_) => Err(corrupt(0, "branch in the place of a leaf")),
        }
    }

    /// Returns the elements of a node that must be a branch.
    pub(crate) fn branch_mut(&mut self, id: NodeId) -> Result<&mut Vec<BranchEntry>, Error> {
        match &mut self.nodes[id as usize].entries {
            Entries::Branch(entries) => Ok(entries),
            Entries::Leaf(_) => Err(corrupt(0, "leaf in the place of a branch")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arena_fills_each_chunk_before_it_adds_a_larger_one() {
        let mut arena = Arena::default();
        let add = |n| arena.add(&[n], Value::Borrowed(&[n; 1023]));
        let locations: Vec<_> = (0..200).map(add).collect();
        let kibibytes = arena.chunks.iter().map(|chunk| chunk.copied.len() >> 10);
        assert!(kibibytes.eq([4, 8, 16, 32, 64, 64, 12]));
        for (n, location) in (0..).zip(locations) {
            assert_eq!(arena.get(location, 1024), [n; 1024]);
        }
    }

    #[test]
    fn arena_shares_large_values_and_packs_the_small_ones_between_them() {
        let mut arena = Arena::default();
        for len in [MIN_SHARED_BYTES, 0, 100_000, 1, MIN_SHARED_BYTES - 1] {
            let value = Bytes::from(vec![7; len]);
            let location = arena.add(b"key", Value::Shared(&value));
            let stored = arena.get(location.plus(3), len);
            assert_eq!(arena.get(location, 3), b"key");
            assert_eq!(stored, &value[..]);
            let is_shared = len > 0 && stored.as_ptr() == value.as_ptr();
            assert_eq!(is_shared, len >= MIN_SHARED_BYTES);
        }
        assert_eq!(arena.chunks.len(), 3);
    }
}
