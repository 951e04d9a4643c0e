//! The node tree. Nodes are stored by ID, so that neither traversing nor dropping the tree
//! recurses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::RequestError;

/// Initial budget for the total size of all paths; see [`Store::limit`].
const BASE_PATH_BUDGET_BYTES: u64 = 16 << 20;

/// A node ID. IDs are never reused.
pub(crate) type Id = u64;

pub(crate) const ROOT: Id = 0;

/// A directory or a file of the tree.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    parent: Id,
    name: Arc<str>,
    pub created: u64,
    pub modified: u64,
    /// The expiry time in nanoseconds since 1970.
    pub expires: Option<i64>,
    pub content: Content,
    /// Length of the node's path.
    length: u64,
}

#[derive(Clone, Debug)]
pub(crate) enum Content {
    /// A value, which need not be UTF-8.
    File(Vec<u8>),
    Directory(BTreeMap<Arc<str>, Id>),
}

/// The contents of a node to create.
#[derive(Clone, Debug)]
pub(crate) struct NewNode {
    /// `None` for a directory.
    pub value: Option<Vec<u8>>,
    pub expires: Option<i64>,
}

/// The state of the v2 store after some log entry.
#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) nodes: BTreeMap<Id, Node>,
    /// Nodes with an expiry time, earliest first.
    expiring: BTreeSet<(i64, Id)>,
    next: Id,
    pub(crate) index: u64,
    /// Total length of all paths, which determines the size of listings and documents.
    paths: u64,
    /// The budget for `paths`. It grows with the input, so that a few bytes cannot expand to
    /// gigabytes: a thousand nested directories have a million bytes of paths.
    limit: u64,
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// Creates the store of a cluster with an empty log.
    pub fn new() -> Self {
        let mut store = Self::bare();
        for name in ["0", "1"] {
            store.add(ROOT, name, 0);
        }
        store
    }

    /// Creates a store with only the root.
    pub(crate) fn bare() -> Self {
        let root = Node {
            parent: ROOT,
            name: "".into(),
            created: 0,
            modified: 0,
            expires: None,
            content: Content::Directory(BTreeMap::new()),
            length: 0,
        };
        Self {
            nodes: BTreeMap::from([(ROOT, root)]),
            expiring: BTreeSet::new(),
            next: ROOT + 1,
            index: 0,
            paths: 0,
            limit: BASE_PATH_BUDGET_BYTES,
        }
    }

    /// Returns the index of the last change, as in `X-Etcd-Index`.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Raises the path budget by `bytes`, for input that is about to be processed.
    pub(crate) fn add_path_budget(&mut self, bytes: usize) {
        self.limit = self.limit.saturating_add(bytes as u64);
    }

    /// Returns whether the paths exceed the budget.
    pub(crate) fn exceeds_path_budget(&self) -> bool {
        self.paths > self.limit
    }

    pub(crate) fn children(&self, id: Id) -> Option<&BTreeMap<Arc<str>, Id>> {
        match &self.nodes.get(&id)?.content {
            Content::Directory(children) => Some(children),
            Content::File(_) => None,
        }
    }

    /// Returns the node at `path`.
    pub(crate) fn find(&self, path: &[&str]) -> Option<Id> {
        let step = |id, name: &&str| self.children(id)?.get(*name).copied();
        path.iter().try_fold(ROOT, step)
    }

    /// Adds an empty directory under `parent` and returns its ID. Returns the existing child if the
    /// name is taken, and `parent` itself if that is a file.
    pub(crate) fn add(&mut self, parent: Id, name: &str, index: u64) -> Id {
        let name: Arc<str> = name.into();
        let id = self.next;
        let Some(above) = self.nodes.get_mut(&parent) else {
            return parent;
        };
        let length = above.length + 1 + name.len() as u64;
        let Content::Directory(siblings) = &mut above.content else {
            return parent;
        };
        if let Some(old) = siblings.get(&name) {
            return *old;
        }
        siblings.insert(Arc::clone(&name), id);
        self.next += 1;
        self.paths += length;
        let node = Node {
            parent,
            name,
            created: index,
            modified: index,
            expires: None,
            content: Content::Directory(BTreeMap::new()),
            length,
        };
        self.nodes.insert(id, node);
        id
    }

    pub(crate) fn set_expiry(&mut self, id: Id, expires: Option<i64>) {
        if id == ROOT {
            return;
        }
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        if let Some(old) = std::mem::replace(&mut node.expires, expires) {
            self.expiring.remove(&(old, id));
        }
        self.expiring.extend(expires.map(|time| (time, id)));
    }

    /// Creates a node and its parent directories. Only a file can be replaced.
    pub(crate) fn create(
        &mut self,
        path: &[&str],
        new: NewNode,
        replace: bool,
    ) -> Result<(), RequestError> {
        let Some((name, above)) = path.split_last() else {
            return Err(RequestError::ReadOnly);
        };
        if self.paths + total_path_length(path) > self.limit {
            return Err(RequestError::TooDeep);
        }
        let index = self.index + 1;
        let mut parent = ROOT;
        for name in above {
            parent = self.add(parent, name, index);
            if self.children(parent).is_none() {
                return Err(RequestError::NotADirectory);
            }
        }
        if let Some(old) = self
            .children(parent)
            .and_then(|children| children.get(*name))
        {
            let old = *old;
            if !replace {
                return Err(RequestError::Exists);
            }
            if self.children(old).is_some() {
                return Err(RequestError::NotAFile);
            }
            self.remove(old);
        }
        let id = self.add(parent, name, index);
        if let (Some(value), Some(node)) = (new.value, self.nodes.get_mut(&id)) {
            node.content = Content::File(value);
        }
        self.set_expiry(id, new.expires);
        self.index = index;
        Ok(())
    }

    /// Updates a node's expiry time and, for a file, its value. A `value` of `None` keeps the old
    /// one.
    pub(crate) fn write(&mut self, id: Id, value: Option<Vec<u8>>, expires: Option<i64>) {
        self.index += 1;
        if let Some(node) = self.nodes.get_mut(&id)
            && let Content::File(old) = &mut node.content
        {
            if let Some(value) = value {
                *old = value;
            }
            node.modified = self.index;
        }
        self.set_expiry(id, expires);
    }

    /// Removes a node and its descendants, without advancing the index.
    pub(crate) fn remove(&mut self, id: Id) {
        let Some((parent, name)) = self.nodes.get(&id).map(|n| (n.parent, Arc::clone(&n.name)))
        else {
            return;
        };
        if let Some(Content::Directory(siblings)) =
            self.nodes.get_mut(&parent).map(|n| &mut n.content)
        {
            siblings.remove(&name);
        }
        let mut pending = vec![id];
        while let Some(id) = pending.pop() {
            let Some(node) = self.nodes.remove(&id) else {
                continue;
            };
            self.paths -= node.length;
            if let Some(time) = node.expires {
                self.expiring.remove(&(time, id));
            }
            if let Content::Directory(children) = node.content {
                pending.extend(children.into_values());
            }
        }
    }

    /// Removes the nodes that expire at or before `time`. Each advances the index.
    pub(crate) fn expire(&mut self, time: i64) {
        while let Some((expires, id)) = self.expiring.first().copied()
            && expires <= time
        {
            self.index += 1;
            self.remove(id);
        }
    }
}

/// Returns the total length of a path and the paths of all its parent directories.
fn total_path_length(path: &[&str]) -> u64 {
    let mut length = 0;
    let lengths = path.iter().map(|name| {
        length += 1 + name.len() as u64;
        length
    });
    lengths.sum()
}
