//! Oracle that observes what members apply and store. All members must agree, and their changes are
//! the reference against which client responses are checked.

use std::collections::{BTreeMap, BTreeSet};

use api::RawKv;
use api::raftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, Snapshot, SnapshotMetadata,
};
use backend::{Bucket, Position};
use bytes::Bytes;
use membership::Membership;
use mvcc::{Event, EventKind};
use primitives::Mutex;
use prost::Message as _;
use testkit::checked::history::{Change, KeyState, WatchLog};

/// A checksum of each bucket.
type Content = Vec<(Bucket, u32)>;

/// The changes of one revision: key, whether it was deleted, and the record.
type Changes = Vec<(String, bool, RawKv)>;

/// An applied entry that holds a request.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub index: u64,
    pub term: u64,
    pub data: Bytes,
    /// Microseconds from the election of its term until a member first applied it.
    pub term_age: Option<u64>,
}

#[derive(Debug, Default)]
struct Observations {
    /// The simulated time.
    now: u64,
    proposals: Vec<Proposal>,
    /// The term and content hash of each entry, by index.
    entries: BTreeMap<u64, (u64, u64)>,
    revisions: BTreeMap<i64, Changes>,
    /// The bucket checksums after each entry, and the member that reported them first.
    contents: BTreeMap<u64, (usize, Content)>,
    /// The membership at each entry.
    memberships: BTreeMap<u64, ReportedMembership>,
    /// Indexes of the entries that add a learner, accepted or not.
    additions: BTreeSet<u64>,
    /// The revision and the checksum of the leases after each entry, in runs with backups.
    moments: BTreeMap<u64, (i64, u32)>,
    /// The leader of each term, and the time of its election.
    leaders: BTreeMap<u64, (u64, u64)>,
    violations: Vec<String>,
}

/// Compares what members apply and store, and collects the violations of a run.
#[derive(Debug, Default)]
pub struct Oracle(Mutex<Observations>);

/// The parts of a snapshot at one entry. They are encoded on demand, because few entries get one.
#[derive(Debug)]
struct ReportedMembership {
    /// The member that reported it first.
    reporter: usize,
    cluster: v2store::Cluster,
    metadata: SnapshotMetadata,
}

impl Oracle {
    /// Sets the time of the observations that follow.
    pub fn set_time(&self, now: u64) {
        self.0.lock().now = now;
    }

    /// Records a violation.
    pub fn report_violation(&self, violation: String) {
        self.0.lock().violations.push(violation);
    }

    /// Forgets a cluster of which nothing is left.
    pub fn start_over(&self) {
        let mut observed = self.0.lock();
        *observed = Observations {
            violations: std::mem::take(&mut observed.violations),
            ..Observations::default()
        };
    }

    /// Returns the violations found so far.
    pub fn violations(&self) -> Vec<String> {
        self.0.lock().violations.clone()
    }

    /// Returns whether no violation has been found so far.
    pub fn is_clean(&self) -> bool {
        self.0.lock().violations.is_empty()
    }

    /// Records that a member applies `entry`. All members must apply the same entry at each index.
    pub fn record_entry(&self, member: usize, entry: &Entry) {
        let mut observed = self.0.lock();
        if entry.r#type == EntryType::Normal as i32 && !observed.entries.contains_key(&entry.index)
        {
            let elected = observed.leaders.get(&entry.term);
            let term_age = elected.map(|(_, time)| observed.now - time);
            observed.proposals.push(Proposal {
                index: entry.index,
                term: entry.term,
                data: entry.data.clone(),
                term_age,
            });
        }
        let found = (entry.term, hash(&entry.data) ^ entry.r#type as u64);
        let first = *observed.entries.entry(entry.index).or_insert(found);
        if first != found {
            observed.violations.push(format!(
                "member {member} applies a different entry {} than other members: {found:x?}, {first:x?}",
                entry.index
            ));
        }
        let adds_learner = |change: ConfChange| change.r#type() == ConfChangeType::AddLearnerNode;
        if entry.r#type == EntryType::ConfChange as i32
            && ConfChange::decode(entry.data.clone()).is_ok_and(adds_learner)
        {
            observed.additions.insert(entry.index);
        }
    }

    /// Returns the requests that members have applied.
    pub(crate) fn proposals(&self) -> Vec<Proposal> {
        self.0.lock().proposals.clone()
    }

    /// Records a member's membership at position `at`. All members must agree on it.
    pub fn record_membership(&self, member: usize, at: Position, membership: &Membership) {
        let mut observed = self.0.lock();
        let conf_state = membership.conf_state();
        let report = || ReportedMembership {
            reporter: member,
            cluster: membership.into(),
            metadata: SnapshotMetadata {
                conf_state: conf_state.clone(),
                index: at.index,
                term: at.term,
            },
        };
        let first = observed.memberships.entry(at.index).or_insert_with(report);
        if first.metadata.conf_state != conf_state {
            let violation = format!(
                "members {} and {member} disagree on the membership at entry {}: {:x?}, {conf_state:x?}",
                first.reporter, at.index, first.metadata.conf_state
            );
            observed.violations.push(violation);
        }
    }

    /// Returns the snapshot of the state after entry `index`.
    pub fn snapshot(&self, index: u64) -> Option<Snapshot> {
        let observed = self.0.lock();
        let membership = observed.memberships.get(&index)?;
        Some(Snapshot {
            data: membership.cluster.to_document().into(),
            metadata: membership.metadata.clone(),
        })
    }

    /// Returns the newest membership that any member has applied.
    pub fn conf_state(&self) -> ConfState {
        let observed = self.0.lock();
        let newest = observed.memberships.values().next_back();
        newest.map_or_default(|membership| membership.metadata.conf_state.clone())
    }

    /// Returns the number of applied entries that add a learner, and the index of the last one.
    pub fn additions(&self) -> (usize, u64) {
        let observed = self.0.lock();
        (
            observed.additions.len(),
            observed.additions.last().copied().unwrap_or(0),
        )
    }

    /// Returns the highest term that had a leader.
    pub fn newest_term(&self) -> u64 {
        self.0
            .lock()
            .leaders
            .keys()
            .next_back()
            .copied()
            .unwrap_or(0)
    }

    /// Returns the number of terms that had a leader.
    pub fn elections(&self) -> usize {
        self.0.lock().leaders.len()
    }

    /// Records a member's bucket checksums after entry `index`. All members must agree on them.
    pub fn record_content(&self, member: usize, index: u64, content: &[(Bucket, u32)]) {
        let mut observed = self.0.lock();
        let first = observed.contents.entry(index);
        let (other, expected) = first.or_insert_with(|| (member, content.to_vec()));
        let pairs = content.iter().zip(expected.iter());
        let different = pairs.filter(|(found, expected)| found != expected);
        let buckets: Vec<_> = different.map(|((bucket, _), _)| *bucket).collect();
        if !buckets.is_empty() {
            let violation =
                format!("members {other} and {member} differ after entry {index}: {buckets:?}");
            observed.violations.push(violation);
        }
    }

    /// Records the revision and the checksum of the leases after entry `index`.
    pub fn record_moment(&self, index: u64, revision: i64, leases: u32) {
        self.0.lock().moments.insert(index, (revision, leases));
    }

    /// Returns the checksums that the leases had at `revision`, oldest first, and whether the state
    /// just after the last is known too.
    pub fn leases_at(&self, revision: i64) -> (Vec<u32>, bool) {
        let observed = self.0.lock();
        let moments = observed.moments.iter();
        let moments: Vec<_> = moments.filter(|(_, (at, _))| *at == revision).collect();
        let has_next = |(index, _): &(&u64, _)| observed.moments.contains_key(&(**index + 1));
        let is_to_end = moments.last().is_some_and(has_next);
        (
            moments.iter().map(|(_, (_, sum))| *sum).collect(),
            is_to_end,
        )
    }

    /// Records the leader of a term. There must be only one.
    pub fn record_leader(&self, term: u64, id: u64) {
        let mut observed = self.0.lock();
        let now = observed.now;
        let (first, _) = *observed.leaders.entry(term).or_insert((id, now));
        if first != id {
            observed
                .violations
                .push(format!("two leaders in term {term}: {first:x}, {id:x}"));
        }
    }

    /// Records the changes that a member made at `revision`. All members must make the same ones.
    pub fn record_changes(&self, member: usize, revision: i64, events: &[Event]) {
        let found: Changes = events
            .iter()
            .map(|event| {
                let key = String::from_utf8_lossy(&event.key).into_owned();
                (key, event.kind == EventKind::Delete, event.kv.clone())
            })
            .collect();
        let mut observed = self.0.lock();
        let first = observed
            .revisions
            .entry(revision)
            .or_insert_with(|| found.clone());
        if *first != found {
            let violation =
                format!("member {member} has {found:?} at revision {revision}, not {first:?}");
            observed.violations.push(violation);
        }
    }

    /// Returns all records that were ever stored, oldest first.
    pub fn records(&self) -> Vec<RawKv> {
        let observed = self.0.lock();
        let changes = observed.revisions.values().flatten();
        let stored = changes.filter(|(_, deleted, _)| !deleted);
        stored.map(|(_, _, record)| record.clone()).collect()
    }

    /// Returns all changes, as the log of a watcher that has watched every key from the start.
    pub fn reference_log(&self) -> WatchLog {
        let observed = self.0.lock();
        let mut stored: BTreeMap<&String, KeyState> = BTreeMap::new();
        let mut changes = Vec::new();
        for (revision, list) in &observed.revisions {
            // Changes earlier in the same transaction do not count as the previous state.
            let previous: Vec<_> = list
                .iter()
                .map(|(key, ..)| stored.get(key).cloned())
                .collect();
            for ((key, deleted, record), before) in list.iter().zip(previous) {
                let after = (!deleted).then(|| KeyState::from_kv(record).1);
                match &after {
                    Some(pair) => stored.insert(key, pair.clone()),
                    None => stored.remove(key),
                };
                changes.push(Change {
                    revision: *revision,
                    key: key.clone(),
                    after,
                    before,
                });
            }
        }
        WatchLog {
            name: "everything".to_owned(),
            from: "\0".to_owned(),
            end: "\u{7f}".to_owned(),
            first: 2,
            last: observed.revisions.keys().last().copied().unwrap_or(1),
            changes,
            observations: Vec::new(),
        }
    }
}

/// Returns the FNV-1a hash of `bytes`.
pub fn hash(bytes: &[u8]) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
