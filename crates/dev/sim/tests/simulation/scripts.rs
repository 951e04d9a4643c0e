//! Regression tests: shrunk scripts, each of which exposes one fault.

use sim::generate::Scenario;
use sim::shrink::simulate_catching_panics;
use sim::{Report, Script};

fn assert_passes(script: &str) -> Report {
    let script: Script = script.parse().unwrap();
    let report = simulate_catching_panics(&script);
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    report
}

/// A leader resumes after its machine was suspended. If it renewed leases on the strength of its last
/// round, the current leader would expire them early. In the runs with `FastLeaseKeepAlive=false`, its
/// clock has stopped too.
#[test]
fn suspended_leader_does_not_renew_leases() {
    // The last renewals are sent just as the leader resumes.
    let lease = |number| format!("{} lease 0 1 1300", 850 + number / 3);
    let leases = (0..24).map(lease).collect::<Vec<_>>().join("\n");
    for seed in [1, 2, 3, 6] {
        assert_passes(&format!(
            "seed {seed} founders 3 broken nothing
            700 transfer 1 0 0
            700 transfer 2 0 0
            {leases}
            1400 suspend 0 700 0
            3800 peek 0 0 0"
        ));
    }
}

/// A power cut follows the removal before its commit index is synced, so only the database has it.
#[test]
fn acknowledged_removal_survives_in_the_database() {
    for seed in 1..=3 {
        assert_passes(&format!(
            "seed {seed} founders 3 broken nothing
            700 transfer 1 0 0
            700 transfer 2 0 0
            2000 remove 0 1 0
            2006 isolate 0 2000 2000
            2006 blackout 0 0 0
            3000 peek 0 0 0"
        ));
    }
}

/// A put needs the previous value, which is corrupt on one member. The others apply the put; if this one failed it and
/// continued, all its later revisions would be wrong.
#[test]
fn corrupt_member_does_not_fail_an_entry_that_its_peers_apply() {
    assert_passes(
        "seed 107 founders 3 broken nothing
        369 stop 2 306 0
        1064 put 2 0 0
        1206 power 1 9 0
        1323 put 1 4 0
        1830 put 0 0 5
        1950 damage 1 2 53",
    );
}

#[test]
fn corrupt_leader_sends_the_snapshot_that_its_quorum_needs() {
    for seed in 1..=3 {
        assert_passes(&Scenario::CorruptLeader.script(seed).to_string());
    }
}

/// An unsynced watcher reads events from the database, where the key of one change is now corrupt.
#[test]
fn watcher_never_receives_a_corrupt_key() {
    assert_passes(
        "seed 94 founders 1 broken nothing
        2362 put 1 3 2
        2367 fail-write 0 6 0
        2397 put 1 4 1
        2419 lease 0 2 148
        2448 put 1 2 4
        2486 put 0 4 0
        2491 swap 0 1 5
        2553 swap 1 4 1
        2730 put 0 1 0
        2743 fail-write 0 12 0
        2776 swap 1 3 1
        2786 put 0 0 4
        2795 put 1 1 5
        2809 put 1 3 0
        2830 put 1 5 4
        2863 swap 0 2 4
        2881 swap 1 5 3
        2892 swap 0 0 3
        3014 damage 0 0 1",
    );
}

/// A single member does fail a put whose previous value is corrupt. After a crash, the entry is
/// replayed while the record is intact again.
#[test]
fn entry_rejected_by_single_member_stays_rejected_on_replay() {
    assert_passes(
        "seed 1 founders 1 broken nothing
        500 put 0 0 0
        600 put 0 1 0
        700 stop 0 0 0
        1300 damage 0 1 1
        1310 put 0 0 0
        1320 put 0 1 0
        1330 read 0 0 0
        1331 kill 0 0 0",
    );
}

/// Two members are removed in quick succession, and neither learns of the other's removal.
#[test]
fn removed_members_do_not_wait_for_each_other() {
    assert_passes(
        "seed 1896 founders 5 broken nothing
        638 fail-write 3 10 0
        652 put 4 4 0
        681 put 3 4 0
        849 compact 0 3 4
        856 remove 3 0 0
        912 remove 1 3 0",
    );
}

/// A log write fails halfway, and the process is killed before it can truncate the partial record.
#[test]
fn member_starts_after_torn_log_write() {
    assert_passes(
        "seed 701591 founders 1 broken nothing
        3072 fail-write 0 0 0
        3144 kill 0 1 0
        3152 delete 0 0 5",
    );
}

/// A member restarts with a database that is ahead of its commit index, and is elected. It can
/// commit nothing until a lagging follower has received its snapshot.
#[test]
fn leader_sends_a_snapshot_before_it_has_replayed_its_log() {
    assert_passes(
        "seed 125 founders 3 broken nothing
        0 try-wipe 1 47 1",
    );
}

/// More databases than `--max-snapshots` arrive while apply is stalled. The purge must not delete the
/// oldest one, which apply installs first.
#[test]
fn purge_keeps_a_database_that_waits_for_a_stalled_apply() {
    let mut steps = Vec::new();
    for start in [1000, 2500, 4000, 5500] {
        // The member misses more entries than the leader keeps.
        steps.push(format!("{start} isolate 2 600 0"));
        let put = |number| {
            format!(
                "{} large-put 0 {} 1500",
                start + 50 + 8 * number,
                number % 5
            )
        };
        steps.extend((0..60).map(put));
    }
    let steps = steps.join("\n");
    for seed in 1..=3 {
        let report = assert_passes(&format!(
            "seed {seed} founders 3 broken nothing
            700 transfer 1 0 0
            700 transfer 2 0 0
            1000 slow-apply 2 7000 0
            {steps}
            8500 read 2 0 0"
        ));
        assert!(report.transfers >= 3, "seed {seed}: {report:?}");
    }
}

/// A follower has a read index, but does not apply the entries up to it for longer than a call may
/// last. The put is too large to be applied inline.
#[test]
fn read_ends_although_its_member_applies_nothing() {
    for seed in 1..=3 {
        assert_passes(&format!(
            "seed {seed} founders 3 broken nothing
            700 transfer 1 0 0
            700 transfer 2 0 0
            1000 slow-apply 2 8000 0
            1100 large-put 0 0 70000
            1500 read 2 0 0
            9500 read 2 0 0"
        ));
    }
}

/// The follower has no pre-vote and forces an election while its snapshot fills the link.
#[test]
fn follower_on_a_thin_link_catches_up_after_its_own_election() {
    assert_passes(
        "seed 43000703 founders 5 broken nothing
        0 try-thin-link 4 150 0",
    );
}

/// Syncs take longer than the random part of the election timeout.
#[test]
fn four_survivors_with_slow_disks_do_not_keep_splitting_their_votes() {
    assert_passes(
        "seed 47700002 founders 5 broken nothing
        0 try-slow-election 1 150 0",
    );
}

/// Two members lose their volumes just after they have confirmed their IDs to the first one. They
/// cannot know that these IDs have never voted, so the cluster must wait for the operator.
#[test]
fn majority_that_is_wiped_while_the_cluster_forms_is_a_lost_quorum() {
    let report = assert_passes(
        "seed 1 founders 3 broken nothing
        0 auto-join 0 1 0
        61 wipe 1 0 0
        61 wipe 2 0 0",
    );
    assert_eq!((report.wipes, report.elections), (2, 0));
}

/// A power cut has cost the only reachable peer its cluster version. The start fails, as etcd's does.
#[test]
fn wiped_member_starts_once_a_peer_knows_the_cluster_version() {
    assert_passes(
        "seed 1756675818546076 founders 3 broken nothing
        27 slow-log 0 144 0
        32 power 1 12 0
        100 power 1 3 0
        179 isolate 1 137 0
        182 isolate 0 88 0
        369 wipe 2 0 0",
    );
}

/// The new leader's first append does not match the log of a follower whose rejection is lost.
#[test]
fn others_serve_beside_a_mute_follower_without_an_entry_of_the_new_term() {
    assert_passes(
        "seed 1756676153547163 founders 3 broken nothing
        0 try-failover 1 1 2",
    );
}

/// The diverged member leads when it finds out, and later restarts while a peer is cut off.
#[test]
fn diverged_member_withdraws_in_a_quiet_cluster() {
    for seed in 1..=3 {
        let report = assert_passes(&format!(
            "seed {seed} founders 3 broken nothing
            700 put 0 1 0
            1000 diverge 2 0 0
            2000 transfer 0 2 0
            2000 transfer 1 2 0
            4000 isolate 1 2000 0
            4100 stop 2 100 0
            5500 peek 2 1 0"
        ));
        let is_withdrawal = |message: &String| message.contains("member has withdrawn");
        assert!(report.messages.iter().any(is_withdrawal), "seed {seed}");
    }
}
