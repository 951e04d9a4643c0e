//! The tree that every encoding is decoded into, and the limits on its size.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::{Error, MAX_DEPTH, MAX_NODES};

/// JSON's data model, plus strings that are not UTF-8. A map takes a fraction of the memory that
/// it would in a `serde_json::Value`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Node {
    Null,
    Bool(bool),
    Int(i128),
    /// Always finite.
    Float(f64),
    Text(String),
    Binary(Vec<u8>),
    List(Vec<Node>),
    /// Sorted by key, without duplicates.
    Map(Vec<Entry>),
}

pub(crate) type Entry = (String, Node);

impl Node {
    /// Creates a map. Of entries with the same key the last one counts, as in Go.
    pub(crate) fn map(mut entries: Vec<Entry>) -> Self {
        entries.reverse();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        entries.dedup_by(|a, b| a.0 == b.0);
        entries.shrink_to_fit();
        Self::Map(entries)
    }

    /// Creates a string, which Go does not require to be UTF-8.
    pub(crate) fn string(bytes: Vec<u8>) -> Self {
        String::from_utf8(bytes).map_or_else(|error| Self::Binary(error.into_bytes()), Self::Text)
    }

    pub(crate) fn base64(bytes: &[u8]) -> Self {
        Self::Text(BASE64_STANDARD.encode(bytes))
    }

    /// Creates a number. JSON has no infinities, and does not tell 1.0 from 1.
    pub(crate) fn float(number: f64) -> Result<Self, Error> {
        if !number.is_finite() {
            Err(Error::Invalid("number"))
        } else if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
            Ok(Self::Int(number as i128))
        } else {
            Ok(Self::Float(number))
        }
    }

    /// Returns the entries of a map, or none for any other node.
    pub(crate) fn entries(&self) -> &[Entry] {
        match self {
            Self::Map(entries) => entries,
            _ => &[],
        }
    }

    /// Returns the items of a list, or none for any other node.
    pub(crate) fn items(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }

    fn position(&self, key: &str) -> Result<usize, usize> {
        let entries = self.entries();
        entries.binary_search_by(|(other, _)| other.as_str().cmp(key))
    }

    /// Follows a path of map keys.
    pub(crate) fn get(&self, path: &[&str]) -> Option<&Self> {
        path.iter().try_fold(self, |node, key| {
            Some(&node.entries()[node.position(key).ok()?].1)
        })
    }

    pub(crate) fn get_mut(&mut self, path: &[&str]) -> Option<&mut Self> {
        path.iter()
            .try_fold(self, |node, key| match (node.position(key), node) {
                (Ok(at), Self::Map(entries)) => Some(&mut entries[at].1),
                _ => None,
            })
    }

    pub(crate) fn text(&self, path: &[&str]) -> Option<&str> {
        match self.get(path)? {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Sets an entry, if this node is a map.
    pub(crate) fn insert(&mut self, key: &str, value: Self) {
        match (self.position(key), self) {
            (Ok(at), Self::Map(entries)) => entries[at].1 = value,
            (Err(at), Self::Map(entries)) => entries.insert(at, (key.to_owned(), value)),
            _ => {}
        }
    }

    /// Removes entries from the map at `path`, if there is one.
    pub(crate) fn remove(&mut self, path: &[&str], keys: &[&str]) {
        if let Some(Self::Map(entries)) = self.get_mut(path) {
            entries.retain(|(key, _)| !keys.contains(&key.as_str()));
        }
    }
}

/// Counts the nodes of one object, which bounds its memory.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    nodes: usize,
}

impl Budget {
    /// Accounts for a node inside `depth` maps and lists.
    pub(crate) fn spend(&mut self, depth: usize) -> Result<(), Error> {
        self.nodes += 1;
        if depth > MAX_DEPTH {
            Err(Error::TooDeep)
        } else if self.nodes > MAX_NODES {
            Err(Error::TooLarge)
        } else {
            Ok(())
        }
    }
}
