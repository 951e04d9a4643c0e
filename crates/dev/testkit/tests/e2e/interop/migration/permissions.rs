//! Old members and Stele permit the same entries, whichever of them proposes: for users with narrow
//! roles, for empty and inverted ranges, and under alarms.

use std::time::Duration;

use api::authpb::Permission;
use api::authpb::permission::Type;
use api::etcdserverpb as pb;
use bytes::Bytes;
use pb::AlarmType::{Corrupt, Nospace};
use pb::alarm_request::AlarmAction::{self, Activate, Deactivate};
use pb::request_op::Request as RequestOp;
use primitives::Rng;
use testkit::grpc::Clients;
use testkit::inject::links::Cut;
use testkit::interop::{self, Version};
use testkit::{Cluster, need, own};
use tonic::{Code, Status};

use super::auth::{add_user, log_in};
use super::{Migration, STABLE_LEADER, is_long, retry, wait_for_cluster_version, writable};

/// The member that leads and stays on the old release.
const OLD: usize = 0;
/// The member that is replaced with Stele.
const STELE: usize = 1;
const PASSWORD: &str = "pw";
/// Each has a role of the same name, which may write the keys with the prefix `own/`.
const USERS: [&str; 3] = ["ann", "bob", "eve"];
const KEYS: [&str; 9] = ["\0", "a", "a\0", "b", "c", "d", "e", "f", "g"];

/// Starts two old members. A third would not always agree with the proposer: up to 3.6, it ignores
/// the reads of a transaction, and so does not check their permissions.
fn start(migration: &Migration) -> Cluster {
    Cluster::start(&[&migration.old; 2], &[STABLE_LEADER])
}

/// Adds root, the users and the key `secret`, and enables authentication. Returns root's clients for
/// the old member.
async fn enable_auth(migration: &Migration, cluster: &Cluster) -> Clients {
    wait_for_cluster_version(cluster, migration.minor);
    cluster.move_leader(OLD).await;
    let mut clients = writable(&cluster.servers[OLD]).await;
    add_user(&mut clients, "root", PASSWORD, "root").await;
    for user in USERS {
        add_user(&mut clients, user, PASSWORD, user).await;
        let own = ("own/".into(), "own0".into());
        let granted = grant(&mut clients, user, Type::Readwrite, own).await;
        granted.unwrap();
    }
    clients.put("secret", "v").await.unwrap();
    let enable = clients.auth.auth_enable(pb::AuthEnableRequest {});
    enable.await.unwrap();
    session(cluster, OLD, "root").await
}

fn replace(migration: &Migration, cluster: &mut Cluster) {
    cluster.servers[STELE].stop();
    migration.to_stele(&mut cluster.servers[STELE]);
}

async fn session(cluster: &Cluster, member: usize, user: &str) -> Clients {
    let server = &cluster.servers[member];
    Clients::new(&server.url()).with(log_in(server, user, PASSWORD).await)
}

async fn grant(
    root: &mut Clients,
    role: &str,
    kind: Type,
    (key, range_end): (Bytes, Bytes),
) -> Result<(), Status> {
    let request = pb::AuthRoleGrantPermissionRequest {
        name: role.to_owned(),
        perm: Some(Permission {
            perm_type: kind as i32,
            key,
            range_end,
        }),
    };
    root.auth.role_grant_permission(request).await.map(drop)
}

async fn add_role(clients: &mut Clients, name: &str) -> Result<(), Status> {
    let name = name.to_owned();
    let request = pb::AuthRoleAddRequest { name };
    clients.auth.role_add(request).await.map(drop)
}

async fn set_alarm(root: &mut Clients, action: AlarmAction, alarm: pb::AlarmType) {
    let request = pb::AlarmRequest {
        action: action as i32,
        member_id: 7,
        alarm: alarm as i32,
    };
    retry(async || root.maintenance.alarm(request).await).await;
}

/// Asserts that both members have the same keys, revision and roles. Returns the keys.
async fn assert_same_state(cluster: &Cluster) -> Vec<Bytes> {
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..Default::default()
    };
    let mut states = Vec::new();
    for member in [OLD, STELE] {
        let mut root = session(cluster, member, "root").await;
        let range = retry(async || root.kv.range(all.clone()).await).await;
        let range = range.into_inner();
        let roles = retry(async || root.auth.role_list(pb::AuthRoleListRequest {}).await).await;
        let kvs: Vec<_> = range.kvs.iter().map(api::RawKv::to_kv).collect();
        let revision = range.header.unwrap().revision;
        states.push((kvs, revision, roles.into_inner().roles));
    }
    let old = &states[0];
    let stele = &states[1];
    for (old, stele) in old.0.iter().zip(&stele.0) {
        assert_eq!(old, stele);
    }
    assert_eq!(old, stele);
    old.0.iter().map(|kv| kv.key.clone()).collect()
}

fn op(request: RequestOp) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request),
    }
}

fn put(key: impl Into<Bytes>) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        ..Default::default()
    }
}

/// Generator of roles and requests over a few keys.
struct Random(Rng);

impl Random {
    fn key(&mut self) -> Bytes {
        if self.0.chance(3) {
            return Bytes::new();
        }
        self.0.pick(&KEYS).into()
    }

    /// Returns a single key, or any two keys, which often denote an empty range.
    fn range(&mut self) -> (Bytes, Bytes) {
        let is_single = self.0.chance(20);
        let range_end = if is_single { Bytes::new() } else { self.key() };
        (self.key(), range_end)
    }

    fn lease(&mut self) -> i64 {
        self.0.between(1, 3)
    }

    fn put(&mut self) -> pb::PutRequest {
        pb::PutRequest {
            lease: if self.0.chance(40) { self.lease() } else { 0 },
            prev_kv: self.0.chance(30),
            ..put(self.key())
        }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.range();
        pb::DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.0.chance(30),
        }
    }

    /// Returns a transaction with one random compare or operation, in either branch.
    fn txn(&mut self) -> pb::TxnRequest {
        let mut txn = pb::TxnRequest::default();
        let (key, range_end) = self.range();
        let request = match self.0.below(8) {
            0 => {
                txn.compare.push(pb::Compare {
                    key,
                    range_end,
                    ..Default::default()
                });
                return txn;
            }
            1 => RequestOp::RequestRange(pb::RangeRequest {
                key,
                range_end,
                ..Default::default()
            }),
            2 => RequestOp::RequestPut(self.put()),
            3 => RequestOp::RequestTxn(self.txn()),
            _ => RequestOp::RequestDeleteRange(self.delete()),
        };
        if self.0.chance(70) {
            txn.success.push(op(request));
        } else {
            txn.failure.push(op(request));
        }
        txn
    }

    /// Gives each user three more roles with narrow permissions, some of which only old releases
    /// accept. A role has at most six: Go before 1.19 sorts longer lists differently.
    async fn add_roles(&mut self, root: &mut Clients) {
        for (number, user) in USERS.iter().cycle().take(3 * USERS.len()).enumerate() {
            let user = (*user).to_owned();
            let role = format!("r{number}");
            add_role(root, &role).await.unwrap();
            for _ in 0..6 {
                let kind = self.0.pick(&[Type::Read, Type::Write, Type::Readwrite]);
                let (key, end) = self.range();
                let end = if self.0.chance(50) { Bytes::new() } else { end };
                drop(grant(root, &role, kind, (key, end)).await);
            }
            let request = pb::AuthUserGrantRoleRequest { user, role };
            root.auth.user_grant_role(request).await.unwrap();
        }
    }

    /// Sends one request. A transaction also writes a key of its own, which shows whether it was
    /// applied. The put is sometimes nested, so that it passes the NOSPACE alarm of 3.4.
    async fn send(&mut self, clients: &mut Clients) -> Result<(), Status> {
        let unique = format!("own/{:x}", self.0.bits());
        match self.0.below(16) {
            0 => clients.kv.put(self.put()).await.map(drop),
            1 => clients.kv.delete_range(self.delete()).await.map(drop),
            2 => add_role(clients, &unique).await,
            3 => {
                let request = pb::LeaseRevokeRequest { id: self.lease() };
                clients.lease.lease_revoke(request).await.map(drop)
            }
            _ => {
                let mut txn = self.txn();
                let mut witness = op(RequestOp::RequestPut(pb::PutRequest {
                    value: format!("{txn:?}").into(),
                    ..put(unique)
                }));
                if self.0.chance(30) {
                    witness = op(RequestOp::RequestTxn(pb::TxnRequest {
                        success: vec![witness],
                        ..Default::default()
                    }));
                }
                txn.success.push(witness);
                clients.kv.txn(txn).await.map(drop)
            }
        }
    }

    /// Has root write all keys, and attach some to leases.
    async fn fill(&mut self, root: &mut Clients) {
        for id in 1..=3 {
            // The lease may still exist.
            drop(root.grant(id, 3600).await);
        }
        for key in KEYS {
            let request = pb::PutRequest {
                lease: if self.0.chance(40) { self.lease() } else { 0 },
                ..put(key)
            };
            retry(async || root.kv.put(request.clone()).await).await;
        }
    }
}

async fn random_requests_of_restricted_users(version: Version) {
    let migration = need!(Migration::from(version));
    let mut cluster = start(&migration);
    let mut root = enable_auth(&migration, &cluster).await;
    replace(&migration, &mut cluster);
    let seed = if is_long() { std::process::id() } else { 1 };
    println!("seed {seed}");
    let mut random = Random(Rng::new(seed.into()));
    random.add_roles(&mut root).await;
    // Most requests go through the old member, because Stele proposes only permitted ones.
    let mut callers = vec![Clients::new(&cluster.servers[OLD].url())];
    for user in USERS {
        let at_old = session(&cluster, OLD, user).await;
        callers.extend([at_old.clone(), at_old, session(&cluster, STELE, user).await]);
    }
    let mut applied = 0;
    let mut denied = 0;
    for (alarm, count) in [(Some(Nospace), 120), (Some(Corrupt), 60), (None, 500)] {
        random.fill(&mut root).await;
        if let Some(alarm) = alarm {
            set_alarm(&mut root, Activate, alarm).await;
        }
        for _ in 0..count {
            let mut caller = random.0.pick(&callers);
            match random.send(&mut caller).await {
                Ok(()) => applied += 1,
                Err(error) => denied += usize::from(error.code() == Code::PermissionDenied),
            }
        }
        if let Some(alarm) = alarm {
            set_alarm(&mut root, Deactivate, alarm).await;
        }
        assert_same_state(&cluster).await;
    }
    assert!(applied > 30 && denied > 30, "{applied}, {denied}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_permits_the_same_entries_as_3_4() {
    random_requests_of_restricted_users(Version::V34).await;
    if is_long() {
        random_requests_of_restricted_users(Version::V33).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_permits_the_same_entries_as_3_5() {
    random_requests_of_restricted_users(Version::V35).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_permits_the_same_entries_as_3_6() {
    random_requests_of_restricted_users(Version::V36).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_permits_the_same_entries_as_3_7() {
    random_requests_of_restricted_users(Version::V37).await;
}

fn assert_denied<T: std::fmt::Debug>(result: Result<T, Status>) {
    assert_eq!(result.unwrap_err().code(), Code::PermissionDenied);
}

/// 3.4 stores the alarm without its index, so Stele replays the denied entry on a database that
/// already has the alarm.
#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_of_3_4_admits_only_later_requests_and_none_of_steles_clients() {
    let migration = need!(Migration::from(Version::V34));
    let mut cluster = start(&migration);
    let mut root = enable_auth(&migration, &cluster).await;
    root.grant(1, 3600).await.unwrap();
    let leased = pb::PutRequest {
        lease: 1,
        ..put("leased")
    };
    root.kv.put(leased).await.unwrap();
    let mut at_old = session(&cluster, OLD, "ann").await;
    assert_denied(at_old.delete("secret").await);
    set_alarm(&mut root, Activate, Nospace).await;
    // This also waits until both members have applied the alarm.
    let keys = assert_same_state(&cluster).await;
    replace(&migration, &mut cluster);

    let mut at_stele = session(&cluster, STELE, "ann").await;
    let revoke = pb::LeaseRevokeRequest { id: 1 };
    assert_denied(at_stele.delete("secret").await);
    assert_denied(at_stele.lease.lease_revoke(revoke).await);
    assert_denied(add_role(&mut at_stele, "new").await);
    assert_denied(at_stele.auth.user_list(pb::AuthUserListRequest {}).await);
    let name = "root".to_owned();
    assert_denied(
        at_stele
            .auth
            .user_get(pb::AuthUserGetRequest { name })
            .await,
    );
    let mut anonymous = Clients::new(&cluster.servers[STELE].url());
    assert!(anonymous.delete("secret").await.is_err());
    assert_eq!(assert_same_state(&cluster).await, keys);

    at_old.delete("secret").await.unwrap();
    at_old.lease.lease_revoke(revoke).await.unwrap();
    add_role(&mut at_old, "new").await.unwrap();
    // Kill Stele, so that it most likely replays these entries.
    migration.to_stele(&mut cluster.servers[STELE]);
    assert_eq!(assert_same_state(&cluster).await, ["writable"]);
}

/// The member serves clients before it has raised the cluster version.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_checks_requests_under_an_alarm_of_3_4() {
    let migration = need!(Migration::from(Version::V34));
    let mut cluster = Cluster::start(&[&migration.old], &[]);
    wait_for_cluster_version(&cluster, migration.minor);
    let mut clients = writable(&cluster.servers[OLD]).await;
    add_user(&mut clients, "root", PASSWORD, "root").await;
    clients.put("secret", "v").await.unwrap();
    let enable = clients.auth.auth_enable(pb::AuthEnableRequest {});
    enable.await.unwrap();
    set_alarm(&mut session(&cluster, OLD, "root").await, Activate, Nospace).await;
    cluster.servers[OLD].stop();
    let anonymous = tokio::spawn(async move {
        loop {
            drop(clients.delete("secret").await);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    cluster.servers[OLD].restart_as(own::etcd()).unwrap();
    wait_for_cluster_version(&cluster, Version::V37.minor());
    anonymous.abort();
    let mut root = session(&cluster, OLD, "root").await;
    assert!(root.get("secret", 0).await.unwrap().0.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_member_does_not_propose_with_a_revoked_permission() {
    let migration = need!(Migration::from(Version::V34));
    let mut cluster = Cluster::start_linked(&[&migration.old; 3], &[STABLE_LEADER]).await;
    let id = cluster.member_id(STELE).await;
    let mut root = enable_auth(&migration, &cluster).await;
    root.put("own/key", "v").await.unwrap();
    replace(&migration, &mut cluster);
    let mut ann = session(&cluster, STELE, "ann").await;

    cluster.links().isolate(STELE, id, Cut::Stall);
    let name = "ann".to_owned();
    let role = "ann".to_owned();
    let revoke = pb::AuthUserRevokeRoleRequest { name, role };
    root.auth.user_revoke_role(revoke).await.unwrap();
    set_alarm(&mut root, Activate, Nospace).await;
    let heal = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.links().heal();
    };
    let (deleted, ()) = tokio::join!(ann.delete("own/key"), heal);
    assert!(deleted.is_err());
    let keys = assert_same_state(&cluster).await;
    assert!(keys.contains(&"own/key".into()), "{keys:?}");
}

/// Up to 3.5, disarming one type of alarm also ends the effect of the other.
#[tokio::test(flavor = "multi_thread")]
async fn requests_are_not_proposed_under_an_alarm_that_3_5_has_forgotten() {
    let migration = need!(Migration::from(Version::V35));
    let mut cluster = start(&migration);
    enable_auth(&migration, &cluster).await;
    replace(&migration, &mut cluster);
    let mut root = session(&cluster, STELE, "root").await;
    for (kept, disarmed) in [(Nospace, Corrupt), (Corrupt, Nospace)] {
        set_alarm(&mut root, Activate, kept).await;
        set_alarm(&mut root, Activate, disarmed).await;
        set_alarm(&mut root, Deactivate, disarmed).await;
        assert!(root.put("key", "v").await.is_err());
        assert!(kept == Nospace || root.delete("secret").await.is_err());
        assert!(kept == Nospace || root.compact(2, false).await.is_err());
        set_alarm(&mut root, Deactivate, kept).await;
    }
    assert_eq!(assert_same_state(&cluster).await, ["secret", "writable"]);
    let mut at_old = session(&cluster, OLD, "root").await;
    at_old.get("secret", 1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_transaction_that_is_too_large_is_reported_as_too_large() {
    for old in [own::etcd(), need!(interop::etcd(Version::V37))] {
        let migration = Migration {
            old,
            minor: Version::V37.minor(),
        };
        let cluster = start(&migration);
        enable_auth(&migration, &cluster).await;
        let mut ann = session(&cluster, OLD, "ann").await;
        let empty_range = pb::DeleteRangeRequest {
            range_end: "a".into(),
            ..client::delete("x")
        };
        let ops = [
            RequestOp::RequestDeleteRange(empty_range),
            RequestOp::RequestPut(client::put("denied", vec![0; 1_600_000])),
        ];
        let txn = pb::TxnRequest {
            success: ops.map(op).into(),
            ..Default::default()
        };
        let error = ann.kv.txn(txn).await.unwrap_err();
        assert_eq!(error.message(), "etcdserver: request is too large");
    }
}
