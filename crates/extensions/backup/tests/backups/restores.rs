//! What a restore contains.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backend::Bucket;
use backup::read::{Leases, Reader};
use backup::store::{Directory, Fault, Memory, Store};
use backup::write::{Outcome, Settings};
use backup::{Error, History, Identities, Target};
use primitives::Rng;

use crate::rig::{QUOTA, Rig, keys_of, restore, settings};

/// Full copies run next to increments, and compactions up to the current revision outrun both.
#[test]
fn every_revision_and_every_time_is_restored_byte_for_byte() {
    for seed in 0..3 {
        let mut rig = Rig::on(&Memory::default(), "a");
        let mut rng = Rng::new(seed);
        rig.save();
        for _ in 0..150 {
            rig.churn(&mut rng);
            if rig.writer.can_begin() && rng.one_in(8) {
                rig.begin(rng.one_in(6)).unwrap();
            }
            for _ in 0..rng.below(3_usize) {
                rig.writer.step().unwrap();
            }
        }
        rig.back_up(false).unwrap();
        rig.save();
        let history = rig.history();
        assert_eq!(history.line().spans().len(), 1);
        assert!(history.line().full_copies().count() > 1);
        assert_eq!(
            rig.reader().verify(&history, &|_| Ok(())).unwrap().problems,
            [""; 0]
        );
        assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
        for revision in 1..=rig.revision() {
            let (moment, content) = rig.restore(Target::Revision(revision)).unwrap();
            assert_eq!(
                &content,
                rig.last_at(revision),
                "seed {seed}, revision {revision}"
            );
            assert!(!moment.is_approximate);
        }
        for (revision, time, expected) in &rig.moments[1..] {
            let (moment, content) = rig.restore(Target::Time(time.add_micros(5))).unwrap();
            assert_eq!(
                (moment.revision, &content),
                (*revision, expected),
                "seed {seed}, {time:?}"
            );
        }
    }
}

/// With pieces of this size, the next one is compressed while one is stored.
#[test]
fn a_copy_with_large_pieces_continues_after_each_failed_put() {
    let settings = Settings {
        piece_bytes: 200_000,
        ..settings()
    };
    let memory = Arc::new(Memory::default());
    let mut rig = Rig::new("a", memory.clone(), settings);
    let mut rng = Rng::new(0);
    for number in 0..12 {
        let value = go_compat::hex_bytes(&rng.bytes(50_000));
        rig.put(&format!("{number}"), &value, 0);
    }
    rig.begin(false).unwrap();
    while memory.objects().keys().all(|it| !it.contains("manifests")) {
        memory.set_fault(Fault::Unreachable);
        // A step of upkeep succeeds without the store.
        let _ = rig.writer.step();
        memory.set_fault(Fault::None);
        rig.writer.step().unwrap();
        rig.writer.step().unwrap();
    }
    let verified = rig.reader().verify(&rig.history(), &|_| Ok(())).unwrap();
    assert_eq!((verified.pieces, verified.problems.len()), (7, 0));
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
}

#[test]
fn a_large_database_gets_several_levels_of_branches() {
    let settings = Settings {
        piece_bytes: 1,
        ..settings()
    };
    let mut rig = Rig::new("a", Arc::new(Memory::default()), settings);
    // One leaf per piece, and one more leaf than a branch page holds.
    for number in 0..124 {
        rig.put(&format!("{number}"), &"v".repeat(number % 3 * 3000), 0);
        rig.moments.drain(..rig.moments.len() - 1);
    }
    rig.save();
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
}

#[test]
fn after_a_crash_keys_are_exact_and_no_key_lacks_its_lease() {
    let mut rig = Rig::on(&Memory::default(), "a");
    rig.grant(1);
    rig.grant(2);
    rig.put("old", "v", 2);
    rig.save();
    rig.grant(3);
    rig.put("brief", "v", 3);
    let with_brief = rig.revision();
    rig.revoke(3, "brief");
    rig.revoke(2, "old");
    let without = rig.revision();
    rig.put("k", "v", 0);
    rig.restart();
    rig.grant(4);
    rig.put("k", "w", 4);
    rig.grant(5);
    rig.save();
    for revision in [with_brief, without, rig.revision() - 1, rig.revision()] {
        let (moment, content) = rig.restore(Target::Revision(revision)).unwrap();
        assert_eq!(moment.is_approximate, revision <= without);
        for bucket in [Bucket::Key, Bucket::Lease] {
            assert_eq!(
                keys_of(&content, bucket),
                keys_of(rig.last_at(revision), bucket),
                "{revision}"
            );
        }
    }
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
}

#[test]
fn dropping_leases_deletes_exactly_the_keys_that_have_one() {
    let mut rig = Rig::on(&Memory::default(), "a");
    rig.save();
    rig.grant(1);
    rig.put("lock", "v", 1);
    rig.put("released", "v", 1);
    rig.put("released", "v", 0);
    rig.save();
    let (_, content) =
        restore(&rig.reader(), &rig.history(), Target::Latest, Leases::Drop).unwrap();
    rig.revoke(1, "lock");
    assert_eq!(&content, rig.latest());
}

#[test]
fn times_never_run_backwards_when_the_clock_does() {
    let mut rig = Rig::on(&Memory::default(), "a");
    rig.save();
    for minutes in 1..=3 {
        rig.put("k", "v", 0);
        rig.set_skew(-60 * minutes);
        rig.put("k", "w", 0);
        rig.save();
    }
    let mut times = Vec::new();
    let mut note = |event: backup::read::Event| {
        times.push(event.time);
        Ok(())
    };
    rig.reader()
        .events(&rig.history().line(), &|_| true, &|_| Ok(()), &mut note)
        .unwrap();
    assert!(times.len() == 6 && times.is_sorted(), "{times:?}");
}

/// Compacts during an outage, after which `in_use` bytes are used and `waited` has passed.
fn gaps_after_outage(waited: Duration, in_use: u64) -> usize {
    let memory = Arc::new(Memory::default());
    let mut rig = Rig::new("a", Arc::clone(&memory) as _, settings());
    rig.save();
    memory.set_fault(Fault::Unreachable);
    for round in 0..3 {
        rig.put("k", "v", 0);
        rig.put("k", "w", 0);
        rig.compact(rig.revision());
        assert!(
            matches!(rig.back_up(false), Err(Error::Store(_))),
            "{round}"
        );
    }
    rig.limit_views(waited, in_use);
    memory.set_fault(Fault::None);
    assert_eq!(rig.back_up(false).unwrap(), Outcome::Saved);
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
    let gaps = rig.history().line().gaps();
    assert!(gaps.iter().all(|gap| gap.damage.is_none()));
    assert_eq!(rig.restore(Target::Revision(3)).is_err(), !gaps.is_empty());
    assert_eq!(rig.writer.progress().gaps, gaps.len() as u64);
    gaps.len()
}

#[test]
fn compacted_records_are_held_within_limits_and_then_leave_a_gap() {
    assert_eq!(gaps_after_outage(Duration::from_secs(5), QUOTA / 3), 0);
    assert_eq!(gaps_after_outage(Duration::from_hours(1), 0), 1);
    assert_eq!(gaps_after_outage(Duration::ZERO, QUOTA / 3 * 2), 1);
}

#[test]
fn any_damaged_object_fails_verification_and_never_gives_a_wrong_restore() {
    let memory = Memory::default();
    let mut rng = Rng::new(7);
    let mut rig = Rig::on(&memory, "a");
    for _ in 0..4 {
        (0..5).for_each(|_| rig.churn(&mut rng));
        rig.put("k", "v", 0);
        rig.save();
    }
    let last = rig.history().tips()[0].object();
    for (name, content) in memory.objects() {
        let mut flipped = content.to_vec();
        flipped[content.len() / 2] ^= 1;
        for damaged in [
            None,
            Some(content.slice(..content.len() - 1)),
            Some(flipped.into()),
        ] {
            match damaged {
                // Without the last manifest, the backup simply ends earlier.
                None if name == last => continue,
                None => memory.delete(std::slice::from_ref(&name)).unwrap(),
                Some(damaged) => memory.put(&name, damaged).unwrap(),
            }
            assert!(rig.restore(Target::Latest).is_err(), "{name}");
            let problems = rig
                .reader()
                .verify(&rig.history(), &|_| Ok(()))
                .unwrap()
                .problems;
            assert!(!problems.is_empty(), "{name}");
            memory.put(&name, content.clone()).unwrap();
        }
    }
}

/// `format-1` must stay readable for good. `STELE_WRITE_SAMPLE=1` writes it if it is missing.
#[test]
fn the_sample_of_format_1_is_restored() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/format-1");
    let writes = !dir.exists() && std::env::var_os("STELE_WRITE_SAMPLE").is_some();
    let sample = Arc::new(Directory::new(
        Arc::new(disk::RealFs),
        &dir,
        writes.then_some(Path::new("/")),
    ));
    let store: Arc<dyn Store> = if writes {
        Arc::clone(&sample) as _
    } else {
        Arc::new(Memory::default())
    };
    let mut rig = Rig::new("a", store, settings());
    rig.put("a", "1", 0);
    rig.save();
    rig.grant(7);
    rig.put("b", "2", 7);
    rig.put("a", "3", 0);
    rig.revoke(7, "b");
    rig.compact(4);
    rig.put("c", "4", 0);
    rig.back_up(true).unwrap();
    let reader = Reader {
        store: sample,
        identities: Identities::default(),
    };
    let history = History::list_all(reader.store.as_ref()).unwrap().remove(0);
    assert_eq!(reader.verify(&history, &|_| Ok(())).unwrap().manifests, 3);
    for revision in 2..=6 {
        let (_, content) =
            restore(&reader, &history, Target::Revision(revision), Leases::Keep).unwrap();
        assert_eq!(&content, rig.last_at(revision));
    }
    assert_eq!(
        &restore(&reader, &history, Target::Latest, Leases::Keep)
            .unwrap()
            .1,
        rig.latest()
    );
}
