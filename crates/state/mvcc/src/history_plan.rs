//! History plan: the revisions that a catch-up of some key ranges must read.
//!
//! The file is ordered by revision, so a scan reads the changes of all keys. If few keys of the
//! ranges have changed, the index names their revisions, and the others are skipped.

use std::collections::BTreeSet;
use std::ops::Range;

use api::KeyRange;

use crate::index::{Leaves, Tree};
use crate::span::with_span;

/// Maximum number of changed index leaves, and of ranges. Searching more of them for each batch
/// would take longer than scanning it.
const MAX_LEAVES: usize = 64;

/// The index leaves in which each of some ranges may have changed.
pub(crate) struct Changed<'r>(Vec<(KeyRange<&'r [u8]>, Leaves)>);

impl<'r> Changed<'r> {
    /// Takes the leaves that have changed from revision `from` on, unless there are too many.
    pub fn since(tree: &Tree, ranges: &[KeyRange<&'r [u8]>], from: i64) -> Option<Self> {
        let mut left = MAX_LEAVES;
        let mut all = Vec::new();
        for range in ranges {
            let leaves = with_span(*range, |it| tree.leaves_changed_after(it, from - 1, left))?;
            left = left.checked_sub(leaves.len().max(1))?;
            all.push((*range, leaves));
        }
        Some(Self(all))
    }

    /// Returns the first `max` revisions `within` a range that have a change, as runs of consecutive
    /// ones. Ends `within` before the next such revision.
    pub fn runs(&self, within: &mut Range<i64>, max: usize) -> Vec<Range<i64>> {
        let mut found = BTreeSet::new();
        for (range, leaves) in &self.0 {
            with_span(*range, |span| {
                for entry in leaves.entries(span) {
                    let mut revisions = entry.revisions_from(within.start);
                    while let Some(revision) = revisions.next().filter(|it| *it < within.end) {
                        if found.insert(revision) && found.len() > max {
                            within.end = found.pop_last().unwrap_or(revision);
                        }
                    }
                }
            });
        }
        let mut runs: Vec<Range<i64>> = Vec::new();
        for revision in found {
            match runs.last_mut() {
                Some(run) if run.end == revision => run.end += 1,
                _ => runs.push(revision..revision + 1),
            }
        }
        runs
    }
}
