//! Catch-ups of narrow key ranges.

use api::KeyRange;
use proptest::prelude::*;

use crate::common::Member;

/// Returns the revisions that a catch-up reads, in batches of these limits.
fn read(
    member: &Member,
    ranges: &[KeyRange<&[u8]>],
    mut from: i64,
    max: (usize, usize),
) -> Vec<i64> {
    let mut revisions = Vec::new();
    while from <= member.store.current_revision() {
        let batch = member
            .store
            .history()
            .events_in(ranges, from, max.0, max.1)
            .unwrap();
        assert!(batch.next > from && batch.transactions.len() <= max.0);
        revisions.extend(batch.transactions.iter().map(|it| it.0));
        from = batch.next;
    }
    revisions
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn catch_up_reads_exactly_the_revisions_of_its_ranges(
        steps in prop::collection::vec(("[a-f]", any::<bool>()), 0..80),
        (from, compacts, restarts) in (2..40_i64, any::<bool>(), any::<bool>()),
        max in (1..9_usize, 1..100_usize),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let mut member = Member::open(dir.path());
        let mut expected = Vec::new();
        let ranges: [KeyRange<&[u8]>; 2] = [KeyRange::new(b"a", b""), KeyRange::new(b"c", b"e")];
        for (key, is_put) in steps {
            let before = member.store.current_revision();
            let after = if is_put { member.put(&key, "v") } else { member.delete(&key, "") };
            let is_watched = ranges.iter().any(|range| range.contains(key.as_bytes()));
            expected.extend((is_watched && after > before && after >= from).then_some(after));
        }
        if compacts && from <= member.store.current_revision() {
            member.compact(from).unwrap();
        }
        if restarts {
            drop(member);
            member = Member::open(dir.path());
        }
        prop_assert_eq!(read(&member, &ranges, from, max), expected);
    }
}

#[test]
fn catch_up_of_many_changed_keys_misses_none() {
    let dir = tempfile::tempdir().unwrap();
    let mut member = Member::open(dir.path());
    let all: Vec<i64> = (0..5000)
        .map(|n| member.put(&format!("k{n}"), "v"))
        .collect();
    assert_eq!(
        read(&member, &[KeyRange::new(b"k", b"l")], 1, (1000, 1 << 20)),
        all
    );
}
