//! Times that are noted late, and wall clocks that are wrong.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use backup::Target;
use backup::read::Event;
use backup::store::Memory;
use backup::write::Outcome;

use crate::rig::{Rig, SECOND};

const MONTH: u64 = 30 * 24 * 3600 * SECOND;

#[test]
fn revisions_that_were_applied_in_a_catch_up_have_no_exact_times() {
    for restarts in [false, true] {
        let mut rig = Rig::on(&Memory::default(), "a");
        rig.put("k", "before", 0);
        rig.save();
        let (saved, away) = (rig.tick(0), rig.tick(3600 * SECOND));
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
        let bounds = [4, 5].map(|revision| moment(Target::Revision(revision)).is_time_upper_bound);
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
        rig.skew.store(MONTH, Ordering::SeqCst);
        if restarts {
            rig.restart();
        }
        for _ in 0..3 {
            rig.tick(10 * SECOND);
            rig.put("k", "v", 0);
            rig.save();
        }
        assert!(rig.oldest() <= 8, "{}", rig.oldest());
        rig.skew.store(0, Ordering::SeqCst);
        rig.put("k", "v", 0);
        assert!(matches!(rig.back_up(false), Ok(Outcome::Forked(_))));
    }
}

#[test]
fn a_clock_that_stays_ahead_is_believed_after_one_retention() {
    let mut rig = Rig::aged(Arc::new(Memory::default()));
    let last = rig.revision();
    rig.skew.store(MONTH, Ordering::SeqCst);
    for _ in 0..20 {
        rig.tick(10 * SECOND);
        rig.put("k", "v", 0);
        rig.save();
    }
    assert!(rig.oldest() > last);
}
