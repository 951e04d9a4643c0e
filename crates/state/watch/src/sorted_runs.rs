//! Binary search in the events of a large revision.
//!
//! Unsynced watchers catch up in small groups. If each group visited every event, one deletion of
//! many watched keys would take quadratic time. Such a revision consists of a few runs of ascending
//! keys, because each range deletion or revocation deletes its keys in order.

use std::ops::Range;
use std::sync::Arc;

use api::KeyRange;

use crate::Event;

/// Minimum average number of events per run at which a search is faster than a scan.
const MIN_EVENTS_PER_RUN: usize = 256;

/// The positions of the runs of ascending keys in one revision's events.
#[derive(Debug, Clone)]
pub(crate) struct SortedRuns(Arc<[Range<usize>]>);

impl SortedRuns {
    /// Returns the runs, or `None` if they are too short to be worth searching.
    pub fn of(events: &[Event]) -> Option<Self> {
        let max_runs = events.len() / MIN_EVENTS_PER_RUN;
        if max_runs == 0 {
            return None;
        }
        let mut runs = Vec::new();
        let mut start = 0;
        for run in events.chunk_by(|a, b| a.key <= b.key) {
            if runs.len() == max_runs {
                return None;
            }
            runs.push(start..start + run.len());
            start += run.len();
        }
        Some(Self(runs.into()))
    }

    /// Returns the ascending positions of the events that lie in any of the ranges.
    pub fn find<'r>(
        &self,
        events: &[Event],
        ranges: impl Iterator<Item = &'r KeyRange>,
    ) -> impl Iterator<Item = usize> {
        let mut spans = Vec::new();
        for range in ranges {
            for run in self.0.iter() {
                let is_before = |event: &Event| event.key < range.key;
                let start = run.start + events[run.clone()].partition_point(is_before);
                let count = events[start..run.end].partition_point(|e| range.contains(&e.key));
                spans.extend((count > 0).then_some(start..start + count));
            }
        }
        spans.sort_unstable_by_key(|span| span.start);
        let mut covered = 0;
        spans.into_iter().flat_map(move |span| {
            let start = span.start.max(covered);
            covered = covered.max(span.end);
            start..span.end
        })
    }
}
