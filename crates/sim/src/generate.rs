//! Scripts out of seeds: a load of clients, and faults that come at any time, mostly one after the other.

use testkit::rng::Rng;

use crate::script::{Broken, Script, Step, What};

/// How long clients work, in milliseconds.
const LENGTH: usize = 6000;
/// Nothing goes wrong before there is a leader.
const CALM: usize = 300;
/// Keys that requests are about; few, so that they meet.
const KEYS: usize = 6;

/// The run of a seed.
pub fn script(seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0x5eed_0f5c_2197);
    let founders = rng.pick(&[1, 3, 3, 3, 3, 5]);
    // Some runs concentrate on few kinds of faults: those meet each other.
    let kinds = faults(founders);
    let kinds: Vec<What> = (0..rng.between(1, 8)).map(|_| rng.pick(&kinds)).collect();
    build(seed, &mut rng, founders, &kinds)
}

/// A run of a seed in which every other fault is of this kind.
pub fn about(what: What, seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0xab00_7000);
    let founders = rng.pick(&[1, 3, 3, 5]);
    let kinds = faults(founders);
    let others = (0..rng.between(0, 4)).map(|_| rng.pick(&kinds));
    let kinds: Vec<What> = others
        .flat_map(|other| [what, other])
        .chain([what])
        .collect();
    build(seed, &mut rng, founders, &kinds)
}

/// A run of a seed with many faults, all of these kinds, at several members.
pub fn full_of(kinds: &[What], seed: u64) -> Script {
    let mut rng = Rng::new(seed ^ 0xf011_0f00);
    let founders = rng.pick(&[3, 3, 5]);
    let mut script = build(seed, &mut rng, founders, &[]);
    for _ in 0..rng.between(40, 160) {
        let what = rng.pick(kinds);
        script.steps.push(fault(&mut rng, what, founders));
    }
    script.steps.sort_by_key(|step| step.time);
    script
}

fn build(seed: u64, rng: &mut Rng, founders: usize, kinds: &[What]) -> Script {
    let mut steps = Vec::new();
    for _ in 0..rng.between(100, 350) {
        steps.push(request(rng, founders));
    }
    for _ in 0..rng.between(0, 6) {
        steps.push(Step {
            what: What::Compact,
            ..request(rng, founders)
        });
    }
    let most = rng.pick(&[10, 25, 60]);
    let most = if kinds.is_empty() { 0 } else { most };
    for _ in 0..rng.between(0, most) {
        let what = rng.pick(kinds);
        steps.push(fault(rng, what, founders));
    }
    steps.sort_by_key(|step| step.time);
    Script {
        seed,
        founders,
        broken: Broken::Nothing,
        steps,
    }
}

fn request(rng: &mut Rng, members: usize) -> Step {
    use What::{Delete, Lease, Peek, Put, Read, Recall, Swap};
    let what = rng.pick(&[
        Put, Put, Put, Put, Put, Delete, Swap, Swap, Swap, Read, Read, Read, Peek, Recall, Lease,
    ]);
    let (a, b) = match what {
        Lease => (rng.between(1, 2), rng.between(0, 4000)),
        _ => (rng.below(KEYS) as i64, rng.below(KEYS) as i64),
    };
    Step {
        time: rng.between(200, LENGTH as i64) as u64,
        what,
        // One that joins later may be asked, too.
        member: rng.below(members + 1),
        a: a as u64,
        b: b as u64,
    }
}

fn faults(founders: usize) -> Vec<What> {
    let mut kinds = vec![
        What::Stop,
        What::Kill,
        What::Power,
        What::Blackout,
        What::Pause,
        What::Suspend,
        What::Clock,
        What::SlowLog,
        What::SlowApply,
        What::FailSync,
        What::FailWrite,
        What::Full,
        What::Join,
        What::Promote,
        What::Defragment,
        What::Damage,
        What::Diverge,
        What::Ahead,
        What::Downgrade,
        What::CallOff,
    ];
    if founders > 1 {
        kinds.extend([
            What::Cut,
            What::Isolate,
            What::Noise,
            What::Transfer,
            What::Remove,
            What::OldLog,
        ]);
    }
    kinds
}

fn fault(rng: &mut Rng, what: What, members: usize) -> Step {
    let member = rng.below(members + 1);
    let other = rng.below(members + 1) as i64;
    let longest = rng.pick(&[150, 600, 2500]);
    let time = rng.between(5, longest);
    let (a, b) = match what {
        What::Kill | What::Power | What::FailSync | What::FailWrite => (rng.between(0, 12), 0),
        What::Cut => (other, time),
        What::Noise => (rng.between(3, 20), time),
        What::Transfer | What::Remove | What::Promote => (other, 0),
        What::Clock => (rng.pick(&[20, 3_000, 40_000_000]), rng.between(0, 1)),
        What::Damage => (rng.pick(&[0, 0, 2, 10]), rng.pick(&[0, 1, 1, 2, 60])),
        _ => (time, 0),
    };
    Step {
        time: rng.between(CALM as i64, LENGTH as i64) as u64,
        what,
        member,
        a: a as u64,
        b: b as u64,
    }
}
