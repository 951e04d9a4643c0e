//! Tests of the membership repair.

use api::raftpb::{Entry, EntryType};
use proptest::prelude::*;
use prost::Message as _;

use super::*;
use crate::records::testing::MapRecords;
use crate::requests::publish_request;
use crate::{Persist, Settings};

fn settings() -> Settings {
    Settings {
        local_id: 1,
        cluster_id: 0xc1,
        max_learners: 1,
        server_version: Version::new(3, 7, 3),
    }
}

fn add(id: u64, is_learner: bool) -> Change {
    Change::Add {
        member: Member {
            id,
            peer_urls: vec![format!("http://m{id}:1")],
            is_learner,
            ..Member::default()
        },
        as_learner: is_learner,
    }
}

/// The files of a member that applies entries as the server does.
#[derive(Clone, Debug)]
struct Files {
    stored: StoredMembers,
    snapshot: SnapshotMembers,
    log: MemberLog,
}

impl Files {
    /// A new cluster of member 1.
    fn new() -> Self {
        let mut files = Self {
            stored: StoredMembers {
                members: Membership::new(settings()),
                index: 0,
                conf_state: None,
                is_before_3_6: false,
            },
            snapshot: SnapshotMembers::default(),
            log: MemberLog::default(),
        };
        files.apply(&[add(1, false)]);
        files
    }

    fn append(&mut self, kind: EntryType, data: Vec<u8>) {
        self.stored.index += 1;
        self.log.extend([&Entry {
            r#type: kind as i32,
            term: 1,
            index: self.stored.index,
            data: data.into(),
        }]);
    }

    fn apply(&mut self, changes: &[Change]) {
        for change in changes {
            self.append(EntryType::ConfChange, change.encode(7).encode_to_vec());
            let members = &mut self.stored.members;
            if members.validate(change).is_ok() {
                members.apply(change, Persist::Backend(&mut MapRecords::default()));
                self.stored.conf_state = Some(members.conf_state());
            }
        }
    }

    fn publish(&mut self, id: u64) {
        let name = format!("m{id}");
        let urls = ["http://c:1".to_owned()];
        let members = &mut self.stored.members;
        if members.member(id).is_some() {
            members
                .set_attributes(id, &name, &urls, Persist::MemoryOnly)
                .unwrap();
            let request = publish_request(1, id, &name, &urls);
            self.append(EntryType::Normal, request.encode_to_vec());
        }
    }

    /// Appends a request as 3.5 and older wrote it, without changing the database.
    fn append_v2(&mut self, path: &str, value: &str) {
        let request = api::etcdserverpb::Request {
            id: 5,
            method: "PUT".to_owned(),
            path: path.to_owned(),
            val: value.to_owned(),
            ..Default::default()
        };
        self.append(EntryType::Normal, request.encode_to_vec());
    }

    fn set_limit(&mut self, max_learners: usize) {
        self.stored.members.settings.max_learners = max_learners;
    }

    fn take_snapshot(&mut self) {
        self.snapshot = SnapshotMembers {
            index: self.stored.index,
            conf_state: self.stored.members.conf_state(),
            document: Some(self.stored.members.clone()),
        };
    }

    /// The `members` bucket, for corrupting it.
    fn bucket(&mut self) -> &mut BTreeMap<u64, Member> {
        &mut self.stored.members.members
    }

    fn review_up_to(&self, end: u64) -> Review {
        let evidence = Evidence {
            stored: &self.stored,
            snapshot: &self.snapshot,
            log: &self.log,
            end,
        };
        evidence.review()
    }

    fn review(&self) -> Review {
        self.review_up_to(self.stored.index)
    }

    fn corrections(&self) -> Corrections {
        Corrections::between(&self.stored.members, &self.review().members)
    }

    fn lost_voters(&self) -> Vec<u64> {
        self.review().lost_voters.iter().map(|m| m.id).collect()
    }
}

fn voter(id: u64) -> Member {
    Member {
        id,
        peer_urls: vec![format!("http://m{id}:1")],
        ..Member::default()
    }
}

/// Learners 3 and 4 are rejected. After the limit is raised, 5 and 6 are accepted. No single limit explains this log.
fn with_raised_limit() -> Files {
    let mut files = Files::new();
    files.apply(&[add(2, true), add(3, true), add(4, true)]);
    files.set_limit(3);
    files.apply(&[add(5, true), add(6, true)]);
    files
}

#[test]
fn voters_added_after_the_learner_limit_was_raised_are_kept() {
    let mut files = with_raised_limit();
    files.apply(&[Change::Promote(5), Change::Promote(6)]);
    for limit in 0..5 {
        files.set_limit(limit);
        assert!(files.review().confirms(&files.stored), "limit {limit}");
    }
}

#[test]
fn deleted_voters_are_reported_and_not_restored() {
    let mut files = with_raised_limit();
    files.publish(5);
    files.apply(&[Change::Promote(5), Change::Promote(6)]);
    files.bucket().retain(|id, _| *id < 5);
    assert_eq!(files.lost_voters(), [5, 6]);
    assert_eq!(files.corrections(), Corrections::default());
    files.take_snapshot();
    assert_eq!(files.lost_voters(), [5, 6]);
    // This overwrites the stored conf state, but the log still proves that 5 joined and was promoted.
    files.apply(&[Change::Remove(2)]);
    assert_eq!(files.lost_voters(), [5]);
    files.apply(&[Change::Remove(5)]);
    assert!(files.review().confirms(&files.stored));
}

#[test]
fn a_deleted_learner_is_restored_only_if_it_has_published() {
    let mut files = with_raised_limit();
    files.publish(5);
    files.bucket().retain(|id, _| *id < 5);
    assert_eq!(files.corrections().missing, [5]);
    assert_eq!(files.review().disputed, [6]);
    assert!(files.review().startup_error().is_none());
}

#[test]
fn promoting_a_rejected_learner_proves_nothing() {
    let mut files = with_raised_limit();
    files.apply(&[Change::Promote(3), Change::Promote(9)]);
    assert!(files.review().confirms(&files.stored));
}

#[test]
fn a_rejected_learner_can_be_retried_as_a_voter_with_the_same_id() {
    let mut files = with_raised_limit();
    files.apply(&[add(3, false)]);
    assert!(files.review().confirms(&files.stored));
}

#[test]
fn a_promotion_that_the_database_missed_is_repaired() {
    for has_snapshot in [false, true] {
        let mut files = with_raised_limit();
        files.apply(&[Change::Promote(5)]);
        if has_snapshot {
            files.take_snapshot();
        }
        files.bucket().get_mut(&5).unwrap().is_learner = true;
        let corrections = files.corrections();
        assert_eq!(
            (corrections.wrong_role, corrections.ops.len()),
            (vec![5], 1)
        );
    }
}

#[test]
fn a_repair_never_contradicts_the_current_conf_state() {
    let mut files = Files::new();
    files.take_snapshot();
    // etcd 3.7 starts Raft with a leftover member, and the next conf change records it.
    files.bucket().insert(7, voter(7));
    files.apply(&[add(2, true)]);
    assert_eq!(files.corrections(), Corrections::default());
    assert_eq!(files.review().disputed, [7]);
}

#[test]
fn member_added_by_the_log_is_not_a_leftover() {
    let mut files = with_raised_limit();
    files.apply(&[Change::Promote(5)]);
    files.take_snapshot();
    // etcd 3.6 replays conf changes under the current limit, and saves the result in its next snapshot.
    files.snapshot.conf_state.voters = vec![1];
    assert_eq!(files.corrections(), Corrections::default());
    assert_eq!(files.review().disputed, [5]);
}

#[test]
fn a_restore_replaces_the_old_members_despite_a_stale_conf_state() {
    let mut files = Files::new();
    files.take_snapshot();
    *files.bucket() = BTreeMap::from([(7, voter(7))]);
    files.stored.members.removed = BTreeSet::from([1, 9]);
    files.stored.conf_state = Some(files.stored.members.conf_state());
    let corrections = files.corrections();
    assert_eq!(
        (corrections.former_members, corrections.missing),
        (vec![7], vec![1])
    );
    assert_eq!(files.review().members.removed, BTreeSet::from([9]));
}

#[test]
fn a_database_ahead_of_the_log_only_gets_promotions() {
    let mut files = Files::new();
    files.apply(&[add(2, false), add(3, true), Change::Promote(3)]);
    files.take_snapshot();
    files.apply(&[Change::Remove(2), add(4, false)]);
    let expected = files.stored.members.clone();
    files.bucket().get_mut(&3).unwrap().is_learner = true;
    files.log = MemberLog::default();
    let review = files.review_up_to(files.snapshot.index);
    assert_eq!((review.members, review.disputed), (expected, vec![]));
}

#[test]
fn names_and_version_of_old_logs_are_found() {
    let mut files = Files::new();
    let attributes = r#"{"name":"m1","clientURLs":["http://c:1"]}"#;
    files.append_v2("/0/members/1/attributes", attributes);
    files.append_v2("/0/version", "3.3.0");
    files.append_v2("/1/some/key", "value");
    let members = files.review().members;
    assert_eq!(members.member(1).unwrap().name, "m1");
    assert_eq!(members.version(), Some(Version::new(3, 3, 0)));
    assert_eq!(files.corrections().ops.len(), 2);
}

#[test]
fn snapshot_without_v2_store_still_determines_voters() {
    let mut files = Files::new();
    files.take_snapshot();
    files.snapshot.document = None;
    files.bucket().insert(2, voter(2));
    assert_eq!(files.corrections().former_members, [2]);
    files.snapshot.conf_state.voters = vec![1, 2, 3];
    assert_eq!(files.lost_voters(), [3]);
    files.snapshot.conf_state.voters.clear();
    assert!(files.review().confirms(&files.stored));
}

#[derive(Clone, Debug)]
enum Event {
    Change(Change),
    Publish(u64),
    Limit(usize),
    Snapshot,
}

/// Each addition has a new ID, as in a real cluster; peer URLs repeat.
fn any_history() -> impl Strategy<Value = Vec<Event>> {
    let event = |(at, (kind, id, url)): (usize, (u8, u64, usize))| {
        let peer_urls = vec![format!("http://m{url}:1")];
        match kind {
            0..=3 => Event::Change(Change::Add {
                member: Member {
                    id: at as u64 + 2,
                    peer_urls,
                    is_learner: kind > 0,
                    ..Member::default()
                },
                as_learner: kind > 0,
            }),
            4 | 5 => Event::Change(Change::Promote(id)),
            6 => Event::Change(Change::Remove(id)),
            7 => Event::Change(Change::Update { id, peer_urls }),
            8 => Event::Publish(id),
            9 => Event::Limit(url % 4),
            _ => Event::Snapshot,
        }
    };
    prop::collection::vec((0..11_u8, 1..12_u64, 0..9_usize), 0..40)
        .prop_map(move |events| events.into_iter().enumerate().map(event).collect())
}

proptest! {
    #[test]
    fn an_intact_database_is_confirmed_whatever_the_limits_were(history in any_history(), is_before_3_6: bool) {
        let mut files = Files::new();
        files.stored.is_before_3_6 = is_before_3_6;
        for event in history {
            match event {
                Event::Change(change) => files.apply(&[change]),
                Event::Publish(id) => files.publish(id),
                Event::Limit(limit) => files.set_limit(limit),
                Event::Snapshot => files.take_snapshot(),
            }
            let review = files.review();
            prop_assert!(review.confirms(&files.stored), "{review:?}");
        }
    }
}
