//! Multi-get: the lookup of many keys in one pass over the tree, a level at a time.
//!
//! Keys that share a node visit it once. If they are scattered over a file that exceeds the CPU's caches,
//! most time goes to cache misses, of which each step of a binary search has one. Several nodes are
//! therefore searched in lockstep, so that their misses overlap.

use std::cmp::Ordering;
use std::hint::black_box;
use std::ops::Range;

use crate::bucket::Bucket;
use crate::error::{Error, corrupt};
use crate::format::{ELEMENT_BUCKET, MAX_DEPTH};
use crate::space::{NodeRef, ReadAhead, Space, View};

/// Number of nodes that are searched in lockstep. A core waits for about this many misses at once.
const LOCKSTEP_NODES: usize = 16;
/// Number of bytes that are loaded from a page before its search: the header and 23 elements.
const TOUCHED_BYTES: usize = 384;
/// The usual size of a line in the CPU's cache.
const CACHE_LINE_BYTES: usize = 64;

/// A node, and the indexes of the keys that belong into its subtree. There is at least one.
struct Visit<'a> {
    node: NodeRef<'a>,
    keys: Range<usize>,
}

/// The binary search for the first key of a visit.
struct Search<'a> {
    view: View<'a>,
    keys: Range<usize>,
    /// The elements that are left. In the end, `low` and `is_exact` are the result of [`View::search`].
    low: usize,
    high: usize,
    is_exact: bool,
}

/// Implements [`Bucket::get_many`].
pub(crate) fn get_many<'a>(
    bucket: &Bucket<'a>,
    keys: &[&[u8]],
) -> Result<Vec<Option<&'a [u8]>>, Error> {
    debug_assert!(keys.is_sorted());
    let space = bucket.space();
    let mut values = vec![None; keys.len()];
    if keys.is_empty() {
        return Ok(values);
    }
    let mut level = vec![Visit {
        node: bucket.root(),
        keys: 0..keys.len(),
    }];
    let mut searches = Vec::with_capacity(LOCKSTEP_NODES);
    for _ in 0..MAX_DEPTH {
        let mut below = Vec::new();
        for visits in level.chunks(LOCKSTEP_NODES) {
            touch_pages(space, visits);
            for visit in visits {
                searches.push(Search::begin(space, visit)?);
            }
            run_in_lockstep(&mut searches, keys)?;
            for search in searches.drain(..) {
                if search.view.is_leaf() {
                    search.read_values(space, keys, &mut values)?;
                } else {
                    search.visit_children(keys, &mut below)?;
                }
            }
        }
        if below.is_empty() {
            touch(values.iter().flatten().filter_map(|value| value.last()));
            return Ok(values);
        }
        level = below;
    }
    Err(corrupt(0, "tree too deep"))
}

/// Loads bytes into the CPU's cache. The loop is so short that the loads overlap.
fn touch<'b>(bytes: impl Iterator<Item = &'b u8>) {
    black_box(bytes.fold(0, |sum, byte| sum ^ byte));
}

/// Loads the headers and the first elements of the pages that the page cache has.
fn touch_pages(space: &Space<'_>, visits: &[Visit<'_>]) {
    let mut starts: [&[u8]; LOCKSTEP_NODES] = Default::default();
    for (visit, start) in visits.iter().zip(&mut starts) {
        if let NodeRef::Page(id) = visit.node {
            *start = space.peek(id, TOUCHED_BYTES).unwrap_or_default();
        }
    }
    for offset in (0..TOUCHED_BYTES).step_by(CACHE_LINE_BYTES) {
        touch(starts.iter().filter_map(|start| start.get(offset)));
    }
}

/// Finishes up to [`LOCKSTEP_NODES`] searches.
fn run_in_lockstep(searches: &mut [Search<'_>], keys: &[&[u8]]) -> Result<(), Error> {
    while searches.iter().any(|search| search.middle().is_some()) {
        let mut probes = [None; LOCKSTEP_NODES];
        for (search, probe) in searches.iter().zip(&mut probes) {
            if let Some(middle) = search.middle() {
                *probe = Some((middle, search.view.key(middle)?));
            }
        }
        touch(probes.iter().flatten().filter_map(|(_, key)| key.last()));
        for (search, probe) in searches.iter_mut().zip(probes) {
            if let Some((middle, key)) = probe {
                search.narrow(middle, key.cmp(keys[search.keys.start]));
            }
        }
    }
    Ok(())
}

impl<'a> Search<'a> {
    fn begin(space: &Space<'a>, visit: &Visit<'a>) -> Result<Self, Error> {
        let view = space.view_for_search(visit.node, ReadAhead::On)?;
        if !view.is_leaf() && view.count() == 0 {
            return Err(corrupt(view.page_id(), "branch without children"));
        }
        Ok(Self {
            view,
            keys: visit.keys.clone(),
            low: 0,
            high: view.count(),
            is_exact: false,
        })
    }

    /// Returns the element to compare next, or `None` once the search has finished.
    fn middle(&self) -> Option<usize> {
        (self.low < self.high).then(|| self.low.midpoint(self.high))
    }

    /// Continues with the half in which the key lies, given the order of the `middle` element to it.
    fn narrow(&mut self, middle: usize, order: Ordering) {
        if order.is_le() {
            self.low = middle + usize::from(order.is_lt());
        }
        if order.is_ge() {
            self.high = middle;
        }
        self.is_exact = order.is_eq();
    }

    /// Divides the keys of a branch among its children.
    fn visit_children(&self, keys: &[&[u8]], below: &mut Vec<Visit<'a>>) -> Result<(), Error> {
        let Range { mut start, end } = self.keys;
        let mut child = self.low.saturating_sub((!self.is_exact).into());
        loop {
            let mut next = end;
            if start + 1 < end && child + 1 < self.view.count() {
                let bound = self.view.key(child + 1)?;
                if keys[end - 1] >= bound {
                    let others = keys[start + 1..end].iter();
                    next = start + 1 + others.take_while(|key| **key < bound).count();
                }
            }
            below.push(Visit {
                node: self.view.child(child)?,
                keys: start..next,
            });
            if next == end {
                return Ok(());
            }
            start = next;
            child = self.view.search_child(keys[start])?;
        }
    }

    /// Stores the values of the keys of a leaf.
    fn read_values(
        &self,
        space: &Space<'a>,
        keys: &[&[u8]],
        values: &mut [Option<&'a [u8]>],
    ) -> Result<(), Error> {
        let leaf = &self.view;
        let mut found = (self.low, self.is_exact);
        for i in self.keys.clone() {
            if i > self.keys.start {
                let next = found.0 + 1;
                let is_next = next < leaf.count() && leaf.key(next)? == keys[i];
                found = if is_next {
                    (next, true)
                } else {
                    leaf.search(keys[i])?
                };
            }
            if let (index, true) = found {
                let element = leaf.element(index)?;
                space.announce_element(leaf, Some(&element), ReadAhead::On)?;
                values[i] = (element.flags & ELEMENT_BUCKET == 0).then_some(element.value);
            }
        }
        Ok(())
    }
}
