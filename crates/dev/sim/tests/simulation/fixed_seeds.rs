//! Simulation runs with fixed seeds. `SIM_SEED=<n>` runs one seed, and `SIM_SEEDS=<count>` changes
//! their number.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use sim::exercise::Goal;
use sim::shrink::simulate_catching_panics;
use sim::{Action, Report, Script, generate};

/// Number of seeds in each of the first two tests.
const GENERAL_SEED_COUNT: u64 = 17;
/// The same with `STELE_LONG`.
const LONG_GENERAL_SEED_COUNT: u64 = 120;
/// Number of seeds in each test that focuses on faults that general runs rarely hit.
const FOCUSED_SEED_COUNT: u64 = 9;
/// Number of seeds in the test of backups.
const BACKUP_SEED_COUNT: u64 = 12;
/// Number of seeds in the test of `--auto-join`.
const AUTO_JOIN_SEED_COUNT: u64 = 27;

fn is_long() -> bool {
    std::env::var_os("STELE_LONG").is_some()
}

/// Returns a number of seeds, which `STELE_LONG` triples.
fn scaled(count: u64) -> u64 {
    if is_long() { 3 * count } else { count }
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs a script, unless another test has done so. Runs are deterministic, and
/// `every_fault_and_safeguard_is_exercised` needs many of the other tests' scripts.
fn simulate_once(script: &Script) -> Report {
    static REPORTS: Mutex<BTreeMap<String, Arc<OnceLock<Report>>>> = Mutex::new(BTreeMap::new());
    let run = || simulate_catching_panics(script);
    let slot = Arc::clone(
        REPORTS
            .lock()
            .unwrap()
            .entry(script.to_string())
            .or_default(),
    );
    slot.get_or_init(run).clone()
}

fn run_seeds(first: u64) {
    let count = if is_long() {
        LONG_GENERAL_SEED_COUNT
    } else {
        GENERAL_SEED_COUNT
    };
    let seeds = match number("SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + number("SIM_SEEDS").unwrap_or(count),
    };
    for seed in seeds {
        let report = simulate_once(&generate::script(seed));
        assert!(
            report.violations.is_empty(),
            "seed {seed} fails; SIM_SEED={seed} cargo test -p sim first_seeds repeats it, \
             cargo run -p sim -- 1 {seed} shrinks it: {:#?}",
            report.violations
        );
    }
}

#[test]
fn clusters_survive_the_first_seeds() {
    run_seeds(0);
}

#[test]
fn clusters_survive_more_seeds() {
    run_seeds(100_000);
}

/// Runs scripts that must all pass, and sums `count` over their reports.
fn survive(scripts: impl Fn(u64) -> Script, count: impl Fn(&Report) -> usize) -> usize {
    let run = |seed| {
        let script = scripts(seed);
        let report = simulate_once(&script);
        assert!(
            report.violations.is_empty(),
            "seed {seed}: {:#?}\n{script}",
            report.violations
        );
        count(&report)
    };
    (0..scaled(FOCUSED_SEED_COUNT)).map(run).sum()
}

#[test]
fn clusters_survive_suspended_machines_and_downgrades() {
    assert!(
        survive(
            |seed| generate::focused_on(Action::Suspend, seed),
            |report| report.faults
        ) > 0
    );
    assert!(
        survive(
            |seed| generate::focused_on(Action::Downgrade, seed),
            |report| report.downgrades
        ) > 0
    );
}

#[test]
fn backups_restore_the_clusters_history() {
    let seeds = number("SIM_SEED").map_or(
        0..number("SIM_SEEDS").unwrap_or(scaled(BACKUP_SEED_COUNT)),
        |seed| seed..seed + 1,
    );
    let is_complete = seeds.end - seeds.start >= scaled(BACKUP_SEED_COUNT);
    let mut total = sim::BackupCounts::default();
    for seed in seeds {
        let script = generate::with_backups(seed);
        let report = simulate_once(&script);
        assert!(
            report.violations.is_empty(),
            "seed {seed}: {:#?}",
            report.violations
        );
        total += report.backups;
    }
    println!("{total:?}");
    let counts = [
        total.restores,
        total.exact_leases,
        total.gaps,
        total.late_uploads,
        total.failures,
    ];
    assert!(!is_complete || !counts.contains(&0), "{total:?}");
}

#[test]
fn corrupt_records_on_several_members_are_repaired() {
    assert!(
        survive(
            |seed| generate::focused_on(Action::Damage, seed),
            |report| report.repaired
        ) > 0
    );
}

#[test]
fn diverged_members_never_stop_at_the_cost_of_the_quorum() {
    assert!(
        survive(
            |seed| generate::focused_on(Action::Diverge, seed),
            |report| report.corruption_shutdowns
        ) > 0
    );
}

#[test]
fn members_on_full_disks_take_a_snapshot_before_raft_starts() {
    /// A start makes about this many mutating disk calls.
    const CALLS_PER_START: u64 = 60;
    let scripts = |seed| {
        let mut script = generate::focused_on(Action::Full, seed);
        let steps = script.steps.iter_mut();
        for step in steps.filter(|step| step.action == Action::Full && seed % 2 == 1) {
            step.b = step.time % CALLS_PER_START;
        }
        script
    };
    assert!(survive(scripts, |report| report.snapshots_at_start) > 0);
}

#[test]
fn members_with_an_older_log_catch_up_safely() {
    let scripts = |seed| {
        generate::with_many_faults(
            &[
                Action::OldLog,
                Action::OldLog,
                Action::Kill,
                Action::Isolate,
            ],
            seed,
        )
    };
    assert!(survive(scripts, |report| report.old_logs) > 0);
}

#[test]
fn members_continue_from_a_database_that_is_ahead_of_its_snapshot() {
    let scripts = |seed| {
        generate::with_many_faults(
            &[
                Action::Ahead,
                Action::Isolate,
                Action::Join,
                Action::Promote,
                Action::Kill,
            ],
            seed,
        )
    };
    assert!(survive(scripts, |report| report.transfers) > 0);
}

#[test]
fn members_agree_on_the_membership_whatever_their_learner_limits() {
    let scripts = |seed| {
        generate::with_many_faults(
            &[Action::Join, Action::Promote, Action::Stop, Action::Stop],
            seed,
        )
    };
    assert!(survive(scripts, |report| report.starts) > 0);
}

#[test]
fn members_defragment_one_at_a_time_and_the_leader_last() {
    let scripts = |seed| generate::focused_on(Action::AutoDefrag, seed);
    let by_leaders = std::cell::Cell::new(0);
    let all = survive(scripts, |report| {
        by_leaders.set(by_leaders.get() + report.leader_defrags);
        report.defrags
    });
    println!("{all} defragmentations, {} by leaders", by_leaders.get());
    assert!(all > by_leaders.get() && by_leaders.get() > 0);
}

/// Runs a script that focuses on `action`, which must pass.
fn pass_seed(action: Action, seed: u64) -> Report {
    let script = generate::focused_on(action, seed);
    let report = simulate_once(&script);
    assert!(
        report.violations.is_empty(),
        "seed {seed}: {:#?}\n{script}",
        report.violations
    );
    assert_eq!(report.trials, usize::from(action.is_trial()));
    report
}

/// Runs the first `seeds` scripts that focus on `action`, which must all pass. Returns their reports.
fn pass(action: Action, seeds: u64) -> Vec<Report> {
    (0..seeds).map(|seed| pass_seed(action, seed)).collect()
}

#[test]
fn clusters_survive_slow_disks_and_thin_links_among_other_faults() {
    pass(Action::SlowDisk, 6);
    pass(Action::ThinLink, 6);
}

#[test]
fn clusters_survive_faults_while_entries_are_evicted_from_memory() {
    pass(Action::LargePut, 20);
}

#[test]
fn clusters_survive_wal_reads_that_hang_or_meet_a_purge() {
    pass(Action::SlowRead, 12);
    // Few runs purge a segment during its read, and any change to a member's timing selects other ones.
    let purging_seed = (0..100).find(|seed| pass_seed(Action::SlowRead, *seed).purged_reads > 0);
    println!("seed {}", purging_seed.expect("no read met a purge"));
}

#[test]
fn hung_wal_read_stops_neither_the_writes_nor_the_catch_up() {
    pass(Action::TryHungRead, 6);
}

#[test]
fn clusters_with_slow_disks_serve_requests_and_keep_their_leader() {
    pass(Action::TrySlowDisks, 18);
}

#[test]
fn clusters_with_slow_disks_elect_a_leader() {
    pass(Action::TrySlowElection, 6);
}

#[test]
fn partitioned_leader_with_a_slow_disk_steps_down() {
    pass(Action::TrySlowPartition, 6);
}

#[test]
fn follower_catches_up_over_a_thin_link_under_writes() {
    pass(Action::TryThinLink, 3);
}

#[test]
fn stalled_apply_neither_stops_the_cluster_nor_keeps_changing_the_leader() {
    pass(Action::TryStalledApply, 6);
}

#[test]
fn one_failing_member_fails_no_call_and_loses_no_lease() {
    let reports = pass(Action::TryFailover, 36);
    assert!(reports.iter().any(|report| report.calls.refused > 0));
}

#[test]
fn leader_that_needs_a_stalled_disk_is_replaced_only_if_the_others_form_a_quorum() {
    pass(Action::TryMinimalQuorum, 16);
}

#[test]
fn clusters_survive_stalled_disks_in_partial_partitions() {
    let reports = pass(Action::SlowLog, 8);
    assert!(reports.iter().any(|report| report.elections > 1));
}

#[test]
fn reads_and_leases_stay_safe_beside_a_live_leader_behind_a_firewall() {
    let reports = pass(Action::Firewall, 12);
    assert!(reports.iter().any(|report| report.peers_down > 0));
}

#[test]
fn tunnel_that_restarts_fails_no_call_and_repeats_no_write() {
    pass(Action::TryTunnel, 12);
    pass(Action::Tunnel, 6);
}

#[test]
fn clusters_survive_lost_large_packets_among_other_faults() {
    pass(Action::LargePackets, 6);
}

#[test]
fn a_wiped_member_keeps_its_id_while_it_could_not_be_added_again() {
    pass(Action::TryBlockedRejoin, 2);
}

#[test]
fn wiped_members_rejoin_and_lose_no_write() {
    pass(Action::TryWipe, 14);
    let reports = pass(Action::Wipe, 10);
    assert!(reports.iter().any(|report| report.wipes > 0));
}

#[test]
fn lost_quorums_neither_apply_refused_writes_nor_expire_leases_early() {
    let reports = pass(Action::LoseQuorum, 20);
    let counts = reports.iter().map(|report| report.calls);
    let counts: Vec<_> = counts
        .map(|it| [it.refused, it.withdrawn, it.retried])
        .collect();
    assert!(counts.iter().any(|run| !run.contains(&0)), "{counts:?}");
}

#[test]
fn members_on_earlier_volumes_catch_up_before_they_vote() {
    let reports = pass(Action::OldVolume, 12);
    assert!(reports.iter().any(|report| report.old_volumes > 0));
}

#[test]
fn rolling_out_the_forcing_flag_leaves_one_cluster() {
    pass(Action::TryForcing, 6);
}

#[test]
fn both_sides_of_a_split_report_it_while_it_lasts() {
    pass(Action::TrySplit, 2);
}

#[test]
fn a_member_whose_real_volume_returns_joins_again() {
    pass(Action::TryReturnedVolume, 6);
}

#[test]
fn no_space_alarm_is_disarmed_only_when_all_members_have_room() {
    pass(Action::TryNoSpace, 3);
}

#[test]
fn old_history_is_compacted_during_the_alarm_despite_elections_and_restarts() {
    pass(Action::TryFullHistory, 3);
}

#[test]
fn interrupted_seeding_enables_one_file_and_lets_no_intruder_in() {
    pass(Action::InitialAuth, 18);
}

#[test]
fn every_fault_and_safeguard_is_exercised() {
    /// Number of seeds within which a goal's scripts must reach it.
    const MAX_SEEDS: u64 = 60;
    let mut open = Goal::all();
    let mut missed = Vec::new();
    while let Some(goal) = open.first().copied() {
        let is_reached = (0..MAX_SEEDS).any(|seed| {
            let script = goal.script(seed);
            let report = simulate_once(&script);
            assert_eq!(report.violations, [""; 0], "{script}");
            open.retain(|goal| !goal.is_reached(&report));
            goal.is_reached(&report)
        });
        if !is_reached {
            missed.push(open.remove(0).to_string());
        }
    }
    assert!(missed.is_empty(), "never exercised: {missed:#?}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let scripts = (0..4).map(|seed| (seed, generate::script(seed)));
    let damaged = (0..4).map(|seed| (seed, generate::focused_on(Action::Damage, seed)));
    let degraded = [
        Action::TryWipe,
        Action::SlowDisk,
        Action::ThinLink,
        Action::LoseQuorum,
        Action::Firewall,
        Action::TryFailover,
        Action::InitialAuth,
    ];
    let degraded = degraded.map(|action| (1, generate::focused_on(action, 1)));
    let scripts: Vec<(u64, Script)> = scripts.chain(damaged).chain(degraded).collect();
    for (seed, script) in scripts {
        let [first, second] = [0; 2].map(|_| simulate_catching_panics(&script));
        assert_eq!(first.trace, second.trace, "seed {seed}");
        assert_eq!(first.completed, second.completed, "seed {seed}");
    }
}

#[test]
fn auto_join_survives_wipes_scaling_and_faults_while_forming() {
    let mut total = [0; 5];
    for seed in 0..scaled(AUTO_JOIN_SEED_COUNT) {
        let script = generate::focused_on(Action::AutoJoin, seed);
        let report = simulate_once(&script);
        assert!(
            report.violations.is_empty(),
            "seed {seed}: {:#?}\n{script}",
            report.violations
        );
        for (sum, count) in total.iter_mut().zip([
            report.wipes,
            report.joins,
            report.set_aside,
            report.old_volumes,
            report.misdirected,
        ]) {
            *sum += count;
        }
    }
    assert!(!total.contains(&0), "{total:?}");
}

#[test]
fn a_wiped_member_with_auto_join_votes_again_within_fifteen_election_timeouts() {
    let trials = survive(
        |seed| generate::focused_on(Action::TryRejoin, seed),
        |report| report.trials,
    );
    assert_eq!(trials as u64, scaled(FOCUSED_SEED_COUNT));
}

#[test]
fn a_member_on_an_old_copy_of_its_volume_stops_voting() {
    assert!(
        survive(
            |seed| generate::focused_on(Action::TryOldVolume, seed),
            |report| report.old_logs
        ) > 0
    );
}
