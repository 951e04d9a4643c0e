//! A hierarchical round-robin queue.
//!
//! Each item has a path of keys, and belongs to one group at each level. The groups of a level take
//! turns, so a group gains nothing from having many items or many subgroups.

use std::collections::VecDeque;

/// A group of items. No item's path may be a proper prefix of another's.
pub(super) struct Turns<K, T> {
    /// The items whose path ends here, oldest first.
    items: VecDeque<T>,
    /// The non-empty subgroups, in the order of their next turns.
    groups: VecDeque<(K, Self)>,
    /// The number of items, including those of the subgroups.
    len: usize,
}

impl<K: Clone + PartialEq, T> Turns<K, T> {
    pub fn new() -> Self {
        Self {
            items: VecDeque::new(),
            groups: VecDeque::new(),
            len: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of items whose path starts with `key`.
    pub fn len_of(&self, key: &K) -> usize {
        self.position(key).map_or(0, |at| self.groups[at].1.len)
    }

    fn position(&self, key: &K) -> Option<usize> {
        self.groups.iter().position(|(other, _)| other == key)
    }

    pub fn push(&mut self, path: &[K], item: T) {
        self.len += 1;
        let Some((key, rest)) = path.split_first() else {
            self.items.push_back(item);
            return;
        };
        let at = self.position(key).unwrap_or_else(|| {
            self.groups.push_back((key.clone(), Self::new()));
            self.groups.len() - 1
        });
        self.groups[at].1.push(rest, item);
    }

    /// Removes the item whose turn it is.
    pub fn pop(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        let Some((key, mut group)) = self.groups.pop_front() else {
            return self.items.pop_front();
        };
        let item = group.pop();
        if group.len > 0 {
            self.groups.push_back((key, group));
        }
        item
    }

    /// Removes the newest item of the largest group at each level.
    pub fn evict(&mut self) -> Option<T> {
        self.len = self.len.checked_sub(1)?;
        let Some(at) = (0..self.groups.len()).max_by_key(|at| self.groups[*at].1.len) else {
            return self.items.pop_back();
        };
        let item = self.groups[at].1.evict();
        if self.groups[at].1.len == 0 {
            self.groups.remove(at);
        }
        item
    }

    /// Removes and returns the items that match, and releases unused capacity.
    pub fn extract(&mut self, matches: &impl Fn(&T) -> bool) -> VecDeque<T> {
        let mut taken = VecDeque::new();
        if self.items.iter().any(matches) {
            (taken, self.items) = self.items.drain(..).partition(matches);
        }
        self.groups.retain_mut(|(_, group)| {
            taken.extend(group.extract(matches));
            group.len > 0
        });
        self.items.shrink_to(2 * self.items.len());
        self.groups.shrink_to(2 * self.groups.len());
        self.len -= taken.len();
        taken
    }
}
