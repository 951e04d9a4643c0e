//! Randomized election timeouts.

use consensus::{Config, Core};

use crate::{members, start};

/// Returns the number of ticks until a follower campaigns.
fn election_timeout(id: u64, seed: u64) -> usize {
    let config = Config {
        seed,
        ..Config::new(id)
    };
    let mut core = Core::new(config, start(members(&[1, 2, 3], &[])), 1).unwrap();
    let campaigns = |_: &usize| {
        core.tick();
        !core.poll().messages.is_empty()
    };
    (1..100).find(campaigns).unwrap()
}

/// Members with equal timeouts split the vote in every term.
#[test]
fn members_with_the_same_seed_draw_different_election_timeouts() {
    let same: fn(u64, u64) -> u64 = |seed, _| seed;
    let mixed_with_id: fn(u64, u64) -> u64 = |seed, id| seed ^ id;
    for derive in [same, mixed_with_id] {
        let collides = |seed: &u64| {
            election_timeout(1, derive(*seed, 1)) == election_timeout(2, derive(*seed, 2))
        };
        // Two independent draws out of ten values are equal one time in ten.
        assert!((0..200).filter(collides).count() < 40);
    }
}
