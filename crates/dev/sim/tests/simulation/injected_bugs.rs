//! Tests of the simulator itself: it must detect each injected bug, or it would miss similar bugs
//! in the member.

use sim::shrink::simulate_catching_panics;
use sim::{Action, InjectedBug, Script, Step, generate};

/// Maximum number of seeds to try.
const MAX_SEEDS: u64 = 2000;

fn detecting_seed(bug: InjectedBug) -> u64 {
    detecting_seed_in(bug, generate::script)
}

/// Returns the first seed whose script detects `bug`.
fn detecting_seed_in(bug: InjectedBug, script: fn(u64) -> Script) -> u64 {
    detecting_seed_from(0, bug, script)
}

/// Searches from seed `first`, which saves time if few seeds detect `bug`. After a change to the
/// generator, the search goes on and prints the next seed to start from.
fn detecting_seed_from(first: u64, bug: InjectedBug, script: fn(u64) -> Script) -> u64 {
    let found = (first..MAX_SEEDS).find(|seed| {
        let mut script = script(*seed);
        script.injected_bug = bug;
        !simulate_catching_panics(&script).violations.is_empty()
    });
    println!("{bug:?}: found by seed {found:?}");
    let seed = found.unwrap_or_else(|| panic!("{bug:?} is not found by {MAX_SEEDS} seeds"));
    // Without the bug, the same seed must pass.
    let otherwise = simulate_catching_panics(&script(seed)).violations;
    assert!(otherwise.is_empty(), "seed {seed}: {otherwise:#?}");
    seed
}

#[test]
fn detects_ignored_syncs() {
    detecting_seed(InjectedBug::Syncs);
}

#[test]
fn detects_lost_votes() {
    // This needs two competing elections with a process exit between them. Without writes, the logs
    // are equal, so that any candidate can win.
    let elections = |seed| {
        let mut script = generate::with_many_faults(&[Action::Kill, Action::Transfer], seed);
        script.steps.retain(|step| !step.action.is_request());
        script
    };
    detecting_seed_from(97, InjectedBug::Votes, elections);
}

/// Returns a script that sends each delete through all members at once, with slow logs so that many
/// requests are in flight.
fn concurrent_deletes(seed: u64) -> Script {
    let mut script = generate::focused_on(Action::SlowLog, seed);
    let deletes = script
        .steps
        .iter()
        .filter(|step| step.action == Action::Delete);
    let duplicates =
        deletes.flat_map(|step| (0..script.initial_members).map(|member| Step { member, ..*step }));
    let duplicates: Vec<Step> = duplicates.collect();
    script.steps.extend(duplicates);
    script.steps.sort_by_key(|step| step.time);
    script
}

/// This is why members start their request IDs at a random number, and not at the time as etcd
/// does.
#[test]
fn detects_identical_requests_with_equal_ids() {
    detecting_seed_in(InjectedBug::Ids, concurrent_deletes);
}

#[test]
fn detects_duplicated_proposals() {
    detecting_seed(InjectedBug::Once);
}

/// Leases expire by the leader's clock.
#[test]
fn detects_fast_clocks() {
    detecting_seed(InjectedBug::Clocks);
}

/// Returns a script that repeatedly partitions two of five members from the rest, so that a leader
/// may be cut off with a follower that still sends it reads.
fn minorities(seed: u64) -> Script {
    const MEMBERS: usize = 5;
    let mut script = generate::with_many_faults(&[Action::Transfer], seed);
    script.initial_members = MEMBERS;
    let end = script.steps.last().map_or(0, |step| step.time);
    for turn in 0..4 {
        let pair = [turn, turn + 1];
        let others = (0..MEMBERS).filter(|member| !pair.contains(member));
        let cut = others.flat_map(|other| pair.map(|member| (member, other)));
        for (member, other) in cut.flat_map(|(one, two)| [(one, two), (two, one)]) {
            script.steps.push(Step {
                time: end / 5 * (turn as u64 + 1),
                action: Action::Cut,
                member,
                a: other as u64,
                b: 2500,
            });
        }
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

/// This needs five members: in a cluster of three, the leader and the requesting follower already
/// form a quorum.
#[test]
fn detects_reads_without_quorum_confirmation() {
    detecting_seed_from(46, InjectedBug::Reads, minorities);
}

/// A member knows the expected content of its records only while it runs.
#[test]
fn detects_corruption_that_outlasts_a_restart() {
    detecting_seed_in(InjectedBug::Disks, |seed| {
        generate::focused_on(Action::Damage, seed)
    });
}

/// Only the comparison of databases during the run can find this: the member behaves correctly
/// while it runs, and the lease has expired by the end.
#[test]
fn detects_lost_leases_by_comparing_databases() {
    let is_found_by_comparison = |seed| {
        let mut script = generate::script(seed);
        script.injected_bug = InjectedBug::Leases;
        let violations = simulate_catching_panics(&script).violations;
        violations
            .iter()
            .any(|violation| violation.contains("differ after entry"))
    };
    assert!((detecting_seed(InjectedBug::Leases)..MAX_SEEDS).any(is_found_by_comparison));
}

#[test]
fn detects_stale_storage_version() {
    detecting_seed(InjectedBug::Storage);
}

#[test]
fn detects_concurrent_defragmentations() {
    detecting_seed_in(InjectedBug::Claims, |seed| {
        generate::focused_on(Action::AutoDefrag, seed)
    });
}

#[test]
fn detects_a_member_that_serves_before_the_seeding() {
    detecting_seed_in(InjectedBug::Seeds, |seed| {
        generate::focused_on(Action::InitialAuth, seed)
    });
}

/// This is why forming a cluster needs a response from every listed member.
#[test]
fn detects_a_second_cluster_beside_a_silent_member() {
    detecting_seed_from(30, InjectedBug::Silence, |seed| {
        generate::focused_on(Action::AutoJoin, seed)
    });
}
