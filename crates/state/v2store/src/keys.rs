//! Iteration over the user keys in `/1`.

use std::collections::btree_map;
use std::sync::Arc;

use crate::tree::{Content, Id};
use crate::{RequestError, Store};

/// A key of the v2 API with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key<'s> {
    /// The path as the v2 API shows it, such as `/foo/bar`.
    pub path: String,
    /// The value, which need not be UTF-8.
    pub value: &'s [u8],
    /// The index at which the key was created.
    pub created: u64,
    /// The index of the key's last modification.
    pub modified: u64,
    /// The earliest expiry time of the key and its parent directories, in nanoseconds since 1970.
    pub expires: Option<i64>,
    /// Whether listings omit the key, because a segment of its path starts with `_`.
    pub is_hidden: bool,
}

/// An iterator over the user keys in path order, returned by [`Store::keys`].
#[derive(Debug)]
pub struct Keys<'s> {
    store: &'s Store,
    path: String,
    open: Vec<Directory<'s>>,
}

/// A directory whose children are being listed.
#[derive(Debug)]
struct Directory<'s> {
    nodes: btree_map::Iter<'s, Arc<str>, Id>,
    /// Length of the directory's path.
    length: usize,
    expires: Option<i64>,
    is_hidden: bool,
}

impl Store {
    /// Iterates over the user keys, including hidden ones. Directories are not returned.
    pub fn keys(&self) -> Keys<'_> {
        let top = self.find(&["1"]).and_then(|id| self.children(id));
        let open = top.map(|children| Directory {
            nodes: children.iter(),
            length: 0,
            expires: None,
            is_hidden: false,
        });
        Keys {
            store: self,
            path: String::new(),
            open: open.into_iter().collect(),
        }
    }

    /// Returns whether the store has content that 3.6 does not support: user keys, or users and
    /// roles of the v2 API.
    pub fn has_custom_content(&self) -> bool {
        let Some(top) = self.children(crate::tree::ROOT) else {
            return false;
        };
        let is_used = |id: &Id| {
            self.children(*id)
                .is_none_or(|children| !children.is_empty())
        };
        top.iter().any(|(name, id)| match &**name {
            "0" => false,
            // Empty lists remain even if v2 authentication was never enabled.
            "2" => self
                .children(*id)
                .into_iter()
                .flatten()
                .any(|(name, id)| !matches!(&**name, "users" | "roles") || is_used(id)),
            _ => is_used(id),
        })
    }

    /// Returns the value of the file at `path`.
    pub(crate) fn value_of(&self, path: &[&str]) -> Result<&[u8], RequestError> {
        let node = self.find(path).and_then(|id| self.nodes.get(&id));
        match node.ok_or(RequestError::NotFound)?.content {
            Content::File(ref value) => Ok(value),
            Content::Directory(_) => Err(RequestError::NotAFile),
        }
    }
}

impl<'s> Iterator for Keys<'s> {
    type Item = Key<'s>;

    fn next(&mut self) -> Option<Key<'s>> {
        loop {
            let directory = self.open.last_mut()?;
            let Some((name, id)) = directory.nodes.next() else {
                self.open.pop();
                continue;
            };
            self.path.truncate(directory.length);
            self.path.push('/');
            self.path.push_str(name);
            let Some(node) = self.store.nodes.get(id) else {
                continue;
            };
            let expiries = directory.expires.into_iter().chain(node.expires);
            let expires = expiries.min();
            let is_hidden = directory.is_hidden || name.starts_with('_');
            match &node.content {
                Content::Directory(children) => self.open.push(Directory {
                    nodes: children.iter(),
                    length: self.path.len(),
                    expires,
                    is_hidden,
                }),
                Content::File(value) => {
                    return Some(Key {
                        path: self.path.clone(),
                        value,
                        created: node.created,
                        modified: node.modified,
                        expires,
                        is_hidden,
                    });
                }
            }
        }
    }
}
