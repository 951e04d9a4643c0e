//! Alarms, quota, leases, members, replay.

use primitives::Mutex;
use std::sync::Arc;

use api::Error;
use api::etcdserverpb as pb;
use api::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use api::raftpb::ConfChange;
use apply::{Fatal, Op, Request, Response};
use backend::{Bucket, Position};
use bytes::Bytes;
use membership::Change;
use pb::alarm_request::AlarmAction;
use prost::Message;

use crate::support::*;

const ACTIVATE: i32 = AlarmAction::Activate as i32;
const DEACTIVATE: i32 = AlarmAction::Deactivate as i32;
const GET: i32 = AlarmAction::Get as i32;
const NONE: i32 = pb::AlarmType::None as i32;
const NOSPACE: i32 = pb::AlarmType::Nospace as i32;
const CORRUPT: i32 = pb::AlarmType::Corrupt as i32;

fn requests() -> Vec<(&'static str, Op)> {
    let other_branch = pb::TxnRequest {
        failure: vec![put_op("x", "1")],
        ..Default::default()
    };
    let compaction = pb::CompactionRequest {
        revision: 2,
        physical: false,
    };
    let grant = pb::LeaseGrantRequest { id: 50, ttl: 60 };
    vec![
        ("range", Op::Range(range("a", "", 0))),
        ("put", Op::Put(put("x", "1"))),
        ("txn with a put", Op::Txn(success(vec![put_op("x", "1")]))),
        ("txn with a put not taken", Op::Txn(other_branch)),
        (
            "txn that deletes",
            Op::Txn(success(vec![delete_op("x", "")])),
        ),
        ("delete", Op::DeleteRange(delete("x", ""))),
        ("compaction", Op::Compaction(compaction)),
        ("grant", Op::LeaseGrant(grant)),
        (
            "checkpoint",
            Op::LeaseCheckpoint(pb::LeaseCheckpointRequest::default()),
        ),
        ("revoke", Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 })),
    ]
}

fn rejected_under(alarms: &[i32]) -> Vec<(&'static str, String)> {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    host.put("a", "1");
    host.grant(1);
    for alarm in alarms {
        // An alarm applies regardless of which member raised it.
        host.alarm(ACTIVATE, 77, *alarm);
    }
    requests()
        .into_iter()
        .filter_map(|(name, op)| Some((name, host.run(op).err()?.text().to_owned())))
        .collect()
}

#[test]
fn alarms_reject_exactly_the_affected_requests() {
    assert_eq!(rejected_under(&[]), []);
    let no_space = |name| (name, Error::NoSpace.text().to_owned());
    let corrupt = |name| (name, Error::Corrupt.text().to_owned());
    assert_eq!(
        rejected_under(&[NOSPACE]),
        [
            no_space("put"),
            no_space("txn with a put"),
            no_space("txn with a put not taken"),
            no_space("grant")
        ]
    );
    let all: Vec<_> = requests()
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| *name != "checkpoint")
        .map(corrupt)
        .collect();
    assert_eq!(rejected_under(&[CORRUPT]), all);
    assert_eq!(rejected_under(&[NOSPACE, CORRUPT]), all);
}

#[test]
fn an_alarm_is_raised_once_disarmed_exactly_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    let of = |member_id, alarm| pb::AlarmMember { member_id, alarm };
    assert_eq!(host.alarm(ACTIVATE, 1, NONE), []);
    for _ in 0..2 {
        assert_eq!(host.alarm(ACTIVATE, 1, NOSPACE), [of(1, NOSPACE)]);
    }
    host.alarm(ACTIVATE, 2, CORRUPT);
    assert_eq!(host.alarm(GET, 0, NONE).len(), 2);
    assert_eq!(host.alarm(GET, 0, CORRUPT), [of(2, CORRUPT)]);
    assert_eq!(host.alarm(DEACTIVATE, 0, NOSPACE), []);
    assert_eq!(host.alarm(77, 1, NOSPACE), []);
    assert!(host.alarms.no_space());
    host.backend.close().unwrap();
    drop(host);

    let mut host = Host::open(dir.path(), -1);
    assert_eq!(host.alarms.list().len(), 2);
    host.index = 100;
    assert_eq!(host.alarm(DEACTIVATE, 1, NOSPACE), [of(1, NOSPACE)]);
    assert_eq!(host.alarm(DEACTIVATE, 1, NOSPACE), []);
    assert!(!host.alarms.no_space());
    assert_eq!(
        host.backend
            .range(Bucket::Alarm, b"", None, 0)
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn over_quota_request_is_applied_but_fails_and_proposes_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), 1);
    let applied = host.applied(Op::Put(put("a", "1")));
    assert!(proposes_no_space_alarm(&applied));
    assert_eq!(
        applied.result.unwrap().unwrap_err().text(),
        Error::NoSpace.text()
    );
    assert_eq!(
        (host.value("a").as_deref(), host.revision()),
        (Some("1"), 2)
    );
    // Requests without a cost still succeed.
    let applied = host.applied(Op::DeleteRange(delete("a", "")));
    assert!(applied.result.unwrap().is_ok() && applied.effect.is_none());
    let grant = host.applied(Op::LeaseGrant(pb::LeaseGrantRequest { id: 5, ttl: 60 }));
    assert!(proposes_no_space_alarm(&grant) && host.lessor.lock().exists(5));
    // The request's own error takes precedence over the quota.
    let applied = host.applied(Op::LeaseGrant(pb::LeaseGrantRequest { id: 5, ttl: 60 }));
    assert_eq!(
        applied.result.unwrap().unwrap_err().text(),
        Error::LeaseExist.text()
    );
    assert!(applied.effect.is_none());
    // Once the alarm is active, the put is rejected and no further alarm is proposed.
    host.alarm(ACTIVATE, LOCAL, NOSPACE);
    let applied = host.applied(Op::Put(put("b", "1")));
    assert!(applied.effect.is_none() && host.value("b").is_none());
    assert!(applied.result.unwrap().is_err());
}

#[test]
fn a_compaction_makes_room_below_the_quota_but_does_not_lift_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), 1_500_000);
    host.put("a", &"x".repeat(1 << 20));
    host.backend.flush().unwrap();
    host.put("a", "rewrites the leaf of the large value");
    host.backend.flush().unwrap();
    let revision = host.revision();
    let admits = |host: &Host, cost| host.store.admits(&host.backend, cost);
    assert!(!admits(&host, 1000));

    let compaction = pb::CompactionRequest {
        revision,
        physical: true,
    };
    host.run(Op::Compaction(compaction)).unwrap();
    while host.store.is_compacting() {
        std::thread::yield_now();
    }
    // The file has grown to its quota, so writes resume only when the alarm is disarmed.
    assert!(!admits(&host, 1000));
    host.alarm(ACTIVATE, LOCAL, NOSPACE);
    host.alarm(DEACTIVATE, LOCAL, NOSPACE);
    assert!(admits(&host, 1000));
    assert!(!admits(&host, 1_500_000));
}

/// The list of corrupt records takes their leases from the lessor, and then commits the completed
/// entries.
#[test]
fn revoked_keys_stay_attached_until_the_entry_is_complete() {
    #[derive(Debug)]
    struct Probe(Arc<Mutex<lease::Lessor>>, Mutex<Option<i64>>);
    impl backend::Tap for Probe {
        fn on_entry(&self, _: &backend::Backend, _: Position, _: backend::EntryWrites) {
            *self.1.lock() = self.0.lock().lease_of(b"a");
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    host.grant(1);
    let request = pb::PutRequest {
        lease: 1,
        ..put("a", "1")
    };
    host.run(Op::Put(request)).unwrap();
    let probe = Arc::new(Probe(Arc::clone(&host.lessor), Mutex::default()));
    host.machine.db().set_tap(probe.clone());
    host.run(Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 }))
        .unwrap();
    assert_eq!(*probe.1.lock(), Some(1));
    assert_eq!(host.lessor.lock().lease_of(b"a"), None);
}

#[test]
fn revoke_deletes_keys_in_bytewise_order_in_one_revision() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    host.grant(1);
    host.grant(2);
    for key in ["b", "a\u{ff}", "c", "a"] {
        let request = pb::PutRequest {
            lease: 1,
            ..put(key, "1")
        };
        host.run(Op::Put(request)).unwrap();
    }
    let before = host.revision();
    host.run(Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 }))
        .unwrap();
    assert_eq!(host.revision(), before + 1);
    let records = host
        .backend
        .range(Bucket::Key, &(before + 1).to_be_bytes(), None, 0);
    let records = records.unwrap();
    let keys: Vec<_> = records
        .iter()
        .map(|(_, value)| api::mvccpb::KeyValue::decode(value.clone()).unwrap().key)
        .collect();
    assert_eq!(keys, ["a", "a\u{ff}", "b", "c"]);
    for (sub, (key, _)) in records.iter().enumerate() {
        assert_eq!(key[9..17], (sub as u64).to_be_bytes());
        assert_eq!(key.last(), Some(&b't'));
    }
    // Revoking a lease without keys consumes no revision but still deletes its record.
    host.run(Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 2 }))
        .unwrap();
    assert_eq!(host.revision(), before + 1);
    assert!(
        host.backend
            .range(Bucket::Lease, b"", None, 0)
            .unwrap()
            .is_empty()
    );
    let again = host.run(Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 }));
    assert_eq!(again.unwrap_err().text(), Error::LeaseNotFound.text());
}

#[test]
fn grant_rejects_zero_id_duplicate_id_and_excessive_ttl() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    let mut grant = |id, ttl| match host.run(Op::LeaseGrant(pb::LeaseGrantRequest { id, ttl })) {
        Ok(Response::LeaseGrant(response)) => Ok(response.ttl),
        Err(error) => Err(error.text().to_owned()),
        other => panic!("{other:?}"),
    };
    let rejected = |error: Error| Err(error.text().to_owned());
    assert_eq!(grant(0, 10), rejected(Error::LeaseNotFound));
    assert_eq!(grant(1, 9_000_000_001), rejected(Error::LeaseTtlTooLarge));
    assert_eq!(grant(1, 9_000_000_000), Ok(9_000_000_000));
    assert_eq!(grant(1, 10), rejected(Error::LeaseExist));
    assert_eq!((grant(-5, -1), grant(6, 0)), (Ok(2), Ok(2)));
}

#[test]
fn checkpoints_reach_the_database_only_from_cluster_version_3_6_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    host.grant(1);
    let checkpoint = |remaining_ttl| {
        let known = pb::LeaseCheckpoint {
            id: 1,
            remaining_ttl,
        };
        let unknown = pb::LeaseCheckpoint {
            id: 9,
            remaining_ttl,
        };
        Op::LeaseCheckpoint(pb::LeaseCheckpointRequest {
            checkpoints: vec![unknown, known],
        })
    };
    let record = |host: &Host| {
        host.backend
            .get(Bucket::Lease, &1_i64.to_be_bytes())
            .unwrap()
    };
    let granted = record(&host);
    host.run(checkpoint(20)).unwrap();
    assert_eq!(record(&host), granted);
    host.run(version("3.6.0")).unwrap();
    host.run(checkpoint(20)).unwrap();
    assert_ne!(record(&host), granted);
}

fn version(ver: &str) -> Op {
    Op::ClusterVersionSet(ClusterVersionSetRequest { ver: ver.into() })
}

#[test]
fn replayed_entries_do_not_change_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    host.change(&Change::Add {
        member: member(LOCAL, false),
        as_learner: false,
    });
    host.run(version("3.6.0")).unwrap();
    host.grant(1);
    host.put("a", "1");
    host.alarm(ACTIVATE, 1, CORRUPT);
    host.alarm(DEACTIVATE, 1, CORRUPT);
    let before = host.state();
    let last = host.index;
    for index in 1..=last {
        let at = Position { index, term: 2 };
        for op in [
            Op::Put(put("b", "1")),
            Op::DeleteRange(delete("a", "")),
            Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 1 }),
            Op::Auth(auth::AuthOp::RoleAdd(pb::AuthRoleAddRequest {
                name: "r".into(),
            })),
        ] {
            let applied = host.try_apply(at, op, true).unwrap();
            assert!(applied.result.is_none() && applied.effect.is_none());
        }
        host.machine.apply_empty(at);
        let removal = Change::Remove(55).encode(1);
        let outcome = host.machine.apply_conf_change(at, &removal).unwrap();
        assert!(outcome.for_raft.is_none(), "Raft already has this change");
        host.machine.end_conf_change(at, Some("{}".into()));
    }
    let mut after = host.state();
    assert_eq!(after.buckets, before.buckets);
    after.membership = before.membership.clone();
    assert_eq!(after, before);
    // Attributes are applied in memory only.
    let attributes = ClusterMemberAttrSetRequest {
        member_id: LOCAL,
        member_attributes: Some(Attributes {
            name: "old".into(),
            client_urls: vec![],
        }),
    };
    let at = Position { index: 2, term: 2 };
    host.try_apply(at, Op::ClusterMemberAttrSet(attributes), false)
        .unwrap();
    assert_eq!(host.membership.read().local().unwrap().name, "old");
    assert_eq!(host.state().buckets, before.buckets);
}

#[test]
fn every_entry_advances_the_consistent_index() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    let failing = Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 99 });
    for op in [
        Op::Skipped { is_write: true },
        Op::Range(range("a", "", 0)),
        failing,
    ] {
        let _ = host.run(op);
        assert_eq!(host.machine.position().index, host.index);
    }
    let at = host.next();
    host.machine.apply_empty(at);
    host.backend.flush().unwrap();
    assert_eq!(host.backend.position(), Some(at));
}

#[test]
fn v2_attributes_and_version_are_applied_and_others_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    host.change(&Change::Add {
        member: member(LOCAL, false),
        as_learner: false,
    });
    let legacy = |method: &str, path: &str, val: &str| {
        let request = pb::Request {
            id: 12,
            method: method.into(),
            path: path.into(),
            val: val.into(),
            ..Default::default()
        };
        let wrapped = pb::InternalRaftRequest {
            v2: Some(request.clone()),
            ..Default::default()
        };
        [request.encode_to_vec(), wrapped.encode_to_vec()]
    };
    let attributes = r#"{"name":"m1","clientURLs":["http://c:1"]}"#;
    for form in 0..2 {
        for (data, id) in [
            legacy("PUT", "/0/members/1/attributes", attributes),
            legacy("PUT", "/0/version", "3.5.0"),
            legacy("SYNC", "", ""),
            legacy("PUT", "/1/keys/a", "x"),
            legacy("DELETE", "/0/members/1/attributes", ""),
        ]
        .iter()
        .zip([12, 12, 12, 12, 12])
        {
            let request = Request::decode(&Bytes::from(data[form].clone())).unwrap();
            assert!(form == 1 || request.id == id);
            let at = host.next();
            host.machine.apply(at, request, false, NOW).unwrap();
        }
    }
    let membership = host.membership.read();
    let local = membership.local().unwrap();
    assert_eq!((local.name.as_str(), local.client_urls.len()), ("m1", 1));
    assert_eq!(membership.version().unwrap().to_string(), "3.5.0");
    assert_eq!(host.store.current_revision(), 1);
}

#[test]
fn rejected_conf_change_still_advances_the_index() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    let add = |id, learner| Change::Add {
        member: member(id, learner),
        as_learner: learner,
    };
    for change in [add(1, false), add(2, false), add(3, true)] {
        assert!(host.change(&change).result.is_ok());
    }
    let moved = Change::Update {
        id: 1,
        peer_urls: member(2, false).peer_urls,
    };
    let rejected = [
        (add(2, false), Error::MemberExist),
        (add(4, true), Error::TooManyLearners),
        (Change::Promote(2), Error::MemberNotLearner),
        (Change::Promote(9), Error::MemberNotFound),
        (Change::Remove(9), Error::MemberNotFound),
        (moved, Error::PeerUrlExist),
    ];
    for (change, expected) in rejected {
        let before = host.membership.read().clone();
        let outcome = host.change(&change);
        assert_eq!(outcome.result.unwrap_err().text(), expected.text());
        let for_raft = outcome.for_raft.unwrap();
        assert_eq!(for_raft.node_id, 0, "Raft must not apply a rejected change");
        assert_eq!(*host.membership.read(), before);
        assert_eq!(host.machine.position().index, host.index);
    }
    assert!(host.change(&Change::Promote(3)).result.is_ok());
    assert!(host.change(&Change::Remove(2)).result.is_ok());
    let outcome = host.change(&add(2, false));
    assert_eq!(
        outcome.result.unwrap_err().text(),
        Error::MemberNotFound.text()
    );
    let outcome = host.change(&Change::Remove(LOCAL));
    assert!(outcome.removed_self);
    // Replaying its own removal stops the member again.
    let at = Position {
        index: host.index,
        term: 2,
    };
    let removal = Change::Remove(LOCAL).encode(1);
    let outcome = host.machine.apply_conf_change(at, &removal).unwrap();
    assert!(outcome.removed_self && outcome.for_raft.is_none());
}

#[test]
fn fatal_entry_does_not_advance_the_index() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    host.put("a", "1");
    let unknown = ClusterMemberAttrSetRequest {
        member_id: 99,
        member_attributes: None,
    };
    let before = host.machine.position();
    for op in [
        version("3.8.0"),
        version("junk"),
        Op::ClusterMemberAttrSet(unknown),
    ] {
        let at = host.next();
        assert!(host.try_apply(at, op, true).is_err());
        assert_eq!(host.machine.position(), before);
    }
    let at = host.next();
    let nonsense = ConfChange {
        r#type: 99,
        ..Default::default()
    };
    let error = host.machine.apply_conf_change(at, &nonsense).unwrap_err();
    assert!(matches!(error, Fatal::Cluster(_)));
    assert_eq!(host.machine.position(), before);
}

#[test]
fn compaction_rejects_compacted_and_future_revisions() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    let mut compact = |revision| {
        let request = pb::CompactionRequest {
            revision,
            physical: false,
        };
        host.run(Op::Compaction(request))
            .err()
            .map(|e| e.text().to_owned())
    };
    let text = |error: Error| Some(error.text().to_owned());
    assert_eq!(compact(-1), text(Error::Compacted));
    assert_eq!(compact(2), text(Error::FutureRev));
    // A new store can be compacted at 0, once.
    assert_eq!((compact(0), compact(0)), (None, text(Error::Compacted)));
    assert_eq!(compact(1), None);
}

#[test]
fn a_compaction_at_zero_is_remembered_before_it_has_run() {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    let request = pb::CompactionRequest::default();
    host.run(Op::Compaction(request)).unwrap();
    host.backend.close().unwrap();
    drop(host);
    // Whether the store was compacted at 0 determines whether a transaction may read at revision
    // −1.
    let host = Host::open(dir.path(), -1);
    assert_eq!(host.store.compact_revision(), 0);
}
