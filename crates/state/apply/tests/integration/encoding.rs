//! Log entry encoding, which must match etcd's byte for byte.

use api::etcdserverpb as pb;
use api::membershippb as mpb;
use apply::{DecodeError, Op, Request, encode};
use auth::AuthOp;
use bytes::Bytes;
use prost::Message;

use crate::support::*;

fn message(id: u64) -> pb::InternalRaftRequest {
    pb::InternalRaftRequest {
        header: Some(pb::RequestHeader {
            id,
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Returns every operation, paired with the equivalent generated message.
fn all(id: u64) -> Vec<(Op, pb::InternalRaftRequest)> {
    let txn = success(vec![
        put_op("a", "1"),
        range_op("a", "b", -1),
        delete_op("c", "\0"),
    ]);
    let attributes = mpb::ClusterMemberAttrSetRequest {
        member_id: u64::MAX,
        member_attributes: Some(mpb::Attributes {
            name: "m1".into(),
            client_urls: vec!["http://c:1".into()],
        }),
    };
    let downgrade = mpb::DowngradeInfoSetRequest {
        enabled: true,
        ver: "3.6.0".into(),
    };
    let checkpoint = pb::LeaseCheckpointRequest {
        checkpoints: vec![pb::LeaseCheckpoint {
            id: -3,
            remaining_ttl: 9,
        }],
    };
    macro_rules! pair {
        ($op:ident, $field:ident, $value:expr) => {{
            let value = $value;
            let mut raw = message(id);
            raw.$field = Some(value.clone());
            (Op::$op(value), raw)
        }};
    }
    macro_rules! auth {
        ($op:ident, $field:ident, $value:expr) => {{
            let value = $value;
            let mut raw = message(id);
            raw.$field = Some(value.clone());
            (Op::Auth(AuthOp::$op(value)), raw)
        }};
    }
    vec![
        pair!(Range, range, range("a", "\0", 7)),
        pair!(Put, put, put("key", "value")),
        pair!(Put, put, pb::PutRequest::default()),
        pair!(DeleteRange, delete_range, delete("a", "b")),
        pair!(Txn, txn, txn),
        pair!(
            Compaction,
            compaction,
            pb::CompactionRequest {
                revision: 5,
                physical: true
            }
        ),
        pair!(
            LeaseGrant,
            lease_grant,
            pb::LeaseGrantRequest { id: -1, ttl: 60 }
        ),
        pair!(LeaseRevoke, lease_revoke, pb::LeaseRevokeRequest { id: 7 }),
        pair!(LeaseCheckpoint, lease_checkpoint, checkpoint),
        pair!(
            Alarm,
            alarm,
            pb::AlarmRequest {
                action: 1,
                member_id: 2,
                alarm: 1
            }
        ),
        pair!(
            ClusterVersionSet,
            cluster_version_set,
            mpb::ClusterVersionSetRequest {
                ver: "3.7.0".into()
            }
        ),
        pair!(ClusterMemberAttrSet, cluster_member_attr_set, attributes),
        pair!(DowngradeInfoSet, downgrade_info_set, downgrade),
        auth!(Enable, auth_enable, pb::AuthEnableRequest {}),
        auth!(
            UserAdd,
            auth_user_add,
            pb::AuthUserAddRequest {
                name: "u".into(),
                hashed_password: "aGFzaA==".into(),
                ..Default::default()
            }
        ),
        auth!(
            Authenticate,
            authenticate,
            pb::InternalAuthenticateRequest {
                name: "u".into(),
                simple_token: "abc".into(),
                ..Default::default()
            }
        ),
        auth!(RoleList, auth_role_list, pb::AuthRoleListRequest {}),
    ]
}

#[test]
fn encoding_matches_generated_message_and_round_trips() {
    for id in [1, 0x7f, u64::MAX] {
        for (op, raw) in all(id) {
            for (user, revision) in [("", 0), ("u", 7)] {
                let request = request_of(id, user, revision, op.clone());
                let mut raw = raw.clone();
                let header = raw.header.as_mut().unwrap();
                header.username = user.into();
                header.auth_revision = revision;
                let data = encode(&request);
                assert_eq!(data, raw.encode_to_vec(), "{op:?}");
                assert_eq!(api::raft_request_id(&data), Some(id));
                assert_eq!(Request::decode(&data).unwrap(), request);
            }
        }
    }
}

#[test]
fn encoding_matches_etcd_logs() {
    let version = Op::ClusterVersionSet(mpb::ClusterVersionSetRequest {
        ver: "3.7.0".into(),
    });
    assert_eq!(
        &encode(&request_of(1, "", 0, version))[..],
        b"\xa2\x06\x02\x08\x01\xa2\x51\x07\x0a\x053.7.0"
    );
    let downgrade = Op::DowngradeInfoSet(mpb::DowngradeInfoSetRequest {
        enabled: true,
        ver: "3.6.0".into(),
    });
    assert_eq!(
        &encode(&request_of(1, "", 0, downgrade))[..],
        b"\xa2\x06\x02\x08\x01\xb2\x51\x09\x08\x01\x12\x053.6.0"
    );
    // Fields are in tag order, so the put precedes the header.
    assert_eq!(
        &encode(&request_of(1, "", 0, Op::Put(put("k", "v"))))[..],
        b"\x22\x06\x0a\x01k\x12\x01v\xa2\x06\x02\x08\x01"
    );
}

#[test]
fn decodes_legacy_id_user_and_first_known_field() {
    let mut raw = message(5);
    raw.id = 4;
    raw.put = Some(put("a", "1"));
    raw.range = Some(range("a", "", 0));
    raw.header = Some(pb::RequestHeader {
        id: 5,
        username: "u".into(),
        auth_revision: 3,
    });
    let request = Request::decode(&raw.encode_to_vec().into()).unwrap();
    assert_eq!(
        (request.id, request.username.as_str(), request.auth_revision),
        (4, "u", 3)
    );
    assert!(matches!(request.op, Op::Range(_)));
}

#[test]
fn rejects_malformed_entries() {
    let unknown = Request::decode(&message(1).encode_to_vec().into());
    assert!(matches!(unknown, Err(DecodeError::UnknownOperation)));
    for junk in [&b"\xff"[..], b"\x22\xff", b"\x0a", b"\x22\x05\x0a\x09abc"] {
        assert!(
            Request::decode(&Bytes::from_static(junk)).is_err(),
            "{junk:?}"
        );
    }
}

/// Decodes `op` after replacing each `~` in its entry with a byte that is not valid UTF-8.
fn decode_with_invalid_utf8(op: AuthOp) -> AuthOp {
    let entry = encode(&request_of(1, "", 0, Op::Auth(op)));
    let invalid = entry.iter().map(|&it| if it == b'~' { 0xff } else { it });
    match Request::decode(&invalid.collect()).unwrap().op {
        Op::Auth(op) => op,
        other => panic!("{other:?}"),
    }
}

#[test]
fn invalid_utf8_is_replaced_in_names_and_makes_a_password_unusable() {
    let add = |name: &str, password: &str, hash: &str| {
        AuthOp::UserAdd(pb::AuthUserAddRequest {
            name: name.into(),
            password: password.into(),
            hashed_password: hash.into(),
            options: None,
        })
    };
    let change = |name: &str, password: &str, hash: &str| {
        AuthOp::UserChangePassword(pb::AuthUserChangePasswordRequest {
            name: name.into(),
            password: password.into(),
            hashed_password: hash.into(),
        })
    };
    let makers: [fn(&str, &str, &str) -> AuthOp; 2] = [add, change];
    for make in makers {
        let decoded = |name, password| decode_with_invalid_utf8(make(name, password, ""));
        assert_eq!(decoded("a~", "pw"), make("a\u{fffd}", "pw", ""));
        assert_eq!(decoded("a", "p~"), make("a", "", "IQ=="));
    }
    let grant = |name: &str| {
        AuthOp::UserGrantRole(pb::AuthUserGrantRoleRequest {
            user: name.into(),
            role: name.into(),
        })
    };
    assert_eq!(decode_with_invalid_utf8(grant("~")), grant("\u{fffd}"));
}

#[test]
fn previous_values_are_dropped_at_every_level_of_a_transaction() {
    use pb::request_op::Request::{RequestDeleteRange, RequestPut};
    let ops = |prev_kv| {
        let put = pb::PutRequest {
            prev_kv,
            ..put("a", "1")
        };
        let delete = pb::DeleteRangeRequest {
            prev_kv,
            ..delete("b", "")
        };
        let txn = pb::TxnRequest {
            success: vec![op(RequestPut(put.clone())), range_op("a", "", 0)],
            failure: vec![txn_op(success(vec![op(RequestDeleteRange(
                delete.clone(),
            ))]))],
            ..Default::default()
        };
        [Op::Put(put), Op::DeleteRange(delete), Op::Txn(txn)]
    };
    let mut dropped = ops(true);
    dropped.iter_mut().for_each(Op::drop_previous_values);
    assert_eq!(dropped, ops(false));
}
