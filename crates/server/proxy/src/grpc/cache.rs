//! Short-lived cache of serializable Range responses.
//!
//! A serializable read may return slightly stale data, so identical reads from many clients cost a
//! member only one read per cache lifetime. A client never gets data older than what it has written
//! or observed through this proxy, because writes and watch events invalidate the entries that they
//! touch.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use metrics::Metrics;
use primitives::Mutex;

/// How long a cached response stays valid.
const ENTRY_TTL: Duration = Duration::from_secs(1);
/// Maximum number of cached responses.
const MAX_ENTRIES: usize = 2048;
/// Maximum total size of the cached responses.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Larger responses are not cached.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// The response to a longer request is not cached: requests do not count towards the size of the cache.
const MAX_REQUEST_BYTES: usize = 4 << 10;

/// The keys of a request.
pub(crate) type Span = api::KeyRange;

struct CacheEntry {
    span: Span,
    bytes: Bytes,
    revision: i64,
    inserted_at: Instant,
}

#[derive(Default)]
struct Entries {
    by_key: HashMap<Bytes, CacheEntry>,
    /// Cache keys in insertion order. Some may have been invalidated or replaced since.
    order: VecDeque<(Instant, Bytes)>,
    bytes: usize,
    /// The newest revision of a known change. An older response may lack that change and is not
    /// cached.
    newest: i64,
}

/// The response cache, keyed by request and credentials.
pub(crate) struct Cache {
    entries: Mutex<Entries>,
    metrics: Arc<Metrics>,
}

impl Cache {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            entries: Mutex::default(),
            metrics,
        }
    }

    /// Returns the cached response, unless it has expired or is older than `revision`.
    pub fn get(&self, cache_key: &[u8], revision: i64) -> Option<Bytes> {
        let entries = self.entries.lock();
        let entry = entries.by_key.get(cache_key);
        let entry = entry.filter(|a| a.inserted_at.elapsed() < ENTRY_TTL && a.revision >= revision);
        let found = entry.map(|entry| entry.bytes.clone());
        let counts = &self.metrics.proxy;
        let counter = if found.is_some() {
            &counts.cache_hits
        } else {
            &counts.cache_misses
        };
        counter.inc();
        found
    }

    /// Caches a response that was read at `revision`.
    pub fn add(&self, cache_key: Bytes, span: Span, bytes: Bytes, revision: i64) {
        if bytes.len() > MAX_RESPONSE_BYTES || cache_key.len() > MAX_REQUEST_BYTES {
            return;
        }
        let mut entries = self.entries.lock();
        if revision < entries.newest {
            return;
        }
        let inserted_at = Instant::now();
        entries.bytes += bytes.len();
        let entry = CacheEntry {
            span,
            bytes,
            revision,
            inserted_at,
        };
        entries.order.push_back((inserted_at, cache_key.clone()));
        if let Some(old) = entries.by_key.insert(cache_key, entry) {
            entries.bytes -= old.bytes.len();
        }
        entries.trim(inserted_at);
        self.update_gauge(&entries);
    }

    /// Evicts the responses that overlap `spans`, which changed at `revision`. A revision of 0
    /// means that they may have changed.
    pub fn invalidate(&self, spans: &[Span], revision: i64) {
        let mut entries = self.entries.lock();
        entries.newest = entries.newest.max(revision);
        if entries.by_key.is_empty() {
            return;
        }
        let mut freed = 0;
        entries.by_key.retain(|_, entry| {
            let stays = !spans.iter().any(|span| span.overlaps(&entry.span));
            if !stays {
                freed += entry.bytes.len();
            }
            stays
        });
        entries.bytes -= freed;
        self.update_gauge(&entries);
    }

    fn update_gauge(&self, entries: &Entries) {
        let keys = entries.by_key.len() as i64;
        self.metrics.proxy.cache_keys.set(keys);
    }
}

impl Entries {
    /// Evicts entries that have expired or exceed the limits.
    fn trim(&mut self, now: Instant) {
        while let Some((inserted_at, cache_key)) = self.order.front() {
            let over_limit = self.order.len() > MAX_ENTRIES || self.bytes > MAX_TOTAL_BYTES;
            if !over_limit && now.duration_since(*inserted_at) < ENTRY_TTL {
                return;
            }
            if self
                .by_key
                .get(cache_key)
                .is_some_and(|entry| entry.inserted_at == *inserted_at)
                && let Some(old) = self.by_key.remove(cache_key)
            {
                self.bytes -= old.bytes.len();
            }
            self.order.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(key: &'static str, end: &'static str) -> Span {
        Span {
            key: key.into(),
            end: end.into(),
        }
    }

    #[test]
    fn detects_overlapping_spans() {
        assert!(span("a", "").overlaps(&span("a", "c")));
        assert!(span("a", "c").overlaps(&span("b", "\0")));
        assert!(!span("a", "b").overlaps(&span("b", "c")));
        assert!(!span("c", "\0").overlaps(&span("b", "")));
    }

    #[test]
    fn stale_responses_do_not_hide_changes() {
        let cache = Cache::new(Arc::new(Metrics::new("3.7.3", 0)));
        let add = |revision| cache.add("q".into(), span("a", "c"), "old".into(), revision);
        add(5);
        assert_eq!(cache.get(b"q", 0).unwrap(), "old");
        assert_eq!(cache.get(b"q", 6), None);
        cache.invalidate(&[span("x", "")], 6);
        assert!(cache.get(b"q", 0).is_some());
        cache.invalidate(&[span("b", "")], 7);
        assert_eq!(cache.get(b"q", 0), None);
        // This response was in flight while the key changed.
        add(6);
        assert_eq!(cache.get(b"q", 0), None);
        add(7);
        assert!(cache.get(b"q", 0).is_some());
    }
}
