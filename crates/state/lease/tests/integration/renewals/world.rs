//! The model's cluster: one lease, and the leaders of up to two terms.
//!
//! Raft is reduced to its promises. Only the last leader commits entries and has its rounds answered,
//! and its log has every committed entry. A deposed leader never learns of its successor. Time passes
//! in whole seconds, and the election timeout is one.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use backend::{Bucket, Records};
use bytes::Bytes;
use lease::{
    Arrival, Config, Decision, Lessor, Need, Outcome, Present, Renewals, Situation, Stamp, Window,
};

use super::{Omission, Rules};

const ID: i64 = 1;
const TTL: u64 = 3;
const MAX_SECONDS: u64 = 3;
const SECOND: Duration = Duration::from_secs(1);
/// The first leader's clock at its election, in seconds.
const START: u64 = 10;
const CHECKPOINT_SECONDS: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Entry {
    Grant,
    NewTerm(u64),
    /// A client's revocation, and whether it is permitted.
    Revoke(bool),
    Expire,
    Checkpoint(i64),
}

/// A step. Its number selects a leader, or the call for `Decide`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    Tick {
        stops_clock: bool,
    },
    Elect {
        keeps_uncommitted: bool,
    },
    Commit,
    Grant,
    Apply(usize),
    Revoke {
        is_permitted: bool,
    },
    Scan,
    /// Decides a checkpoint, appends it, or ends it once it is applied.
    Checkpoint,
    /// Begins a round, or delivers its answers.
    Round(usize),
    Arrive {
        leader: usize,
        has_quorum: bool,
    },
    Decide(usize),
}

struct NoDatabase;

impl Records for NoDatabase {
    fn put(&mut self, _: Bucket, _: &[u8], _: Bytes) {}
    fn delete(&mut self, _: Bucket, _: &[u8]) {}
}

/// A lessor that is compared by what it says about the lease. The log determines the rest.
#[derive(Clone, Debug)]
struct Leases(Lessor);

impl Leases {
    fn view(&self) -> impl Hash + Eq {
        let left = self.0.time_to_live(ID, Duration::ZERO).ok();
        let expired_in = self.0.expired_in_term(ID);
        (left.map(|it| it.ttl), expired_in, self.next_checkpoint())
    }

    /// Returns the first of the model's seconds in which a checkpoint would be due.
    fn next_checkpoint(&self) -> Option<u64> {
        (START + CHECKPOINT_SECONDS..=START + MAX_SECONDS).find(|second| {
            let now = Duration::from_secs(*second);
            !self.0.clone().due_checkpoints(now, 1).is_empty()
        })
    }
}

impl Hash for Leases {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.view().hash(state);
    }
}

impl PartialEq for Leases {
    fn eq(&self, other: &Self) -> bool {
        self.view() == other.view()
    }
}

#[derive(Clone, Debug, PartialEq, Hash)]
struct Leader {
    term: u64,
    clock: Duration,
    log: Vec<Entry>,
    committed: usize,
    applied: usize,
    leases: Leases,
    renewals: Renewals,
    /// The round whose answers are in flight.
    round: Option<Stamp>,
    /// The checkpoint in flight, and its index once it is appended.
    checkpoint: Option<(i64, Option<usize>)>,
}

impl Leader {
    /// Returns a new leader that has applied the `committed` entries of `log`.
    fn elected(term: u64, clock: Duration, log: &[Entry], committed: usize, rules: Rules) -> Self {
        let interval = Duration::from_secs(CHECKPOINT_SECONDS);
        let config = Config {
            checkpoint_interval: rules.checkpoints.then_some(interval),
            ..Config::new(1)
        };
        let mut leader = Self {
            term,
            clock,
            log: log.to_vec(),
            committed,
            applied: 0,
            leases: Leases(Lessor::with_config(config)),
            renewals: Renewals::default(),
            round: None,
            checkpoint: None,
        };
        while leader.apply(rules) {}
        leader.append(Entry::NewTerm(term), rules);
        leader
    }

    fn append(&mut self, entry: Entry, rules: Rules) {
        self.log.push(entry);
        let is_change = matches!(entry, Entry::Grant | Entry::Expire)
            || (matches!(entry, Entry::Revoke(_))
                && rules.omission != Some(Omission::WaitForChanges));
        self.renewals
            .appended(self.log.len() as u64, is_change.then_some(ID));
    }

    fn apply(&mut self, rules: Rules) -> bool {
        if self.applied == self.committed {
            return false;
        }
        let lessor = &mut self.leases.0;
        let now = self.clock;
        match self.log[self.applied] {
            Entry::Grant => drop(lessor.grant(&mut NoDatabase, ID, TTL as i64, now)),
            Entry::NewTerm(term) if term == self.term => {
                let is_hasty = rules.has_hasty_successor && term > 1;
                let timeout = if is_hasty { SECOND / 2 } else { SECOND };
                lessor.promote(term, now, lease::extension(timeout));
            }
            Entry::Revoke(true) | Entry::Expire if lessor.revoke(&mut NoDatabase, ID).is_ok() => {
                lessor.detach_revoked(ID, &[]);
            }
            Entry::Checkpoint(left) => lessor.checkpoint(&mut NoDatabase, ID, left, true, now),
            _ => {}
        }
        self.applied += 1;
        true
    }

    fn scan(&mut self, rules: Rules) -> bool {
        let has_expired = rules.omission != Some(Omission::Expiry)
            && !self.leases.0.expired(self.clock, 1).ids.is_empty()
            && self.leases.0.expired_in_term(ID) == Some(self.term);
        if has_expired {
            self.append(Entry::Expire, rules);
        }
        has_expired
    }

    fn advance_checkpoint(&mut self, rules: Rules) -> bool {
        let lessor = &mut self.leases.0;
        match self.checkpoint {
            None => {
                let due = lessor.due_checkpoints(self.clock, 1);
                if rules.omission == Some(Omission::WaitForCheckpoint) {
                    lessor.end_checkpoints(&due);
                }
                self.checkpoint = due.first().map(|(_, left)| (*left, None));
                return self.checkpoint.is_some();
            }
            Some((left, None)) => {
                self.append(Entry::Checkpoint(left), rules);
                self.checkpoint = Some((left, Some(self.log.len())));
            }
            Some((left, Some(index))) if index <= self.applied => {
                lessor.end_checkpoints(&[(ID, left)]);
                self.checkpoint = None;
            }
            Some(_) => return false,
        }
        true
    }
}

/// A renewal that waits.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
struct Call {
    leader: usize,
    arrival: Arrival,
    sent: u64,
    must_fail: bool,
    follows_grant: bool,
    has_cleared: bool,
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub struct World {
    now: u64,
    leaders: Vec<Leader>,
    calls: Vec<Call>,
    renewals: u8,
    rounds: u8,
    /// When the lease's expiry was committed.
    expired_at: Option<u64>,
    /// Until when the acknowledged renewals promise the lease.
    pub promised: u64,
    pub has_revived: bool,
    pub has_missed: bool,
}

impl World {
    /// Returns a cluster in which a follower has acknowledged the grant, before the leader has applied it.
    /// The rules can leave the grant to the successor instead.
    pub fn new(rules: Rules) -> Self {
        let mut leader = Leader::elected(1, Duration::from_secs(START), &[], 0, rules);
        if !rules.successor_grants {
            leader.append(Entry::Grant, rules);
        }
        leader.committed = leader.log.len();
        leader.apply(rules);
        Self {
            now: 0,
            leaders: vec![leader],
            calls: Vec::new(),
            renewals: 0,
            rounds: 0,
            expired_at: None,
            promised: if rules.successor_grants { 0 } else { TTL },
            has_revived: false,
            has_missed: false,
        }
    }

    fn current(&mut self) -> &mut Leader {
        self.leaders.last_mut().unwrap()
    }

    fn has_committed(&self, entry: Entry) -> bool {
        let leader = self.leaders.last().unwrap();
        leader.log[..leader.committed].contains(&entry)
    }

    /// Returns whether a client has revoked the lease, or may yet succeed in that.
    pub fn is_revoked(&self) -> bool {
        self.leaders
            .last()
            .unwrap()
            .log
            .contains(&Entry::Revoke(true))
    }

    /// Returns when the lease ends if nothing further goes wrong, and it is not renewed again.
    pub fn end(&self, rules: Rules) -> Option<u64> {
        let mut leader = self.leaders.last().unwrap().clone();
        let ends = |_: &u64| {
            leader.committed = leader.log.len();
            while leader.apply(rules) {}
            let has_ended = !leader.leases.0.exists(ID) || leader.scan(rules);
            leader.clock += SECOND;
            has_ended
        };
        self.expired_at
            .or((self.now..=self.now + TTL + 2).find(ends))
    }

    pub fn actions(&self, rules: Rules) -> Vec<Action> {
        let last = self.leaders.len() - 1;
        let may_revoke = rules.revokes
            && !self.leaders[0]
                .log
                .iter()
                .chain(&self.leaders[last].log)
                .any(|it| matches!(it, Entry::Revoke(_)));
        let may_tick = self.now < MAX_SECONDS;
        let may_arrive = self.renewals < rules.renewals;
        let may_grant = last > 0 && !self.leaders[last].log.contains(&Entry::Grant);
        let mut all = vec![
            (may_grant, Action::Grant),
            (true, Action::Commit),
            (true, Action::Scan),
            (rules.checkpoints, Action::Checkpoint),
            (
                may_arrive && rules.is_mixed,
                Action::Arrive {
                    leader: last,
                    has_quorum: true,
                },
            ),
        ];
        for flag in [false, true] {
            all.push((
                may_tick && (rules.stops_clock || !flag),
                Action::Tick { stops_clock: flag },
            ));
            all.push((
                last == 0,
                Action::Elect {
                    keeps_uncommitted: flag,
                },
            ));
            all.push((may_revoke, Action::Revoke { is_permitted: flag }));
        }
        for leader in 0..=last {
            all.push((
                may_arrive,
                Action::Arrive {
                    leader,
                    has_quorum: false,
                },
            ));
            all.extend([(true, Action::Apply(leader)), (true, Action::Round(leader))]);
        }
        all.extend((0..self.calls.len()).map(|call| (true, Action::Decide(call))));
        all.into_iter()
            .filter_map(|(is_enabled, it)| is_enabled.then_some(it))
            .collect()
    }

    /// Returns whether the step was possible.
    pub fn step(&mut self, action: Action, rules: Rules) -> bool {
        match action {
            Action::Tick { stops_clock } => {
                self.now += 1;
                for leader in &mut self.leaders[usize::from(stops_clock)..] {
                    leader.clock += SECOND;
                }
            }
            Action::Elect { keeps_uncommitted } => {
                let old = &self.leaders[0];
                let log = &old.log[..if keeps_uncommitted {
                    old.log.len()
                } else {
                    old.committed
                }];
                self.leaders
                    .push(Leader::elected(2, old.clock, log, old.committed, rules));
            }
            Action::Commit => {
                self.current().committed = self.current().log.len();
                self.expired_at = self
                    .expired_at
                    .or(self.has_committed(Entry::Expire).then_some(self.now));
            }
            Action::Grant => self.current().append(Entry::Grant, rules),
            Action::Apply(leader) => return self.leaders[leader].apply(rules),
            Action::Revoke { is_permitted } => {
                self.current().append(Entry::Revoke(is_permitted), rules);
            }
            Action::Scan => return self.current().scan(rules),
            Action::Checkpoint => return self.current().advance_checkpoint(rules),
            Action::Round(leader) => return self.advance_round(leader, rules),
            Action::Arrive { leader, has_quorum } => self.arrive(leader, has_quorum, rules),
            Action::Decide(call) => self.decide(call, rules),
        }
        true
    }

    /// A quorum answers a round at once, or never. A later answer would confirm no more.
    fn advance_round(&mut self, at: usize, rules: Rules) -> bool {
        let may_begin = at + 1 == self.leaders.len() && self.rounds < rules.rounds;
        let leader = &mut self.leaders[at];
        if let Some(round) = leader.round.take() {
            leader.renewals.round_answered(leader.term, round);
        } else if may_begin {
            self.rounds += 1;
            leader.round = Some(leader.renewals.begin_round(leader.clock));
        } else {
            return false;
        }
        true
    }

    fn arrive(&mut self, at: usize, has_quorum: bool, rules: Rules) {
        let leader = &self.leaders[at];
        let situation = Situation {
            term: leader.term,
            committed: leader.committed as u64,
            has_quorum: has_quorum || rules.omission == Some(Omission::Confirmation),
            window: rules.window,
            is_transferring: false,
            election_timeout: SECOND,
        };
        let is_deposed = at + 1 < self.leaders.len();
        let is_excused = is_deposed && rules.window != Window::Closed && !rules.is_strict;
        self.calls.push(Call {
            leader: at,
            arrival: leader.renewals.arrive(&situation, leader.clock),
            sent: self.now,
            must_fail: self.has_committed(Entry::Revoke(true)) && !is_excused,
            follows_grant: self.has_committed(Entry::Grant),
            has_cleared: false,
        });
        self.renewals += 1;
        self.decide(self.calls.len() - 1, rules);
    }

    fn decide(&mut self, at: usize, rules: Rules) {
        let call = &mut self.calls[at];
        let leader = &mut self.leaders[call.leader];
        let present = Present {
            led_term: Some(leader.term),
            applied: leader.applied as u64,
            now: leader.clock,
        };
        match leader
            .renewals
            .decide(&mut leader.leases.0, ID, &call.arrival, &present)
        {
            Decision::Wait(Need::Clearing(_)) if !call.has_cleared => {
                call.has_cleared = true;
                return leader.append(Entry::Checkpoint(0), rules);
            }
            Decision::Wait(_) => return,
            Decision::Final(Outcome::Renewed(ttl)) => {
                self.promised = self.promised.max(call.sent + ttl as u64);
                self.has_revived |= call.must_fail;
            }
            Decision::Final(Outcome::Gone) => {
                self.has_missed |= call.follows_grant
                    && self.expired_at.is_none()
                    && !self.has_committed(Entry::Revoke(true));
            }
            Decision::NotLeader => {}
        }
        self.calls.remove(at);
    }
}
