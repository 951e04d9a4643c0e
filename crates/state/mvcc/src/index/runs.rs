//! Operations on many neighboring keys, which descend the tree once per leaf instead of once per key.

use std::ops::ControlFlow;
use std::sync::Arc;

use crate::index::leaves::{Leaf, inside};
use crate::index::tree::{Child, Node, child_of};
use crate::index::{Entry, Tree, Usage};
use crate::span::Span;

/// Looks up keys, and tries the leaf of the previous key first.
pub(crate) struct Finger<'t> {
    tree: &'t Tree,
    leaf: Option<&'t Leaf>,
}

impl<'t> Finger<'t> {
    pub fn new(tree: &'t Tree) -> Self {
        Self { tree, leaf: None }
    }

    pub fn get(&mut self, key: &[u8]) -> Option<&'t Entry> {
        let find = |leaf: &'t Leaf| leaf.get(leaf.search(key).ok()?);
        let nearby = self.leaf.and_then(find);
        nearby.or_else(|| find(self.leaf.insert(self.tree.leaf(key))))
    }
}

impl Tree {
    /// Passes the entries of the leading `keys` to `change`, as long as they exist in one leaf.
    /// Returns their number.
    pub fn change_run<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k [u8]>,
        change: &mut dyn FnMut(&mut Entry),
    ) -> usize {
        let mut keys = keys.peekable();
        let Some(&first) = keys.peek() else { return 0 };
        change_run(&mut self.root, first, &mut keys, change).changed
    }

    /// Returns the key at which the last `count` keys of a span start at revision `at`, or `None` if
    /// the span has fewer.
    pub fn start_of_last(&self, span: Span<'_>, at: i64, mut count: usize) -> Option<&[u8]> {
        if span.is_empty() {
            return None;
        }
        find_from_end(&self.root, span, at, &mut count).break_value()
    }
}

/// The effect of a run of changes on the subtrees that contain its leaf.
#[derive(Default)]
struct RunEffect {
    changed: usize,
    usage: Usage,
    newest: i64,
}

fn change_run(
    child: &mut Child,
    first: &[u8],
    keys: &mut dyn Iterator<Item = &[u8]>,
    change: &mut dyn FnMut(&mut Entry),
) -> RunEffect {
    let mut effect = RunEffect::default();
    match &mut child.node {
        Node::Inner(children) => {
            let i = child_of(children, first);
            effect = change_run(Arc::make_mut(children).at_mut(i), first, keys, change);
        }
        Node::Leaf(leaf) => {
            let leaf = Arc::make_mut(leaf);
            while let Some(Ok(i)) = keys.next().map(|key| leaf.search(key)) {
                let entry = leaf.at_mut(i);
                effect.usage += Usage::of_change(entry, &mut *change);
                effect.newest = effect.newest.max(entry.head().main);
                effect.changed += 1;
            }
        }
    }
    child.usage += effect.usage;
    child.newest = child.newest.max(effect.newest);
    child.resized = child.resized.max(effect.newest);
    effect
}

/// Counts down `left` for each live key from the end, and breaks with the key at which it reaches 0.
fn find_from_end<'t>(
    child: &'t Child,
    span: Span<'_>,
    at: i64,
    left: &mut usize,
) -> ControlFlow<&'t [u8]> {
    if child.usage.keys == 0 && child.newest <= at {
        return ControlFlow::Continue(());
    }
    match &child.node {
        Node::Leaf(leaf) => {
            let live = inside(leaf, span)
                .iter()
                .rev()
                .filter(|entry| entry.at(at).is_some());
            for entry in live {
                *left = left.saturating_sub(1);
                if *left == 0 {
                    return ControlFlow::Break(entry.key());
                }
            }
            ControlFlow::Continue(())
        }
        Node::Inner(children) => {
            let last = span
                .end
                .map_or(children.len() - 1, |end| child_of(children, end));
            let mut overlapping = children.items()[child_of(children, span.start)..=last]
                .iter()
                .rev();
            overlapping.try_for_each(|child| find_from_end(child, span, at, left))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::Revision;
    use crate::index::Stamp;

    fn stamp(main: i64) -> Stamp {
        Stamp::new(Revision::new(main, 0), 0)
    }

    proptest! {
        /// The tree has the even keys at revision 1, and those that are not `deleted` at revision 2.
        #[test]
        fn runs_agree_with_single_lookups(
            deleted in proptest::collection::vec((0..3000_u16, 1..200_u16), 0..12),
            (from, to, count) in (0..6100_u16, 0..6100_u16, 1..300_usize),
        ) {
            let all: Vec<_> = (0..3000_u16).map(|i| (2 * i).to_be_bytes()).collect();
            let mut tree = Tree::from_sorted(all.iter().map(|key| Entry::new(key, stamp(1))));
            let is_deleted = |i: u16| deleted.iter().any(|(first, len)| (*first..first + len).contains(&i));
            let (gone, kept): (Vec<_>, Vec<_>) = all.iter().copied().partition(|key| is_deleted(u16::from_be_bytes(*key) / 2));
            let mut rest = &gone[..];
            while !rest.is_empty() {
                let keys = rest.iter().map(|key| &key[..]);
                let changed = tree.change_run(keys, &mut |entry| assert!(entry.tombstone(stamp(2))));
                prop_assert!(changed > 0);
                rest = &rest[changed..];
            }
            prop_assert_eq!(tree.live(), kept.len());
            prop_assert_eq!(tree.root.usage.records as usize, all.len() + gone.len());

            let mut finger = Finger::new(&tree);
            for key in (from..from + 300).map(u16::to_be_bytes) {
                prop_assert_eq!(finger.get(&key).map(Entry::key), tree.get(&key).map(Entry::key));
            }
            let start = from.to_be_bytes();
            let end = to.to_be_bytes();
            let span = Span { start: &start, end: Some(&end) };
            for (at, keys) in [(1, &all), (2, &kept)] {
                let mut in_span = keys.iter().filter(|key| (start..end).contains(*key));
                prop_assert_eq!(tree.count(span, at).keys, in_span.clone().count());
                let expected = in_span.nth_back(count - 1).map(|key| &key[..]);
                prop_assert_eq!(tree.start_of_last(span, at, count), expected);
            }
        }
    }
}
