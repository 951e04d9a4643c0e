//! Episodes: groups of steps whose relative timing matters, and that independent draws would rarely
//! line up.

use primitives::Rng;

use super::{FIRST_FAULT_MILLIS, KEY_COUNT, RUN_MILLIS, fault, request};
use crate::clients::BURST_TTL_MILLIS;
use crate::network::MAX_SMALL_PACKET_BYTES;
use crate::script::{Action, Step};

/// Interval between two scans for expired leases.
const SCAN_MILLIS: u64 = 500;
/// Within this time, members notice that they have no leader.
const DETECTION_MILLIS: u64 = 300;
/// Time allowed for a leadership transfer.
const TRANSFER_MILLIS: u64 = 60;
/// Average time between two calls during a stall.
const WRITE_INTERVAL_MILLIS: u64 = 30;

fn fault_time(rng: &mut Rng) -> u64 {
    rng.between(FIRST_FAULT_MILLIS as i64, RUN_MILLIS as i64) as u64
}

/// Returns the steps that set how the clients of any run behave.
pub(super) fn client_habits(seed: u64, members: usize) -> Vec<Step> {
    let rng = &mut Rng::new(seed ^ 0x00c1_1e75);
    let mut steps = vec![Step::new(
        0,
        Action::GoClients,
        0,
        rng.pick(&[10, 30, 60]),
        0,
    )];
    if rng.chance(10) {
        let time = fault_time(rng);
        steps.push(lease_burst(rng, time, members));
    }
    steps
}

fn lease_burst(rng: &mut Rng, time: u64, members: usize) -> Step {
    let count = rng.pick(&[24, 40, 64]);
    let renew_millis = rng.pick(&[0, 1000, 1000]);
    Step::new(
        time,
        Action::LeaseBurst,
        rng.below(members),
        count,
        renew_millis,
    )
}

/// Returns a burst of leases, and a loss of the quorum at about the time of their expiry. Calls
/// arrive meanwhile. If the loss outlasts their timeout, a member that holds them pauses.
pub(super) fn lost_quorum(rng: &mut Rng, time: u64, members: usize) -> Vec<Step> {
    let granted = time + rng.below(SCAN_MILLIS);
    let lost = granted + BURST_TTL_MILLIS + rng.below(SCAN_MILLIS / 2);
    let length = rng.pick(&[300, 400, 1300]);
    let member = rng.below(members);
    let mut steps = vec![
        lease_burst(rng, granted, members),
        Step::new(
            lost,
            Action::LoseQuorum,
            member,
            length,
            rng.pick(&[0, 300, 300]),
        ),
    ];
    let arrivals = 3 * DETECTION_MILLIS / 2;
    for _ in 0..12 {
        let time = lost + rng.below(arrivals);
        steps.push(Step {
            time,
            member,
            ..request(rng, members)
        });
    }
    if length > arrivals {
        let pause = length - arrivals - rng.below(DETECTION_MILLIS);
        steps.push(Step::new(lost + arrivals, Action::Pause, member, pause, 0));
    }
    steps
}

/// Returns a firewall around the leader, with many calls and the last renewals of leases while two
/// members may believe that they lead.
pub(super) fn firewall(rng: &mut Rng, members: usize) -> Vec<Step> {
    let time = fault_time(rng);
    let member = rng.below(members);
    let length = rng.pick(&[40, 150, 400, 1500]);
    let kind = rng.pick(&[0, 1, 1, 1, 2]);
    let mut steps = vec![Step::new(time, Action::Firewall, member, length, kind)];
    for _ in 0..30 {
        let time = time + rng.below(DETECTION_MILLIS);
        steps.push(Step {
            time,
            ..request(rng, members)
        });
    }
    for _ in 0..10 {
        let granted = time - rng.below(DETECTION_MILLIS);
        steps.push(Step::new(
            granted,
            Action::Lease,
            member,
            1,
            DETECTION_MILLIS,
        ));
    }
    steps
}

/// Returns, for a third of the seeds, restarts of tunnels with calls at their members around them.
pub(super) fn tunnel_restarts(seed: u64, members: usize) -> Vec<Step> {
    let rng = &mut Rng::new(seed ^ 0x0070_22e1);
    let mut steps = Vec::new();
    for _ in 0..rng.pick(&[0, 0, 0, 0, 3, 8]) {
        let restart = fault(rng, Action::Tunnel, members);
        steps.extend((0..6).map(|_| Step {
            time: restart.time - 2 + rng.below(restart.a),
            member: restart.member,
            ..request(rng, members)
        }));
        steps.push(restart);
    }
    steps
}

/// Returns a period in which a member loses large packets, and writes that need them.
pub(super) fn lost_large_packets(rng: &mut Rng, members: usize) -> Vec<Step> {
    let time = fault_time(rng);
    let length = rng.pick(&[300, 1200, 5000]);
    let mut steps = vec![Step::new(
        time,
        Action::LargePackets,
        rng.below(members),
        length,
        rng.below(2),
    )];
    for key in 0..4 {
        let time = time + rng.below(length / 2);
        let bytes = MAX_SMALL_PACKET_BYTES as u64;
        steps.push(Step::new(
            time,
            Action::LargePut,
            rng.below(members),
            key,
            bytes,
        ));
    }
    steps
}

/// Returns a partition in which a member misses more than the tail of the log holds. Reads from the
/// WAL hang on all members when it returns, some for long enough to meet a purge.
pub(super) fn hung_reads(rng: &mut Rng, members: usize) -> Vec<Step> {
    let time = fault_time(rng);
    let length = rng.pick(&[60, 150, 300]);
    let mut steps = vec![Step::new(
        time,
        Action::Isolate,
        rng.below(members),
        length,
        0,
    )];
    for key in 0..6 {
        let time = time + rng.below(length);
        let member = rng.below(members);
        steps.push(Step::new(time, Action::LargePut, member, key, 4000));
    }
    for member in 0..members {
        let millis = rng.pick(&[50, 250, 600, 3000]);
        steps.push(Step::new(
            time + length,
            Action::SlowRead,
            member,
            millis,
            rng.below(3),
        ));
    }
    steps
}

/// Returns slow or hung WALs and databases on the leader and up to two other members, together with a
/// partial partition. Calls arrive meanwhile.
pub(super) fn stalls_in_a_partition(rng: &mut Rng, members: usize) -> Vec<Step> {
    let time = fault_time(rng);
    let leader = rng.below(members);
    let length = rng.pick(&[150, 300, 700, 1600]);
    // Whichever member leads moves the leadership there first.
    let transfer = |from| {
        Step::new(
            time - TRANSFER_MILLIS,
            Action::Transfer,
            from,
            leader as u64,
            0,
        )
    };
    let mut steps: Vec<Step> = (0..members).map(transfer).collect();
    steps.extend(stall(rng, time, leader, length));
    for _ in 0..rng.pick(&[0, 0, 1, 1, 2]) {
        let time = time - rng.below(DETECTION_MILLIS);
        let member = rng.below(members);
        steps.extend(stall(rng, time, member, length + DETECTION_MILLIS));
    }
    let cut_time = time - TRANSFER_MILLIS / 2 + rng.pick(&[0, 0, length / 2]);
    let cut_length = rng.pick(&[length / 2, length, 2 * length]);
    for (from, to) in partition(rng, members, leader) {
        steps.push(Step::new(
            cut_time,
            Action::Cut,
            from,
            to as u64,
            cut_length,
        ));
    }
    for _ in 0..length / WRITE_INTERVAL_MILLIS {
        let time = time + rng.below(length);
        let key = rng.below(KEY_COUNT) as u64;
        // Small entries bypass an idle apply thread, but a range deletion does not.
        let action = rng.pick(&[Action::Put, Action::Put, Action::Delete, Action::Read]);
        steps.push(Step::new(time, action, rng.below(members), key, 0));
    }
    steps
}

/// Returns a slow disk, a hung WAL, a hung database or a slow one, for `length` milliseconds.
fn stall(rng: &mut Rng, time: u64, member: usize, length: u64) -> Vec<Step> {
    // From below the election timeout to beyond the longest one.
    let millis = rng.pick(&[65, 110, 150, 250, 390]);
    let step = |time, action, a, b| Step::new(time, action, member, a, b);
    match rng.below(6_usize) {
        0 | 1 => vec![step(time, Action::SlowDisk, millis, length)],
        2 | 3 => vec![step(time, Action::SlowLog, length, 0)],
        4 => vec![step(time, Action::SlowApply, length, 0)],
        _ => (0..length.div_ceil(millis))
            .map(|round| step(time + round * (millis + 5), Action::SlowApply, millis, 0))
            .collect(),
    }
}

/// Returns the directed links that a partial partition cuts. Some links fail in one direction only.
fn partition(rng: &mut Rng, members: usize, leader: usize) -> Vec<(usize, usize)> {
    let follower = (leader + 1 + rng.below(members - 1)) % members;
    let shape = rng.below(5_usize);
    let one_way_percent = rng.pick(&[0, 0, 50, 100]);
    let mut links = Vec::new();
    for (a, b) in (0..members).flat_map(|a| (0..a).map(move |b| (a, b))) {
        let has = |member| a == member || b == member;
        let is_cut = match shape {
            0 => !has(leader),
            1 => !has(leader) && has(follower),
            2 => has(leader) && has(follower),
            3 => has(follower),
            _ => rng.chance(40),
        };
        if is_cut && rng.chance(one_way_percent) {
            links.push(rng.pick(&[(a, b), (b, a)]));
        } else if is_cut {
            links.extend([(a, b), (b, a)]);
        }
    }
    links
}

/// Returns copies of volumes and their later returns. A fault follows each, which may cause an
/// election before the member has caught up.
pub(super) fn rollbacks(rng: &mut Rng, members: usize) -> Vec<Step> {
    let mut steps = Vec::new();
    for _ in 0..rng.between(2, 6) {
        let member = rng.below(members);
        let one = fault_time(rng);
        let two = fault_time(rng);
        let action = rng.pick(&[Action::Stop, Action::Isolate, Action::Blackout]);
        let time = one.max(two) + rng.below(DETECTION_MILLIS);
        steps.extend([
            Step::new(one.min(two), Action::CopyVolume, member, 0, 0),
            Step::new(one.max(two), Action::OldVolume, member, rng.below(4), 0),
            Step {
                time,
                ..fault(rng, action, members)
            },
        ]);
    }
    steps
}

/// Returns some of the mistakes that happen around a deployment with `--auto-join`.
pub(super) fn deployment_mistakes(rng: &mut Rng, members: usize) -> Vec<Step> {
    let mut steps = Vec::new();
    if rng.chance(30) {
        steps.extend(rollbacks(rng, members));
    }
    if rng.chance(20) {
        steps.push(Step::new(0, Action::ForceFlag, 0, 0, 0));
    }
    if rng.chance(25) {
        // The first one is stale while the cluster forms.
        for time in [0, fault_time(rng)] {
            let millis = rng.pick(&[100, 300, 1000]);
            steps.push(Step::new(
                time,
                Action::StaleAddress,
                rng.below(members),
                millis,
                0,
            ));
        }
    }
    steps
}
