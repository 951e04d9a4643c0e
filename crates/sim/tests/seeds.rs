//! A fixed number of seeds. `SIM_SEED=<n>` plays one of them, `SIM_SEEDS=<count>` more of them.

use sim::shrink::play_caught;
use sim::{Report, Script, What, generate};

/// How many seeds each of the first two tests plays.
const SEEDS: u64 = 120;
/// How many runs are about each kind of fault that others seldom meet.
const ABOUT: u64 = 25;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn play_seeds(first: u64) {
    let seeds = match number("SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + number("SIM_SEEDS").unwrap_or(SEEDS),
    };
    for seed in seeds {
        let report = play_caught(&generate::script(seed));
        assert!(
            report.broken.is_empty(),
            "seed {seed} fails; SIM_SEED={seed} cargo test -p sim --test seeds repeats it, cargo run -p sim -- 1 {seed} \
             makes it shorter: {:#?}",
            report.broken
        );
    }
}

#[test]
fn clusters_survive_the_first_seeds() {
    play_seeds(0);
}

#[test]
fn clusters_survive_more_seeds() {
    play_seeds(100_000);
}

/// Plays scripts that must all pass, and sums what `count` takes from their reports.
fn survive(scripts: impl Fn(u64) -> Script, count: impl Fn(&Report) -> usize) -> usize {
    let play = |seed| {
        let script = scripts(seed);
        let report = play_caught(&script);
        assert!(
            report.broken.is_empty(),
            "seed {seed}: {:#?}\n{script}",
            report.broken
        );
        count(&report)
    };
    (0..ABOUT).map(play).sum()
}

#[test]
fn clusters_survive_suspended_machines_and_downgrades() {
    assert!(
        survive(
            |seed| generate::about(What::Suspend, seed),
            |report| report.faults
        ) > 0
    );
    assert!(
        survive(
            |seed| generate::about(What::Downgrade, seed),
            |report| report.downgrades
        ) > 0
    );
}

#[test]
fn corrupt_records_on_several_members_are_repaired() {
    assert!(
        survive(
            |seed| generate::about(What::Damage, seed),
            |report| report.repaired
        ) > 0
    );
}

#[test]
fn diverged_members_never_stop_at_the_cost_of_the_quorum() {
    assert!(
        survive(
            |seed| generate::about(What::Diverge, seed),
            |report| report.condemned
        ) > 0
    );
}

#[test]
fn members_with_an_older_log_catch_up_safely() {
    let scripts = |seed| {
        generate::full_of(
            &[What::OldLog, What::OldLog, What::Kill, What::Isolate],
            seed,
        )
    };
    assert!(survive(scripts, |report| report.old_logs) > 0);
}

#[test]
fn members_continue_from_a_database_that_is_ahead_of_its_snapshot() {
    let scripts = |seed| {
        generate::full_of(
            &[
                What::Ahead,
                What::Isolate,
                What::Join,
                What::Promote,
                What::Kill,
            ],
            seed,
        )
    };
    assert!(survive(scripts, |report| report.transfers) > 0);
}

#[test]
fn members_agree_on_the_membership_whatever_their_learner_limits() {
    let scripts =
        |seed| generate::full_of(&[What::Join, What::Promote, What::Stop, What::Stop], seed);
    assert!(survive(scripts, |report| report.starts) > 0);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let scripts = (0..4).map(|seed| (seed, generate::script(seed)));
    let damaged = (0..4).map(|seed| (seed, generate::about(What::Damage, seed)));
    let scripts: Vec<(u64, Script)> = scripts.chain(damaged).collect();
    for (seed, script) in scripts {
        let [first, second] = [0; 2].map(|_| play_caught(&script));
        assert_eq!(first.trace, second.trace, "seed {seed}");
        assert_eq!(first.answered, second.answered, "seed {seed}");
    }
}
