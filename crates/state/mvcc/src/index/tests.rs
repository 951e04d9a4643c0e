//! Tests of the tree against a `BTreeMap` model.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use proptest::prelude::*;

use super::{Entry, Stamp, Tree};
use crate::Revision;
use crate::span::Span;

/// Maps each key to its changes as (revision, is put).
type Model = BTreeMap<Vec<u8>, Vec<(i64, bool)>>;

fn stamp(main: i64) -> Stamp {
    Stamp::new(Revision::new(main, 0), 0)
}

fn live_at(changes: &[(i64, bool)], at: i64) -> bool {
    changes
        .iter()
        .rev()
        .find(|(main, _)| *main <= at)
        .is_some_and(|(_, put)| *put)
}

fn apply(tree: &mut Tree, model: &mut Model, key: &[u8], main: i64, put: bool) {
    let known = model
        .get(key)
        .is_some_and(|changes| live_at(changes, i64::MAX));
    if !put && !known {
        return;
    }
    let revision = stamp(main);
    tree.upsert(key, &mut |entry| match entry {
        Some(entry) if put => {
            entry.put(revision);
            None
        }
        Some(entry) => {
            assert!(entry.tombstone(revision));
            None
        }
        None => Some(Entry::new(key, revision)),
    });
    model.entry(key.to_vec()).or_default().push((main, put));
}

fn keys_at(tree: &Tree, span: Span<'_>, at: i64) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let mut next = Some(Box::from(span.start));
    while let Some(start) = next.take() {
        let span = Span {
            start: &start,
            end: span.end,
        };
        let leaves = tree.leaves_at(span, at, 3);
        let _ = leaves.visit(span, &mut |entry| {
            if entry.at(at).is_some() {
                keys.push(entry.key().to_vec());
            }
            ControlFlow::Continue(())
        });
        next = leaves.next;
    }
    keys
}

fn check(tree: &Tree, model: &Model, at: i64) {
    let spans: [(&[u8], Option<&[u8]>); 6] = [
        (b"", None),
        (b"", Some(b"\x80")),
        (b"\x20", Some(b"\xc0")),
        (b"\x20\x10", None),
        (b"\x80", Some(b"\x80")),
        (b"\x81", Some(b"\x80")),
    ];
    for (start, end) in spans {
        let span = Span { start, end };
        let inside = |key: &&Vec<u8>| key[..] >= *start && end.is_none_or(|end| key[..] < *end);
        let expected: Vec<_> = model
            .iter()
            .filter(|(_, changes)| live_at(changes, at))
            .map(|(key, _)| key)
            .filter(inside)
            .collect();
        assert_eq!(keys_at(tree, span, at).iter().collect::<Vec<_>>(), expected);
        assert_eq!(tree.count(span, at).keys, expected.len());
    }
    let live = model
        .values()
        .filter(|changes| live_at(changes, i64::MAX))
        .count();
    assert_eq!(tree.live(), live);
    for (key, changes) in model {
        assert_eq!(
            tree.get(key).is_some_and(|entry| entry.at(at).is_some()),
            live_at(changes, at)
        );
    }
}

/// Compacts both the tree and the model.
fn compact(tree: &mut Tree, model: &mut Model, at: i64) {
    let mut next = Some(Box::default());
    while let Some(from) = next {
        next = tree.sweep_leaf(&from, &mut |entry| entry.compact(at).1);
    }
    for changes in model.values_mut() {
        let newest = changes
            .iter()
            .rposition(|(main, _)| *main <= at)
            .unwrap_or(0);
        changes.drain(..newest);
        if changes
            .first()
            .is_some_and(|(main, put)| !put && *main < at)
        {
            changes.remove(0);
        }
    }
    model.retain(|_, changes| !changes.is_empty());
}

fn keys() -> impl Strategy<Value = Vec<(u16, bool)>> {
    proptest::collection::vec(
        (
            any::<u16>().prop_map(|k| k % 1500),
            prop::bool::weighted(0.7),
        ),
        1..3000,
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn the_tree_counts_and_lists_like_a_map(changes in keys(), compactions in proptest::collection::vec(0..3000_i64, 0..4), bulk: bool) {
        let mut tree = Tree::default();
        let mut model = Model::new();
        if bulk {
            let sorted = (500..1000_u16).map(|k| k.wrapping_mul(40).to_be_bytes()).collect::<std::collections::BTreeSet<_>>();
            tree = Tree::from_sorted(sorted.iter().map(|key| Entry::new(key, stamp(1))));
            model = sorted.iter().map(|key| (key.to_vec(), vec![(1, true)])).collect();
        }
        for (i, (key, put)) in changes.iter().enumerate() {
            apply(&mut tree, &mut model, &key.wrapping_mul(40).to_be_bytes(), i as i64 + 2, *put);
        }
        let last = changes.len() as i64 + 1;
        check(&tree, &model, last);
        check(&tree, &model, last / 2);
        let mut compacted = 0;
        for at in compactions {
            compacted = at.min(last).max(compacted);
            compact(&mut tree, &mut model, compacted);
            check(&tree, &model, last);
            check(&tree, &model, compacted);
            check(&tree, &model, i64::midpoint(compacted, last));
        }
    }
}

#[test]
fn keys_in_order_fill_the_leaves() {
    let mut tree = Tree::default();
    let mut model = Model::new();
    for i in 0..10_000_u32 {
        apply(
            &mut tree,
            &mut model,
            &i.to_be_bytes(),
            i64::from(i) + 2,
            true,
        );
    }
    assert_eq!(tree.live(), 10_000);
    assert_eq!(
        tree.count(
            Span {
                start: &5000_u32.to_be_bytes(),
                end: None
            },
            i64::MAX
        )
        .keys,
        5000
    );
}

#[test]
fn a_count_at_a_past_revision_skips_the_leaves_that_were_only_updated() {
    let keys = (0..10_000_u32).map(u32::to_be_bytes);
    let mut tree = Tree::from_sorted(keys.clone().map(|key| Entry::new(&key, stamp(1))));
    let mut model = Model::new();
    for key in keys.step_by(10) {
        apply(&mut tree, &mut model, &key, 2, true);
    }
    apply(&mut tree, &mut model, &5000_u32.to_be_bytes(), 3, false);
    apply(&mut tree, &mut model, b"new", 4, true);
    let all = Span {
        start: b"",
        end: None,
    };
    let count = tree.count(all, 1);
    assert_eq!((count.keys, count.leaves), (10_000, 2));
}

#[test]
fn an_emptied_tree_can_be_filled_again() {
    let mut tree = Tree::default();
    let mut model = Model::new();
    for i in 0..1000_u32 {
        apply(&mut tree, &mut model, &i.to_be_bytes(), 2, true);
        apply(&mut tree, &mut model, &i.to_be_bytes(), 3, false);
    }
    compact(&mut tree, &mut model, 4);
    assert!(model.is_empty() && tree.live() == 0);
    assert_eq!(
        keys_at(
            &tree,
            Span {
                start: b"",
                end: None
            },
            i64::MAX
        ),
        Vec::<Vec<u8>>::new()
    );
    apply(&mut tree, &mut model, b"again", 5, true);
    check(&tree, &model, 5);
}

/// The tree has three levels, so the compaction merges inner nodes too.
#[test]
fn a_deep_tree_that_loses_most_keys_keeps_the_rest() {
    let mut tree = Tree::default();
    let mut model = Model::new();
    let key = |i: u16| (i * 3).to_be_bytes();
    for i in 0..20_000 {
        apply(&mut tree, &mut model, &key(i), 2, true);
    }
    for i in (0..20_000).filter(|i| i % 50 != 0) {
        apply(&mut tree, &mut model, &key(i), 3, false);
    }
    compact(&mut tree, &mut model, 4);
    check(&tree, &model, 4);
    for i in (0..20_000).step_by(7) {
        apply(&mut tree, &mut model, &key(i), 5, true);
    }
    check(&tree, &model, 4);
    check(&tree, &model, 5);
}

/// At the current revision, a count scans only the leaves at the ends of the range.
#[test]
fn count_at_current_revision_scans_at_most_two_leaves() {
    let mut tree = Tree::default();
    let mut model = Model::new();
    for i in 0..50_000_u32 {
        apply(
            &mut tree,
            &mut model,
            &i.wrapping_mul(2_654_435_761).to_be_bytes(),
            i64::from(i) + 2,
            true,
        );
    }
    let span = Span {
        start: b"\x10",
        end: Some(b"\xf0"),
    };
    let count = tree.count(span, i64::MAX);
    assert!(count.leaves <= 2);
    assert!(count.keys > 40_000);
}

/// A read skips deleted keys, unless they were still live at its revision.
#[test]
fn the_head_of_a_queue_is_in_the_first_leaf_taken() {
    let mut tree = Tree::default();
    let mut model = Model::new();
    for i in 0..10_100_u32 {
        apply(&mut tree, &mut model, &i.to_be_bytes(), 2, true);
    }
    for i in 0..10_000_u32 {
        apply(&mut tree, &mut model, &i.to_be_bytes(), 3, false);
    }
    let all = Span {
        start: b"",
        end: None,
    };
    let first = tree.leaves_at(all, 3, 1);
    assert!(first.entries(all).any(Entry::is_live));
    assert_eq!(tree.leaves_at(all, 3, usize::MAX).len(), 2);
    assert_eq!(tree.leaves(all, usize::MAX).entries(all).count(), 10_100);
    check(&tree, &model, 2);
    check(&tree, &model, 3);
}

/// A reader's snapshot is unaffected by later writes.
#[test]
fn clones_and_leaf_snapshots_are_immutable() {
    let mut tree = Tree::default();
    let mut model = Model::new();
    for i in 0..500_u32 {
        apply(&mut tree, &mut model, &i.to_be_bytes(), 2, true);
    }
    let all = Span {
        start: b"",
        end: None,
    };
    let taken = tree.leaves(all, usize::MAX);
    let copy = tree.clone();
    let before = model.clone();
    for i in 0..1000_u32 {
        apply(
            &mut tree,
            &mut model,
            &i.to_be_bytes(),
            3,
            i % 3 > 0 || i >= 500,
        );
    }
    compact(&mut tree, &mut model, 4);
    check(&tree, &model, 4);
    let mut seen = 0;
    let _ = taken.visit(all, &mut |entry| {
        assert_eq!(entry.head(), Revision::new(2, 0));
        assert!(entry.at(2).is_some());
        seen += 1;
        ControlFlow::Continue(())
    });
    assert_eq!(seen, before.len());
    check(&copy, &before, 4);
}
