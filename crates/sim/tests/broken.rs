//! Promises that members rely on, broken by what is around them: seeds must find each, or they would not find a member
//! that breaks its own either.

use sim::shrink::play_caught;
use sim::{Broken, Script, Step, What, generate};

/// Seeds that may be needed.
const SEEDS: u64 = 2000;

fn is_found(broken: Broken) -> u64 {
    is_found_in(broken, generate::script)
}

/// Which seed finds it.
fn is_found_in(broken: Broken, script: fn(u64) -> Script) -> u64 {
    let found = (0..SEEDS).find(|seed| {
        let mut script = script(*seed);
        script.broken = broken;
        !play_caught(&script).broken.is_empty()
    });
    println!("{broken:?}: found by seed {found:?}");
    let seed = found.unwrap_or_else(|| panic!("{broken:?} is not found by {SEEDS} seeds"));
    // Nothing else is wrong with that seed.
    let otherwise = play_caught(&script(seed)).broken;
    assert!(otherwise.is_empty(), "seed {seed}: {otherwise:#?}");
    seed
}

#[test]
fn a_disk_that_lies_about_syncs_is_found() {
    is_found(Broken::Syncs);
}

#[test]
fn a_log_that_forgets_votes_is_found() {
    // Two elections have to meet, with the end of a process between them.
    let elections = |seed| generate::full_of(&[What::Kill, What::Transfer], seed);
    is_found_in(Broken::Votes, elections);
}

/// Whenever a key is deleted, other clients delete it through all members, too, and logs are slow, so that many requests are
/// under way at once.
fn rivals(seed: u64) -> Script {
    let mut script = generate::about(What::SlowLog, seed);
    let deletes = script.steps.iter().filter(|step| step.what == What::Delete);
    let rivals =
        deletes.flat_map(|step| (0..script.founders).map(|member| Step { member, ..*step }));
    let rivals: Vec<Step> = rivals.collect();
    script.steps.extend(rivals);
    script.steps.sort_by_key(|step| step.time);
    script
}

/// That is why members begin to count their request ids at a random number, not at the time as etcd does.
#[test]
fn equal_requests_with_equal_ids_are_found() {
    is_found_in(Broken::Ids, rivals);
}

#[test]
fn a_network_that_proposes_twice_is_found() {
    is_found(Broken::Once);
}

/// Leases end when the leader's clock says so.
#[test]
fn clocks_that_run_ahead_are_found() {
    is_found(Broken::Clocks);
}

/// Two of five members are cut off from the others, several times: a leader among them with a follower that still asks it.
fn minorities(seed: u64) -> Script {
    const MEMBERS: usize = 5;
    let mut script = generate::full_of(&[What::Transfer], seed);
    script.founders = MEMBERS;
    let end = script.steps.last().map_or(0, |step| step.time);
    for turn in 0..4 {
        let pair = [turn, turn + 1];
        let others = (0..MEMBERS).filter(|member| !pair.contains(member));
        let cut = others.flat_map(|other| pair.map(|member| (member, other)));
        for (member, other) in cut.flat_map(|(one, two)| [(one, two), (two, one)]) {
            script.steps.push(Step {
                time: end / 5 * (turn as u64 + 1),
                what: What::Cut,
                member,
                a: other as u64,
                b: 2500,
            });
        }
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

/// In clusters of three, whose followers are a quorum with the leader, such an answer is right.
#[test]
fn leaders_that_answer_reads_without_a_quorum_are_found() {
    is_found_in(Broken::Reads, minorities);
}

/// Members know what they stored only as long as they run.
#[test]
fn a_disk_that_changes_records_between_two_processes_is_found() {
    is_found_in(Broken::Disks, |seed| generate::about(What::Damage, seed));
}

/// A member without a lease that others have does nothing wrong while it runs, and the lease has ended when the run has.
#[test]
fn a_database_that_loses_leases_is_found_while_members_run() {
    let is_found_by_comparison = |seed| {
        let mut script = generate::script(seed);
        script.broken = Broken::Leases;
        let broken = play_caught(&script).broken;
        broken.iter().any(|why| why.contains("differ after entry"))
    };
    assert!((is_found(Broken::Leases)..SEEDS).any(is_found_by_comparison));
}

#[test]
fn storage_that_does_not_follow_the_cluster_version_is_found() {
    is_found(Broken::Storage);
}
