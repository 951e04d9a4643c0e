//! Tests of reads and writes through the layers, checked against a plain map.

use std::ops::ControlFlow;

use backend::{Bucket, Op, View};
use bytes::Bytes;
use proptest::prelude::*;

use crate::common::{self, Model, at, bytes, config, content, open};

#[test]
fn changes_count_as_pending_until_they_are_committed() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    writer.put(Bucket::Key, common::revision(1), Bytes::from(vec![1; 5000]));
    writer.end_entry(at(1));
    assert!(backend.pending_bytes() >= 5000);
    backend.flush().unwrap();
    assert_eq!(backend.pending_bytes(), 0);
}

#[test]
fn current_entry_is_visible_to_lookups_but_not_to_views() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    writer.put(Bucket::Lease, b"a", bytes("1"));
    assert_eq!(backend.get(Bucket::Lease, b"a").unwrap(), Some(bytes("1")));
    assert_eq!(backend.view().get(Bucket::Lease, b"a").unwrap(), None);
    assert_eq!(
        backend
            .latest(Bucket::Lease)
            .get(Bucket::Lease, b"a")
            .unwrap(),
        Some(bytes("1"))
    );
    let before = backend.view();
    writer.end_entry(at(1));
    assert_eq!(before.get(Bucket::Lease, b"a").unwrap(), None);
    assert_eq!(
        backend.view().get(Bucket::Lease, b"a").unwrap(),
        Some(bytes("1"))
    );
    assert_eq!(backend.position(), Some(at(1)));
}

#[test]
fn pending_deletion_hides_committed_value() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    for key in ["a", "b", "c"] {
        writer.put(Bucket::AuthUsers, key, bytes("1"));
    }
    writer.end_entry(at(1));
    backend.flush().unwrap();
    writer.delete(Bucket::AuthUsers, b"b");
    assert_eq!(backend.get(Bucket::AuthUsers, b"b").unwrap(), None);
    let range = backend.range(Bucket::AuthUsers, b"", None, 0).unwrap();
    assert_eq!(range, [(bytes("a"), bytes("1")), (bytes("c"), bytes("1"))]);
    writer.end_entry(at(2));
    backend.flush().unwrap();
    assert_eq!(
        backend
            .range(Bucket::AuthUsers, b"b", Some(b"d"), 1)
            .unwrap(),
        [(bytes("c"), bytes("1"))]
    );
}

#[test]
fn position_and_conf_state_survive_reopen() {
    let dir = tempfile::tempdir().unwrap();
    {
        let (backend, mut writer) = open(dir.path());
        assert_eq!(backend.position(), None);
        writer.set_conf_state(bytes("{\"voters\":[1]}"));
        writer.end_entry(backend::Position { index: 7, term: 3 });
    }
    let (backend, _writer) = open(dir.path());
    assert_eq!(
        backend.position(),
        Some(backend::Position { index: 7, term: 3 })
    );
    let meta = |key: &[u8]| backend.get(Bucket::Meta, key).unwrap().unwrap();
    assert_eq!(meta(b"consistent_index"), &7_u64.to_be_bytes()[..]);
    assert_eq!(meta(b"term"), &3_u64.to_be_bytes()[..]);
    assert_eq!(meta(b"confState"), "{\"voters\":[1]}");
}

#[test]
fn position_only_change_is_committed_on_request() {
    let dir = tempfile::tempdir().unwrap();
    {
        let (backend, mut writer) = open(dir.path());
        writer.put(Bucket::Lease, b"a", bytes("1"));
        writer.end_entry(at(1));
        writer.end_entry(at(9));
        // The background write must not let entry 9 count as durable before its position is.
        backend
            .background(vec![Op::Put {
                bucket: Bucket::Meta,
                key: bytes("storageVersion"),
                value: bytes("3.7.0"),
            }])
            .wait()
            .unwrap();
        writer.commit().wait().unwrap();
        let file = backend.snapshot().unwrap();
        let copy = dir.path().join("copy");
        file.write_to(
            &mut std::fs::File::options()
                .create(true)
                .write(true)
                .truncate(true)
                .open(&copy)
                .unwrap(),
        )
        .unwrap();
        let db = bbolt::Db::open(common::real(), &copy, bbolt::Options::default()).unwrap();
        let tx = db.read().unwrap();
        let index = tx
            .bucket(b"meta")
            .unwrap()
            .unwrap()
            .get(b"consistent_index")
            .unwrap()
            .unwrap()
            .to_vec();
        assert_eq!(index, 9_u64.to_be_bytes());
    }
}

#[test]
fn ticket_taken_inside_entry_waits_for_entry_end() {
    let dir = tempfile::tempdir().unwrap();
    let (backend, mut writer) = open(dir.path());
    writer.put(Bucket::Meta, b"scheduledCompactRev", bytes("x"));
    let ticket = writer.commit();
    backend.flush().unwrap();
    assert!(!ticket.is_done());
    writer.end_entry(at(1));
    ticket.wait().unwrap();
}

#[test]
fn put_panics_on_position_key() {
    let dir = tempfile::tempdir().unwrap();
    let (_backend, mut writer) = open(dir.path());
    let forged = std::panic::AssertUnwindSafe(|| {
        writer.put(Bucket::Meta, b"consistent_index", bytes("12345678"));
    });
    assert!(std::panic::catch_unwind(forged).is_err());
}

#[test]
fn backpressure_bounds_pending_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let config = backend::Config {
        max_pending_bytes: 10_000,
        ..config(dir.path())
    };
    let (backend, mut writer) = backend::open(common::real(), config).unwrap();
    for index in 1..=500 {
        writer.put(
            Bucket::Key,
            common::revision(index),
            Bytes::from(vec![7; 1000]),
        );
        writer.end_entry(at(index));
        assert!(backend.pending_bytes() <= 12_000);
    }
    assert_eq!(content(&backend).len(), 500);
}

#[test]
fn huge_entry_is_atomic() {
    let dir = tempfile::tempdir().unwrap();
    {
        let (backend, mut writer) = open(dir.path());
        writer.put(Bucket::Lease, b"before", bytes("1"));
        writer.end_entry(at(1));
        writer.put_all(
            Bucket::Lease,
            (0..20_000_u64).map(|i| (i.to_be_bytes(), bytes("x"))),
        );
        assert_eq!(
            backend
                .view()
                .get(Bucket::Lease, &1_u64.to_be_bytes())
                .unwrap(),
            None
        );
        assert_eq!(
            backend.get(Bucket::Lease, &1_u64.to_be_bytes()).unwrap(),
            Some(bytes("x"))
        );
        writer.delete(Bucket::Lease, 5_u64.to_be_bytes());
        writer.end_entry(at(2));
    }
    let (backend, _writer) = open(dir.path());
    assert_eq!(content(&backend).len(), 20_000);
    assert_eq!(backend.position(), Some(at(2)));
}

#[derive(Clone, Debug)]
enum Step {
    Put(Bucket, u8, u8),
    Delete(Bucket, u8),
    End,
    Background(Bucket, u8, Option<u8>),
    Flush,
    View,
    Reopen,
}

fn bucket() -> impl Strategy<Value = Bucket> {
    prop_oneof![Just(Bucket::Key), Just(Bucket::Lease), Just(Bucket::Meta)]
}

fn step() -> impl Strategy<Value = Step> {
    let key = 0..20_u8;
    prop_oneof![
        8 => (bucket(), key.clone(), any::<u8>()).prop_map(|(b, k, v)| Step::Put(b, k, v)),
        4 => (bucket(), key.clone()).prop_map(|(b, k)| Step::Delete(b, k)),
        4 => Just(Step::End),
        2 => (bucket(), 20..30_u8, any::<Option<u8>>()).prop_map(|(b, k, v)| Step::Background(b, k, v)),
        1 => Just(Step::Flush),
        1 => Just(Step::View),
        1 => Just(Step::Reopen),
    ]
}

fn change(model: &mut Model, bucket: Bucket, key: u8, value: Option<u8>) {
    match value {
        Some(value) => model.insert((bucket, vec![key]), vec![value]),
        None => model.remove(&(bucket, vec![key])),
    };
}

fn view_content(view: &View) -> Model {
    let mut content = Model::new();
    for bucket in Bucket::ALL {
        view.for_each(bucket, b"", None, &mut |key, value| {
            content.insert((bucket, key.to_vec()), value.to_vec());
            ControlFlow::Continue(())
        })
        .unwrap();
    }
    common::strip_position(&mut content);
    content
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn merged_layers_match_model(steps in proptest::collection::vec(step(), 1..120)) {
        let dir = tempfile::tempdir().unwrap();
        let (mut backend, mut writer) = open(dir.path());
        // Expected content with and without the current entry.
        let mut now = Model::new();
        let mut completed = Model::new();
        let mut index = 0;
        let mut views: Vec<(View, Model)> = Vec::new();
        for step in steps {
            match step {
                Step::Put(bucket, key, value) => {
                    change(&mut now, bucket, key, Some(value));
                    writer.put(bucket, [key], Bytes::from(vec![value]));
                }
                Step::Delete(bucket, key) => {
                    change(&mut now, bucket, key, None);
                    writer.delete(bucket, [key]);
                }
                Step::End => {
                    index += 1;
                    writer.end_entry(at(index));
                    completed.clone_from(&now);
                }
                Step::Background(bucket, key, value) => {
                    change(&mut now, bucket, key, value);
                    change(&mut completed, bucket, key, value);
                    let key = Bytes::from(vec![key]);
                    let op = match value {
                        Some(value) => Op::Put { bucket, key, value: Bytes::from(vec![value]) },
                        None => Op::Delete { bucket, key },
                    };
                    let _ = backend.background(vec![op]);
                }
                Step::Flush => backend.flush().unwrap(),
                Step::View => views.push((backend.view(), completed.clone())),
                Step::Reopen => {
                    views.clear();
                    drop(writer);
                    drop(backend);
                    (backend, writer) = open(dir.path());
                    now.clone_from(&completed);
                    prop_assert_eq!(backend.position().map_or(0, |p| p.index), index);
                }
            }
            prop_assert_eq!(content(&backend), now.clone());
        }
        for (view, expected) in views {
            prop_assert_eq!(view_content(&view), expected);
        }
    }
}
