//! Watcher index by key range, so that each event is matched once, regardless of the number of
//! watchers.

use std::collections::HashMap;
use std::hash::Hash;

use api::{KeyRange, RangeEnd};
use bytes::Bytes;

use crate::Event;
use crate::item::Selection;
use crate::tree::IntervalTree;

/// Maps key ranges to watcher IDs.
#[derive(Debug, Default)]
pub(crate) struct Index<Id> {
    /// Watchers of a single key.
    single: HashMap<Bytes, Vec<Id>>,
    /// Watchers of an interval.
    intervals: IntervalTree<Id>,
    /// Each ID's index within its list, so that removal takes constant time.
    position: HashMap<Id, usize>,
}

impl<Id: Copy + Eq + Hash> Index<Id> {
    /// Adds an ID that is not in the index.
    pub(crate) fn insert(&mut self, range: &KeyRange, id: Id) {
        let list = match range.as_ref().upper() {
            RangeEnd::Through(key) => self.single.entry(key.clone()).or_default(),
            end => self.intervals.members_or_new(&range.key, end),
        };
        debug_assert!(!self.position.contains_key(&id));
        self.position.insert(id, list.len());
        list.push(id);
    }

    /// Removes an ID. `range` must be the one that it was added with.
    pub(crate) fn remove(&mut self, range: &KeyRange, id: Id) {
        let end = range.as_ref().upper();
        let list = match end {
            RangeEnd::Through(key) => self.single.get_mut(key),
            _ => self.intervals.members(&range.key, end),
        };
        let Some(list) = list else { return };
        let position = self.position.get(&id).copied();
        let Some(position) = position.filter(|&position| list.get(position) == Some(&id)) else {
            return;
        };
        self.position.remove(&id);
        list.swap_remove(position);
        if let Some(&moved) = list.get(position) {
            self.position.insert(moved, position);
        }
        if list.is_empty() {
            match end {
                RangeEnd::Through(key) => _ = self.single.remove(key),
                _ => self.intervals.remove(&range.key, end),
            }
        }
    }

    /// Appends all IDs whose range contains the key.
    pub(crate) fn search(&self, key: &[u8], found: &mut Vec<Id>) {
        self.search_ranges(key, &mut |ids| found.extend_from_slice(ids));
    }

    /// Calls `found` with the IDs of each distinct range that contains the key.
    fn search_ranges(&self, key: &[u8], found: &mut impl FnMut(&[Id])) {
        if let Some(list) = self.single.get(key) {
            found(list);
        }
        self.intervals.search(key, found);
    }

    /// Calls `matched` for each ID with the events in its range, if there are any. IDs with equal
    /// ranges share the work and the selection. `candidates` are the ascending positions of the
    /// events that may match.
    pub(crate) fn match_events(
        &self,
        events: &[Event],
        candidates: impl Iterator<Item = usize>,
        mut matched: impl FnMut(Id, Selection),
    ) {
        if let [event] = events {
            let found = &mut |ids: &[Id]| ids.iter().for_each(|id| matched(*id, None));
            return self.search_ranges(&event.key, found);
        }
        let mut groups: Vec<(Vec<Id>, Vec<u32>)> = Vec::new();
        let mut group_by_first_id = HashMap::new();
        for number in candidates {
            self.search_ranges(&events[number].key, &mut |ids| {
                let group = *group_by_first_id
                    .entry(ids.first().copied())
                    .or_insert_with(|| {
                        groups.push((ids.to_vec(), Vec::new()));
                        groups.len() - 1
                    });
                groups[group].1.push(number as u32);
            });
        }
        for (ids, numbers) in groups {
            let selection = (numbers.len() < events.len()).then(|| numbers.into());
            for id in ids {
                matched(id, selection.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::range::watched_range;

    fn key() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(0..4u8, 0..4).prop_map(Bytes::from)
    }

    #[derive(Debug, Clone)]
    enum Op {
        Insert(Bytes, Bytes),
        Remove(prop::sample::Index),
        Search(Bytes),
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            3 => (key(), key()).prop_map(|(key, end)| Op::Insert(key, end)),
            1 => any::<prop::sample::Index>().prop_map(Op::Remove),
            3 => key().prop_map(Op::Search),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 256, failure_persistence: None, ..ProptestConfig::default()
        })]
        #[test]
        fn search_matches_linear_scan(
            ops in prop::collection::vec(op(), 1..200)
        ) {
            let mut index = Index::default();
            let mut model: Vec<(KeyRange, u32)> = Vec::new();
            let mut next = 0;
            for op in ops {
                match op {
                    Op::Insert(key, end) => {
                        if let Some(range) = watched_range(&key, &end) {
                            index.insert(&range, next);
                            model.push((range, next));
                            next += 1;
                        }
                    }
                    Op::Remove(which) if !model.is_empty() => {
                        let (range, number) = model.swap_remove(which.index(model.len()));
                        index.remove(&range, number);
                        index.remove(&range, number);
                    }
                    Op::Remove(_) => {}
                    Op::Search(key) => {
                        let mut found = Vec::new();
                        index.search(&key, &mut found);
                        found.sort_unstable();
                        let mut expected: Vec<u32> = model
                            .iter()
                            .filter(|(range, _)| range.contains(&key))
                            .map(|(_, number)| *number)
                            .collect();
                        expected.sort_unstable();
                        prop_assert_eq!(found, expected);
                    }
                }
            }
        }
    }
}
