//! Per-connection cache of parsed request headers.

use http::HeaderValue;

use crate::header_memory::HeaderReservation;
use crate::stream::Opening;

/// Maximum number of cached heads. Few clients alternate between more methods on one connection.
const MAX_CACHED_HEADS: usize = 8;

/// Parsed heads, keyed by header block; see [`crate::hpack::Decoder::repeated`].
#[derive(Debug)]
pub(crate) struct HeadCache<H> {
    /// The key of the block being parsed.
    pub key: Vec<u8>,
    entries: Vec<CachedHead<H>>,
    /// The index of the next entry to evict.
    oldest: usize,
}

#[derive(Debug)]
pub(crate) struct CachedHead<H> {
    key: Box<[u8]>,
    head: H,
    head_only: bool,
}

impl<H> Default for HeadCache<H> {
    fn default() -> Self {
        Self {
            key: Vec::new(),
            entries: Vec::new(),
            oldest: 0,
        }
    }
}

impl<H: Clone> HeadCache<H> {
    /// Looks up the block being parsed.
    pub fn find(&self) -> Option<&CachedHead<H>> {
        let mut entries = self.entries.iter();
        entries.find(|entries| *entries.key == *self.key)
    }

    /// Caches the head of the block being parsed.
    pub fn insert(&mut self, head: &H, head_only: bool) {
        let entry = CachedHead {
            key: self.key.as_slice().into(),
            head: head.clone(),
            head_only,
        };
        if self.entries.len() < MAX_CACHED_HEADS {
            self.entries.push(entry);
        } else {
            self.entries[self.oldest] = entry;
            self.oldest = (self.oldest + 1) % MAX_CACHED_HEADS;
        }
    }
}

impl<H: Clone> CachedHead<H> {
    /// Returns the initial state of a call with this head.
    pub fn opening(&self, varying: Option<HeaderValue>) -> Opening<H> {
        Opening {
            head: self.head.clone(),
            varying,
            head_only: self.head_only,
            reservation: HeaderReservation::default(),
        }
    }
}
