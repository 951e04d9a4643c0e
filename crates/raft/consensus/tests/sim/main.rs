//! Single-threaded simulation of whole clusters of cores.
//!
//! Messages are lost, duplicated, delayed and partitioned. Disks and state machines lag. Members
//! crash and lose unsynced data, transfer leadership, join and leave.
//!
//! Rerun a failing seed with `CONSENSUS_SIM_SEED=<n> cargo test -p stele-consensus --test
//! sim`. `CONSENSUS_SIM_SEEDS=<count>` sets the number of seeds.

// Optimized tests: the simulation runs much longer than it compiles.

mod cluster;
mod disk;
mod hash;
mod history;
mod machine;
mod member;

use cluster::{Cluster, Plan};

const NO_FAULTS: Plan = Plan {
    initial_members: 3,
    joiners: 0,
    steps: 3000,
    crash: 0,
    partition: 0,
    drop: 0,
    duplicate: 0,
    late: 20,
    disk_stall: 0,
    apply_stall: 0,
    transfer: 0,
    conf_change: 0,
    promote: true,
};

const ALL_FAULTS: Plan = Plan {
    steps: 6000,
    crash: 250,
    partition: 800,
    drop: 25,
    duplicate: 30,
    late: 8,
    disk_stall: 200,
    apply_stall: 200,
    transfer: 150,
    ..NO_FAULTS
};

fn seeds(default: u64) -> std::ops::Range<u64> {
    let number = |name: &str| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse::<u64>().ok())
    };
    if let Some(seed) = number("CONSENSUS_SIM_SEED") {
        return seed..seed + 1;
    }
    0..number("CONSENSUS_SIM_SEEDS").unwrap_or(default)
}

/// Runs the plan with every seed, printing each so that a failure can be reproduced.
fn run(name: &str, plan: Plan, default_seeds: u64) {
    let mut total = (0, 0, 0, 0, 0);
    for seed in seeds(default_seeds) {
        println!("{name}: seed {seed}");
        let mut cluster = Cluster::new(plan, seed);
        cluster.run();
        let history = &cluster.history;
        total.0 += history.acknowledged.len();
        total.1 += history.elections;
        total.2 += history.reads_done;
        total.3 += history.snapshots;
        total.4 += history.sole_voter_reads;
    }
    println!(
        "{name}: {} acknowledged, {} elections, {} reads, {} snapshots, {} sole-voter reads",
        total.0, total.1, total.2, total.3, total.4
    );
}

#[test]
fn fault_free_cluster_makes_progress() {
    run("calm", NO_FAULTS, 3);
}

/// A leader whose disk stalls while its process and network work is replaced, and the cluster keeps
/// committing.
#[test]
fn leadership_leaves_a_member_whose_disk_stalls() {
    for (initial_members, seed) in (0..10).map(|seed| (3 + 2 * (seed % 2), seed)) {
        let mut cluster = Cluster::new(
            Plan {
                initial_members,
                ..NO_FAULTS
            },
            seed,
        );
        cluster.run_with_stalled_leader();
    }
}

/// With only one other voter, no quorum exists without the stalled disk, so leadership stays.
#[test]
fn leadership_stays_when_quorum_needs_the_stalled_disk() {
    for seed in 0..5 {
        let mut cluster = Cluster::new(
            Plan {
                initial_members: 2,
                ..NO_FAULTS
            },
            seed,
        );
        cluster.run_with_stalled_leader();
    }
}

#[test]
fn three_members_survive_all_faults() {
    run("three", ALL_FAULTS, 25);
}

#[test]
fn five_members_survive_all_faults() {
    run(
        "five",
        Plan {
            initial_members: 5,
            ..ALL_FAULTS
        },
        15,
    );
}

#[test]
fn membership_changes_under_faults() {
    run(
        "change",
        Plan {
            joiners: 3,
            conf_change: 100,
            ..ALL_FAULTS
        },
        25,
    );
}

/// A sole voter wins its election before its vote is on disk. If it sent entries of that term to a
/// learner first, it could reuse the term for different entries after a crash.
#[test]
fn a_sole_voter_with_learners_never_reuses_a_term() {
    let plan = Plan {
        initial_members: 1,
        joiners: 2,
        conf_change: 60,
        partition: 0,
        crash: 60,
        disk_stall: 25,
        promote: false,
        ..ALL_FAULTS
    };
    run("sole voter", plan, 25);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let trace = |seed| {
        let mut cluster = Cluster::new(
            Plan {
                joiners: 2,
                conf_change: 100,
                ..ALL_FAULTS
            },
            seed,
        );
        cluster.run();
        cluster.history.trace
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}
