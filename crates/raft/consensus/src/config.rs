//! Configuration and initial state of a core.

use std::time::Duration;

use api::raftpb::{ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState};
use bytes::Bytes;
use prost::Message as _;

use crate::{Error, translate};

/// Parameters of Raft and its queues. The defaults are etcd's where etcd has one.
#[derive(Clone, Debug)]
pub struct Config {
    /// ID of this member. 0 and the two highest values are reserved.
    pub id: u64,
    /// Tick interval; a leader sends a heartbeat every tick (`--heartbeat-interval`).
    pub tick: Duration,
    /// Ticks without a leader before an election (`--election-timeout` divided by the tick
    /// interval). The actual timeout is drawn from `n..2n`.
    pub election_ticks: u32,
    /// Whether to run a pre-vote before each election (`--pre-vote`).
    pub pre_vote: bool,
    /// Whether to campaign as soon as the leader refuses connections (`--fast-failover`).
    pub fast_failover: bool,
    /// Whether a conf change that has waited for another must keep a quorum (`--strict-reconfig-check`).
    pub strict_reconfig: bool,
    /// Maximum size of the entries in one message, in bytes. At least one entry is always sent.
    pub max_size_per_message: u64,
    /// Maximum number of unacknowledged append messages per follower.
    pub max_inflight_messages: usize,
    /// How long a proposal waits for a leader before it is dropped (the server's request timeout).
    pub hold_proposals: Duration,
    /// Interval at which a pending read index request is resent.
    pub read_resend: Duration,
    /// Time after which a pending read index request fails.
    pub read_timeout: Duration,
    /// Number of applied entries between compactions of the log. Each compaction also refreshes the
    /// snapshot offered to lagging followers.
    pub compact_every: u64,
    /// Number of applied entries kept for lagging followers (`--snapshot-catchup-entries`).
    pub catchup_entries: u64,
    /// Maximum size of the committed entries in memory, in bytes. Older ones are read back from the
    /// WAL if a follower or the apply thread needs them.
    pub catchup_bytes: usize,
    /// Maximum size of queued proposals, and separately of queued peer messages, in bytes. Overflow
    /// is rejected.
    pub max_queued_bytes: usize,
    /// Maximum number of queued proposals, and separately of queued peer messages.
    pub max_queued_items: usize,
    /// Maximum size of entries appended but not yet durable, in bytes. Proposals are held above
    /// this limit.
    pub max_unpersisted_bytes: usize,
    /// Size of a leader's entries that are not yet committed and durable, in bytes, above which
    /// proposals are held. Those entries cannot leave memory.
    pub max_uncommitted_bytes: usize,
    /// Maximum size of entries handed to the apply thread and not yet applied, in bytes. One batch
    /// is always allowed.
    pub max_applying_bytes: usize,
    /// Maximum number of entries handed to the apply thread and not yet applied.
    pub max_applying_entries: usize,
    /// Seed for election timeouts and read request contexts. Must be random for every start.
    pub seed: u64,
    /// Whether threads may do each other's work.
    pub shortcuts: threads::roles::Shortcuts,
}

impl Config {
    /// Returns etcd's defaults: 100 ms ticks, an election timeout of 10 ticks, and pre-vote.
    pub fn new(id: u64) -> Self {
        Self {
            id,
            tick: Duration::from_millis(100),
            election_ticks: 10,
            pre_vote: true,
            fast_failover: true,
            strict_reconfig: true,
            max_size_per_message: 1 << 20,
            max_inflight_messages: 512,
            hold_proposals: Duration::from_secs(7),
            read_resend: Duration::from_millis(500),
            read_timeout: Duration::from_secs(7),
            compact_every: 100,
            catchup_entries: 5000,
            catchup_bytes: 256 << 20,
            max_queued_bytes: 64 << 20,
            max_queued_items: 1 << 16,
            max_unpersisted_bytes: 64 << 20,
            max_uncommitted_bytes: 256 << 20,
            max_applying_bytes: 16 << 20,
            max_applying_entries: 1 << 14,
            seed: 0,
            shortcuts: threads::roles::Shortcuts::On,
        }
    }

    /// Converts `time` to ticks, rounding up to at least one.
    pub(crate) fn ticks(&self, time: Duration) -> u64 {
        let tick = self.tick.as_nanos().max(1);
        u64::try_from(time.as_nanos().div_ceil(tick))
            .unwrap_or(u64::MAX)
            .max(1)
    }
}

/// A position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Position {
    /// Index of the entry; 0 before the first.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
}

/// The initial Raft state of a member that bootstraps a cluster, joins one or restarts.
#[derive(Clone, Debug, Default)]
pub struct Start {
    /// The current membership. After a restart it comes from the database and reflects its
    /// consistent index, which may be later than `snapshot`. Empty for a joining member.
    pub conf_state: ConfState,
    /// Index up to which `conf_state` reflects all conf changes. [`crate::Node::apply_conf_change`]
    /// has no effect for entries up to this index.
    pub conf_index: u64,
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// The snapshot that the log starts after; index 0 if there is none.
    pub snapshot: Position,
    /// The contiguous entries after `snapshot`.
    pub entries: Vec<Entry>,
    /// The entries up to this index lack their data, which is in the WAL. They are committed.
    pub evicted_to: u64,
    /// Entries up to this index are not applied again. At least `snapshot.index`. A value above the
    /// commit index raises it: the commit index is not synced, so the database can be ahead after a
    /// crash.
    pub applied: u64,
    /// The log may have lost entries that this member acknowledged. The member does not vote or campaign until
    /// [`crate::Node::resume_voting`]; `conf_index` must be the index of its database.
    pub incomplete_log: bool,
    /// The member may be rolled back to an old copy of its files, or of its whole machine. A leader
    /// that counts on entries which it lacks then starts the recovery of an incomplete log.
    pub may_be_old_copy: bool,
    /// The members that this start removes by force. Their messages are dropped even before the
    /// removals are applied, because their log has other entries in place of those removals.
    pub forced_out: Vec<u64>,
}

impl Start {
    /// Returns the state of an initial member of a new cluster.
    ///
    /// `initial_members` holds the ID and JSON record of each initial member, in ascending ID
    /// order, so that all of them write the same log. The caller saves [`Start::entries`] and
    /// [`Start::hard_state`] to its WAL before starting a core.
    pub fn bootstrap(initial_members: &[(u64, Bytes)]) -> Self {
        let entries: Vec<Entry> = initial_members
            .iter()
            .zip(1..)
            .map(|((id, context), index)| {
                let change = ConfChange {
                    id: 0,
                    r#type: ConfChangeType::AddNode as i32,
                    node_id: *id,
                    context: context.clone(),
                };
                Entry {
                    r#type: EntryType::ConfChange as i32,
                    term: 1,
                    index,
                    data: change.encode_to_vec().into(),
                }
            })
            .collect();
        let voters = initial_members.iter().map(|member| member.0).collect();
        Self {
            conf_state: ConfState {
                voters,
                ..ConfState::default()
            },
            hard_state: HardState {
                term: 1,
                vote: 0,
                commit: entries.len() as u64,
            },
            entries,
            ..Self::default()
        }
    }

    /// Returns the state of a restarting member: the WAL from `recovered.snapshot` on, and the
    /// database's membership at its consistent index. As in etcd, all committed entries after the
    /// snapshot are handed to the apply thread again, which skips those it has already applied.
    /// Applied entries whose data was discarded to save memory are read back only for followers.
    pub fn recovered(
        recovered: wal::Recovered,
        conf_state: ConfState,
        consistent_index: u64,
    ) -> Self {
        let snapshot = Position {
            index: recovered.snapshot.index,
            term: recovered.snapshot.term,
        };
        Self {
            conf_state,
            conf_index: consistent_index,
            hard_state: recovered.hard_state,
            snapshot,
            entries: recovered.entries,
            evicted_to: recovered.discarded_to,
            applied: recovered
                .discarded_to
                .min(consistent_index)
                .max(snapshot.index),
            ..Self::default()
        }
    }

    /// Drops the entries up to `index`, which the database must contain. A follower that needs them
    /// gets a snapshot.
    pub fn skip_to(&mut self, index: u64) {
        let count = self.entries.partition_point(|entry| entry.index <= index);
        if let Some(last) = self.entries.drain(..count).next_back() {
            self.snapshot = Position {
                index: last.index,
                term: last.term,
            };
            self.applied = self.applied.max(last.index);
        }
    }

    /// Returns the index of the last entry.
    pub fn last_index(&self) -> u64 {
        self.snapshot.index + self.entries.len() as u64
    }

    /// Validates what `raft` assumes, so that a corrupt log is an error rather than a panic. Raises
    /// the commit index to `applied`.
    pub(crate) fn validated(mut self, config: &Config) -> Result<Self, Error> {
        if config.id == 0 || config.id >= u64::MAX - 1 {
            return Err(Error::Start(format!(
                "member id {:x} is reserved",
                config.id
            )));
        }
        if (self.snapshot.index == 0) != (self.snapshot.term == 0) {
            return Err(Error::Start(format!(
                "impossible snapshot position {:?}",
                self.snapshot
            )));
        }
        // If nothing was appended after a received snapshot, the WAL still holds the old entries
        // beyond its index. Entries with a lower term than the snapshot cannot follow it.
        if self
            .entries
            .first()
            .is_some_and(|entry| entry.term < self.snapshot.term)
        {
            self.entries.clear();
        }
        let mut last = self.snapshot;
        for entry in &self.entries {
            if !translate::known_type(entry) {
                return Err(Error::Start(
                    "unknown entry type; must be either EntryNormal or EntryConfChange".to_owned(),
                ));
            }
            if entry.index != last.index + 1 || entry.term < last.term || entry.term == 0 {
                return Err(Error::Start(format!(
                    "entry {} of term {} does not follow entry {} of term {}",
                    entry.index, entry.term, last.index, last.term
                )));
            }
            last = Position {
                index: entry.index,
                term: entry.term,
            };
        }
        if self.applied < self.snapshot.index || self.applied > last.index {
            return Err(Error::Start(format!(
                "applied index {} is outside of the log ({} to {})",
                self.applied, self.snapshot.index, last.index
            )));
        }
        self.hard_state.commit = self.hard_state.commit.max(self.applied);
        if self.hard_state.commit > last.index {
            return Err(Error::Start(format!(
                "commit index {} is beyond the last entry {}",
                self.hard_state.commit, last.index
            )));
        }
        if self.evicted_to > self.hard_state.commit {
            return Err(Error::Start(format!(
                "entry {} lacks its data, but is not committed",
                self.evicted_to
            )));
        }
        if self.hard_state.term < last.term {
            // The hard state of this term was lost before its sync, so no peer saw a vote in it.
            self.hard_state.term = last.term;
            self.hard_state.vote = 0;
        }
        translate::check_conf_state(&self.conf_state).map_err(Error::Start)?;
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bootstrap_entry_matches_etcd_encoding() {
        let json = Bytes::from_static(br#"{"id":5,"peerURLs":[],"name":"m1"}"#);
        let mut want = vec![0x08, 0, 0x10, 0, 0x18, 5, 0x22, json.len() as u8];
        want.extend_from_slice(&json);
        let start = Start::bootstrap(&[(5, json.clone()), (6, json)]);
        assert_eq!(start.entries[0].data, want);
        let positions: Vec<_> = start.entries.iter().map(|e| (e.index, e.term)).collect();
        assert_eq!(positions, [(1, 1), (2, 1)]);
        assert_eq!(start.hard_state.commit, 2);
        assert_eq!(start.conf_state.voters, [5, 6]);
    }
}
