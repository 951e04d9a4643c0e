//! Scripts with authentication.

use primitives::Rng;

use super::{RUN_MILLIS, build, fault, with_auto_join, with_wipes};
use crate::access::GUEST_COUNT;
use crate::script::{Action, Script, Step};

/// An undisturbed cluster seeds itself between these times, in milliseconds.
const SEEDING_MILLIS: (i64, i64) = (20, 260);

/// Returns a script in which faults interrupt the seeding, and intruders call throughout the run.
pub(super) fn with_auth(seed: u64) -> Script {
    use Action::{Blackout, Cut, Isolate, Kill, Pause, Power, SlowApply, SlowLog, Stop};
    let mut rng = Rng::new(seed ^ 0x000a_cce5);
    let mut script = match seed % 3 {
        0 => with_membership_changes(seed, &mut rng),
        1 => with_wipes(seed),
        _ => with_auto_join(seed),
    };
    let members = script.initial_members;
    for _ in 0..rng.pick(&[0, 4, 12, 25]) {
        let action = rng.pick(&[
            Blackout, Cut, Isolate, Kill, Kill, Pause, Power, Power, SlowApply, SlowLog, Stop,
        ]);
        let mut step = fault(&mut rng, action, members);
        step.time = rng.between(SEEDING_MILLIS.0, SEEDING_MILLIS.1) as u64;
        script.steps.push(step);
    }
    for _ in 0..100 {
        let time = rng.below(RUN_MILLIS) as u64;
        let member = rng.below(members + 1);
        let guest = rng.below(GUEST_COUNT + 1);
        let kind = rng.below(3);
        let step = Step::new(time, Action::Intrude, member, guest, kind);
        script.steps.push(step);
    }
    for guest in 1..=GUEST_COUNT {
        let time = rng.below(RUN_MILLIS) as u64;
        let member = rng.below(members);
        let step = Step::new(time, Action::Revoke, member, guest, 0);
        script.steps.push(step);
    }
    // Member 0 always has the flag. With `--auto-join`, all members have the same flags.
    let may_lack_flag = !script.has(Action::AutoJoin) && rng.chance(40);
    let without_flag = u64::from(may_lack_flag) * (rng.below(1_u64 << members) & !1);
    let step = Step::new(0, Action::InitialAuth, 0, without_flag, rng.below(2));
    script.steps.push(step);
    script.steps.sort_by_key(|step| step.time);
    script
}

fn with_membership_changes(seed: u64, rng: &mut Rng) -> Script {
    use Action::{Damage, FailSync, Isolate, Join, Kill, Power, Promote, SlowApply, Transfer};
    let members = rng.pick(&[1, 3, 3, 5]);
    let others = [Damage, FailSync, Isolate, Kill, Power, SlowApply, Transfer];
    let others = (0..rng.between(1, 4)).map(|_| rng.pick(&others));
    let kinds: Vec<Action> = others.chain([Join, Promote]).collect();
    build(seed, rng, members, &kinds)
}
