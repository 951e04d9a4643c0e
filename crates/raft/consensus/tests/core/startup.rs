//! The state that a member starts from, and a membership that it takes from a received database.

use api::raftpb::{ConfState, Entry};
use consensus::{Config, Core, Error, Position, Start};

use crate::{add_learner, core, entries, members, start};

#[test]
fn rejects_corrupt_logs() {
    let good = || start(members(&[1, 2, 3], &[]));
    let corruptions: [fn(&mut Start); 10] = [
        |it| drop(it.entries.remove(4)),
        |it| it.entries[7].term = 1,
        |it| it.entries[2].r#type = 2,
        |it| it.hard_state.commit = 11,
        |it| it.applied = 11,
        |it| it.evicted_to = 11,
        |it| it.snapshot.term = 1,
        |it| it.conf_state.voters_outgoing = vec![1],
        |it| it.conf_state.learners = vec![2],
        |it| it.conf_state = members(&[], &[1]),
    ];
    for (number, corrupt) in corruptions.iter().enumerate() {
        let mut bad = good();
        corrupt(&mut bad);
        let started = Core::new(Config::new(1), bad, 1);
        assert!(matches!(started, Err(Error::Start(_))), "{number}");
    }
    for id in [0, u64::MAX, u64::MAX - 1] {
        assert!(Core::new(Config::new(id), good(), 1).is_err());
    }
}

#[test]
fn skipped_entries_are_neither_kept_nor_applied() {
    let mut begin = Start {
        applied: 2,
        ..start(members(&[1, 2, 3], &[]))
    };
    begin.skip_to(6);
    assert_eq!(begin.snapshot, Position { index: 6, term: 2 });
    let mut core = Core::new(Config::new(1), begin, 1).unwrap();
    assert_eq!(core.log_range(), (7, 10));
    let batches = core.poll().apply.into_iter();
    let applied: Vec<Entry> = batches.flat_map(|it| it.entries).collect();
    assert_eq!(applied, entries(7..=10, 2));
}

fn sorted(mut state: ConfState) -> ConfState {
    state.voters.sort_unstable();
    state.learners.sort_unstable();
    state
}

#[test]
fn adopted_membership_adds_promotes_and_removes_members() {
    let mut core = core(&[1, 2, 3], &[4, 5, 6]);
    let wanted = members(&[1, 3, 4, 7], &[6, 8]);
    core.adopt_configuration(20, &wanted).unwrap();
    assert_eq!(sorted(core.conf_state()), wanted);

    // The adopted membership already includes everything up to its index.
    core.adopt_configuration(19, &members(&[1], &[])).unwrap();
    let after = core.apply_conf_change(20, Some(&add_learner(9))).unwrap();
    assert_eq!(sorted(after), wanted);
}
