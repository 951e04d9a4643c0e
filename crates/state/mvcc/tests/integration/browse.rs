//! Listings, search and key history, compared with sums over the stored records.

#![allow(clippy::disallowed_methods)] // tests use real files

use std::collections::BTreeMap;
use std::sync::Arc;

use backend::{Bucket, Position};
use bytes::Bytes;
use mvcc::{Child, KeyRanges, Revision, Store, Usage};
use proptest::prelude::*;

/// Returns what each key stores, from the records in the database.
fn stored(view: &backend::View) -> BTreeMap<Vec<u8>, Usage> {
    let mut keys = BTreeMap::<_, Usage>::new();
    view.for_each(Bucket::Key, b"", None, &mut |position, record| {
        let is_put = u64::from(!Revision::parse(position).unwrap().1);
        let usage = keys
            .entry(mvcc::parse_record(record).unwrap().key.to_vec())
            .or_default();
        let size = record.len() as u64;
        usage.keys = is_put;
        usage.live_bytes = is_put * size;
        usage.records += 1;
        usage.bytes += size;
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    keys
}

fn pages(read: impl Fn(&[u8]) -> mvcc::Page) -> (Usage, Vec<Child>) {
    let mut from = Bytes::new();
    let mut children = Vec::new();
    loop {
        let page = read(&from);
        children.extend(page.children);
        match page.next {
            Some(next) => from = next,
            None => return (page.total, children),
        }
    }
}

fn check(store: &Store, visible: &KeyRanges) {
    let keys = stored(&store.database());
    let in_range = |key: &[u8]| {
        let mut ranges = visible.0.iter();
        ranges.any(|(start, end)| key >= &start[..] && end.as_deref().is_none_or(|end| key < end))
    };
    for prefix in [&b""[..], b"/", b"/1", b"/1/", b"/2/3/", b"\xff", b"none"] {
        let mut total = Usage::default();
        let mut expected = BTreeMap::<_, Usage>::new();
        let mut found = Vec::new();
        for (key, usage) in keys
            .iter()
            .filter(|(key, _)| key.starts_with(prefix) && in_range(key))
        {
            let child = mvcc::child_prefix(key, prefix.len());
            *expected
                .entry((child.unwrap_or(key).to_vec(), child.is_some()))
                .or_default() += *usage;
            total += *usage;
            found.extend((usage.keys == 1 && key.contains(&b'7')).then(|| key.clone()));
        }
        let (sum, children) = pages(|from| store.browser().children(visible, prefix, from, 7));
        let listed = children
            .iter()
            .map(|c| ((c.name.to_vec(), c.is_prefix), c.usage));
        assert_eq!(
            listed.collect::<Vec<_>>(),
            Vec::from_iter(expected),
            "{prefix:?}"
        );
        assert_eq!(sum, total);
        let (_, matches) = pages(|from| store.browser().search(visible, prefix, b"7", from, 7));
        assert_eq!(
            matches.iter().map(|c| c.name.to_vec()).collect::<Vec<_>>(),
            found
        );
    }
    for (key, usage) in &keys {
        assert_eq!(visible.contains(key), in_range(key));
        let history = store.browser().key_history(key, i64::MAX, usize::MAX);
        assert_eq!(
            history.iter().map(|change| change.bytes).sum::<u64>(),
            usage.bytes
        );
        assert_eq!(history[0].is_deletion, usage.keys == 0);
    }
}

#[test]
fn the_nameless_record_of_a_revision_bump_is_not_a_key() {
    let dir = tempfile::tempdir().unwrap();
    let config = backend::Config::new(dir.path().join("db"));
    let (backend, mut db) = backend::open(Arc::new(disk::RealFs), config).unwrap();
    let mut opened = mvcc::open(backend, mvcc::Config::default()).unwrap();
    let mut txn = opened.writer.begin(&mut db);
    for key in [vec![], vec![0_u8]] {
        txn.put(key, vec![0; 1], 0);
    }
    txn.finish();
    db.end_entry(Position { index: 1, term: 1 });
    let browser = opened.store.browser();
    let all = KeyRanges(vec![(Bytes::new(), None)]);
    for page in [
        browser.children(&all, b"", b"", 7),
        browser.search(&all, b"", b"", b"", 7),
    ] {
        assert_eq!((page.total.keys, page.children.len()), (1, 1));
        assert_eq!(page.children[0].name.to_vec(), [0]);
    }
    assert_eq!(browser.prefix_usage(b"", None).unwrap().keys, 1);
}

fn key(number: u16) -> Vec<u8> {
    match number % 8 {
        0 => format!("flat{number}").into(),
        1 => [&b"\xff\xff/"[..], &number.to_be_bytes()].concat(),
        2 => format!("/{}/{}", number % 3, number % 50).into(),
        _ => format!("/{}/{}/{number}", number % 3, number % 50).into(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn listings_equal_the_sums_over_the_records(
        changes in proptest::collection::vec((0..900_u16, 0..40_usize), 1..3000),
        compact_at in 0.0..1.0_f64,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let config = backend::Config::new(dir.path().join("db"));
        let (backend, mut db) = backend::open(Arc::new(disk::RealFs), config).unwrap();
        let mut opened = mvcc::open(Arc::clone(&backend), mvcc::Config::default()).unwrap();
        for (index, (number, size)) in (1..).zip(&changes) {
            let mut txn = opened.writer.begin(&mut db);
            if *size < 10 {
                txn.delete_range(&key(*number), b"");
            } else {
                txn.put(key(*number), vec![0; *size], 0);
            }
            txn.finish();
            db.end_entry(Position { index, term: 1 });
        }
        let all = KeyRanges(vec![(Bytes::new(), None)]);
        let range = |start: &'static str, end: &'static str| (start.into(), Some(end.into()));
        let some = KeyRanges(vec![range("/1/2", "/1/3/5"), range("/2/3/", "/2/30"), ("flat5".into(), None)]);
        check(&opened.store, &all);
        check(&opened.store, &some);

        let revision = (opened.store.current_revision() as f64 * compact_at) as i64;
        let job = opened.writer.compact(&mut db, revision).unwrap();
        db.end_entry(Position { index: changes.len() as u64 + 1, term: 1 });
        job.wait().unwrap();
        check(&opened.store, &all);
        check(&mvcc::open_read_only(backend, mvcc::Config::default()).unwrap(), &some);
    }
}
