//! Damage that only reading shows, foreign files, and what retention makes of both.

use std::sync::Arc;
use std::time::Duration;

use backup::store::{Memory, Store as _};
use backup::write::Settings;
use backup::{Kind, Target};

use crate::rig::{Rig, SECOND};

/// Changes one bit of an object.
fn corrupt(memory: &Memory, name: &str) {
    let mut content = memory.objects()[name].to_vec();
    content[3] ^= 1;
    memory.put(name, content.into()).unwrap();
}

/// Returns the manifest and the pieces of the upload with this ID.
fn objects_of(memory: &Memory, upload: backup::Id) -> Vec<String> {
    let names = memory.objects().into_keys();
    names
        .filter(|name| name.contains(&upload.to_string()))
        .collect()
}

#[test]
fn a_corrupt_full_copy_never_replaces_an_intact_one() {
    for object in 0..3 {
        let memory = Arc::new(Memory::default());
        let mut rig = Rig::aged(Arc::clone(&memory) as _);
        let line = rig.history().line();
        let next = *line.full_copies().nth(1).unwrap();
        corrupt(&memory, &objects_of(&memory, next.upload)[object]);
        let mut errors = Vec::new();
        // The window moves past the corrupt copy, but not past the one after it.
        while rig.tick(0).micros_since(next.time) < 120 * SECOND as i64 {
            rig.tick(5 * SECOND);
            rig.restart();
            errors.extend(rig.back_up(false).err());
        }
        assert!(errors[0].to_string().contains("checksum mismatch"));
        let mut history = rig.history();
        history.exclude(|id| id == next.id);
        assert!(history.line().plan(Target::Revision(next.revision)).is_ok());
    }
}

#[test]
fn damage_in_the_newest_chain_is_reported_and_repaired_by_a_full_copy() {
    for (entry, object) in [(0, 0), (0, 1), (1, 0), (1, 1), (3, 0), (3, 2)] {
        let memory = Memory::default();
        let mut rig = Rig::on(&memory, "a");
        for round in 0..5 {
            rig.back_up(round == 2 && entry == 3).unwrap();
            rig.put("k", "v", 0);
        }
        rig.save();
        let mut names: Vec<_> = rig.history().entries.iter().map(|e| e.name).collect();
        names.sort_by_key(|name| (name.sequence, name.kind == Kind::Full));
        corrupt(&memory, &objects_of(&memory, names[entry].upload)[object]);
        assert!(rig.restore(Target::Latest).is_err());
        let rounds = (0..3).map(|_| {
            rig.tick(100 * SECOND);
            rig.back_up(false)
        });
        assert_eq!(rounds.filter(Result::is_err).count(), 1);
        assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
    }
}

#[test]
fn a_retention_below_the_interval_deletes_nothing() {
    let second = Duration::from_secs(1);
    let settings = Settings::new(second, Duration::from_nanos(168), 30 * second);
    let mut rig = Rig::new("a", Arc::new(Memory::default()), settings);
    for _ in 0..5 {
        rig.save();
        rig.tick(100 * SECOND);
        rig.put("k", "v", 0);
    }
    assert!(rig.oldest() == 1 && rig.history().line().full_copies().count() > 1);
}

#[test]
fn foreign_files_are_neither_read_nor_deleted() {
    let memory = Arc::new(Memory::default());
    let mut rig = Rig::aged(Arc::clone(&memory) as _);
    let foreign = memory.objects().into_keys().flat_map(|name| {
        let (dir, file) = name.rsplit_once('/').unwrap();
        let copy = name.replace('.', " (copy).");
        [format!("{dir}/._{file}"), format!("{name}.bak"), copy]
    });
    let foreign: Vec<String> = foreign.collect();
    for name in &foreign {
        memory.put(name, "foreign".into()).unwrap();
    }
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
    let oldest = rig.oldest();
    rig.tick(100 * SECOND);
    rig.save();
    let history = rig.history();
    let left = memory.objects();
    assert!(rig.oldest() > oldest && history.line().gaps().is_empty());
    assert!(foreign.iter().all(|name| left.contains_key(name)));
}

#[test]
fn an_idle_cluster_shows_once_a_day_that_its_history_has_not_ended() {
    let mut rig = Rig::on(&Memory::default(), "a");
    rig.save();
    let mut writes_after = |hours: u64| {
        let before = rig.history().tips();
        rig.tick(hours * 3600 * SECOND);
        // The second round makes the full copy that has become due.
        (0..2).for_each(|_| rig.save());
        rig.history().tips() != before
    };
    let writes = [23, 1, 23, 1].map(&mut writes_after);
    assert_eq!(writes, [false, true, false, true]);
}

#[test]
fn the_origin_of_a_history_outlives_retention_and_restarts() {
    let mut rig = Rig::aged(Arc::new(Memory::default()));
    for _ in 0..6 {
        rig.tick(10 * SECOND);
        rig.restart();
        rig.put("k", "v", 0);
        rig.save();
    }
    let history = rig.history();
    assert_eq!(history.origin(), None, "nothing was pruned");
    let last = backup::Manifest::read(rig.store.as_ref(), &history.tips()[0]).unwrap();
    assert_eq!(last.origin.map(|origin| origin.revision), Some(2));
}
