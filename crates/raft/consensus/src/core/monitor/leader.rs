//! Slow leader: one that holds the cluster back, although its heartbeats arrive.
//!
//! An etcd leader falls silent during a sync, and its followers' pre-vote decides whether they can
//! do without it. This leader does the same on purpose: it *pauses* while it has a [`Stall`]. It
//! stays in its term and ignores vote requests, so a successor needs a quorum of the other voters.
//! To Raft, a pause is a loss of messages. `docs/internals/decisions.md` has the reasons.
//!
//! A paused leader stops its timers, drops its heartbeats and appends, and holds proposals. The
//! stall is checked again on every tick, so a pause never outlasts it. A successor may be in the
//! middle of its election when a pause ends, so the leader confirms its leadership before it
//! appends again. Without pre-vote, a follower that times out during a pause ends the term, as it
//! does during an etcd leader's sync.
//!
//! A hung database is a stall only once apply waits for it. Until then the member serves from
//! memory.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::ProgressState;
use raft::eraftpb::{self, MessageType as Type};

use super::stuck::Health;
use super::{Action, View, Wait};

/// How many times longer than a follower's the leader's syncs must take. With equal disks the factor
/// reaches 5, because an entry can wait for the four syncs of a local snapshot.
const MIN_SLOWDOWN: u64 = 8;
/// How long a voter must have been silent to count as unheard, or have applied alone to count as
/// better, in election timeouts. It is the longest randomized election timeout.
const EVIDENCE_TIMEOUTS: u64 = 2;
/// How long a sync must take to count as hung, in election timeouts.
pub(super) const HUNG_TIMEOUTS: u64 = 5;
/// A lead of one follower that suffices without other evidence, in election timeouts. It also limits
/// the backoff, so that a hung leader keeps trying.
const DECISIVE_TIMEOUTS: u64 = 12;
/// Maximum length of the first pause, and the first backoff after a failed one, in election timeouts.
const ATTEMPT_TIMEOUTS: u64 = 3;
/// How often the length of a pause can double, because a follower has not campaigned in time. Its
/// election timeout may be much longer than the leader's.
const MAX_DOUBLINGS: u32 = 4;
/// The time allowed for the response to a heartbeat or to a pre-vote request, in ticks.
const ROUND_TRIP_TICKS: u64 = 3;
/// Minimum time between two breaks of a stream. The first can be an accident; the second shows that
/// a new connection does not help. A peer closes a stream after 5 s of silence.
const MIN_BREAK_INTERVAL: Duration = Duration::from_secs(3);

/// What the leader knows about another voter.
#[derive(Debug, Default)]
struct Voter {
    /// The ticks since its last response, not counting pauses; `None` if there was none.
    quiet: Option<u64>,
    /// Its WAL, as far as its acknowledgements show.
    wal: Wait,
    /// The ticks of the first and the last loss of messages since its last acknowledgement.
    breaks: Option<(u64, u64)>,
    /// Whether it has asked for votes during the current pause.
    has_campaigned: bool,
}

impl Voter {
    fn is_heard(&self, view: &View) -> bool {
        self.quiet
            .is_some_and(|ticks| ticks <= view.timeouts(EVIDENCE_TIMEOUTS))
    }

    fn responds(&self) -> bool {
        self.quiet.is_some_and(|ticks| ticks <= ROUND_TRIP_TICKS)
    }
}

/// A reason to give up the leadership.
#[derive(Clone, Copy, Debug)]
enum Stall {
    /// This member's WAL is slow, and the faster voters form a quorum.
    Wal,
    /// Commits wait for a slow WAL, which voters that this member does not hear could replace.
    Quorum,
    /// This member does not apply, so it responds to no request and expires no lease.
    Apply,
    /// Heartbeats arrive but entries do not, as when large packets are dropped.
    Link,
}

/// The monitor's state for one term as the leader.
#[derive(Debug, Default)]
pub(super) struct Leader {
    pub term: u64,
    wal: Wait,
    /// The last index of the log at the previous tick.
    last_index: u64,
    voters: BTreeMap<u64, Voter>,
    /// During a pause, the tick at which it has failed.
    pub paused_until: Option<u64>,
    /// The number of attempts that have not led to a new term.
    failures: u32,
    /// The number of those in which a follower did not campaign.
    doublings: u32,
    /// The first tick at which another attempt may begin.
    retry_at: u64,
}

impl Leader {
    /// Returns the ticks since voter `id` last responded, not counting pauses.
    pub fn quiet(&self, id: u64) -> Option<u64> {
        self.voters.get(&id)?.quiet
    }

    pub fn received(&mut self, message: &eraftpb::Message) {
        let Some(voter) = self.voters.get_mut(&message.from) else {
            return;
        };
        match message.get_msg_type() {
            Type::MsgHeartbeatResponse => voter.quiet = Some(0),
            Type::MsgAppendResponse => {
                voter.quiet = Some(0);
                voter.breaks.take_if(|_| !message.reject);
            }
            Type::MsgRequestPreVote | Type::MsgRequestVote => voter.has_campaigned = true,
            _ => {}
        }
    }

    pub fn lost(&mut self, id: u64, now: u64) {
        if let Some(voter) = self.voters.get_mut(&id) {
            voter.breaks.get_or_insert((now, now)).1 = now;
        }
    }

    /// Counts a tick. Returns whether this member is trying to give up the leadership.
    pub fn tick(&mut self, view: &View, health: &Health, actions: &mut Vec<Action>) -> bool {
        self.observe(view);
        self.check_pause(view);
        let may_act = view.is_dispensable()
            && view.now >= self.retry_at
            && view.raft.lead_transferee.is_none();
        let Some(stall) = may_act.then(|| self.find_stall(view, health)).flatten() else {
            actions.extend(self.paused_until.take().map(|_| Action::Resume));
            return false;
        };
        if self.paused_until.is_none() {
            self.log(view, health, stall);
            self.paused_until = Some(view.now + view.timeouts(ATTEMPT_TIMEOUTS << self.doublings));
            for voter in self.voters.values_mut() {
                voter.has_campaigned = false;
            }
            actions.push(Action::Pause);
        }
        true
    }

    fn observe(&mut self, view: &View) {
        let log = &view.raft.raft_log;
        let is_paused = self.paused_until.is_some();
        let last = log.last_index();
        self.wal.tick(log.persisted, log.persisted < last);
        self.voters.retain(|id, _| view.is_other_voter(*id));
        let members = view.raft.prs().iter();
        for (id, progress) in members.filter(|(id, _)| view.is_other_voter(**id)) {
            let voter = self.voters.entry(*id).or_default();
            let lacks = progress.matched < last;
            let is_due = lacks && progress.state == ProgressState::Replicate;
            voter.wal.tick(progress.matched, is_due);
            if progress.matched > self.last_index {
                // It has synced an entry within this tick, so any earlier stall is over.
                voter.wal.previous = 0;
            }
            voter.quiet = voter.quiet.map(|ticks| ticks + u64::from(!is_paused));
            if !lacks || !voter.is_heard(view) {
                voter.breaks = None;
            }
        }
        self.last_index = last;
    }

    /// Returns the number of the voters that this leader hears and that pass `filter`.
    fn heard(&self, view: &View, filter: impl Fn(&Voter) -> bool) -> usize {
        let voters = self.voters.values();
        voters.filter(|it| it.is_heard(view) && filter(it)).count()
    }

    /// Returns the stall, if the other voters may elect a better leader.
    fn find_stall(&self, view: &View, health: &Health) -> Option<Stall> {
        let heard = self.heard(view, |_| true);
        // A leader that hears no quorum needs its timer to step down.
        if !view.is_quorum(1 + heard) {
            return None;
        }
        if let Some(stall) = self.find_wal_stall(view) {
            return Some(stall);
        }
        // A follower's WAL hangs, and the quorum needs it only because this member hears too few.
        let working = self.heard(view, |it| it.wal.waiting < view.timeouts(HUNG_TIMEOUTS));
        let unheard = self.voters.len() - heard;
        if !view.is_quorum(1 + working) && view.is_quorum(working + unheard) {
            return Some(Stall::Quorum);
        }
        // etcd's followers keep serving in the remaining cases, so a pause must be likely to succeed.
        if !view.is_quorum(heard) {
            return None;
        }
        let applying = |timeouts| health.voters_applying_for(view, timeouts).count();
        let lags = view.is_quorum(applying(EVIDENCE_TIMEOUTS)) || applying(DECISIVE_TIMEOUTS) > 0;
        // A voter whose WAL hangs responds to heartbeats, but cannot vote.
        if lags && view.is_quorum(working) {
            return Some(Stall::Apply);
        }
        // A slow disk or a full link delays acknowledgements, but breaks no stream.
        let interval = view.config.ticks(MIN_BREAK_INTERVAL);
        let is_intact = |it: &Voter| it.breaks.is_none_or(|(from, to)| to - from < interval);
        (!view.is_quorum(1 + self.heard(view, is_intact))).then_some(Stall::Link)
    }

    /// Like [`Self::find_stall`], for this member's WAL. Some voter must be ahead of it and much faster.
    fn find_wal_stall(&self, view: &View) -> Option<Stall> {
        let own = self.wal.expected();
        let decisive = view.timeouts(DECISIVE_TIMEOUTS);
        let is_faster = |it: &Voter| {
            let ticks = it.wal.expected().saturating_sub(1);
            // After a stall of all disks, the factor would take too long to reach.
            own >= (MIN_SLOWDOWN * ticks).min(ticks + decisive) && it.wal.index > self.wal.index
        };
        // Shorter syncs do not cost an etcd leader its followers either.
        let is_slow = own > view.timeouts(1);
        match self.heard(view, is_faster) {
            0 => return None,
            faster if view.is_quorum(faster) => return is_slow.then_some(Stall::Wal),
            _ => {}
        }
        // Commits now wait for this disk, so an early pause delays no write. It finds out whether the
        // silent voters are down, or only cut off from this member.
        let slower = self.heard(view, |it| it.responds() && !is_faster(it));
        let may_elect = view.is_quorum(self.voters.len() - slower);
        let is_due = is_slow || self.wal.waiting > view.query_interval();
        // The slower followers of a hung leader may be waiting for entries from its disk.
        let hangs = self.wal.waiting >= view.timeouts(HUNG_TIMEOUTS);
        ((may_elect && is_due) || hangs).then_some(Stall::Quorum)
    }

    /// Gives a pause up once the followers have had their chance, because those that have campaigned
    /// are without a leader. Until the next attempt, this member serves whatever does not need its disk.
    fn check_pause(&mut self, view: &View) {
        let have_all_campaigned = self.heard(view, |it| !it.has_campaigned) == 0;
        let Some(until) = &mut self.paused_until else {
            return;
        };
        if have_all_campaigned {
            *until = (view.now + ROUND_TRIP_TICKS).min(*until);
        }
        if view.now >= *until {
            self.failures = self.failures.saturating_add(1);
            self.doublings = (self.doublings + u32::from(!have_all_campaigned)).min(MAX_DOUBLINGS);
            let timeouts = (ATTEMPT_TIMEOUTS * u64::from(self.failures)).min(DECISIVE_TIMEOUTS);
            self.retry_at = view.now + view.timeouts(timeouts);
        }
    }

    fn log(&self, view: &View, health: &Health, stall: Stall) {
        let (stalled, ticks) = match stall {
            Stall::Link => {
                return tracing::warn!(
                    target: "raft",
                    "heartbeats reach the followers but entries do not; stepping down"
                );
            }
            Stall::Quorum => {
                return tracing::warn!(
                    target: "raft",
                    "commits wait for a stalled disk; pausing heartbeats so that the other voters can elect a leader"
                );
            }
            Stall::Apply => ("apply", health.apply.stalled()),
            Stall::Wal => ("wal", self.wal.expected()),
        };
        tracing::warn!(
            target: "raft",
            stalled,
            waited = ?view.config.tick.saturating_mul(u32::try_from(ticks).unwrap_or(u32::MAX)),
            "the log does not become durable; handing leadership on"
        );
    }
}
