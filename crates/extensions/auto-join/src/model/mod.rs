//! A model check of the starts of two and three members (docs/internals/safety.md#starts).
//!
//! `stateright` visits every state that a bounded number of faults and writes can reach. The model
//! calls the production decisions: `data_dir::plan`, the record of forks, the round of an empty
//! member, the admission of a joiner, and the choice of `etcdutl recover`. It has its own files,
//! network and Raft.
//!
//! For each property, another test leaves out a safeguard and expects a counterexample.
//!
//! All members run this release with `--auto-join` and `--initial-cluster-state=existing`, except
//! in one check of a second bootstrap. The model repeats the order in which the server executes a
//! step, so a change of that order needs a change here.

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
use self::world::{Entry, Id, Process, Roles, Volume, World, host_of};

const NO_VOTE_WITH_GAP: &str = "no member votes with a log that it knows to be incomplete";
const KEEPS_LAST_COPY: &str = "no member gives up the last copy of a write";
const NO_WRITE_LOST: &str = "every leader has every write, unless a member was forced or copied";
const ONE_CLUSTER: &str = "two clusters arise only if the operator ignores the manual";
const RECOVERS: &str = "a quorum with complete logs serves again once the faults end";
/// A state that every check must reach, or it says nothing about forks.
const BOTH_SIDES_WRITE: &str = "each side of a fork has a write that the other lacks";

/// Number of clients' writes in a run: one for each side of a fork.
const WRITES: u8 = 2;
/// Number of turns of every host after which a cluster that does not serve counts as stuck.
const MAX_TURNS: usize = 50;

/// A safeguard that is left out, to show that the properties depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sabotage {
    /// A removed member takes every removal for that of a quorum, unless a peer reports a fork.
    AssumeProof,
    /// A removed member counts only the writes that it knows as committed.
    IgnoreTail,
    /// A removed member compares only the indexes of a fork with its own.
    IgnoreTerms,
    /// One of two voters takes its old ID when it is empty, and elects the other.
    TakeOldId,
    /// An empty member takes its old ID as if it had never run.
    IgnoreLostVolume,
    /// A member obeys `--force-new-cluster` whatever its peers report.
    ForceDespitePeers,
    /// A member with `--force-new-cluster` waits for its peers forever.
    WaitWithoutDeadline,
}

/// Which leaders may commit the second write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SecondWrite {
    /// Those whose log lacks the first, which takes far fewer states.
    AcrossFork,
    Anywhere,
}

struct Starts {
    initial: World,
    second_write: SecondWrite,
    sabotage: Option<Sabotage>,
    hasher: RandomState,
    /// The results of [`Starts::serves_again`], by the hash of the state.
    outcomes: Mutex<HashMap<u64, bool>>,
}

impl Starts {
    fn new(size: Id, faults: u8, second_write: SecondWrite, sabotage: Option<Sabotage>) -> Self {
        Self {
            initial: World::new(size, faults, WRITES),
            second_write,
            sabotage,
            hasher: RandomState::new(),
            outcomes: Mutex::default(),
        }
    }

    /// Returns whether a member leads in the end, if the partition heals and the hosts take turns.
    fn serves_again(&self, world: &World) -> bool {
        let mut world = world.clone();
        let mut visited = Vec::<(u64, bool)>::new();
        world.faults_left = 0;
        world.writes_left = 0;
        world.is_excused = false;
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
        self.outcomes
            .lock()
            .extend(visited.into_iter().map(|(hash, _)| (hash, outcome)));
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
        // A voter on the other side of a fork has a membership of its own.
        let is_on_this_side = |id: &&Id| volume.log.starts_with(world.log(host_of(**id)));
        let intact = voters.iter().filter(is_intact).filter(is_on_this_side);
        intact.count() > voters.len() / 2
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
        let ours = world.log(one);
        let theirs = world.log(other);
        world.is_leader(one) && world.is_leader(other) && one != other
            || world.is_leader(one) && world.can_lead(other) && !ours.starts_with(theirs)
    };
    hosts().any(|one| hosts().any(|other| serves_apart(one, other)))
}

fn leads_without_a_write(world: &World) -> bool {
    let mut acknowledged = (world.writes_left + 1..=WRITES).map(Entry::Write);
    acknowledged.any(|write| world.leaders().any(|at| !world.log(at).contains(&write)))
}

fn has_writes_on_both_sides(world: &World) -> bool {
    let hosts = || 0..world.hosts.len();
    let has_more = |one, other| world.writes(one).any(|it| !world.log(other).contains(it));
    hosts().any(|one| hosts().any(|other| has_more(one, other) && has_more(other, one)))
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
        let may_write = |at: &usize| match self.second_write {
            _ if world.writes_left == 0 => false,
            SecondWrite::AcrossFork => world.writes(*at).next().is_none(),
            SecondWrite::Anywhere => true,
        };
        let writers = world.leaders().filter(may_write);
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
            Property::<Self>::always(KEEPS_LAST_COPY, |_, world| {
                world.is_rolled_back || !world.has_dropped_last_copy
            }),
            Property::<Self>::always(NO_WRITE_LOST, |_, world| {
                world.may_lack_writes || !leads_without_a_write(world)
            }),
            Property::<Self>::always(ONE_CLUSTER, |_, world| {
                world.is_excused || !has_two_clusters(world)
            }),
            Property::<Self>::always(RECOVERS, |model, world| {
                !has_intact_quorum(world) || model.serves_again(world)
            }),
            Property::sometimes(BOTH_SIDES_WRITE, |_, world| has_writes_on_both_sides(world)),
        ]
    }
}

/// Checks all runs of `size` members with this many `faults`.
fn assert_holds(size: Id, faults: u8, second_write: SecondWrite) {
    let checker = Starts::new(size, faults, second_write, None).checker();
    let checker = checker.finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    let states = checker.unique_state_count();
    println!("{size} members, {faults} faults, {second_write:?}: {states} states");
    let mut discoveries = checker.discoveries();
    let example = discoveries.remove(BOTH_SIDES_WRITE);
    if let Some((property, path)) = discoveries.into_iter().next() {
        println!("{:?}", path.last_state());
        panic!("violated: {property}: {:?}", path.into_actions());
    }
    assert!(example.is_some(), "never reached: {BOTH_SIDES_WRITE}");
}

/// With `STELE_LONG=1`, checks a second write anywhere, and then one more fault.
fn check(size: Id, faults: u8) {
    if std::env::var_os("STELE_LONG").is_some_and(|value| value == "1") {
        assert_holds(size, faults, SecondWrite::Anywhere);
        assert_holds(size, faults + 1, SecondWrite::AcrossFork);
    } else {
        assert_holds(size, faults, SecondWrite::AcrossFork);
    }
}

/// Returns a run that violates a `property` without a safeguard.
fn counterexample(size: Id, faults: u8, sabotage: Sabotage, property: &'static str) -> Vec<Action> {
    let checker = Starts::new(size, faults, SecondWrite::AcrossFork, Some(sabotage)).checker();
    let checker = checker.finish_when(HasDiscoveries::AnyOf([property].into()));
    let path = checker.spawn_bfs().join().discovery(property);
    let actions = path.expect("the model misses the fault").into_actions();
    println!("{actions:?}");
    actions
}

fn is_forcing(action: &Action) -> bool {
    matches!(action, Action::Fault(_, Fault::Force | Fault::Recover))
}

#[test]
fn the_properties_hold_for_two_members() {
    check(2, 3);
}

#[test]
fn the_properties_hold_for_three_members() {
    check(3, 2);
}

fn has_fault(actions: &[Action], wanted: Fault) -> bool {
    actions
        .iter()
        .any(|it| matches!(it, Action::Fault(_, fault) if *fault == wanted))
}

#[test]
fn without_a_proof_a_forcing_that_leaves_no_record_makes_a_member_drop_its_writes() {
    let actions = counterexample(2, 1, Sabotage::AssumeProof, KEEPS_LAST_COPY);
    assert!(has_fault(&actions, Fault::ForceWithoutRecord));
}

#[test]
fn without_its_uncommitted_entries_a_member_drops_an_acknowledged_write() {
    let actions = counterexample(2, 2, Sabotage::IgnoreTail, KEEPS_LAST_COPY);
    assert!(actions.iter().any(is_forcing));
}

#[test]
fn without_the_terms_of_a_fork_a_deposed_leaders_entry_passes_for_a_write() {
    let actions = counterexample(3, 2, Sabotage::IgnoreTerms, KEEPS_LAST_COPY);
    assert!(has_fault(&actions, Fault::IsolateWhileWriting));
}

#[test]
fn under_their_old_ids_two_voters_lose_writes_when_their_mounts_fail_in_turn() {
    let actions = counterexample(2, 3, Sabotage::TakeOldId, NO_WRITE_LOST);
    assert!(has_fault(&actions, Fault::RestoreOldVolume));
}

#[test]
fn only_its_missing_publication_keeps_a_survivor_from_following_a_second_bootstrap() {
    for (absent, is_overwritten) in [(Some(3), false), (None, true)] {
        let mut model = Starts::new(3, 0, SecondWrite::Anywhere, None);
        let world = &mut model.initial;
        world.elect(0);
        world.apply(Action::Write(0), None);
        world.hosts[2].process = Process::Down;
        for (host, mut wiped) in world.hosts[..2].iter_mut().zip(World::new(3, 0, 0).hosts) {
            wiped.volume.log.insert(0, Entry::BootstrapWithout(absent));
            *host = wiped;
        }
        let found = model
            .checker()
            .spawn_bfs()
            .join()
            .discovery(KEEPS_LAST_COPY);
        assert_eq!(found.is_some(), is_overwritten);
    }
}

#[test]
fn without_the_record_of_a_lost_volume_a_wiped_member_votes() {
    let actions = counterexample(2, 1, Sabotage::IgnoreLostVolume, NO_VOTE_WITH_GAP);
    assert!(has_fault(&actions, Fault::LoseVolume));
}

#[test]
fn without_the_objection_of_peers_the_forcing_flag_splits_a_healthy_cluster() {
    let actions = counterexample(3, 1, Sabotage::ForceDespitePeers, ONE_CLUSTER);
    assert!(actions.iter().any(is_forcing));
}

#[test]
fn without_a_deadline_a_member_with_the_forcing_flag_keeps_a_quorum_from_serving() {
    let actions = counterexample(3, 2, Sabotage::WaitWithoutDeadline, RECOVERS);
    assert!(actions.iter().any(is_forcing));
}
