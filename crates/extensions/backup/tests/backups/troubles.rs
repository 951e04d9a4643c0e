//! Stores that are full or slow, uploads that are given up, and writers that have diverged.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use backup::store::{Child, Memory, Object, Store};
use backup::write::{Report, elect};
use backup::{Error, Manifest, Name, Target};
use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::rig::{QUOTA, Rig, SECOND, settings};

/// A store that can refuse one kind of call, and whose listings of pieces can take time.
#[derive(Debug, Default)]
struct Troubled {
    memory: Memory,
    refused: Mutex<&'static str>,
    /// The clock that each listing of pieces advances by 100 s.
    clock: OnceLock<Arc<AtomicU64>>,
}

impl Troubled {
    fn refuse(&self, call: &'static str) {
        *self.refused.lock().unwrap() = call;
    }

    fn enter(&self, call: &str) -> Result<&Memory, Error> {
        if *self.refused.lock().unwrap() == call {
            return Err(Error::Store(format!("{call} refused")));
        }
        Ok(&self.memory)
    }
}

impl Store for Troubled {
    fn put(&self, name: &str, content: Bytes) -> Result<(), Error> {
        if name.contains("-full-") {
            self.enter("put full")?;
        }
        self.enter("put")?.put(name, content)
    }

    fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, Error> {
        self.memory.get(name, max_bytes)
    }

    fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, Error> {
        assert!(
            !after.is_empty() || dir.split('/').count() == 3,
            "{dir} is more than a group"
        );
        if let Some(clock) = self.clock.get()
            && dir.contains("/data")
        {
            clock.fetch_add(100 * SECOND, Ordering::SeqCst);
        }
        let call = if after.is_empty() {
            "list group"
        } else {
            "list end"
        };
        self.enter(call)?.list(dir, after)
    }

    fn children(&self, dir: &str) -> Result<Vec<Child>, Error> {
        self.memory.children(dir)
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        self.memory.delete(names)
    }
}

/// Returns a member whose full copy has several pieces.
fn large(memory: &Memory) -> Rig {
    let mut rig = Rig::on(memory, "a");
    (0..20).for_each(|number| rig.put(&format!("{number}"), &"v".repeat(200), 0));
    rig
}

#[test]
fn a_full_store_is_still_pruned() {
    for restarts in [false, true] {
        let store = Arc::new(Troubled::default());
        let mut rig = Rig::aged(Arc::clone(&store) as _);
        store.refuse("put");
        rig.put("k", "v", 0);
        assert!(rig.back_up(false).is_err());
        let oldest = rig.oldest();
        rig.tick(100 * SECOND);
        if restarts {
            rig.restart();
        }
        for _ in 0..2 {
            assert!(rig.back_up(false).is_err());
        }
        assert!(rig.oldest() > oldest, "restarts: {restarts}");
        store.refuse("");
        rig.save();
        assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
    }
}

#[test]
fn a_start_that_is_given_up_leaves_no_pieces_and_is_repeated_ever_later() {
    let memory = Memory::default();
    let mut rig = large(&memory);
    for pause in [2, 4, 8] {
        rig.begin(false).unwrap();
        for _ in 0..3 {
            rig.writer.step().unwrap();
        }
        assert_eq!(memory.objects().len(), 3);
        for in_use in [QUOTA / 3 * 2, 0] {
            rig.limit_views(Duration::ZERO, in_use);
        }
        assert!(rig.back_up(false).is_err() && memory.objects().is_empty());
        rig.tick((pause - 1) * SECOND);
        assert!(rig.begin(false).is_err());
        rig.tick(SECOND);
    }
    rig.save();
}

#[test]
fn increments_do_not_hide_a_failed_full_copy_which_is_repeated() {
    let store = Arc::new(Troubled::default());
    let mut rig = Rig::new("a", Arc::clone(&store) as _, settings());
    rig.save();
    store.refuse("put full");
    assert!(rig.back_up(true).is_err());
    while rig.back_up(false).is_err() {}
    rig.put("k", "v", 0);
    rig.save();
    assert_eq!(
        rig.writer.copy_error().unwrap().to_string(),
        "put full refused"
    );
    store.refuse("");
    rig.tick(rig.settings.hold.as_secs() * SECOND);
    rig.save();
    assert!(rig.writer.copy_error().is_none());
    assert_eq!(rig.writer.progress().fulls, 2);
}

#[test]
fn a_member_with_other_keys_takes_over_last() {
    let report = |member, would_change_keys| Report {
        member,
        would_change_keys,
        is_eligible: true,
        is_leader: member == 1,
        ..Report::default()
    };
    let leader = report(1, true);
    assert_eq!(elect([&leader, &report(2, false)]), Some(2));
    assert_eq!(elect([&leader, &report(2, true)]), Some(1));
    assert_eq!(elect([&leader]), Some(1));
}

#[test]
fn increments_go_on_while_audits_fail() {
    let store = Arc::new(Troubled::default());
    let mut rig = Rig::new("a", Arc::clone(&store) as _, settings());
    rig.save();
    store.refuse("list group");
    rig.put("k", "v", 0);
    rig.save();
    // A writer that has not compared the history yet must not append.
    rig.restart();
    rig.put("k", "w", 0);
    assert!(rig.back_up(false).is_err());
    store.refuse("");
    assert_eq!(rig.restore(Target::Latest).unwrap().0.revision, 2);
}

#[test]
fn a_slow_listing_is_followed_by_a_longer_pause() {
    let store = Arc::new(Troubled::default());
    let mut rig = Rig::new("a", Arc::clone(&store) as _, settings());
    rig.save();
    store.clock.set(Arc::clone(&rig.clock)).unwrap();
    let listed = [0, 900, 200].map(|pause| {
        let before = rig.tick(pause * SECOND);
        rig.put("k", "v", 0);
        rig.save();
        rig.tick(0).micros_since(before) as u64 > SECOND
    });
    assert_eq!(listed, [true, false, true]);
}

#[test]
fn compacted_records_are_held_while_a_slow_start_makes_progress() {
    let mut rig = large(&Memory::default());
    rig.begin(false).unwrap();
    rig.put("k", "v", 0);
    rig.put("k", "w", 0);
    rig.compact(rig.revision());
    let hold = rig.settings.hold;
    let mut now = Duration::ZERO;
    while rig.writer.is_busy() {
        now += hold / 2;
        rig.limit_views(now, 0);
        rig.writer.step().unwrap();
    }
    rig.save();
    assert!(now > 2 * hold && rig.history().line().gaps().is_empty());
}

#[test]
fn the_uploads_of_a_suspect_member_are_superseded_by_one_full_copy() {
    let memory = Memory::default();
    let mut a = Rig::on(&memory, "a");
    let mut b = Rig::on(&memory, "b");
    a.save();
    // All rigs are member 2.
    let copies = [vec![3], vec![2, 3], vec![2]].map(|suspects| {
        b.suspects = suspects;
        b.put("k", "v", 0);
        b.save();
        b.history().line().full_copies().count()
    });
    assert_eq!(copies, [1, 2, 2]);
}

#[test]
fn a_manifest_cannot_demand_an_unbounded_allocation() {
    let memory = Memory::default();
    let mut rig = Rig::on(&memory, "a");
    rig.save();
    let name = rig.history().tips()[0];
    let json = String::from_utf8(memory.objects()[&name.object()].to_vec()).unwrap();
    let json = json.replace(r#""raw_bytes":"#, r#""raw_bytes":1000000000"#);
    let hash = u128::from_be_bytes(Sha256::digest(&json)[..16].try_into().unwrap());
    let forged = Name {
        id: format!("{hash:032x}").parse().unwrap(),
        ..name
    };
    memory.put(&forged.object(), json.into()).unwrap();
    let error = Manifest::read(&memory, &forged).unwrap_err().to_string();
    assert!(error.contains("oversized piece"), "{error}");
}

#[cfg(feature = "encryption")]
#[test]
fn a_change_of_keys_lasts_until_its_full_copy_is_complete() {
    let mut rig = Rig::on(&Memory::default(), "a");
    rig.put("k", "v", 0);
    rig.save();
    assert!(!rig.writer.is_changing_keys());
    let key = "age1rvfxx4dj57vpqxc8epu9h3k4zzez7gp3a9ayt4qupcjxqrtz23qqvttsrg";
    rig.settings.recipients = vec![key.to_owned()];
    rig.restart();
    rig.begin(false).unwrap();
    while !rig.writer.can_begin() {
        rig.writer.step().unwrap();
    }
    while rig.writer.progress().fulls == 0 {
        assert!(rig.writer.is_changing_keys() && rig.writer.is_busy());
        rig.writer.step().unwrap();
    }
    assert!(!rig.writer.is_changing_keys());
}
