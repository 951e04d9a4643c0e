//! Times that are noted late, and wall clocks that are wrong.

use std::sync::Arc;
use std::time::Duration;

use backup::read::Event;
use backup::store::{Memory, Store as _};
use backup::write::Outcome;
use backup::{Target, Time};

use crate::rig::{Rig, SECOND};

const MONTH: i64 = 30 * 24 * 3600;

#[test]
fn revisions_that_were_applied_in_a_catch_up_have_no_exact_times() {
    for restarts in [false, true] {
        let mut rig = Rig::on(&Memory::default(), "a");
        rig.put("k", "before", 0);
        rig.save();
        let saved = rig.tick(0);
        let away = rig.tick(3600 * SECOND);
        if restarts {
            rig.restart();
        }
        rig.is_lagging = true;
        rig.put("k", "missed", 0);
        rig.put("k", "missed", 0);
        rig.is_lagging = false;
        let back = rig.tick(SECOND);
        rig.put("k", "after", 0);
        rig.save();

        let moment = |target| rig.restore(target).unwrap().0;
        let unknown = moment(Target::Time(away));
        assert_eq!((unknown.revision, unknown.may_lack_until), (2, Some(4)));
        assert!(unknown.time <= saved && unknown.target() == Target::Time(away));
        let known = moment(Target::Time(back));
        assert_eq!(
            (known.revision, known.may_lack_until, known.time),
            (4, None, back)
        );
        let bounds = [3, 4].map(|revision| moment(Target::Revision(revision)).is_time_upper_bound);
        assert_eq!(bounds, [true, false]);
        let mut bounds = Vec::new();
        let mut note = |event: Event| {
            bounds.push(event.is_time_upper_bound);
            Ok(())
        };
        rig.reader()
            .events(&rig.history().line(), &|_| true, &|_| Ok(()), &mut note)
            .unwrap();
        assert_eq!(bounds, [true, true, true, false]);
    }
}

#[test]
fn a_clock_that_jumps_ahead_prunes_no_recent_backups_and_its_correction_ends_the_history() {
    for restarts in [false, true] {
        let mut rig = Rig::aged(Arc::new(Memory::default()));
        rig.set_skew(MONTH);
        if restarts {
            rig.restart();
        }
        for _ in 0..3 {
            rig.tick(10 * SECOND);
            rig.put("k", "v", 0);
            rig.save();
        }
        assert!(rig.oldest() <= 8, "{}", rig.oldest());
        rig.set_skew(0);
        rig.save();
        assert!(matches!(rig.back_up(false), Ok(Outcome::Forked(_))));
    }
}

#[test]
fn a_clock_that_stays_ahead_is_believed_after_one_retention() {
    let mut rig = Rig::aged(Arc::new(Memory::default()));
    let last = rig.revision();
    rig.set_skew(MONTH);
    for _ in 0..20 {
        rig.tick(10 * SECOND);
        rig.put("k", "v", 0);
        rig.save();
    }
    assert!(rig.oldest() > last);
}

/// Writes and backs up for `rounds` of ten seconds. Returns true times with their revisions.
fn work(rig: &mut Rig, rounds: usize) -> Vec<(Time, i64)> {
    let round = |_| {
        let mut moments = Vec::new();
        for _ in 0..2 {
            rig.tick(4 * SECOND);
            rig.put("k", "v", 0);
            moments.push((rig.tick(SECOND), rig.revision()));
        }
        rig.tick(10);
        rig.save();
        moments
    };
    (0..rounds).flat_map(round).collect()
}

/// Returns how many of `moments` are restored as exact, and asserts that those are right.
fn count_exact(rig: &Rig, moments: &[(Time, i64)]) -> usize {
    let reader = rig.reader();
    let line = rig.history().line();
    let is_exact = |(time, revision): &&(Time, i64)| {
        let plan = line.plan(Target::Time(*time)).unwrap();
        let moment = reader.open(&plan, &|_| Ok(())).unwrap();
        assert!(
            !moment.is_exact() || moment.revision == *revision,
            "{moment:?}"
        );
        moment.is_exact()
    };
    moments.iter().filter(is_exact).count()
}

#[test]
fn times_around_a_wrong_clock_are_exact_or_flagged() {
    for (skew, rounds) in [(60, 1), (60, 15), (-60, 1), (-60, 15)] {
        for restarts in [false, true] {
            let mut rig = Rig::on(&Memory::default(), "a");
            rig.save();
            let before = work(&mut rig, 3);
            rig.set_skew(skew);
            let mut during = work(&mut rig, rounds);
            rig.set_skew(0);
            // A restart hides the correction of a slow clock that has passed its old time again.
            if restarts && (skew, rounds) != (-60, 15) {
                rig.restart();
            }
            during.extend(work(&mut rig, 8));
            let after = work(&mut rig, 3);
            count_exact(&rig, &during);
            assert_eq!(count_exact(&rig, &after), after.len());
            // Across a restart, the size of a correction is only estimated.
            assert!(count_exact(&rig, &before) == before.len() || restarts);
        }
    }
}

#[test]
fn a_correction_is_recorded_in_an_idle_cluster_and_casts_doubt_on_earlier_times() {
    let mut rig = Rig::on(&Memory::default(), "a");
    rig.save();
    let moments = work(&mut rig, 3);
    rig.set_skew(20);
    rig.save();
    assert_eq!(count_exact(&rig, &moments), 0);
    let moment = rig.restore(Target::Time(moments[0].0)).unwrap().0;
    assert_eq!(moment.clock_error, Duration::from_secs(20));
    assert!(rig.restore(Target::Revision(3)).unwrap().0.is_exact());
}

#[test]
fn a_successor_whose_clock_is_ahead_flags_the_times_that_it_may_get_wrong() {
    let memory = Memory::default();
    let mut a = Rig::on(&memory, "a");
    let mut b = Rig::on(&memory, "b");
    b.set_skew(600);
    a.save();
    b.tick(10);
    let reading = a.journal.clocks().aligned_reading().unwrap();
    b.journal.clocks().align_with_peer(reading, Duration::ZERO);
    let moments = work(&mut b, 3);
    assert_eq!(count_exact(&b, &moments), 0);
}

#[test]
fn revisions_that_are_uploaded_again_after_the_store_went_back_have_no_exact_times() {
    let memory = Memory::default();
    let mut rig = Rig::on(&memory, "a");
    rig.save();
    let before = work(&mut rig, 2);
    let old = memory.objects();
    let lost = work(&mut rig, 2);
    let mut newer: Vec<String> = memory.objects().into_keys().collect();
    newer.retain(|name| !old.contains_key(name));
    memory.delete(&newer).unwrap();
    // Nothing was written since.
    rig.save();
    assert_eq!(&rig.restore(Target::Latest).unwrap().1, rig.latest());
    assert_eq!(count_exact(&rig, &lost), 0);
    assert_eq!(count_exact(&rig, &before), before.len());
}
