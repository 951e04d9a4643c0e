//! Histories of many groups: what the writer lists, and chains and retention across groups.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use backup::store::{Child, Fault, Memory, Object, Store};
use backup::write::{Outcome, Settings};
use backup::{Digest, Error, History, Id, Kind, Name, Target};
use bytes::Bytes;

use crate::rig::{Rig, SECOND};

/// Number of groups that a year of increments fills.
const OLD_GROUPS: u64 = 3153;
/// The sequence number of the first real backup, shortly before the end of its group.
const FIRST: u64 = OLD_GROUPS * 1000 + 980;

/// A store that records the listings of groups, and shows a year of older, empty ones.
#[derive(Debug, Default)]
struct Old {
    memory: Memory,
    listed: Mutex<Vec<u64>>,
    unreadable_group: Mutex<Option<u64>>,
}

impl Old {
    fn take_listed(&self) -> Vec<u64> {
        std::mem::take(&mut self.listed.lock().unwrap())
    }

    fn names(&self, part: &str) -> Vec<String> {
        let names = self.memory.objects().into_keys();
        names.filter(|name| name.contains(part)).collect()
    }
}

impl Store for Old {
    fn put(&self, name: &str, content: Bytes) -> Result<(), Error> {
        self.memory.put(name, content)
    }

    fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, Error> {
        self.memory.get(name, max_bytes)
    }

    fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, Error> {
        if after.is_empty() {
            let group = dir.rsplit('/').next().unwrap().parse().unwrap();
            self.listed.lock().unwrap().push(group);
            if *self.unreadable_group.lock().unwrap() == Some(group) {
                return Err(Error::Store("permission denied".into()));
            }
            if (1..OLD_GROUPS - 1).contains(&group) {
                return Ok(Vec::new());
            }
        }
        self.memory.list(dir, after)
    }

    fn children(&self, dir: &str) -> Result<Vec<Child>, Error> {
        let mut children = self.memory.children(dir)?;
        if dir.ends_with("manifests") {
            children.extend((0..OLD_GROUPS - 1).map(|group| Child {
                name: format!("{dir}/{group:09}"),
                is_dir: true,
            }));
        }
        Ok(children)
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        self.memory.delete(names)
    }
}

/// Returns a member with a start at [`FIRST`] and `increments` after it, one per second.
fn old_member(increments: usize) -> (Arc<Old>, Rig) {
    let store = Arc::new(Old::default());
    let settings = Settings::new(
        Duration::from_secs(1),
        Duration::ZERO,
        Duration::from_hours(24),
    );
    let mut rig = Rig::new("a", Arc::clone(&store) as _, settings);
    rig.save();
    // The writer follows an unreadable manifest with a start.
    let unreadable = Name {
        sequence: FIRST - 1,
        id: Digest(1),
        ..rig.history().tips()[0]
    };
    store.delete(&store.names("")).unwrap();
    store.put(&unreadable.object(), "x".into()).unwrap();
    rig.save();
    store.delete(&[unreadable.object()]).unwrap();
    work(&mut rig, increments);
    store.take_listed();
    (store, rig)
}

fn work(rig: &mut Rig, increments: usize) {
    for _ in 0..increments {
        rig.tick(SECOND);
        rig.put("k", "v", 0);
        rig.save();
    }
}

/// Runs a round only until its increment is stored.
fn increment(rig: &mut Rig) {
    rig.put("k", "v", 0);
    rig.begin(false).unwrap();
    while rig.writer.step().unwrap() != Outcome::Saved {
        assert!(rig.writer.is_busy());
    }
}

#[test]
fn increments_wait_only_for_the_end_and_audits_list_only_the_newest_chain() {
    let (store, mut rig) = old_member(130);
    let full = rig.writer.progress().full;
    let last = OLD_GROUPS + 1;
    assert!(History::exists(store.as_ref()).unwrap());
    assert_eq!(store.take_listed(), [last; 2]);
    rig.restart();
    increment(&mut rig);
    assert_eq!(store.take_listed(), [last; 2]);
    assert_eq!(rig.writer.progress().full, None);
    for _ in 0..2 {
        for group in [last, OLD_GROUPS] {
            rig.tick(100 * SECOND);
            increment(&mut rig);
            assert!(store.take_listed().is_empty());
            rig.writer.step().unwrap();
            assert_eq!(store.take_listed(), [group; 2]);
        }
        rig.save();
        assert!(store.take_listed().is_empty());
        assert_eq!(rig.writer.progress().full, full);
    }
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
}

#[test]
fn a_loss_in_an_earlier_group_of_the_chain_causes_a_full_copy() {
    for (lost, restarts) in [(FIRST, true), (FIRST + 19, false)] {
        let (store, mut rig) = old_member(130);
        store
            .delete(&store.names(&format!("/{lost:012}-"))[..1])
            .unwrap();
        rig.tick(100 * SECOND);
        if restarts {
            rig.restart();
        }
        rig.save();
        assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
    }
}

#[test]
fn a_chain_that_cannot_be_listed_gets_a_full_copy() {
    let (store, mut rig) = old_member(130);
    *store.unreadable_group.lock().unwrap() = Some(OLD_GROUPS);
    rig.restart();
    for _ in 0..10 {
        rig.tick(100 * SECOND);
        rig.put("k", "v", 0);
        let _ = rig.back_up(false);
    }
    assert!(rig.writer.progress().full.is_some());
}

#[test]
fn retention_searches_each_expired_group_once() {
    let (store, mut rig) = old_member(130);
    rig.settings.retention = Duration::from_hours(1);
    rig.restart();
    let oldest_listed = [(); 2].map(|()| {
        rig.tick(100 * SECOND);
        rig.save();
        store.take_listed().into_iter().min()
    });
    assert_eq!(oldest_listed, [Some(0), Some(OLD_GROUPS)]);
}

#[test]
fn retention_deletes_across_groups_up_to_a_copy_on_the_main_line() {
    let (store, mut rig) = old_member(30);
    rig.back_up(true).unwrap();
    let kept = *rig.history().line().full_copies().last().unwrap();
    work(&mut rig, 40);
    // An interrupted deletion has left a piece in a group without manifests.
    let group = OLD_GROUPS - 1;
    let orphan = format!(
        "{}/data/{group:09}/{group:09}000-{}-000000.zst",
        kept.history,
        Id(1)
    );
    store.put(&orphan, "x".into()).unwrap();
    // A deposed writer has left a later full copy on its own branch.
    let branch = Name {
        kind: Kind::Increment,
        sequence: kept.sequence + 1,
        bytes: 0,
        upload: Id(2),
        id: Digest(2),
        ..kept
    };
    let copy = Name {
        kind: Kind::Full,
        previous: branch.id,
        id: Digest(3),
        ..branch
    };
    for name in [branch, copy] {
        store.put(&name.object(), "x".into()).unwrap();
    }
    rig.settings.retention = Duration::from_secs(20);
    rig.restart();
    store.memory.set_fault(Fault::Locked);
    rig.save();
    assert!(!store.names(&orphan).is_empty());
    store.memory.set_fault(Fault::None);
    rig.tick(100 * SECOND);
    rig.save();
    assert_eq!(
        store.names(""),
        store.names(&format!("/{:09}/", OLD_GROUPS + 1))
    );
    assert_eq!(rig.history().entries[0].name.sequence, kept.sequence);
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
}
