//! Yielding leadership when the leader's WAL, apply or appends have stalled.
//!
//! A leader that applies nothing responds to no request and expires no lease. One whose appends do
//! not arrive commits nothing at all.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use raft::eraftpb::{self, MessageType as Type};
use raft::{Progress, ProgressState, StateRole};

use super::Wait;
use crate::Core;
use crate::core::Unpersisted;

/// How many times longer than the followers the leader must have taken to sync an entry. With
/// equal disks the factor reaches 6: an entry can wait for the previous sync and for the four syncs
/// of a local snapshot.
const MIN_SLOWDOWN: u64 = 8;
/// A lead of a follower that suffices whatever the factor, in election timeouts. After a stall of
/// all disks, the followers' time says nothing about their speed.
pub(super) const DECISIVE_LEAD_TIMEOUTS: u64 = 12;
/// How long a quorum must have kept applying without the leader, in election timeouts.
const APPLY_LEAD_TIMEOUTS: u64 = 4;
/// How often the stream to a follower must have broken since its last acknowledgement. The first
/// break can be an accident; the second shows that a new connection does not help.
const MIN_BREAKS: u32 = 2;
/// Minimum time between two breaks that count. A peer closes a stream after 5 s of silence.
const MIN_BREAK_INTERVAL: Duration = Duration::from_secs(3);
/// How long a stall must last if it is unknown whether a quorum would be faster, in election
/// timeouts. It exceeds the few slow syncs of a database commit or a new WAL segment.
pub(super) const LONG_STALL_TIMEOUTS: u64 = 5;
/// Time between a member's first two transfers, in election timeouts.
const MIN_BACKOFF_TIMEOUTS: u64 = 4;
/// Factor by which that time grows with each transfer.
const BACKOFF_FACTOR: u64 = 4;
/// Maximum time between two transfers, in election timeouts. After twice this time without a
/// transfer, the backoff starts over.
const MAX_BACKOFF_TIMEOUTS: u64 = 256;
/// Maximum time between two transfers of a leader that hangs, in election timeouts. It exceeds the
/// 5 for which a failing transfer holds proposals.
const HUNG_BACKOFF_TIMEOUTS: u64 = 8;
/// How long the WAL must have completed no write to count as hung, in election timeouts.
const HUNG_WAL_TIMEOUTS: u64 = 3;

/// Evidence that a follower has synced a job's entries before the leader.
#[derive(Debug)]
pub(in crate::core) struct Replicated {
    voter: u64,
    /// Upper bound of the ticks that it took.
    ticks: u64,
}

/// The leader's link to another voter.
#[derive(Debug, Default)]
struct Link {
    /// The tick of the last response.
    heard_at: Option<u64>,
    /// How often messages were lost while the voter responded but acknowledged nothing.
    breaks: u32,
    /// The tick of the last such break.
    broken_at: u64,
    /// The member that the voter [reports](super::cut_off) as campaigning, or 0.
    pre_candidate: u64,
    /// Whether the voter reports that its apply has stalled. An etcd member never does.
    has_stalled_apply: bool,
}

#[derive(Debug, Default)]
pub(super) struct State {
    links: BTreeMap<u64, Link>,
    /// How long the same job has been the oldest unpersisted one.
    wal: Wait,
    /// The tick at which this member last yielded.
    yielded_at: u64,
    /// Ticks that must pass after that; 0 if it never has.
    backoff: u64,
}

impl State {
    pub fn received(&mut self, message: &eraftpb::Message, vote: u64, now: u64) {
        let kind = message.get_msg_type();
        if matches!(kind, Type::MsgAppendResponse | Type::MsgHeartbeatResponse)
            && let Some(link) = self.links.get_mut(&message.from)
        {
            link.heard_at = Some(now);
            if kind == Type::MsgHeartbeatResponse {
                link.has_stalled_apply = vote == message.from;
                link.pre_candidate = if link.has_stalled_apply { 0 } else { vote };
            } else if !message.reject {
                link.breaks = 0;
            }
        }
    }
}

impl Core {
    /// Counts a loss of messages to member `id`.
    pub(in crate::core) fn observe_break(&mut self, id: u64) {
        if let Some(link) = self.stall.leader.links.get_mut(&id)
            && (link.breaks == 0
                || self.ticks - link.broken_at >= self.config.ticks(MIN_BREAK_INTERVAL))
        {
            (link.breaks, link.broken_at) = (link.breaks + 1, self.ticks);
        }
    }

    pub(super) fn has_just_yielded(&self) -> bool {
        let state = &self.stall.leader;
        state.backoff > 0 && self.ticks - state.yielded_at < self.timeouts(MIN_BACKOFF_TIMEOUTS)
    }

    /// Gives up leadership after a stall, if a successor can be elected without this member.
    pub(super) fn yield_if_stalled(&mut self) {
        let oldest = self.unpersisted.front().map(|job| job.number);
        self.stall.leader.wal.tick(oldest);
        if self.node.raft.state != StateRole::Leader || self.removed_leader() {
            self.stall.leader.links.clear();
            return;
        }
        self.observe_followers();
        self.observe_links();
        if self.node.raft.lead_transferee.is_some()
            || self.ticks - self.stall.leader.yielded_at < self.backoff()
        {
            return;
        }
        if !self.is_quorum(self.responsive().count()) {
            if let Some((waited, to)) = self.better_connected_successor() {
                self.hand_on("wal", waited, to);
            }
        } else if let Some((waited, to)) = self.wal_successor() {
            self.hand_on("wal", waited, to);
        } else if let Some(to) = self.apply_successor() {
            self.hand_on("apply", self.apply_stall_ticks(), to);
        } else if let Some(to) = self.link_successor() {
            self.step_down_for(to);
        }
    }

    fn hand_on(&mut self, stalled: &str, waited: u64, to: u64) {
        tracing::warn!(
            target: "raft",
            to = %format_args!("{to:x}"),
            stalled,
            waited = ?self.config.tick.saturating_mul(u32::try_from(waited).unwrap_or(u32::MAX)),
            "the log does not become durable; handing leadership on"
        );
        self.back_off();
        self.watch_handover(to);
        self.transfer_leader(to);
    }

    /// A transfer would wait for `to` to receive the uncommitted entries. It campaigns without them,
    /// and wins by the votes of the others.
    fn step_down_for(&mut self, to: u64) {
        tracing::warn!(
            target: "raft",
            to = %format_args!("{to:x}"),
            "heartbeats reach the followers but entries do not; stepping down"
        );
        self.back_off();
        self.expect_successor();
        let raft = &mut self.node.raft;
        raft.become_follower(raft.term, raft::INVALID_ID);
        raft.msgs.push(eraftpb::Message {
            msg_type: Type::MsgTimeoutNow,
            to,
            from: raft.id,
            term: raft.term,
            ..Default::default()
        });
    }

    /// Returns the ticks that must pass between two attempts. A long backoff keeps slow members from
    /// passing leadership around, but must not keep a hung one in place.
    fn backoff(&self) -> u64 {
        let state = &self.stall.leader;
        let hangs = state.wal.ticks >= self.timeouts(HUNG_WAL_TIMEOUTS)
            || self.voters_applying_for(DECISIVE_LEAD_TIMEOUTS).count() > 0
            || self.link_successor().is_some();
        if hangs {
            state.backoff.min(self.timeouts(HUNG_BACKOFF_TIMEOUTS))
        } else {
            state.backoff
        }
    }

    fn back_off(&mut self) {
        let min = self.timeouts(MIN_BACKOFF_TIMEOUTS);
        let max = self.timeouts(MAX_BACKOFF_TIMEOUTS);
        let state = &mut self.stall.leader;
        if self.ticks - state.yielded_at >= 2 * max {
            state.backoff = 0;
        }
        state.backoff = (BACKOFF_FACTOR * state.backoff).clamp(min, max);
        state.yielded_at = self.ticks;
    }

    /// Records which followers have synced the unpersisted jobs.
    fn observe_followers(&mut self) {
        let prs = self.node.raft.prs();
        for (&voter, progress) in prs.iter() {
            if voter == self.config.id || !prs.conf().voters().contains(voter) {
                continue;
            }
            let synced =
                (self.unpersisted).partition_point(|job| job.last_index <= progress.matched);
            for job in self.unpersisted.range_mut(..synced).rev() {
                if job.replicated.iter().any(|it| it.voter == voter) {
                    break;
                }
                let ticks = self.ticks - job.submitted_at;
                job.replicated.push(Replicated { voter, ticks });
            }
        }
    }

    /// Keeps a link for each other voter. Breaks count only while it responds and lacks entries.
    fn observe_links(&mut self) {
        let (raft, timeout) = (&self.node.raft, self.timeouts(1));
        let is_other_voter = |id: u64| id != raft.id && raft.prs().conf().voters().contains(id);
        let links = &mut self.stall.leader.links;
        links.retain(|id, _| is_other_voter(*id));
        for (id, progress) in raft.prs().iter().filter(|(id, _)| is_other_voter(**id)) {
            let link = links.entry(*id).or_default();
            link.heard_at.take_if(|at| self.ticks - *at > timeout);
            if link.heard_at.is_none() || progress.matched == raft.raft_log.last_index() {
                link.breaks = 0;
            }
        }
    }

    /// Returns the ticks waited and the successor, if any write has not become durable within an
    /// election timeout and a quorum of followers was much faster. After a long stall one follower
    /// suffices, because the others may be waiting for entries from this disk.
    fn wal_successor(&self) -> Option<(u64, u64)> {
        self.overdue_jobs().find_map(|(job, waited)| {
            let faster = self.faster_voters(job);
            if faster.is_empty()
                || (!self.is_quorum(faster.len()) && waited < self.timeouts(LONG_STALL_TIMEOUTS))
            {
                return None;
            }
            Some((waited, self.transferee_among(&faster)?))
        })
    }

    /// Returns the ticks waited and the successor, if a write is overdue and the followers that were
    /// much faster form a quorum with a [cut-off voter](super::cut_off) that the successor hears.
    fn better_connected_successor(&self) -> Option<(u64, u64)> {
        // A transfer needs appends and a running timer.
        if self.is_silent() {
            return None;
        }
        let links = &self.stall.leader.links;
        let is_unheard = |id| links.get(&id).is_some_and(|it| it.heard_at.is_none());
        self.overdue_jobs().find_map(|(job, waited)| {
            let faster = self.faster_voters(job);
            let electors = || self.responsive().filter(|(id, _)| faster.contains(id));
            if !self.is_quorum(electors().count() + 1) {
                return None;
            }
            let connected = electors().filter(|(_, link)| is_unheard(link.pre_candidate));
            let connected: Vec<_> = connected.map(|(id, _)| *id).collect();
            Some((waited, self.transferee_among(&connected)?))
        })
    }

    /// Returns the jobs that have not become durable within an election timeout, with the ticks waited.
    fn overdue_jobs(&self) -> impl Iterator<Item = (&Unpersisted, u64)> {
        let jobs = self.unpersisted.iter();
        jobs.map(|job| (job, self.ticks - job.submitted_at))
            .take_while(|(_, waited)| *waited >= self.timeouts(1))
    }

    /// Returns the voters that have synced the entries of `job` much faster than this member.
    pub(super) fn faster_voters(&self, job: &Unpersisted) -> Vec<u64> {
        let (waited, lead) = (
            self.ticks - job.submitted_at,
            self.timeouts(DECISIVE_LEAD_TIMEOUTS),
        );
        let is_faster = |it: &&Replicated| (MIN_SLOWDOWN * it.ticks).min(it.ticks + lead) <= waited;
        let faster = job.replicated.iter().filter(is_faster);
        faster.map(|it| it.voter).collect()
    }

    /// Returns the successor if apply has stalled here but not on a quorum, or for much longer not
    /// on one voter.
    fn apply_successor(&self) -> Option<u64> {
        let mut applying: Vec<_> = self.voters_applying_for(APPLY_LEAD_TIMEOUTS).collect();
        if !self.is_quorum(applying.len()) {
            applying = self.voters_applying_for(DECISIVE_LEAD_TIMEOUTS).collect();
        }
        self.transferee_among(&applying)
    }

    /// Returns the successor if the voters whose streams work are no quorum, as when large packets
    /// are dropped. A slow disk or a full link delays acknowledgements, but breaks no stream.
    fn link_successor(&self) -> Option<u64> {
        let working = self
            .responsive()
            .filter(|(_, link)| link.breaks < MIN_BREAKS);
        if self.is_quorum(1 + working.count()) {
            return None;
        }
        // Only a voter with the longest log is sure to win without this member's entries.
        self.responsive_progress()
            .min_by_key(|(id, it)| (Reverse(it.matched), self.handicap(*id), self.distance(*id)))
            .map(|(id, _)| id)
    }

    /// Returns the other voters that have responded within an election timeout.
    fn responsive(&self) -> impl Iterator<Item = (&u64, &Link)> {
        self.stall
            .leader
            .links
            .iter()
            .filter(|(_, link)| link.heard_at.is_some())
    }

    pub(in crate::core) fn responsive_progress(&self) -> impl Iterator<Item = (u64, &Progress)> {
        self.responsive()
            .filter_map(|(id, _)| Some((*id, self.node.raft.prs().get(*id)?)))
    }

    /// Returns the best of `voters` that receives appends and has the entry that is due here.
    fn transferee_among(&self, voters: &[u64]) -> Option<u64> {
        // A leader that does not apply renews no lease, but it can still replicate.
        let is_last_resort = self.stall.leader.wal.ticks >= self.timeouts(DECISIVE_LEAD_TIMEOUTS);
        self.responsive_progress()
            .filter(|(id, it)| {
                voters.contains(id)
                    && it.state == ProgressState::Replicate
                    && it.matched > self.window.applied()
                    && (is_last_resort || !self.has_stalled_apply(*id))
            })
            .min_by_key(|(id, it)| (self.handicap(*id), Reverse(it.matched), self.distance(*id)))
            .map(|(id, _)| id)
    }

    fn has_stalled_apply(&self, id: u64) -> bool {
        let link = self.stall.leader.links.get(&id);
        link.is_some_and(|it| it.has_stalled_apply)
    }

    /// Orders successors: those that apply come first, and those that have failed take turns.
    fn handicap(&self, id: u64) -> (bool, Option<u64>) {
        let failed_at = self.stall.reclaim.failed_at.get(&id);
        (self.has_stalled_apply(id), failed_at.copied())
    }

    /// Breaks ties in favor of the next higher ID, so that a series of transfers reaches every voter.
    fn distance(&self, id: u64) -> u64 {
        id.wrapping_sub(self.config.id)
    }
}
