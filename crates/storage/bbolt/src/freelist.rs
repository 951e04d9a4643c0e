//! Freelist: free pages, and pending pages that become free when their readers finish.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;

use crate::format::{PageId, TxId};
use crate::growth::FreeRuns;

/// A run of consecutive pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) start: PageId,
    pub(crate) len: u64,
}

impl Span {
    pub(crate) fn end(self) -> PageId {
        self.start + self.len
    }
}

/// Pages that are not part of the current state: free ones, and pending ones that a reader of an older
/// state may still need.
#[derive(Debug, Default)]
pub(crate) struct Freelist {
    by_start: BTreeMap<PageId, u64>,
    by_len: BTreeSet<(u64, PageId)>,
    /// The number of spans of each length in `by_len`.
    counts: HashMap<u64, u64>,
    /// The span that pages are currently allocated from, so that a commit's pages are adjacent.
    active: Option<Span>,
    free_pages: u64,
    pending: Vec<Pending>,
    pending_pages: u64,
    /// The transaction that allocated each span, keyed by its first page. Only tracked for spans
    /// that some open reader is too old to see.
    allocated: HashMap<PageId, TxId>,
    newest_allocated: TxId,
}

/// Pages freed by one transaction.
#[derive(Debug)]
struct Pending {
    txid: TxId,
    spans: Vec<(Span, TxId)>,
    /// Whether the spans have yet to be checked against the readers.
    fresh: bool,
}

/// Number of open readers at each transaction ID.
pub(crate) type Readers = BTreeMap<TxId, usize>;

impl Freelist {
    pub(crate) fn free_pages(&self) -> u64 {
        self.free_pages
    }

    pub(crate) fn pending_pages(&self) -> u64 {
        self.pending_pages
    }

    /// Returns the free spans by their length, in any order.
    pub(crate) fn runs(&self) -> Vec<FreeRuns> {
        let runs = |(&pages, &count)| FreeRuns { pages, count };
        self.counts.iter().map(runs).collect()
    }

    /// Adds unused pages.
    pub(crate) fn insert(&mut self, span: Span) {
        debug_assert!(span.start >= 2 && span.len > 0, "meta pages are never free");
        self.free_pages += span.len;
        self.merge_in(span);
    }

    fn merge_in(&mut self, mut span: Span) {
        if let Some((&start, &len)) = self.by_start.range(..span.start).next_back()
            && start + len == span.start
        {
            self.remove(Span { start, len });
            span = Span {
                start,
                len: len + span.len,
            };
        }
        if let Some(&len) = self.by_start.get(&span.end()) {
            self.remove(Span {
                start: span.end(),
                len,
            });
            span.len += len;
        }
        self.by_start.insert(span.start, span.len);
        self.by_len.insert((span.len, span.start));
        *self.counts.entry(span.len).or_default() += 1;
    }

    fn remove(&mut self, span: Span) {
        self.by_start.remove(&span.start);
        self.by_len.remove(&(span.len, span.start));
        if let Entry::Occupied(mut count) = self.counts.entry(span.len) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Allocates `len` consecutive pages. Uses the active span if it is long enough. Otherwise uses
    /// the first free page for a single page, and the shortest sufficient span for more.
    pub(crate) fn allocate(&mut self, len: u64) -> Option<PageId> {
        if let Some(active) = self.active
            && active.len >= len
        {
            self.free_pages -= len;
            let rest = Span {
                start: active.start + len,
                len: active.len - len,
            };
            self.active = (rest.len > 0).then_some(rest);
            return Some(active.start);
        }
        let found = if len == 1 {
            self.by_start
                .iter()
                .next()
                .map(|(&start, &len)| Span { start, len })
        } else {
            self.by_len
                .range((len, 0)..)
                .next()
                .map(|&(len, start)| Span { start, len })
        }?;
        self.remove(found);
        debug_assert!(found.len >= len);
        if let Some(active) = self.active.take() {
            self.merge_in(active);
        }
        self.free_pages -= len;
        let rest = Span {
            start: found.start + len,
            len: found.len - len,
        };
        self.active = (rest.len > 0).then_some(rest);
        Some(found.start)
    }

    /// Returns the rest of the active span to the list. Call this at the end of a commit.
    pub(crate) fn release_active_span(&mut self) {
        if let Some(active) = self.active.take() {
            self.merge_in(active);
        }
    }

    /// Records the pages that a committed transaction allocated and freed. `readers` are the
    /// readers open now.
    pub(crate) fn commit(
        &mut self,
        txid: TxId,
        allocated: &[Span],
        freed: &[Span],
        readers: &Readers,
    ) {
        debug_assert!(self.active.is_none());
        debug_assert!(self.pending.last().is_none_or(|last| last.txid < txid));
        debug_assert!(readers.keys().all(|reader| *reader <= txid));
        let mut spans = Vec::with_capacity(freed.len());
        for span in freed {
            self.pending_pages += span.len;
            spans.push((*span, self.allocated.remove(&span.start).unwrap_or(0)));
        }
        if !spans.is_empty() {
            self.pending.push(Pending {
                txid,
                spans,
                fresh: true,
            });
        }
        // Only a reader that is already open can be older than these allocations.
        if readers.range(..txid).next().is_some() {
            self.newest_allocated = txid;
            self.allocated
                .extend(allocated.iter().map(|span| (span.start, txid)));
        }
    }

    /// Frees the pending spans that no reader can see. A span is visible from the transaction that
    /// allocated it up to, but not including, the one that freed it. `closed` is the oldest state
    /// whose last reader has finished since the last call.
    pub(crate) fn release(&mut self, readers: &Readers, closed: Option<TxId>) {
        let oldest = readers.keys().next().copied().unwrap_or(TxId::MAX);
        if oldest >= self.newest_allocated {
            self.allocated.clear();
        }
        let mut pending = std::mem::take(&mut self.pending);
        pending.retain_mut(|entry| {
            let changed = closed.is_some_and(|closed| closed < entry.txid);
            if std::mem::take(&mut entry.fresh) || changed {
                entry.spans.retain(|(span, allocated)| {
                    let visible = oldest < entry.txid
                        && readers.range(*allocated..entry.txid).next().is_some();
                    if !visible {
                        self.pending_pages -= span.len;
                        self.insert(*span);
                    }
                    visible
                });
            }
            !entry.spans.is_empty()
        });
        self.pending = pending;
        debug_assert_eq!(self.pending.is_empty(), self.pending_pages == 0);
    }

    /// Returns the free and pending pages in ascending order, which is the content of a persisted
    /// freelist.
    pub(crate) fn all(&self) -> Vec<PageId> {
        let free = self
            .by_start
            .iter()
            .map(|(&start, &len)| Span { start, len });
        let pending = self
            .pending
            .iter()
            .flat_map(|p| p.spans.iter().map(|(span, _)| *span));
        let mut ids: Vec<PageId> = free
            .chain(self.active)
            .chain(pending)
            .flat_map(|span| span.start..span.end())
            .collect();
        ids.sort_unstable();
        ids
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(start: PageId, len: u64) -> Span {
        Span { start, len }
    }

    fn readers(txids: &[TxId]) -> Readers {
        txids.iter().map(|t| (*t, 1)).collect()
    }

    #[test]
    fn merges_adjacent_spans_and_allocates_runs() {
        let mut list = Freelist::default();
        for start in [10, 12, 11, 20, 30, 31] {
            list.insert(span(start, 1));
        }
        assert_eq!(list.all(), [10, 11, 12, 20, 30, 31]);
        assert_eq!(list.allocate(4), None);
        assert_eq!(list.allocate(2), Some(30));
        assert_eq!(list.allocate(1), Some(10));
        assert_eq!(list.allocate(2), Some(11));
        assert_eq!(list.allocate(1), Some(20));
        assert_eq!(list.allocate(1), None);
        list.insert(span(10, 5));
        assert_eq!(list.allocate(1), Some(10));
        list.release_active_span();
        assert_eq!((list.all(), list.free_pages()), (vec![11, 12, 13, 14], 4));
    }

    #[test]
    fn pages_stay_pending_while_visible_to_a_reader() {
        let mut list = Freelist::default();
        list.commit(5, &[], &[span(10, 2)], &readers(&[4]));
        list.release(&readers(&[4]), None);
        assert_eq!((list.free_pages(), list.pending_pages()), (0, 2));
        // A reader of the state that freed them does not see them.
        list.release(&readers(&[5]), Some(4));
        assert_eq!((list.free_pages(), list.pending_pages()), (2, 0));
    }

    #[test]
    fn reuses_pages_that_no_reader_can_see() {
        let mut list = Freelist::default();
        list.commit(5, &[span(10, 1)], &[span(3, 1)], &readers(&[4]));
        list.release(&readers(&[4]), None);
        list.commit(6, &[span(11, 1)], &[span(10, 1)], &readers(&[4]));
        list.release(&readers(&[4]), None);
        // Page 10 was allocated at 5 and freed at 6. The only reader is at 4 and still needs page
        // 3.
        assert_eq!((list.free_pages(), list.pending_pages()), (1, 1));
        list.release(&readers(&[]), Some(4));
        assert_eq!((list.free_pages(), list.pending_pages()), (2, 0));
    }
}
