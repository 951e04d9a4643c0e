//! Several writers, forks and retention. All rigs claim the same history, as disk images do.

use std::sync::Arc;
use std::time::Duration;

use backup::store::{Fault, Memory, Store as _};
use backup::write::{Outcome, Settings};
use backup::{Error, Target};

use crate::rig::{Rig, SECOND, settings};

/// Returns two members with the same two revisions, of which the first has backed up one.
fn twins(memory: &Memory) -> (Rig, Arc<Memory>, Rig) {
    let client = Arc::new(memory.client());
    let mut a = Rig::new("a", Arc::clone(&client) as _, settings());
    let mut b = Rig::on(memory, "b");
    a.put("k", "1", 0);
    b.put("k", "1", 0);
    a.save();
    (a, client, b)
}

#[test]
fn a_lagging_member_waits_and_then_continues() {
    let memory = Memory::default();
    let (mut a, _, mut b) = twins(&memory);
    a.put("k", "2", 0);
    a.save();
    assert_eq!(b.back_up(false).unwrap(), Outcome::Waiting);
    b.put("k", "2", 0);
    b.put("k", "3", 0);
    b.save();
    assert_eq!(b.history().line().spans().len(), 1);
    assert_eq!(&b.restore(Target::Latest).unwrap().1, b.latest());
}

#[test]
fn a_cluster_that_went_back_never_appends() {
    let memory = Memory::default();
    let (mut a, _, mut b) = twins(&memory);
    a.put("k", "2", 0);
    a.save();
    let before = memory.objects();
    // It is still behind after a linearizable read.
    assert_eq!(b.back_up(false).unwrap(), Outcome::Waiting);
    assert!(matches!(b.back_up(false), Ok(Outcome::Forked(_))));
    // It has overtaken the backup with other changes, which end with the same one.
    b.restart();
    a.put("k", "same", 0);
    for value in ["other", "same", "more"] {
        b.put("k", value, 0);
    }
    assert!(matches!(b.back_up(false), Ok(Outcome::Forked(_))));
    assert_eq!(memory.objects(), before);
}

/// Lets `a` write `value` in an increment that arrives after `b` has continued with "2" and "3".
fn late_upload(value: &str) -> (Rig, Rig) {
    let memory = Memory::default();
    let (mut a, client, mut b) = twins(&memory);
    a.put("k", value, 0);
    client.set_fault(Fault::LatePuts);
    assert!(a.back_up(false).is_err());
    client.set_fault(Fault::None);
    b.put("k", "2", 0);
    b.put("k", "3", 0);
    b.save();
    assert_eq!(memory.deliver_late_puts(), 1);
    assert_eq!(b.history().tips().len(), 2);
    (a, b)
}

#[test]
fn the_late_upload_of_a_deposed_writer_is_compared_and_skipped() {
    let (_, mut b) = late_upload("2");
    b.put("k", "4", 0);
    b.save();
    assert_eq!(&b.restore(Target::Latest).unwrap().1, b.latest());
}

#[test]
fn a_fork_stops_both_writers_and_is_never_restored_by_a_guess() {
    let (mut a, mut b) = late_upload("other");
    a.save();
    for rig in [&mut a, &mut b] {
        rig.put("k", "4", 0);
        assert!(matches!(rig.back_up(false), Ok(Outcome::Forked(_))));
    }
    let error = b.restore(Target::Latest).unwrap_err().to_string();
    assert!(
        error.contains("different changes after revision 2"),
        "{error}"
    );
    assert_eq!(&b.restore(Target::Revision(2)).unwrap().1, b.last_at(2));
}

#[test]
fn an_audit_finds_a_fork_that_arrives_before_the_head() {
    let memory = Memory::default();
    let (mut a, client, mut b) = twins(&memory);
    a.put("k", "other", 0);
    client.set_fault(Fault::LatePuts);
    assert!(a.back_up(false).is_err());
    for value in ["2", "3"] {
        b.put("k", value, 0);
        b.save();
    }
    memory.deliver_late_puts();
    b.tick(100 * SECOND);
    b.save();
    assert!(matches!(b.back_up(false), Ok(Outcome::Forked(_))));
}

#[test]
fn retention_keeps_its_window_and_the_last_chain() {
    let memory = Arc::new(Memory::default());
    let second = Duration::from_secs(1);
    let window = Duration::from_secs(100);
    let settings = Settings::new(second, window, 30 * second);
    let mut rig = Rig::new("a", Arc::clone(&memory) as _, settings);
    memory
        .put(
            "ffffffffffffffff/data/000000000/000000000001-foreign",
            "x".into(),
        )
        .unwrap();
    memory.set_fault(Fault::Locked);
    for round in 0..60 {
        if round == 30 {
            assert_eq!(rig.history().line().spans()[0].first.revision, 2);
            memory.set_fault(Fault::None);
        }
        rig.tick(10 * SECOND);
        rig.put("k", "v", 0);
        rig.save();
    }
    let first = rig.history().line().spans()[0].first;
    let age = rig.tick(0).micros_since(first.time) as u64 / SECOND;
    assert!((100..=170).contains(&age), "{age}");
    assert_eq!(
        rig.reader()
            .verify(&rig.history(), &|_| Ok(()))
            .unwrap()
            .problems,
        [""; 0]
    );
    for _ in 0..3 {
        rig.tick(10_000 * SECOND);
        rig.save();
    }
    assert_eq!(rig.history().line().full_copies().count(), 1);
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
    assert!(
        memory
            .objects()
            .keys()
            .any(|name| name.ends_with("foreign"))
    );
}

#[test]
fn a_lost_piece_or_an_emptied_store_causes_a_new_full_copy() {
    let memory = Memory::default();
    let (mut a, ..) = twins(&memory);
    for part in ["/data/", "/"] {
        let names: Vec<String> = memory
            .objects()
            .into_keys()
            .filter(|name| name.contains(part))
            .collect();
        memory.delete(&names).unwrap();
        a.tick(3600 * SECOND);
        a.save();
        assert_eq!(&a.restore(Target::Latest).unwrap().1, a.latest());
    }
}

#[test]
fn a_newer_format_is_neither_read_nor_continued() {
    let memory = Memory::default();
    let (mut a, ..) = twins(&memory);
    let name = format!(
        "{}/manifests/000000000/000000000002.json",
        a.lineage.history
    );
    memory.put(&name, r#"{"format":2}"#.into()).unwrap();
    let listed = backup::History::list_all(&memory);
    assert!(
        matches!(listed, Err(Error::NewerFormat { format: 2, .. })),
        "{listed:?}"
    );
    a.put("k", "2", 0);
    assert!(matches!(a.back_up(false), Ok(Outcome::Forked(_))));
}
