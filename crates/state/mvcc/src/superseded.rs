//! Superseded states: the index metadata that a compaction removes while responses still need it.
//!
//! A response that is being sent reads the index at its own revision. A compaction at a later
//! revision changes that result only for the keys that were written or deleted in between. It
//! therefore copies the old states of just those keys into one table, which all responses share.
//! However many responses there are, the table has at most one state for each change that the
//! compaction removes from the index.

use std::sync::Arc;

use in_flight::{Charge, InFlight};

use crate::Revision;
use crate::index::KeyMeta;
use crate::span::Span;

/// The state of a key, which was current from `meta.modified` until at least `last_needed`.
#[derive(Debug)]
struct State {
    key: Box<[u8]>,
    meta: KeyMeta,
    /// The latest revision at which a response reads this state.
    last_needed: Revision,
}

impl State {
    fn position(&self) -> (&[u8], Revision) {
        (&self.key, self.meta.modified)
    }
}

/// Collects the states for one compaction, one response after the other.
#[derive(Debug, Default)]
pub(crate) struct Builder {
    states: Vec<State>,
    /// The number of leading `states` that are in order.
    sorted: usize,
}

impl Builder {
    /// Adds the state of a key that the current response reads at revision `at`.
    pub fn add(&mut self, key: &[u8], meta: KeyMeta, at: Revision) {
        let earlier = &mut self.states[..self.sorted];
        match earlier.binary_search_by(|state| state.position().cmp(&(key, meta.modified))) {
            Ok(i) => earlier[i].last_needed = earlier[i].last_needed.max(at),
            Err(_) => self.states.push(State {
                key: key.into(),
                meta,
                last_needed: at,
            }),
        }
    }

    /// Ends the current response, so that the next one can share its states.
    pub fn end_response(&mut self) {
        if self.sorted < self.states.len() {
            self.states.sort_by(|a, b| a.position().cmp(&b.position()));
            self.sorted = self.states.len();
        }
    }

    /// Returns the memory that the table needs.
    pub fn bytes(&self) -> usize {
        let size = |state: &State| size_of::<State>() + state.key.len();
        self.states.iter().map(size).sum()
    }

    /// Returns the table, whose memory counts against `pool`.
    pub fn finish(mut self, pool: &InFlight) -> Arc<Table> {
        self.end_response();
        Arc::new(Table {
            _charge: pool.charge(self.bytes()),
            states: self.states.into(),
        })
    }
}

/// The states that one compaction has saved, ordered by key and revision.
#[derive(Debug)]
pub(crate) struct Table {
    states: Box<[State]>,
    _charge: Charge,
}

impl Table {
    fn inside(&self, span: Span<'_>) -> &[State] {
        let first = self
            .states
            .partition_point(|state| *state.key < *span.start);
        let rest = &self.states[first..];
        &rest[..rest.partition_point(|state| span.before_end(&state.key))]
    }
}

/// Returns the keys of a span whose state at revision `at` is in one of `tables`, in key order.
pub(crate) fn states_at<'t>(
    tables: &'t [Arc<Table>],
    span: Span<'_>,
    at: Revision,
) -> impl Iterator<Item = (&'t [u8], KeyMeta)> + use<'t> {
    let is_current = move |state: &&State| (state.meta.modified..=state.last_needed).contains(&at);
    let mut sources: Vec<_> = tables
        .iter()
        .map(|table| table.inside(span).iter().filter(is_current).peekable())
        .collect();
    // Only one compaction removes a state, so no key is in two sources.
    std::iter::from_fn(move || {
        let heads = sources.iter_mut().filter_map(|source| {
            let state = *source.peek()?;
            Some((state, source))
        });
        let (state, source) = heads.min_by(|(a, _), (b, _)| a.key.cmp(&b.key))?;
        source.next();
        Some((&*state.key, state.meta))
    })
}
