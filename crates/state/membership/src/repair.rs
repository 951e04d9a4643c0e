//! Membership repair: compares the members in the database with the snapshot, the log and the stored conf state.
//!
//! etcd before 3.6 started from the snapshot and the log, so bugs in its `members` bucket went unnoticed: `snapshot
//! restore` up to 3.4 and `--force-new-cluster` left former members in it, and 3.5.1 to 3.5.19 did not record
//! promotions or names. Later releases inherited those records.
//!
//! A record is changed only if one of these bugs explains the difference and no evidence
//! contradicts the result. The outcome depends only on the files, never on flags.

use std::collections::{BTreeMap, BTreeSet};

use api::raftpb::ConfState;
use backend::{Backend, Bucket, CONF_STATE, Op, Source};
use bytes::Bytes;
use go_compat::Hex;
use logging::Json;

use crate::conf_state::parse_conf_state;
use crate::membership::{CLUSTER_VERSION_KEY, REMOVED_VALUE};
use crate::{Change, Member, MemberLog, Membership, Version, detect_storage_version};

/// What a database records about the membership.
#[derive(Clone, Debug)]
pub struct StoredMembers {
    /// The `members`, `members_removed` and `cluster` buckets.
    pub members: Membership,
    /// The consistent index.
    pub index: u64,
    /// Raft's conf state after the last conf change, stored since 3.5. etcd's `snapshot restore` leaves a stale one.
    pub conf_state: Option<ConfState>,
    /// Whether the last release to use the database may have read URLs and names from the v2 store instead.
    pub is_before_3_6: bool,
}

impl StoredMembers {
    /// Reads the remaining metadata from `database`, from which `members` was loaded at consistent
    /// index `index`.
    pub fn read(members: Membership, index: u64, database: &dyn Source) -> Self {
        let conf_state = database.get(Bucket::Meta, CONF_STATE).ok().flatten();
        // A release before 3.5 that has used the database after a later one leaves a stale record.
        let conf_state = conf_state.filter(|_| !members.predates(Version::V3_5));
        let storage = detect_storage_version(database);
        Self {
            members,
            index,
            conf_state: conf_state.and_then(|json| parse_conf_state(&json)),
            is_before_3_6: !storage.is_ok_and(|version| version >= Version::V3_6),
        }
    }

    /// Returns whether the `members` bucket agrees with the stored conf state, if there is one.
    pub fn matches_conf_state(&self) -> bool {
        let in_bucket = roles(&self.members.conf_state());
        let stored = self.conf_state.as_ref();
        stored.is_none_or(|state| roles(state) == in_bucket)
    }

    /// Returns whether the ID belongs to a current or removed member.
    pub(crate) fn knows(&self, id: u64) -> bool {
        self.members.member(id).is_some() || self.members.is_removed(id)
    }
}

/// What a Raft snapshot records about the membership. The default is the state before the first entry.
#[derive(Clone, Debug, Default)]
pub struct SnapshotMembers {
    /// The index of the snapshot.
    pub index: u64,
    /// Voters and learners; empty if unknown.
    pub conf_state: ConfState,
    /// Names and URLs from the snapshot's v2 store, if that is readable.
    pub document: Option<Membership>,
}

/// Everything that a member's files record about the membership.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The database.
    pub stored: &'a StoredMembers,
    /// The newest snapshot.
    pub snapshot: &'a SnapshotMembers,
    /// The entries after the snapshot, and any number of earlier ones.
    pub log: &'a MemberLog,
    /// The last index that both the database and the log contain. It is lower than the consistent index if the database
    /// is ahead of the log.
    pub end: u64,
}

/// The result of [`Evidence::review`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Review {
    /// The stored membership with all proven repairs.
    pub members: Membership,
    /// IDs for which the evidence conflicts. Their records are unchanged.
    pub disputed: Vec<u64>,
    /// Voters that the database has lost. The member may have committed entries with too small a quorum, so restoring
    /// the records does not make it safe to rejoin.
    pub lost_voters: Vec<Member>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Voter,
    Learner,
}

fn role(member: &Member) -> Role {
    if member.is_learner {
        Role::Learner
    } else {
        Role::Voter
    }
}

fn roles(state: &ConfState) -> BTreeMap<u64, Role> {
    let learners = state.learners.iter().chain(&state.learners_next);
    let voters = state.voters.iter().chain(&state.voters_outgoing);
    let learners = learners.map(|id| (*id, Role::Learner));
    learners
        .chain(voters.map(|id| (*id, Role::Voter)))
        .collect()
}

impl Evidence<'_> {
    /// Decides which records to repair.
    pub fn review(&self) -> Review {
        let mut review = Review {
            members: self.stored.members.clone(),
            disputed: Vec::new(),
            lost_voters: self.lost_voters(),
        };
        let Some((logged, is_changed)) = self.replay() else {
            return review;
        };
        if !review.lost_voters.is_empty() {
            return review;
        }
        let recorded = self.stored.conf_state.as_ref().map(roles);
        let mut ids: BTreeSet<u64> = recorded.iter().flat_map(|r| r.keys().copied()).collect();
        ids.extend(logged.members.keys());
        ids.extend(self.stored.members.members.keys());
        for id in ids {
            // The stored conf state can predate a restore. It is current if a conf change of this log has rewritten it.
            let is_added = |member: &Member| member.id == id && member.is_learner;
            let current = recorded.as_ref().filter(|roles| {
                is_changed || roles.contains_key(&id) && self.log.additions(self.end).any(is_added)
            });
            self.review_member(id, logged.member(id), current, &mut review);
        }
        let members = &mut review.members;
        members.removed.extend(logged.removed());
        members
            .removed
            .retain(|id| !members.members.contains_key(id));
        members.version = members.version.or(logged.version);
        review
    }

    /// Reviews one ID. `logged` is its record according to the snapshot and the log.
    fn review_member(
        &self,
        id: u64,
        logged: Option<&Member>,
        conf_state: Option<&BTreeMap<u64, Role>>,
        review: &mut Review,
    ) {
        let stored = self.stored.members.member(id);
        let from = stored.map(role);
        let to = logged.map(role);
        // Missing entries can add and remove members, but no entry turns a voter into a learner.
        if !self.is_complete() && (from, to) != (Some(Role::Learner), Some(Role::Voter)) {
            return;
        }
        let is_contradicted = conf_state.is_some_and(|roles| roles.get(&id).copied() != to);
        if is_contradicted || !self.is_explained(id, from, to) {
            review.disputed.push(id);
            return;
        }
        match (stored, logged) {
            (_, None) => drop(review.members.members.remove(&id)),
            // The snapshot's conf state names a member that no file describes.
            (None, Some(logged)) if logged.peer_urls.is_empty() => {
                if logged.is_learner || self.stored.knows(id) {
                    review.disputed.push(id);
                } else {
                    review.lost_voters.push(logged.clone());
                }
            }
            (_, Some(logged)) => drop(review.members.members.insert(id, self.merge(logged))),
        }
    }

    /// Returns whether a known bug can leave role `from` in the database while the log has role
    /// `to`.
    fn is_explained(&self, id: u64, from: Option<Role>, to: Option<Role>) -> bool {
        match (from, to) {
            // A leftover member was added before a restore, or its removal is in the log.
            (Some(_), None) => {
                !self.log.additions(self.end).any(|member| member.id == id)
                    || self.log.contains(0..=self.end, &Change::Remove(id))
            }
            // Up to 3.4, conf changes did not advance the consistent index. The promotion is applied again.
            (Some(Role::Voter), Some(Role::Learner)) => {
                let unapplied = self.end.saturating_add(1)..=u64::MAX;
                self.log.contains(unapplied, &Change::Promote(id))
            }
            _ => true,
        }
    }

    /// Takes names and URLs from the source that the last release used, and fills gaps from the other one.
    fn merge(&self, logged: &Member) -> Member {
        let stored = self.stored.members.member(logged.id).unwrap_or(logged);
        let (first, second) = if self.stored.is_before_3_6 && self.is_complete() {
            (logged, stored)
        } else {
            (stored, logged)
        };
        let mut member = first.clone();
        member.is_learner = logged.is_learner;
        if member.name.is_empty() {
            member.name.clone_from(&second.name);
        }
        if member.client_urls.is_empty() {
            member.client_urls.clone_from(&second.client_urls);
        }
        member
    }

    fn is_complete(&self) -> bool {
        self.end >= self.stored.index
    }

    /// Returns the membership at `end` according to the snapshot and the log, and whether a conf
    /// change after the snapshot was accepted. Returns `None` if they do not determine it.
    fn replay(&self) -> Option<(Membership, bool)> {
        let snapshot = self.snapshot;
        let database = &self.stored.members;
        if snapshot.index > 0 && snapshot.conf_state.voters.is_empty() {
            return None;
        }
        let document = snapshot.document.as_ref();
        let mut members = Membership::new(database.settings);
        for (id, role) in roles(&snapshot.conf_state) {
            let known = document.and_then(|d| d.member(id)).or(database.member(id));
            let member = Member {
                id,
                is_learner: role == Role::Learner,
                ..known.cloned().unwrap_or_default()
            };
            members.members.insert(id, member);
        }
        let removed = document.into_iter().flat_map(Membership::removed);
        members.removed = removed.filter(|id| members.member(*id).is_none()).collect();
        members.version = document.and_then(Membership::version);
        let range = snapshot.index.saturating_add(1)..=self.end;
        let is_changed = self.log.replay(range, &mut members, self.stored);
        let has_voter = members.voters().next().is_some();
        has_voter.then_some((members, is_changed))
    }

    /// Returns the voters that the log adds and never removes, and that neither the database nor
    /// the snapshot has. An earlier Stele release deleted such records when it replayed the log
    /// under the wrong learner limit.
    fn lost_voters(&self) -> Vec<Member> {
        let log = self.log;
        let end = self.end;
        if !log.additions(end).any(|member| member.is_learner) {
            return Vec::new();
        }
        let in_snapshot = roles(&self.snapshot.conf_state);
        let recorded = self.stored.conf_state.as_ref();
        // A promotion by itself proves nothing: etcd 3.4 and 3.5 propose it for any ID.
        let has_voted = |id: u64| {
            recorded.is_some_and(|state| state.voters.contains(&id))
                || log.contains(0..=end, &Change::Promote(id)) && log.has_published(id)
        };
        let is_lost = |id: u64| {
            !self.stored.knows(id)
                && !in_snapshot.contains_key(&id)
                && !log.contains(0..=u64::MAX, &Change::Remove(id))
                && has_voted(id)
        };
        let lost = log.additions(end).filter(|member| is_lost(member.id));
        let lost: BTreeMap<u64, &Member> = lost.map(|member| (member.id, member)).collect();
        let as_voter = |member: &Member| Member {
            is_learner: false,
            ..member.clone()
        };
        lost.into_values().map(as_voter).collect()
    }
}

impl Review {
    /// Returns whether all evidence confirms the database.
    pub fn confirms(&self, stored: &StoredMembers) -> bool {
        self.disputed.is_empty() && self.lost_voters.is_empty() && self.members == stored.members
    }

    /// Explains why the member must not start and how to recover; `None` if no voter is lost.
    pub fn startup_error(&self) -> Option<String> {
        let ids = self.lost_voters.iter().map(|m| Hex(m.id).to_string());
        let ids: Vec<String> = ids.collect();
        (!ids.is_empty()).then(|| {
            format!(
                "the database lacks voting members [{}] that the Raft log never removed, so this member may have \
                 committed writes without the rest of its cluster. Do not start etcd on this directory either. To \
                 recover, keep a copy of the directory, run 'etcdctl member remove {}' against the other members, then \
                 'etcdctl member add', and start this member with an empty data directory. If no intact majority is \
                 left, stop all members, start one of them once with --force-new-cluster and re-add the others",
                ids.join(" "),
                Hex(self.members.local_id())
            )
        })
    }

    /// Returns the membership including the lost voters, so that `--force-new-cluster` can remove
    /// them through the log.
    pub fn with_lost_voters(mut self) -> Membership {
        let lost = self.lost_voters.into_iter().map(|m| (m.id, m));
        self.members.members.extend(lost);
        self.members
    }

    /// Commits the repairs to `backend`, from which `stored` was read, and logs the conflicts that remain.
    pub fn write(&self, stored: &StoredMembers, backend: &Backend) -> Result<(), backend::Error> {
        let lost = self.lost_voters.iter().map(|member| member.id);
        let unresolved: Vec<u64> = lost.chain(self.disputed.iter().copied()).collect();
        if !unresolved.is_empty() {
            tracing::warn!(
                "member-ids" = %hex_list(&unresolved),
                "the database, the log and the conf state disagree about some members; leaving their records unchanged"
            );
        }
        Corrections::between(&stored.members, &self.members).write(backend)
    }
}

fn hex_list(ids: &[u64]) -> Json<Vec<String>> {
    Json(ids.iter().map(|id| Hex(*id).to_string()).collect())
}

/// The difference between the stored membership and the repaired one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Corrections {
    /// Former members that the database still lists.
    pub former_members: Vec<u64>,
    /// Members that the database lacks.
    pub missing: Vec<u64>,
    /// Members with the wrong learner flag.
    pub wrong_role: Vec<u64>,
    /// The writes that repair the database. They also cover names, URLs, removed IDs and the
    /// cluster version.
    pub ops: Vec<Op>,
}

impl Corrections {
    /// Computes the writes that turn `database` into `repaired`.
    pub fn between(database: &Membership, repaired: &Membership) -> Self {
        let mut corrections = Self::default();
        for member in database.members() {
            if repaired.member(member.id).is_none() {
                corrections.former_members.push(member.id);
                corrections.delete(Bucket::Members, member.id);
            }
        }
        for member in repaired.members() {
            let stored = database.member(member.id);
            match stored {
                None => corrections.missing.push(member.id),
                Some(stored) if stored.is_learner != member.is_learner => {
                    corrections.wrong_role.push(member.id);
                }
                Some(_) => {}
            }
            if stored != Some(member) {
                corrections.put(Bucket::Members, member.id, member.to_json());
            }
        }
        for id in database.removed.difference(&repaired.removed) {
            corrections.delete(Bucket::MembersRemoved, *id);
        }
        for id in repaired.removed.difference(&database.removed) {
            corrections.put(Bucket::MembersRemoved, *id, REMOVED_VALUE.to_owned());
        }
        if let Some(version) = repaired.version
            && database.version != repaired.version
        {
            corrections.ops.push(Op::Put {
                bucket: Bucket::Cluster,
                key: Bytes::from_static(CLUSTER_VERSION_KEY.as_bytes()),
                value: version.to_string().into(),
            });
        }
        corrections
    }

    /// Commits the corrections atomically and logs them as a warning.
    fn write(self, backend: &Backend) -> Result<(), backend::Error> {
        if self.ops.is_empty() {
            return Ok(());
        }
        tracing::warn!(
            "former-members" = %hex_list(&self.former_members),
            "missing-members" = %hex_list(&self.missing),
            "members-with-wrong-vote" = %hex_list(&self.wrong_role),
            "changed-records" = self.ops.len(),
            "repaired the members in the database from snapshot and log"
        );
        backend.background(self.ops).wait()
    }

    fn put(&mut self, bucket: Bucket, id: u64, value: String) {
        self.ops.push(Op::Put {
            bucket,
            key: Hex(id).to_string().into(),
            value: value.into(),
        });
    }

    fn delete(&mut self, bucket: Bucket, id: u64) {
        self.ops.push(Op::Delete {
            bucket,
            key: Hex(id).to_string().into(),
        });
    }
}

#[cfg(test)]
#[path = "repair_tests.rs"]
mod tests;
