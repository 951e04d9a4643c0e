//! Model check of renewals. `stateright` visits every order of a bounded number of renewals,
//! elections, revocations, checkpoints and seconds, with the production `Renewals` and `Lessor`.

mod world;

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
    /// The number of renewals, and of rounds.
    renewals: u8,
    /// Whether a member is etcd.
    is_mixed: bool,
    /// Whether the first leader's clock can stop.
    stops_clock: bool,
    /// Whether a client asks for a revocation, which may be denied.
    revokes: bool,
    checkpoints: bool,
    /// Whether the successor's election timeout is much shorter than the first leader's.
    has_hasty_successor: bool,
    /// Whether a deposed leader of a mixed cluster must know of revocations too.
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
    let checker = checker.spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    let (property, path) = checker.discoveries().into_iter().next()?;
    println!("{property}: {:?}", path.into_actions());
    Some(property)
}

fn stele() -> Rules {
    let is_long = std::env::var_os("STELE_LONG").is_some_and(|value| value == "1");
    Rules {
        renewals: 1 + u8::from(is_long),
        ..Rules::default()
    }
}

fn mixed() -> Rules {
    Rules {
        is_mixed: true,
        ..stele()
    }
}

#[test]
fn leases_last_among_stele_members_although_a_clock_stops() {
    assert_eq!(
        check(Rules {
            stops_clock: true,
            has_hasty_successor: true,
            ..stele()
        }),
        None
    );
}

#[test]
fn leases_last_in_a_mixed_cluster() {
    assert_eq!(check(mixed()), None);
}

#[test]
fn revocations_hold() {
    for cluster in [stele(), mixed()] {
        assert_eq!(
            check(Rules {
                revokes: true,
                ..cluster
            }),
            None
        );
    }
}

#[test]
fn checkpoints_shorten_no_renewed_lease() {
    for cluster in [stele(), mixed()] {
        assert_eq!(
            check(Rules {
                checkpoints: true,
                ..cluster
            }),
            None
        );
    }
}

#[test]
fn model_finds_the_fault_without_each_safeguard() {
    let without = |omission, rules| {
        check(Rules {
            omission: Some(omission),
            ..rules
        })
    };
    let (revokes, checkpoints) = (true, true);
    assert_eq!(without(Omission::Confirmation, stele()), Some(LASTS));
    assert_eq!(
        without(Omission::WaitForChanges, Rules { revokes, ..stele() }),
        Some(STAYS_REVOKED)
    );
    assert_eq!(
        without(
            Omission::WaitForCheckpoint,
            Rules {
                checkpoints,
                ..stele()
            }
        ),
        Some(LASTS)
    );
    assert_eq!(without(Omission::Expiry, stele()), Some(ENDS));
}

/// These are the exceptions that `guarantees.md` states.
#[test]
fn slack_of_a_mixed_cluster_has_three_costs() {
    assert_eq!(
        check(Rules {
            stops_clock: true,
            ..mixed()
        }),
        Some(LASTS)
    );
    assert_eq!(
        check(Rules {
            has_hasty_successor: true,
            ..mixed()
        }),
        Some(LASTS)
    );
    assert_eq!(
        check(Rules {
            revokes: true,
            is_strict: true,
            ..mixed()
        }),
        Some(STAYS_REVOKED)
    );
}
