//! Permission checks, which use the permissions in effect at apply time.

use api::Error;
use api::etcdserverpb as pb;
use apply::{Op, Response};
use auth::{AuthOp, AuthResponse};

use crate::support::*;

/// An auth revision so high that it never becomes stale.
const FRESH_AUTH_REVISION: u64 = 1000;

fn host() -> (tempfile::TempDir, Host) {
    let dir = tempfile::tempdir().unwrap();
    let mut host = Host::open(dir.path(), -1);
    host.enable_auth();
    (dir, host)
}

#[test]
fn put_requires_known_user_with_permission() {
    let (_dir, mut host) = host();
    let mut run = |user: &str, revision, key: &str| {
        let result = host.run_as(user, revision, Op::Put(put(key, "1")));
        result.err()
    };
    assert_eq!(run("u", FRESH_AUTH_REVISION, "a"), None);
    assert_eq!(
        run("u", FRESH_AUTH_REVISION, "b"),
        Some(Error::PermissionDenied)
    );
    assert_eq!(run("root", FRESH_AUTH_REVISION, "b"), None);
    assert_eq!(
        run("nobody", FRESH_AUTH_REVISION, "a"),
        Some(Error::PermissionDenied)
    );
    assert_eq!(run("", 0, "a"), Some(Error::UserEmpty));
    assert_eq!(run("u", 1, "a"), Some(Error::AuthOldRevision));
    assert_eq!(run("root", 1, "a"), Some(Error::AuthOldRevision));
}

#[test]
fn every_kind_of_request_on_keys_is_checked() {
    let (_dir, mut host) = host();
    let txn = |key: &str| {
        success(vec![
            put_op("a", "1"),
            txn_op(success(vec![put_op(key, "2")])),
        ])
    };
    let mut denied =
        |op| host.run_as("u", FRESH_AUTH_REVISION, op).err() == Some(Error::PermissionDenied);
    assert!(denied(Op::DeleteRange(delete("a", "c"))));
    assert!(!denied(Op::DeleteRange(delete("a", "b"))));
    assert!(denied(Op::Range(range("b", "", 0))));
    assert!(!denied(Op::Range(range("a", "", 0))));
    assert!(denied(Op::Txn(txn("b"))));
    assert!(!denied(Op::Txn(txn("aa"))));
    assert_eq!(
        (host.value("b"), host.value("aa")),
        (None, Some("2".into()))
    );
    // A rejected transaction has no side effects.
    host.run_as("u", FRESH_AUTH_REVISION, Op::DeleteRange(delete("a", "b")))
        .unwrap();
    host.run_as("u", FRESH_AUTH_REVISION, Op::Txn(txn("b")))
        .unwrap_err();
    assert_eq!(host.value("a"), None);
}

#[test]
fn lease_use_and_revoke_require_access_to_attached_keys() {
    let (_dir, mut host) = host();
    host.grant(7);
    let with_lease = |key: &str| {
        Op::Put(pb::PutRequest {
            lease: 7,
            ..put(key, "1")
        })
    };
    let revoke = || Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 });
    host.run_as("u", FRESH_AUTH_REVISION, with_lease("a"))
        .unwrap();
    host.run_as("root", FRESH_AUTH_REVISION, with_lease("z"))
        .unwrap();
    for op in [with_lease("a"), revoke()] {
        let result = host.run_as("u", FRESH_AUTH_REVISION, op);
        assert_eq!(result.err(), Some(Error::PermissionDenied));
    }
    // Root may revoke with a stale auth revision, as the member does when a lease expires.
    host.run_as("root", 1, revoke()).unwrap();
    assert_eq!((host.value("a"), host.value("z")), (None, None));
}

#[test]
fn users_and_roles_are_changed_by_root_only_and_survive_a_restart() {
    let (dir, mut host) = host();
    let role = |name: &str| {
        Op::Auth(AuthOp::RoleAdd(pb::AuthRoleAddRequest {
            name: name.into(),
        }))
    };
    let rejected = host.run_as("u", FRESH_AUTH_REVISION, role("x"));
    assert_eq!(rejected.err(), Some(Error::PermissionDenied));
    host.run_as("root", FRESH_AUTH_REVISION, role("x")).unwrap();
    let revision = host.auth.revision();
    host.backend.close().unwrap();
    drop(host);
    let mut host = Host::open(dir.path(), -1);
    assert!(host.auth.enabled());
    assert_eq!(host.auth.revision(), revision);
    host.index = 100;
    let list = Op::Auth(AuthOp::RoleList(pb::AuthRoleListRequest {}));
    match host.run_as("root", FRESH_AUTH_REVISION, list) {
        Ok(Response::Auth(AuthResponse::RoleList(list))) => assert_eq!(list.roles, ["r", "x"]),
        other => panic!("{other:?}"),
    }
}

#[test]
fn token_has_previous_index_and_reads_without_waiter_are_skipped() {
    let (_dir, mut host) = host();
    let password = AuthOp::UserAdd(pb::AuthUserAddRequest {
        name: "p".into(),
        hashed_password: "aGFzaA==".into(),
        ..Default::default()
    });
    host.run_as("root", FRESH_AUTH_REVISION, Op::Auth(password))
        .unwrap();
    let before = host.index;
    let login = AuthOp::Authenticate(pb::InternalAuthenticateRequest {
        name: "p".into(),
        simple_token: "abcdefghijklmnop".into(),
        ..Default::default()
    });
    match host.run(Op::Auth(login)) {
        Ok(Response::Auth(AuthResponse::Authenticate(login))) => {
            assert_eq!(login.token, format!("abcdefghijklmnop.{before}"));
        }
        other => panic!("{other:?}"),
    }
    let at = host.next();
    let status = Op::Auth(AuthOp::Status(pb::AuthStatusRequest {}));
    let applied = host.try_apply(at, status, false).unwrap();
    assert!(matches!(applied.result, Some(Ok(Response::Done))));
    assert_eq!(host.machine.position(), at);
}

fn host_at_version(version: &str) -> (tempfile::TempDir, Host) {
    let (dir, mut host) = host();
    let ver = version.to_owned();
    let request = api::membershippb::ClusterVersionSetRequest { ver };
    host.run(Op::ClusterVersionSet(request)).unwrap();
    (dir, host)
}

#[test]
fn permission_checks_follow_the_cluster_version() {
    let nested = || Op::Txn(success(vec![txn_op(success(vec![put_op("b", "1")]))]));
    let revoke = || Op::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 });
    // Whether these succeed: a forbidden nested put, a revocation by root with a stale auth
    // revision, a revocation without a user, and a put by a user without an auth revision.
    for (version, expected) in [
        ("3.0.0", [false, true, false, true]),
        ("3.2.0", [true, true, true, false]),
        ("3.4.0", [true, false, false, false]),
        ("3.5.0", [false, true, false, false]),
        ("3.7.0", [false, true, false, false]),
    ] {
        let requests = [
            ("u", FRESH_AUTH_REVISION, nested()),
            ("root", 1, revoke()),
            ("", 0, revoke()),
            ("u", 0, Op::Put(put("a", "1"))),
        ];
        let results = requests.map(|(user, revision, op)| {
            let (_dir, mut host) = host_at_version(version);
            host.grant(7);
            let leased = Op::Put(pb::PutRequest {
                lease: 7,
                ..put("z", "1")
            });
            host.run_as("root", FRESH_AUTH_REVISION, leased).unwrap();
            host.run_as(user, revision, op).is_ok()
        });
        assert_eq!(results, expected, "{version}");
    }
}

/// A release before 3.5 may have advanced the consistent index without the term.
#[test]
fn stored_term_of_an_old_cluster_is_not_used_for_a_snapshot() {
    for (version, is_used) in [("3.4.0", false), ("3.5.0", true)] {
        let (dir, host) = host_at_version(version);
        let index = host.machine.position().index;
        assert!(host.machine.position_at(index).is_some());
        host.backend.close().unwrap();
        drop(host);
        let host = Host::open(dir.path(), -1);
        assert_eq!(host.machine.position_at(index).is_some(), is_used);
    }
}

/// Applies an operation for the user `u`, and returns whether it succeeded.
fn is_applied(host: &mut Host, op: Op) -> bool {
    host.run_as("u", FRESH_AUTH_REVISION, op).is_ok()
}

fn add_role(name: &str) -> Op {
    Op::Auth(AuthOp::RoleAdd(pb::AuthRoleAddRequest {
        name: name.into(),
    }))
}

const ACTIVATE: i32 = pb::alarm_request::AlarmAction::Activate as i32;
const DEACTIVATE: i32 = pb::alarm_request::AlarmAction::Deactivate as i32;
const NOSPACE: i32 = pb::AlarmType::Nospace as i32;
const CORRUPT: i32 = pb::AlarmType::Corrupt as i32;

#[test]
fn an_alarm_suspends_permission_checks_of_changes_before_3_5() {
    // Whether a forbidden delete and a forbidden change of roles succeed.
    for (version, alarm, expected) in [
        ("3.2.0", NOSPACE, [true, true]),
        ("3.2.0", CORRUPT, [false, false]),
        ("3.4.0", NOSPACE, [true, true]),
        ("3.4.0", CORRUPT, [false, true]),
        ("3.5.0", NOSPACE, [false, false]),
        ("3.5.0", CORRUPT, [false, false]),
    ] {
        let (_dir, mut host) = host_at_version(version);
        let attempt = |host: &mut Host, role| {
            [Op::DeleteRange(delete("z", "")), add_role(role)].map(|op| is_applied(host, op))
        };
        host.alarm(ACTIVATE, 7, alarm);
        assert_eq!(attempt(&mut host, "x"), expected, "{version} {alarm}");
        let list = Op::Auth(AuthOp::UserList(pb::AuthUserListRequest {}));
        assert!(!is_applied(&mut host, list));
        host.alarm(DEACTIVATE, 7, alarm);
        assert_eq!(attempt(&mut host, "y"), [false; 2], "{version} {alarm}");
    }
}

#[test]
fn permission_checks_resume_when_the_cluster_version_reaches_3_5() {
    let (_dir, mut host) = host_at_version("3.4.0");
    host.alarm(ACTIVATE, 7, NOSPACE);
    assert!(is_applied(&mut host, add_role("x")));
    let ver = "3.5.0".to_owned();
    let request = api::membershippb::ClusterVersionSetRequest { ver };
    host.run(Op::ClusterVersionSet(request)).unwrap();
    assert!(!is_applied(&mut host, add_role("y")));
}

/// The database of an old release has an alarm whose entry is yet to be replayed.
#[test]
fn an_inherited_alarm_suspends_checks_only_after_its_entry() {
    let (dir, mut host) = host_at_version("3.4.0");
    host.alarm(ACTIVATE, 7, NOSPACE);
    let index = host.index;
    host.backend.close().unwrap();
    drop(host);
    let mut host = Host::open(dir.path(), -1);
    host.index = index;
    let early = [((NOSPACE, 7), index + 5)];
    host.machine.set_early_alarms(early.into());
    assert!(!is_applied(&mut host, add_role("before")));
    host.alarm(ACTIVATE, 8, NOSPACE);
    assert!(is_applied(&mut host, add_role("during another")));
    host.alarm(DEACTIVATE, 8, NOSPACE);
    host.alarm(ACTIVATE, 7, NOSPACE);
    assert!(is_applied(&mut host, add_role("after")));
}

/// The permissions for `a` to `b` and for `a` alone have equal keys. 3.7 puts the second to the left
/// of the first and rebalances differently, which changes what the search reaches.
#[test]
fn the_check_of_an_empty_range_follows_the_cluster_version() {
    let (_dir, mut host) = host_at_version("3.6.0");
    for key in ["a", "e"] {
        let grant = AuthOp::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
            name: "r".into(),
            perm: Some(api::authpb::Permission {
                perm_type: api::authpb::permission::Type::Readwrite as i32,
                key: bytes(key),
                range_end: bytes(""),
            }),
        });
        host.run_as("root", FRESH_AUTH_REVISION, Op::Auth(grant))
            .unwrap();
    }
    let attempt = |host: &mut Host| {
        let ranges = [("aa", "a"), ("e", "a"), ("e", "e")];
        ranges.map(|(key, end)| is_applied(host, Op::DeleteRange(delete(key, end))))
    };
    assert_eq!(attempt(&mut host), [false, false, true]);
    let ver = "3.7.0".to_owned();
    let request = api::membershippb::ClusterVersionSetRequest { ver };
    host.run(Op::ClusterVersionSet(request)).unwrap();
    assert_eq!(attempt(&mut host), [true, false, true]);
}
