//! Model check of renewals. `stateright` visits every order of a bounded number of renewals,
//! elections, revocations, checkpoints and seconds, with the production `Renewals` and `Lessor`.
//!
//! `docs/internals/safety.md` lists the properties. Further tests leave out one safeguard each, and
//! expect a counterexample.

mod world;

use lease::Window;
use stateright::{Checker, HasDiscoveries, Model, Property};

use self::world::{Action, World};

const LASTS: &str = "no lease ends before its last acknowledged renewal allows";
const STAYS_REVOKED: &str = "no renewal succeeds after an acknowledged revocation";
const IS_FOUND: &str = "a lease is reported as gone only if it is";
const ENDS: &str = "a lease that is not renewed ends";

/// A safeguard that is left out, to show that the model needs it.
#[derive(Clone, Copy, PartialEq)]
enum Omission {
    Confirmation,
    WaitForChanges,
    WaitForCheckpoint,
    Expiry,
}

#[derive(Clone, Copy, Default)]
struct Rules {
    renewals: u8,
    rounds: u8,
    window: Window,
    /// Whether the lease is granted only after the election.
    successor_grants: bool,
    /// Whether an etcd member forwards renewals, and forms a quorum with the leader.
    is_mixed: bool,
    /// Whether the first leader's clock can stop.
    stops_clock: bool,
    /// Whether a client asks for a revocation, which may be denied.
    revokes: bool,
    checkpoints: bool,
    /// Whether the successor extends the lease by only one of the first leader's election timeouts.
    has_hasty_successor: bool,
    /// Whether a deposed leader with a window must know of revocations too.
    is_strict: bool,
    omission: Option<Omission>,
}

impl Model for Rules {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(*self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        actions.extend(world.actions(*self));
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.step(action, *self).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LASTS, |rules, world: &World| {
                world.is_revoked() || world.end(*rules).is_none_or(|end| end >= world.promised)
            }),
            Property::always(STAYS_REVOKED, |_, world: &World| !world.has_revived),
            Property::always(IS_FOUND, |_, world: &World| !world.has_missed),
            Property::always(ENDS, |rules, world: &World| world.end(*rules).is_some()),
        ]
    }
}

/// Returns the property that is violated, if any.
fn check(rules: Rules) -> Option<&'static str> {
    let checker = rules.checker().finish_when(HasDiscoveries::AnyFailures);
    // The queue of a breadth-first search needs many gigabytes in the long mode.
    let checker = checker.spawn_dfs().join();
    println!("{} states", checker.unique_state_count());
    let (property, path) = checker.discoveries().into_iter().next()?;
    println!("{property}: {:?}", path.into_actions());
    Some(property)
}

/// Returns a bound that is 2 only in the long mode, because it multiplies the states.
fn one_or_two() -> u8 {
    let is_long = std::env::var_os("STELE_LONG").is_some_and(|value| value == "1");
    1 + u8::from(is_long)
}

/// The default flags. One round confirms both renewals, also at different leaders, because the
/// successor can form a quorum with the member that forwards.
fn fast() -> Rules {
    Rules {
        renewals: 2,
        rounds: one_or_two(),
        is_mixed: true,
        ..Rules::default()
    }
}

/// Stele members with `FastLeaseKeepAlive=false`.
fn strict() -> Rules {
    Rules {
        window: Window::Closed,
        is_mixed: false,
        ..fast()
    }
}

#[test]
fn leases_last_while_clocks_run() {
    assert_eq!(check(fast()), None);
}

#[test]
fn leases_last_without_a_window_although_a_clock_stops() {
    let rules = Rules {
        stops_clock: true,
        has_hasty_successor: true,
        ..strict()
    };
    assert_eq!(check(rules), None);
}

#[test]
fn short_window_needs_only_half_the_extension() {
    let rules = Rules {
        window: Window::Short,
        has_hasty_successor: true,
        ..fast()
    };
    assert_eq!(check(rules), None);
}

#[test]
fn replaced_leader_does_not_deny_the_grant_of_its_successor() {
    let rules = Rules {
        successor_grants: true,
        ..fast()
    };
    assert_eq!(check(rules), None);
}

#[test]
fn revocations_hold() {
    for cluster in [fast(), strict()] {
        let rules = Rules {
            revokes: true,
            renewals: one_or_two(),
            ..cluster
        };
        assert_eq!(check(rules), None);
    }
}

#[test]
fn checkpoints_shorten_no_renewed_lease() {
    for cluster in [fast(), strict()] {
        let rules = Rules {
            checkpoints: true,
            ..cluster
        };
        assert_eq!(check(rules), None);
    }
}

#[test]
fn model_finds_the_fault_without_each_safeguard() {
    let grants = Rules {
        successor_grants: true,
        ..fast()
    };
    let revokes = Rules {
        revokes: true,
        renewals: one_or_two(),
        ..fast()
    };
    let checkpoints = Rules {
        checkpoints: true,
        ..fast()
    };
    for (omission, mut rules, property) in [
        (Omission::Confirmation, fast(), LASTS),
        (Omission::Confirmation, grants, IS_FOUND),
        (Omission::WaitForChanges, revokes, STAYS_REVOKED),
        (Omission::WaitForCheckpoint, checkpoints, LASTS),
        (Omission::Expiry, fast(), ENDS),
    ] {
        rules.omission = Some(omission);
        assert_eq!(check(rules), Some(property));
    }
}

/// These are the exceptions that `guarantees.md` states.
#[test]
fn window_has_three_costs() {
    let stopped_clock = Rules {
        stops_clock: true,
        ..fast()
    };
    assert_eq!(check(stopped_clock), Some(LASTS));
    let hasty_successor = Rules {
        has_hasty_successor: true,
        ..fast()
    };
    assert_eq!(check(hasty_successor), Some(LASTS));
    let missed_revocation = Rules {
        revokes: true,
        renewals: one_or_two(),
        is_strict: true,
        ..fast()
    };
    assert_eq!(check(missed_revocation), Some(STAYS_REVOKED));
}
