//! Shortlist for sorted or filtered reads with a limit, such as a lock's query for its oldest key.
//!
//! Such a read must consider every key of its range, and building a row costs far more than
//! comparing index metadata. The shortlist drops the keys that cannot be in the result. The others
//! stay in key order, so the sort gives the same result as with all keys.

use std::ops::ControlFlow;

use crate::index::{Entry, KeyMeta, Leaves};
use crate::span::Span;
use crate::{RangeOptions, Revision, SortOrder, SortTarget, rows};

/// Minimum number of candidates added between two selections, which amortizes their cost.
const MIN_CANDIDATES_PER_SELECTION: usize = 256;

/// Selects the keys for which a read builds rows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Shortlist<'o> {
    /// Every key.
    All,
    /// The first `len` keys in the order of the result, among those that pass the filters.
    Best {
        options: &'o RangeOptions,
        len: usize,
    },
}

struct Candidate<'t> {
    /// Lower ranks come first in the result.
    rank: i64,
    /// The position in key order, which breaks ties.
    position: i64,
    entry: &'t Entry,
}

impl<'o> Shortlist<'o> {
    /// Creates the shortlist for a read. `hidden` returns the number of keys in the range that the
    /// caller may discard, because its own transaction has changed them.
    pub fn new(options: &'o RangeOptions, hidden: impl FnOnce() -> usize) -> Self {
        let is_ranked = !options.limits_in_key_order() && options.sort_target != SortTarget::Value;
        match usize::try_from(options.limit) {
            Ok(limit) if limit > 0 && is_ranked => Self::Best {
                options,
                // One more than the limit determines `more`.
                len: limit.saturating_add(1).saturating_add(hidden()),
            },
            _ => Self::All,
        }
    }

    /// Visits the selected entries of one step of a read at revision `at`, in key order. Each step
    /// selects on its own: a key that is among the best of the range is among the best of its step.
    pub fn visit<'t>(
        self,
        leaves: &'t Leaves,
        span: Span<'_>,
        at: Revision,
        visit: &mut dyn FnMut(&'t Entry) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let Self::Best { options, len } = self else {
            return leaves.visit(span, visit);
        };
        let capacity = len.saturating_add(len.max(MIN_CANDIDATES_PER_SELECTION));
        let mut best = Vec::new();
        for (entry, position) in leaves.entries(span).zip(0..) {
            if let Some(meta) = entry.after(at).filter(|meta| rows::passes(meta, options)) {
                best.push(Candidate {
                    rank: rank(&meta, position, options),
                    position,
                    entry,
                });
                if best.len() >= capacity {
                    keep_best(&mut best, len);
                }
            }
        }
        keep_best(&mut best, len);
        best.sort_unstable_by_key(|candidate| candidate.position);
        best.iter().try_for_each(|candidate| visit(candidate.entry))
    }
}

/// Returns a number that orders keys as [`rows::sort`] does.
fn rank(meta: &KeyMeta, position: i64, options: &RangeOptions) -> i64 {
    let target = match options.sort_target {
        // A read that is sorted by value has no shortlist.
        SortTarget::Key | SortTarget::Value => position,
        SortTarget::Version => meta.version,
        SortTarget::Create => meta.create,
        SortTarget::Mod => meta.modified.main,
    };
    if options.sort_order == SortOrder::Descend {
        // Unlike negation, the complement reverses the order without overflow.
        !target
    } else {
        target
    }
}

fn keep_best(candidates: &mut Vec<Candidate<'_>>, len: usize) {
    if candidates.len() > len {
        candidates.select_nth_unstable_by_key(len, |next| (next.rank, next.position));
        candidates.truncate(len);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::{Stamp, Tree};

    #[test]
    fn a_lock_query_builds_two_rows() {
        let index = Tree::from_sorted((1..=5000_i64).map(|create| {
            Entry::new(
                &create.to_be_bytes(),
                Stamp::new(Revision::new(create, 0), 0),
            )
        }));
        let span = Span {
            start: b"",
            end: None,
        };
        let leaves = index.leaves(span, usize::MAX);
        for (sort_order, max_create_revision, expected) in [
            (SortOrder::Ascend, 0, [1, 2]),
            (SortOrder::Descend, 0, [4999, 5000]),
            (SortOrder::Descend, 3000, [2999, 3000]),
        ] {
            let options = RangeOptions {
                limit: 1,
                sort_order,
                sort_target: SortTarget::Create,
                max_create_revision,
                ..RangeOptions::default()
            };
            let mut visited = Vec::new();
            let _ = Shortlist::new(&options, || 0).visit(
                &leaves,
                span,
                Revision::end_of(5000),
                &mut |entry| {
                    visited.push(entry.head().main);
                    ControlFlow::Continue(())
                },
            );
            assert_eq!(visited, expected);
        }
    }
}
