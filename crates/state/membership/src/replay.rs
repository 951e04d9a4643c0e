//! Membership replay: computes the members from log entries without applying them.
//!
//! The log does not record whether a conf change was accepted. That follows from the members at that index, with one
//! exception: adding a learner also depends on `--max-learners`, which can differ between members and between restarts.
//! [`Replay`] predicts entries that are still to be applied, so it uses the current limit. [`MemberLog`] reconstructs
//! entries that were applied, so it uses no limit and looks up each outcome instead.

use std::ops::RangeInclusive;

use api::etcdserverpb::InternalRaftRequest;
use api::raftpb::{ConfChange, Entry, EntryType};
use bytes::Bytes;
use prost::Message as _;

use crate::legacy::has_any_field;
use crate::{Change, LegacyRequest, Member, Membership, StoredMembers, is_legacy_entry};

/// Fields of `InternalRaftRequest` that concern the membership: a v2 request, the cluster version, a member's
/// attributes.
const MEMBERSHIP_FIELDS: [u64; 3] = [2, 1300, 1301];

/// The effect of one entry on the membership.
#[derive(Clone, Debug)]
enum Step {
    Change(Change),
    Request(LegacyRequest),
}

impl Step {
    /// Returns `None` for unrelated entries and for malformed ones, which the apply thread reports.
    fn of(entry: &Entry) -> Option<Self> {
        match EntryType::try_from(entry.r#type).ok()? {
            EntryType::ConfChange => {
                let change = ConfChange::decode(entry.data.clone()).ok()?;
                Change::decode(&change).ok().map(Self::Change)
            }
            EntryType::Normal => request(&entry.data).map(Self::Request),
            EntryType::ConfChangeV2 => None,
        }
    }
}

/// Returns whether a restart reads this entry even though the database contains it: it concerns the
/// membership, or the v2 store.
pub fn is_read_at_startup(entry: &Entry) -> bool {
    entry.r#type != EntryType::Normal as i32
        || crate::is_legacy_entry(&entry.data)
        || Step::of(entry).is_some()
}

/// Predicts the membership after entries that this process is about to apply.
#[derive(Clone, Debug)]
pub struct Replay(Membership);

impl Replay {
    /// Starts from the membership at the last applied entry.
    pub fn after(membership: &Membership) -> Self {
        Self(membership.clone())
    }

    /// Applies the next entry to the prediction.
    pub fn apply(&mut self, entry: &Entry) {
        match Step::of(entry) {
            Some(Step::Change(change)) if self.0.validate(&change).is_ok() => {
                apply_change(&mut self.0, &change);
            }
            Some(Step::Request(request)) => apply_request(&mut self.0, &request),
            _ => {}
        }
    }

    /// Returns the membership after all entries.
    pub fn finish(self) -> Membership {
        self.0
    }
}

/// The entries of a log that concern the membership, in index order.
#[derive(Clone, Debug, Default)]
pub struct MemberLog {
    steps: Vec<(u64, Step)>,
}

impl MemberLog {
    /// Appends entries. As in the WAL, an entry replaces those at and after its index.
    pub fn extend<'e>(&mut self, entries: impl IntoIterator<Item = &'e Entry>) {
        for entry in entries {
            while self.steps.last().is_some_and(|(at, _)| *at >= entry.index) {
                self.steps.pop();
            }
            self.steps
                .extend(Step::of(entry).map(|step| (entry.index, step)));
        }
    }

    /// Returns whether the entry at `index`, which adds a learner, passed the learner limit.
    /// Returns `None` for other entries, and if the database has not applied the entry and so does
    /// not record the outcome.
    pub fn learner_accepted(&self, index: u64, stored: &StoredMembers) -> Option<bool> {
        let id = self.changes(index..=index).find_map(added_learner)?;
        // An ID is a hash of the peer URLs and the time in seconds, so an immediate retry as a
        // voter has the same ID.
        let is_voter = stored.members.member(id).is_some_and(|m| !m.is_learner);
        let adds_voter = |change: &Change| match change {
            Change::Add { member, as_learner } => member.id == id && !as_learner,
            _ => false,
        };
        if is_voter && self.changes(index..=u64::MAX).any(adds_voter) {
            return Some(false);
        }
        // An accepted ID stays in the database forever, as a member or as removed. Only a member
        // can publish.
        let is_accepted = stored.knows(id) || self.has_published(id);
        (is_accepted || index <= stored.index).then_some(is_accepted)
    }

    /// Replays applied entries on `members`. Returns whether any conf change was accepted.
    pub(crate) fn replay(
        &self,
        range: RangeInclusive<u64>,
        members: &mut Membership,
        stored: &StoredMembers,
    ) -> bool {
        members.settings.max_learners = usize::MAX;
        let mut is_changed = false;
        for (index, step) in self.steps.iter().filter(|(at, _)| range.contains(at)) {
            match step {
                Step::Request(request) => apply_request(members, request),
                Step::Change(change) => {
                    let is_over_limit = self.learner_accepted(*index, stored) == Some(false);
                    if !is_over_limit && members.validate(change).is_ok() {
                        apply_change(members, change);
                        is_changed = true;
                    }
                }
            }
        }
        is_changed
    }

    /// Iterates over the conf changes in a range of indexes, accepted or not.
    pub(crate) fn changes(&self, range: RangeInclusive<u64>) -> impl Iterator<Item = &Change> {
        let first = self.steps.partition_point(|(at, _)| at < range.start());
        let steps = self.steps[first..].iter();
        steps
            .take_while(move |(at, _)| at <= range.end())
            .filter_map(|(_, step)| match step {
                Step::Change(change) => Some(change),
                Step::Request(_) => None,
            })
    }

    /// Returns the index of the last conf change up to `end` that `matches`, accepted or not.
    pub fn last_change(&self, end: u64, matches: impl Fn(&Change) -> bool) -> Option<u64> {
        let mut steps = self.steps.iter().rev();
        let found = steps.find(|(at, step)| {
            *at <= end && matches!(step, Step::Change(change) if matches(change))
        });
        found.map(|(at, _)| *at)
    }

    /// Iterates over the members that entries up to `end` propose to add.
    pub fn additions(&self, end: u64) -> impl Iterator<Item = &Member> {
        self.changes(0..=end).filter_map(|change| match change {
            Change::Add { member, .. } => Some(member),
            _ => None,
        })
    }

    /// Returns whether an entry in `range` proposes this change.
    pub(crate) fn contains(&self, range: RangeInclusive<u64>, change: &Change) -> bool {
        self.changes(range).any(|logged| logged == change)
    }

    /// Returns whether the member has published its attributes, which proves that it joined the
    /// cluster.
    pub(crate) fn has_published(&self, id: u64) -> bool {
        self.steps.iter().any(|(_, step)| {
            matches!(step, Step::Request(LegacyRequest::SetAttributes { member_id, .. }) if *member_id == id)
        })
    }
}

fn added_learner(change: &Change) -> Option<u64> {
    matches!(
        change,
        Change::Add {
            as_learner: true,
            ..
        }
    )
    .then(|| change.member_id())
}

/// Decodes the attribute or cluster version request in a normal entry, if there is one.
fn request(data: &Bytes) -> Option<LegacyRequest> {
    let about_cluster = |request: &LegacyRequest| !matches!(request, LegacyRequest::Other { .. });
    if is_legacy_entry(data) {
        let decoded = LegacyRequest::decode(data).ok();
        return decoded.map(|(_, request)| request).filter(about_cluster);
    }
    if !has_any_field(data, &MEMBERSHIP_FIELDS) {
        return None;
    }
    let request = InternalRaftRequest::decode(data.clone()).ok()?;
    if let Some(set) = request.cluster_version_set {
        return set.ver.parse().ok().map(LegacyRequest::SetVersion);
    }
    if let Some(set) = request.cluster_member_attr_set {
        let attributes = set.member_attributes.unwrap_or_default();
        return Some(LegacyRequest::SetAttributes {
            member_id: set.member_id,
            name: attributes.name,
            client_urls: attributes.client_urls,
        });
    }
    let request = LegacyRequest::from_request(request.v2.as_ref()?).ok();
    request.filter(about_cluster)
}

fn apply_change(membership: &mut Membership, change: &Change) {
    let members = &mut membership.members;
    match change {
        Change::Add { member, .. } => {
            members.insert(member.id, member.clone());
        }
        Change::Promote(id) => {
            members.entry(*id).and_modify(|m| m.is_learner = false);
        }
        Change::Remove(id) => {
            members.remove(id);
            membership.removed.insert(*id);
        }
        Change::Update { id, peer_urls } => {
            let urls = peer_urls.clone();
            members.entry(*id).and_modify(|m| m.peer_urls = urls);
        }
    }
}

fn apply_request(membership: &mut Membership, request: &LegacyRequest) {
    match request {
        LegacyRequest::SetAttributes {
            member_id,
            name,
            client_urls,
        } => {
            if let Some(member) = membership.members.get_mut(member_id) {
                member.name.clone_from(name);
                member.client_urls.clone_from(client_urls);
            }
        }
        LegacyRequest::SetVersion(version) => membership.version = Some(*version),
        LegacyRequest::Other { .. } => {}
    }
}
