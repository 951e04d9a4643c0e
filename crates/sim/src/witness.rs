//! Whoever sees what members apply, and what they hold then. That must be the same for all, and what any of them has applied
//! is the truth that clients' answers are compared with.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use api::RawKv;
use api::raftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, Snapshot, SnapshotMetadata,
};
use backend::{Bucket, Position};
use cluster::Membership;
use mvcc::{Event, EventKind};
use prost::Message as _;
use testkit::checked::history::{Change, Pair, Seen};

/// A checksum of each bucket.
type Content = Vec<(Bucket, u32)>;

/// The changes of one revision: key, whether it was deleted, and the record.
type Changes = Vec<(String, bool, RawKv)>;

#[derive(Debug, Default)]
struct Known {
    /// Term and content of each entry.
    entries: BTreeMap<u64, (u64, u64)>,
    revisions: BTreeMap<i64, Changes>,
    /// What members held after an entry, and which one said so first.
    contents: BTreeMap<u64, (usize, Content)>,
    /// The snapshot that stands for each entry, with the membership then, and which member reported it first.
    snapshots: BTreeMap<u64, (usize, Snapshot)>,
    /// Indexes of the entries that add a learner, accepted or not.
    additions: BTreeSet<u64>,
    /// Who led in each term.
    leaders: BTreeMap<u64, u64>,
    broken: Vec<String>,
}

/// Compares what members apply and hold.
#[derive(Debug, Default)]
pub struct Witness(Mutex<Known>);

impl Witness {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Something is wrong.
    pub fn accuse(&self, what: String) {
        self.known().broken.push(what);
    }

    /// What was wrong so far.
    pub fn broken(&self) -> Vec<String> {
        self.known().broken.clone()
    }

    /// Whether anything was wrong so far.
    pub fn is_content(&self) -> bool {
        self.known().broken.is_empty()
    }

    /// A member applies an entry.
    pub fn applies(&self, member: usize, entry: &Entry) {
        let mut known = self.known();
        let found = (entry.term, hash(&entry.data) ^ entry.r#type as u64);
        let first = *known.entries.entry(entry.index).or_insert(found);
        if first != found {
            known.broken.push(format!(
                "member {member} applies another entry {} than others did: {found:x?}, {first:x?}",
                entry.index
            ));
        }
        let adds_learner = |change: ConfChange| change.r#type() == ConfChangeType::AddLearnerNode;
        if entry.r#type == EntryType::ConfChange as i32
            && ConfChange::decode(entry.data.clone()).is_ok_and(adds_learner)
        {
            known.additions.insert(entry.index);
        }
    }

    /// A member's database is at this entry, with this membership. All members must agree on it.
    pub fn lists(&self, member: usize, at: Position, membership: &Membership) {
        let mut known = self.known();
        let conf_state = membership.conf_state();
        let (other, first) = known.snapshots.entry(at.index).or_insert_with(|| {
            let snapshot = Snapshot {
                data: v2store::Cluster::from(membership).to_document().into(),
                metadata: SnapshotMetadata {
                    conf_state: conf_state.clone(),
                    index: at.index,
                    term: at.term,
                },
            };
            (member, snapshot)
        });
        if first.metadata.conf_state != conf_state {
            let text = format!(
                "members {other} and {member} disagree on the membership at entry {}: {:x?}, {conf_state:x?}",
                at.index, first.metadata.conf_state
            );
            known.broken.push(text);
        }
    }

    /// The snapshot of the state after entry `index`.
    pub fn snapshot(&self, index: u64) -> Option<Snapshot> {
        Some(self.known().snapshots.get(&index)?.1.clone())
    }

    /// The newest membership that any member has applied.
    pub fn conf_state(&self) -> ConfState {
        let known = self.known();
        let newest = known.snapshots.values().next_back();
        newest
            .map(|(_, snapshot)| snapshot.metadata.conf_state.clone())
            .unwrap_or_default()
    }

    /// How many entries that add a learner were applied, and the index of the last one.
    pub fn additions(&self) -> (usize, u64) {
        let known = self.known();
        (
            known.additions.len(),
            known.additions.last().copied().unwrap_or(0),
        )
    }

    /// The number of terms that had a leader.
    pub fn elections(&self) -> usize {
        self.known().leaders.len()
    }

    /// A member has applied everything up to an entry, and holds this now.
    pub fn holds(&self, member: usize, index: u64, content: &[(Bucket, u32)]) {
        let mut known = self.known();
        let first = known.contents.entry(index);
        let (other, expected) = first.or_insert_with(|| (member, content.to_vec()));
        let pairs = content.iter().zip(expected.iter());
        let different = pairs.filter(|(found, expected)| found != expected);
        let buckets: Vec<_> = different.map(|((bucket, _), _)| *bucket).collect();
        if !buckets.is_empty() {
            let text =
                format!("members {other} and {member} differ after entry {index}: {buckets:?}");
            known.broken.push(text);
        }
    }

    /// A member leads.
    pub fn leads(&self, term: u64, id: u64) {
        let mut known = self.known();
        let first = *known.leaders.entry(term).or_insert(id);
        if first != id {
            known
                .broken
                .push(format!("two leaders in term {term}: {first:x}, {id:x}"));
        }
    }

    /// A member has made these changes at a revision.
    pub fn changes(&self, member: usize, revision: i64, events: &[Event]) {
        let found: Changes = events
            .iter()
            .map(|event| {
                let key = String::from_utf8_lossy(&event.key).into_owned();
                (key, event.kind == EventKind::Delete, event.kv.clone())
            })
            .collect();
        let mut known = self.known();
        let first = known
            .revisions
            .entry(revision)
            .or_insert_with(|| found.clone());
        if *first != found {
            let text =
                format!("member {member} has {found:?} at revision {revision}, not {first:?}");
            known.broken.push(text);
        }
    }

    /// All records that were stored, the oldest first.
    pub fn records(&self) -> Vec<RawKv> {
        let known = self.known();
        let changes = known.revisions.values().flatten();
        let stored = changes.filter(|(_, deleted, _)| !deleted);
        stored.map(|(_, _, record)| record.clone()).collect()
    }

    /// All changes, as one who has watched everything from the beginning on would tell them.
    pub fn everything(&self) -> Seen {
        let known = self.known();
        let mut stored: BTreeMap<&String, Pair> = BTreeMap::new();
        let mut changes = Vec::new();
        for (revision, list) in &known.revisions {
            // What a change of the same transaction has left is no earlier state.
            let before = stored.clone();
            for (key, deleted, record) in list {
                let now = (!deleted).then(|| Pair::of(record).1);
                match &now {
                    Some(pair) => stored.insert(key, pair.clone()),
                    None => stored.remove(key),
                };
                changes.push(Change {
                    revision: *revision,
                    key: key.clone(),
                    now,
                    before: before.get(key).cloned(),
                });
            }
        }
        Seen {
            name: "everything".to_owned(),
            from: "\0".to_owned(),
            end: "\u{7f}".to_owned(),
            first: 2,
            last: known.revisions.keys().last().copied().unwrap_or(1),
            changes,
            sights: Vec::new(),
        }
    }
}

/// FNV-1a.
pub fn hash(bytes: &[u8]) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
