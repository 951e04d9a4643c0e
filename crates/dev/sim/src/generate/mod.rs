//! Script generator: derives client requests and randomly timed faults from a seed.

mod access;
mod episodes;
mod scenarios;

use primitives::Rng;

pub use self::scenarios::Scenario;
use crate::script::{Action, InjectedBug, Script, Step};
use crate::trials::FAULT_COUNT;

/// Duration of the client load, in milliseconds.
const RUN_MILLIS: usize = 6000;
/// Time of the earliest fault, in milliseconds. It leaves time to elect a leader.
const FIRST_FAULT_MILLIS: usize = 300;
/// Number of keys; small, so that requests interact.
const KEY_COUNT: usize = 6;

/// Returns the script for `seed`.
pub fn script(seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0x5eed_0f5c_2197);
    let initial_members = rng.pick(&[1, 3, 3, 3, 3, 5]);
    // Each run uses only a few kinds of faults, so that they interact.
    let kinds = faults(initial_members);
    let kinds: Vec<Action> = (0..rng.between(1, 8)).map(|_| rng.pick(&kinds)).collect();
    build(seed, &mut rng, initial_members, &kinds)
}

/// Returns a script for `seed` in which at least half of the faults, on average, are of the given
/// kind.
pub fn focused_on(action: Action, seed: u64) -> Script {
    match action {
        Action::Backup | Action::Outage | Action::LateUploads => with_backups(seed),
        Action::AutoJoin
        | Action::Grow
        | Action::Shrink
        | Action::ForceFlag
        | Action::StaleAddress => with_auto_join(seed),
        Action::LoseQuorum | Action::LeaseBurst | Action::GoClients => with_lost_quorums(seed),
        Action::CopyVolume | Action::OldVolume => with_old_volumes(seed),
        Action::Firewall | Action::LargePackets => with_gray_failures(action, seed),
        Action::SlowLog => stalls(seed),
        Action::InitialAuth | Action::Revoke | Action::Intrude => access::with_auth(seed),
        Action::Wipe => with_wipes(seed),
        Action::LargePut => with_large_values(seed),
        Action::SlowRead => with_hung_reads(seed),
        _ if action.is_trial() => trial(action, seed),
        _ if action.is_request() => script(seed),
        _ => with_frequent(action, seed),
    }
}

fn with_frequent(action: Action, seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0xab00_7000);
    let initial_members = rng.pick(&[1, 3, 3, 5]);
    let kinds = faults(initial_members);
    let others = (0..rng.between(0, 4)).map(|_| rng.pick(&kinds));
    let kinds: Vec<Action> = others
        .flat_map(|other| [action, other])
        .chain([action])
        .collect();
    build(seed, &mut rng, initial_members, &kinds)
}

/// Returns a script for `seed` with three or five members and many faults, all of the given kinds.
pub fn with_many_faults(kinds: &[Action], seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0xf011_0f00);
    let initial_members = rng.pick(&[3, 3, 5]);
    let mut script = build(seed, &mut rng, initial_members, &[]);
    for _ in 0..rng.between(40, 160) {
        let action = rng.pick(kinds);
        script.steps.push(fault(&mut rng, action, initial_members));
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

/// Returns a script for `seed` in which members write backups to an unreliable store.
pub fn with_backups(seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0xbac0_0b00);
    let initial_members = rng.pick(&[1, 3, 3, 3, 5]);
    // A member that has not noticed its divergence would back up its own data.
    let mut kinds = faults(initial_members);
    kinds.retain(|kind| *kind != Action::Diverge);
    let others = (0..rng.between(1, 4)).map(|_| rng.pick(&kinds));
    let own = [Action::Outage, Action::LateUploads, Action::Kill];
    let kinds: Vec<Action> = others.chain(own).collect();
    let mut script = build(seed, &mut rng, initial_members, &kinds);
    for action in [
        Action::Backup,
        Action::Backup,
        Action::Compact,
        Action::Compact,
        Action::Compact,
    ] {
        script.steps.push(fault(&mut rng, action, initial_members));
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

/// Returns a script for `seed` with slow disks, thin links, wiped volumes, large values, hung reads
/// or a trial.
pub fn degraded(seed: u64) -> Script {
    let faults = [
        Action::SlowDisk,
        Action::ThinLink,
        Action::Wipe,
        Action::LargePut,
        Action::SlowRead,
    ];
    let kinds = [&Action::TRIALS[..], &faults].concat();
    focused_on(Rng::new(seed ^ 0xde67_aded).pick(&kinds), seed)
}

/// Returns a script for `seed` with lost quorums, old volumes or a trial of `--auto-join`.
pub fn mishaps(seed: u64) -> Script {
    let faults = [Action::LoseQuorum, Action::OldVolume];
    let kinds = [&Action::AUTO_JOIN_TRIALS[..], &faults, &faults].concat();
    focused_on(Rng::new(seed ^ 0x0015_4a95).pick(&kinds), seed)
}

/// Returns a script for `seed` with rejecting firewalls, lost large packets or one failing member.
pub fn failovers(seed: u64) -> Script {
    let kinds = [
        Action::Firewall,
        Action::LargePackets,
        Action::TryFailover,
        Action::TryTunnel,
        Action::TryMinimalQuorum,
    ];
    focused_on(Rng::new(seed ^ 0xfa11_07e4).pick(&kinds), seed)
}

/// Returns one script of each family for `seed`. The last one focuses on any action.
pub fn all_families(seed: u64) -> [Script; 8] {
    let actions: Vec<Action> = Action::all().collect();
    [
        script(seed),
        degraded(seed),
        mishaps(seed),
        failovers(seed),
        stalls(seed),
        with_auto_join(seed),
        access::with_auth(seed),
        focused_on(Rng::new(seed ^ 0x0e87_e2d5).pick(&actions), seed),
    ]
}

/// Returns a script for `seed` in which WALs and databases are slow or hang during partial partitions,
/// among a few other faults.
pub fn stalls(seed: u64) -> Script {
    use Action::{Isolate, Kill, Noise, Pause, Power, Stop, ThinLink, Transfer};
    let mut rng = Rng::new(seed ^ 0x0057_a115);
    let members = rng.pick(&[3, 3, 3, 4, 5]);
    let other = rng.pick(&[Isolate, Kill, Noise, Pause, Power, Stop, ThinLink, Transfer]);
    let mut script = build(seed, &mut rng, members, &[]);
    for _ in 0..rng.pick(&[0, 2, 6]) {
        script.steps.push(fault(&mut rng, other, members));
    }
    for _ in 0..rng.between(2, 5) {
        let episode = episodes::stalls_in_a_partition(&mut rng, members);
        script.steps.extend(episode);
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

/// Returns a script with firewalls around live leaders or with lost large packets, among other faults.
fn with_gray_failures(action: Action, seed: u64) -> Script {
    use Action::{Cut, Kill, Noise, Pause, SlowApply, SlowDisk, SlowLog, Stop, Suspend, Transfer};
    let mut rng = Rng::new(seed ^ 0x064a_7fa1);
    let members = rng.pick(&[3, 3, 3, 5]);
    let other = rng.pick(&[
        Cut, Kill, Noise, Pause, SlowApply, SlowDisk, SlowLog, Stop, Suspend, Transfer,
    ]);
    let mut script = build(seed, &mut rng, members, &[]);
    for _ in 0..rng.below(10_usize) {
        script.steps.push(fault(&mut rng, other, members));
    }
    for _ in 0..rng.between(2, 5) {
        script.steps.extend(match action {
            Action::Firewall => episodes::firewall(&mut rng, members),
            _ => episodes::lost_large_packets(&mut rng, members),
        });
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

/// Returns a script in which the quorum is lost several times, while leases are due and calls wait.
fn with_lost_quorums(seed: u64) -> Script {
    use Action::{Kill, Pause, Power, SlowApply, SlowDisk, SlowLog, Stop, Suspend, Transfer};
    let mut rng = Rng::new(seed ^ 0x1057_9007);
    let members = rng.pick(&[3, 3, 3, 5]);
    let other = rng.pick(&[
        Kill, Pause, Power, SlowApply, SlowDisk, SlowLog, Stop, Suspend, Transfer,
    ]);
    let mut script = build(seed, &mut rng, members, &[]);
    for _ in 0..rng.below(8_usize) {
        script.steps.push(fault(&mut rng, other, members));
    }
    for time in (FIRST_FAULT_MILLIS..RUN_MILLIS).step_by(RUN_MILLIS / 3) {
        script
            .steps
            .extend(episodes::lost_quorum(&mut rng, time as u64, members));
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

/// Returns a script in which members without `--auto-join` lose volumes and get earlier ones back.
fn with_old_volumes(seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0x001d_7015);
    let mut script = with_wipes(seed);
    script
        .steps
        .retain(|step| step.action != Action::Wipe || rng.chance(20));
    script
        .steps
        .extend(episodes::rollbacks(&mut rng, script.initial_members));
    script.steps.sort_by_key(|step| step.time);
    script
}

/// Returns a script in which a few entries fill the in-memory log, so that members read entries
/// back from the WAL while other faults strike.
fn with_large_values(seed: u64) -> Script {
    use Action::{Isolate, SlowApply, SlowDisk, ThinLink, Wipe};
    let mut rng = Rng::new(seed ^ 0x001a_46e0);
    let lag = rng.pick(&[Isolate, SlowApply, SlowApply, SlowDisk, ThinLink, Wipe]);
    let mut script = focused_on(lag, seed);
    for step in &mut script.steps {
        if step.action == Action::Put {
            step.action = Action::LargePut;
            step.b = rng.between(500, 4000) as u64;
        }
    }
    script
}

/// Returns a script with large values, in which reads from the WAL hang while members return from
/// partitions.
fn with_hung_reads(seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0x0004_ead5);
    let mut script = with_large_values(seed);
    for _ in 0..rng.between(2, 6) {
        let members = script.initial_members;
        script.steps.extend(episodes::hung_reads(&mut rng, members));
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

/// Returns a script in which members lose their volumes. The membership stays fixed: a peer that
/// does not know the wiped member yet cannot report that it has run before.
fn with_wipes(seed: u64) -> Script {
    use Action::{
        Blackout, Cut, Isolate, Kill, Noise, Pause, Power, SlowApply, SlowDisk, Stop, ThinLink,
        Transfer, Wipe,
    };
    let mut rng = Rng::new(seed ^ 0x0071_9ed0);
    let initial_members = rng.pick(&[3, 3, 3, 5]);
    let others = [
        Blackout, Cut, Isolate, Kill, Noise, Pause, Power, SlowApply, SlowDisk, Stop, ThinLink,
        Transfer,
    ];
    let others = (0..rng.between(1, 4)).map(|_| rng.pick(&others));
    let kinds: Vec<Action> = others.chain([Wipe]).collect();
    build(seed, &mut rng, initial_members, &kinds)
}

/// Returns a script in which members with `--auto-join` lose volumes and scale, with faults that
/// also strike while the cluster forms.
fn with_auto_join(seed: u64) -> Script {
    use Action::{
        Blackout, Cut, FailSync, Grow, Isolate, Kill, Noise, Pause, Power, Shrink, SlowApply,
        SlowDisk, Stop, ThinLink, Transfer, Wipe,
    };
    /// By this time, an undisturbed cluster has formed.
    const FORMING_MILLIS: usize = 400;
    let mut rng = Rng::new(seed ^ 0xa070_7017);
    let members = rng.pick(&[1, 2, 3, 3, 3, 3, 5]);
    let others = [
        Blackout, Cut, FailSync, Isolate, Kill, Noise, Pause, Power, SlowApply, SlowDisk, Stop,
        ThinLink, Transfer,
    ];
    let others = (0..rng.between(1, 4)).map(|_| rng.pick(&others));
    let kinds: Vec<Action> = others.chain([Wipe, Wipe]).collect();
    let mut script = build(seed, &mut rng, members, &kinds);
    for _ in 0..rng.pick(&[0, 0, 2, 5]) {
        let action = rng.pick(&[Grow, Grow, Shrink]);
        script.steps.push(fault(&mut rng, action, members));
    }
    for _ in 0..rng.pick(&[0, 2, 8]) {
        let action = rng.pick(&[Cut, Isolate, Kill, Pause, Power, Power, Stop, Wipe, Wipe]);
        let mut step = fault(&mut rng, action, members);
        step.time = rng.below(FORMING_MILLIS) as u64;
        if matches!(action, Kill | Power) {
            // A first start makes about 60 mutating disk calls.
            step.a = rng.below(70);
        }
        script.steps.push(step);
    }
    let may_cost_quorum = rng.chance(25);
    for step in script.steps.iter_mut().filter(|step| step.action == Wipe) {
        step.b = may_cost_quorum.into();
    }
    script.steps.push(auto_join_step(rng.pick(&[1, 1, 200])));
    script
        .steps
        .extend(episodes::deployment_mistakes(&mut rng, members));
    script.steps.sort_by_key(|step| step.time);
    script
}

pub(crate) fn auto_join_step(start_millis: u64) -> Step {
    Step {
        time: 0,
        action: Action::AutoJoin,
        member: 0,
        a: start_millis,
        b: 0,
    }
}

/// Returns a script that consists of one trial. Consecutive seeds cover its variants.
fn trial(action: Action, seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0x0007_41a1);
    let mut initial_members = rng.pick(&[3, 3, 3, 5]);
    // Up to 1.5 election timeouts.
    let sync_millis = rng.pick(&[20, 65, 100, 100, 150, 150]);
    let (a, b) = match action {
        Action::TrySlowDisks => (sync_millis, [0, 3, 1, 3, 2, 3][(seed % 6) as usize]),
        Action::TrySlowElection | Action::TrySlowPartition => (sync_millis, 0),
        Action::TryThinLink => (rng.pick(&[150, 250, 400]), 0),
        Action::TryTunnel => (0, seed % 6),
        Action::TryFailover => (seed % FAULT_COUNT, seed / FAULT_COUNT % 4),
        Action::TryMinimalQuorum => {
            initial_members = if matches!(seed % 8, 0 | 1 | 3) { 3 } else { 5 };
            match seed % 16 {
                0..8 => (0, seed % 4),
                8..11 => (rng.pick(&[150, 220, 270]), 4),
                11..14 => (rng.pick(&[150, 250, 500]), 5),
                _ => (rng.pick(&[150, 250, 500]), 6),
            }
        }
        Action::TryStalledApply | Action::TryFullHistory => (0, seed % 3),
        Action::TryWipe => (changes_before_power_failure(&mut rng) as u64, seed % 2),
        Action::TryOldVolume => {
            if seed % 8 == 2 {
                initial_members = 2;
            }
            (0, seed % 2)
        }
        Action::TryRejoin
        | Action::TryForcing
        | Action::TryReturnedVolume
        | Action::TryHungRead => (0, seed % 2),
        _ => (0, 0),
    };
    let step = Step {
        time: 0,
        action,
        member: rng.below(initial_members),
        a,
        b,
    };
    let lacks_flag = action == Action::TryOldVolume && seed % 3 == 1;
    let mode = (Action::AUTO_JOIN_TRIALS.contains(&action) && !lacks_flag
        || action == Action::TryBlockedRejoin)
        .then(|| auto_join_step(1));
    Script {
        seed,
        initial_members,
        injected_bug: InjectedBug::Nothing,
        steps: mode.into_iter().chain([step]).collect(),
    }
}

/// Draws the argument of [`Action::Wipe`].
fn changes_before_power_failure(rng: &mut Rng) -> i64 {
    if rng.chance(50) {
        rng.between(1, 60)
    } else {
        0
    }
}

fn build(seed: u64, rng: &mut Rng, initial_members: usize, kinds: &[Action]) -> Script {
    let mut steps = Vec::new();
    for _ in 0..rng.between(100, 350) {
        steps.push(request(rng, initial_members));
    }
    for _ in 0..rng.between(0, 6) {
        steps.push(Step {
            action: Action::Compact,
            ..request(rng, initial_members)
        });
    }
    let max_faults = rng.pick(&[10, 25, 60]);
    let max_faults = if kinds.is_empty() { 0 } else { max_faults };
    for _ in 0..rng.between(0, max_faults) {
        let action = rng.pick(kinds);
        steps.push(fault(rng, action, initial_members));
    }
    steps.extend(episodes::client_habits(seed, initial_members));
    steps.extend(episodes::tunnel_restarts(seed, initial_members));
    steps.sort_by_key(|step| step.time);
    Script {
        seed,
        initial_members,
        injected_bug: InjectedBug::Nothing,
        steps,
    }
}

fn request(rng: &mut Rng, members: usize) -> Step {
    use Action::{Delete, Lease, Peek, Put, Read, Recall, Swap};
    let action = rng.pick(&[
        Put, Put, Put, Put, Put, Delete, Swap, Swap, Swap, Read, Read, Read, Peek, Recall, Lease,
    ]);
    let (a, b) = match action {
        Lease => (rng.between(1, 2), rng.between(0, 4000)),
        _ => (rng.below(KEY_COUNT) as i64, rng.below(KEY_COUNT) as i64),
    };
    Step {
        time: rng.between(200, RUN_MILLIS as i64) as u64,
        action,
        // The extra index selects a member that joins later.
        member: rng.below(members + 1),
        a: a as u64,
        b: b as u64,
    }
}

fn faults(initial_members: usize) -> Vec<Action> {
    let mut kinds = vec![
        Action::Stop,
        Action::Kill,
        Action::Power,
        Action::Blackout,
        Action::Pause,
        Action::Suspend,
        Action::Clock,
        Action::SlowLog,
        Action::SlowApply,
        Action::FailSync,
        Action::FailWrite,
        Action::Full,
        Action::Join,
        Action::Promote,
        Action::Defragment,
        Action::Damage,
        Action::Diverge,
        Action::Ahead,
        Action::Downgrade,
        Action::CallOff,
    ];
    if initial_members > 1 {
        kinds.extend([
            Action::Cut,
            Action::Isolate,
            Action::Noise,
            Action::Transfer,
            Action::Remove,
            Action::OldLog,
        ]);
    }
    kinds
}

fn fault(rng: &mut Rng, action: Action, members: usize) -> Step {
    let member = rng.below(members + 1);
    let other = rng.below(members + 1) as i64;
    let longest = rng.pick(&[150, 600, 2500]);
    let time = rng.between(5, longest);
    let (a, b) = match action {
        Action::Kill | Action::Power | Action::FailSync | Action::FailWrite => {
            (rng.between(0, 12), 0)
        }
        Action::Cut => (other, time),
        Action::Noise => (rng.between(3, 20), time),
        Action::Tunnel => (rng.between(5, 90), rng.pick(&[0, 0, 0, 1, 2])),
        Action::Transfer | Action::Remove | Action::Promote => (other, 0),
        Action::AutoDefrag => (rng.pick(&[0, 10, 20, 20, 20, 50, 120]), 0),
        Action::Clock => (rng.pick(&[20, 3_000, 40_000_000]), rng.between(0, 1)),
        Action::Backup | Action::Outage => (time, rng.between(0, 1)),
        Action::Damage => (rng.pick(&[0, 0, 2, 10]), rng.pick(&[0, 1, 1, 2, 60])),
        Action::SlowDisk => (rng.between(2, 150), 2 * time),
        Action::ThinLink => (rng.pick(&[30, 100, 400]), 2 * time),
        Action::Wipe => (changes_before_power_failure(rng), 0),
        _ => (time, 0),
    };
    Step {
        time: rng.between(FIRST_FAULT_MILLIS as i64, RUN_MILLIS as i64) as u64,
        action,
        member,
        a: a as u64,
        b: b as u64,
    }
}
