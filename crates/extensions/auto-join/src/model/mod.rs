//! A model check of the starts of two and three members (docs/internals/startup.md).
//!
//! `stateright` visits every state that a bounded number of faults and writes can reach. The model
//! calls the production decisions: `data_dir::plan`, the record of forks, the round of an empty
//! member, the admission of a joiner, and the choice of `etcdutl recover`. It has its own files,
//! network and Raft.

mod actions;
mod recover;
mod start;
mod translate;
mod world;

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use data_dir::Vote;
use primitives::Mutex;
use stateright::{Checker, HasDiscoveries, Model, Property};

use self::actions::{Action, Fault};
use self::world::{Id, Process, Roles, Volume, World, host_of};

const NO_VOTE_WITH_GAP: &str = "no member votes with a log that it knows to be incomplete";
const NO_LAST_COPY_SET_ASIDE: &str = "no member sets aside the last copy of a write";
const ONE_CLUSTER: &str = "two clusters arise only if the operator ignores the manual";
const RECOVERS: &str = "a quorum with complete logs serves again once the faults end";

/// Number of turns of every host after which a cluster that does not serve counts as stuck.
const MAX_TURNS: usize = 50;

/// A safeguard that is left out, to show that the properties depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sabotage {
    /// Forcing records no fork.
    ForgetForks,
    /// An empty member takes its old ID as if it had never run.
    IgnoreLostVolume,
}

struct Starts {
    initial: World,
    sabotage: Option<Sabotage>,
    hasher: RandomState,
    /// The results of [`Starts::serves_again`], by the hash of the state.
    outcomes: Mutex<HashMap<u64, bool>>,
}

impl Starts {
    fn new(size: Id, faults: u8, sabotage: Option<Sabotage>) -> Self {
        Self {
            initial: World::new(size, faults, 1),
            sabotage,
            hasher: RandomState::new(),
            outcomes: Mutex::default(),
        }
    }

    /// Returns whether a member leads in the end, if the partition heals and the hosts take turns.
    fn serves_again(&self, world: &World) -> bool {
        let (mut world, mut visited) = (world.clone(), Vec::<(u64, bool)>::new());
        (world.faults_left, world.writes_left, world.is_excused) = (0, 0, false);
        world.apply(Action::Heal, self.sabotage);
        let outcome = loop {
            let hash = self.hasher.hash_one(&world);
            if let Some(outcome) = self.outcomes.lock().get(&hash) {
                break *outcome;
            } else if let Some(first) = visited.iter().position(|(it, _)| *it == hash) {
                // A member that exits at every start goes round in circles, and must disturb no other.
                break visited[first..].iter().all(|(_, has_leader)| *has_leader);
            } else if visited.len() == MAX_TURNS {
                break false;
            }
            visited.push((hash, world.leaders().next().is_some()));
            for at in 0..world.hosts.len() {
                // The process of a refused start exits, and its supervisor starts it again.
                let was_down = world.hosts[at].process == Process::Down;
                for _ in 0..=usize::from(was_down) {
                    if let Some(progress) = world.progress(at).first() {
                        world.apply(Action::Progress(at, *progress), self.sabotage);
                    }
                }
            }
        };
        (self.outcomes.lock()).extend(visited.into_iter().map(|(hash, _)| (hash, outcome)));
        outcome
    }
}

/// Returns whether the newest membership of some directory has a quorum of voters that have all
/// their data, and that were never removed.
fn has_intact_quorum(world: &World) -> bool {
    let volumes = || world.hosts.iter().map(|host| &host.volume);
    let is_intact = |id: &&Id| {
        let own = &world.hosts[host_of(**id)].volume;
        let has_lost = own.seen_loss.is_some() || own.is_old || own.ends_early || own.gap.is_some();
        own.id == Some(**id) && !has_lost && !world.removed.contains(id)
    };
    let is_newest =
        |own: &&Volume| !volumes().any(|it| it.log != own.log && it.log.starts_with(&own.log));
    volumes().filter(is_newest).any(|volume| {
        let voters = Roles::after(&volume.log).voters;
        voters.iter().filter(is_intact).count() > voters.len() / 2
    })
}

fn votes_with_gap(world: &World) -> bool {
    world.hosts.iter().any(|host| {
        let votes = matches!(host.process, Process::Running { vote, .. } if vote == Vote::Allowed);
        votes && host.volume.seen_loss.is_some()
    })
}

fn has_two_clusters(world: &World) -> bool {
    let hosts = || 0..world.hosts.len();
    let serves_apart = |one, other| {
        let (ours, theirs) = (world.log(one), world.log(other));
        world.is_leader(one) && world.is_leader(other) && one != other
            || world.is_leader(one) && world.can_lead(other) && !ours.starts_with(theirs)
    };
    hosts().any(|one| hosts().any(|other| serves_apart(one, other)))
}

impl Model for Starts {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.initial.clone()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for at in 0..world.hosts.len() {
            let progress = world.progress(at).into_iter();
            actions.extend(progress.map(|it| Action::Progress(at, it)));
            if world.faults_left > 0 {
                actions.extend(world.faults(at).into_iter().map(|it| Action::Fault(at, it)));
            }
        }
        let writers = world.leaders().filter(|_| world.writes_left > 0);
        actions.extend(writers.map(Action::Write));
        actions.extend(world.isolated.map(|_| Action::Heal));
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.apply(action, self.sabotage);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_VOTE_WITH_GAP, |_, world| !votes_with_gap(world)),
            Property::<Self>::always(NO_LAST_COPY_SET_ASIDE, |_, world| {
                world.is_rolled_back || !world.has_dropped_last_copy
            }),
            Property::<Self>::always(ONE_CLUSTER, |_, world| {
                world.is_excused || !has_two_clusters(world)
            }),
            Property::<Self>::always(RECOVERS, |model, world| {
                !has_intact_quorum(world) || model.serves_again(world)
            }),
        ]
    }
}

/// Returns the number of states, and the shortest way to violate a property, if there is one.
fn check(model: Starts) -> (usize, Option<(&'static str, Vec<Action>)>) {
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    let violation = checker.discoveries().into_iter().next();
    let violation = violation.map(|(property, path)| {
        println!("{:?}", path.last_state());
        (property, path.into_actions())
    });
    (checker.unique_state_count(), violation)
}

/// Checks all runs of `size` members with this many `faults`, and one more with `STELE_LONG=1`.
fn assert_holds(size: Id, faults: u8) {
    let is_long = std::env::var_os("STELE_LONG").is_some_and(|value| value == "1");
    let faults = faults + u8::from(is_long);
    let (states, violation) = check(Starts::new(size, faults, None));
    println!("{size} members, {faults} faults: {states} states");
    assert_eq!(violation, None);
}

#[test]
fn the_properties_hold_for_two_members() {
    assert_holds(2, 3);
}

#[test]
fn the_properties_hold_for_three_members() {
    assert_holds(3, 2);
}

#[test]
fn without_the_record_of_forks_a_forced_member_makes_the_majority_drop_its_writes() {
    let (_, violation) = check(Starts::new(3, 2, Some(Sabotage::ForgetForks)));
    let (property, actions) = violation.expect("the model misses the fault");
    assert_eq!(property, NO_LAST_COPY_SET_ASIDE);
    let is_forcing = |it: &Action| matches!(it, Action::Fault(_, Fault::Force | Fault::Recover));
    assert!(actions.iter().any(is_forcing), "{actions:?}");
}

#[test]
fn without_the_record_of_a_lost_volume_a_wiped_member_votes() {
    let (_, violation) = check(Starts::new(2, 1, Some(Sabotage::IgnoreLostVolume)));
    let (property, _) = violation.expect("the model misses the fault");
    assert_eq!(property, NO_VOTE_WITH_GAP);
}
