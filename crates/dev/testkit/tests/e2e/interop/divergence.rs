//! Divergence test: Stele and etcd members that apply the same log must have the same state at
//! every revision.
//!
//! The log comes from random requests to random members: nested transactions, expiring leases,
//! compactions, users and roles, alarms, and rejected requests. Members are killed along the way.
//! `STELE_LONG=1` runs more seeds; `STELE_SEED` and `STELE_REQUESTS` select a single run.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::range_request::SortTarget;
use api::etcdserverpb::request_op::Request as Op;
use primitives::Rng;
use testkit::grpc::{Clients, Request, WatchLog, generate};
use testkit::interop::{self, Version};
use testkit::{Cluster, need, own, wait};

/// Number of requests between two comparisons.
const REQUESTS_PER_CHECKPOINT: usize = 80;

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Returns whether a request changes state and is applied identically by all releases in the
/// cluster.
///
/// With `old`, this avoids two etcd bugs. Before 3.7, a member with no waiter for a transaction
/// skips its reads, and so misses the failure of a read at an invalid revision. And 3.5 accepts a
/// read with an unknown sort target, then crashes when it applies it.
fn is_usable(request: &Request, old: bool) -> bool {
    let is_invalid = |range: &pb::RangeRequest| {
        range.revision != 0 || SortTarget::try_from(range.sort_target).is_err()
    };
    match request {
        Request::Txn(txn) => !(old && has_read(txn, &is_invalid)),
        Request::Put(_)
        | Request::Delete(_)
        | Request::Compact(_)
        | Request::Grant(_)
        | Request::Revoke(_)
        | Request::KeepAlive(_) => true,
        _ => false,
    }
}

/// Returns whether a transaction contains a matching read, at any depth.
fn has_read(txn: &pb::TxnRequest, predicate: &dyn Fn(&pb::RangeRequest) -> bool) -> bool {
    let mut ops = txn.success.iter().chain(&txn.failure);
    ops.any(|op| match &op.request {
        Some(Op::RequestRange(range)) => predicate(range),
        Some(Op::RequestTxn(inner)) => has_read(inner, predicate),
        _ => false,
    })
}

/// A member's state other than its keys.
#[derive(Debug, PartialEq)]
struct Metadata {
    leases: Vec<i64>,
    alarms: Vec<(u64, i32)>,
    users: Vec<(String, Vec<String>)>,
    roles: Vec<(String, usize)>,
    auth_revision: u64,
    enabled: bool,
}

async fn read_metadata(clients: &mut Clients) -> Result<Metadata, tonic::Status> {
    let leases = clients
        .lease
        .lease_leases(pb::LeaseLeasesRequest {})
        .await?;
    let mut leases: Vec<i64> = leases
        .into_inner()
        .leases
        .iter()
        .map(|one| one.id)
        .collect();
    leases.sort_unstable();
    let alarms = clients
        .maintenance
        .alarm(pb::AlarmRequest::default())
        .await?;
    let mut alarms: Vec<_> = alarms
        .into_inner()
        .alarms
        .iter()
        .map(|one| (one.member_id, one.alarm))
        .collect();
    alarms.sort_unstable();
    let auth = &mut clients.auth;
    let mut users = Vec::new();
    for name in auth
        .user_list(pb::AuthUserListRequest {})
        .await?
        .into_inner()
        .users
    {
        let user = auth
            .user_get(pb::AuthUserGetRequest { name: name.clone() })
            .await?;
        users.push((name, user.into_inner().roles));
    }
    let mut roles = Vec::new();
    let listed = auth
        .role_list(pb::AuthRoleListRequest {})
        .await?
        .into_inner();
    for role in listed.roles {
        let request = pb::AuthRoleGetRequest { role: role.clone() };
        let permissions = auth.role_get(request).await?.into_inner().perm.len();
        // Releases before 3.6 do not list the permissions of `root`.
        roles.push((role.clone(), if role == "root" { 0 } else { permissions }));
    }
    let status = auth
        .auth_status(pb::AuthStatusRequest {})
        .await?
        .into_inner();
    Ok(Metadata {
        leases,
        alarms,
        users,
        roles,
        auth_revision: status.auth_revision,
        enabled: status.enabled,
    })
}

/// Asserts that all members have equal hashes at every uncompacted revision, and equal metadata.
/// Returns the number of hashes compared.
async fn compare(cluster: &Cluster, seed: u64) -> usize {
    cluster.assert_same_history().await;
    let mut all = cluster.clients();
    let now = all[0].hash_kv(0).await.unwrap();
    let mut compared = 0;
    for revision in now.compact_revision.max(1) + 1..=now.revision {
        let mut hashes = Vec::new();
        for clients in &mut all {
            hashes.push(clients.hash_kv(revision).await.unwrap());
        }
        compared += hashes.len();
        let equal = hashes.iter().all(|hash| *hash == hashes[0]);
        assert!(equal, "seed {seed}, revision {revision}: {hashes:?}");
    }
    let start = Instant::now();
    loop {
        let mut found = Vec::new();
        for clients in &mut all {
            // A linearizable read ensures that this member has applied all earlier requests.
            let _ = clients.revision().await;
            found.push(read_metadata(clients).await);
        }
        let found: Result<Vec<Metadata>, _> = found.into_iter().collect();
        if let Ok(found) = &found
            && found.iter().all(|one| *one == found[0])
        {
            return compared;
        }
        // Retry, because a lease may have expired between the reads.
        assert!(
            start.elapsed() < wait::TIMEOUT / 3,
            "seed {seed}: {found:#?}"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Sends one random change of users, roles or permissions. Many are rejected.
async fn auth_change(rng: &mut Rng, clients: &mut Clients) {
    let name = format!("u{}", rng.below(4));
    let role = format!("r{}", rng.below(3));
    let auth = &mut clients.auth;
    // Rejection is as good as success here.
    let _ = match rng.below(8) {
        0 | 1 => {
            let request = pb::AuthUserAddRequest {
                name,
                password: "pw".to_owned(),
                ..Default::default()
            };
            auth.user_add(request).await.map(drop)
        }
        2 => auth
            .user_delete(pb::AuthUserDeleteRequest { name })
            .await
            .map(drop),
        3 => auth
            .role_add(pb::AuthRoleAddRequest { name: role })
            .await
            .map(drop),
        4 => auth
            .role_delete(pb::AuthRoleDeleteRequest { role })
            .await
            .map(drop),
        5 => {
            let request = pb::AuthUserGrantRoleRequest { user: name, role };
            auth.user_grant_role(request).await.map(drop)
        }
        6 => {
            let request = pb::AuthUserRevokeRoleRequest { name, role };
            auth.user_revoke_role(request).await.map(drop)
        }
        _ => {
            let perm = api::authpb::Permission {
                perm_type: rng.below(3),
                key: format!("k{}", rng.below(5)).into(),
                range_end: if rng.chance(50) {
                    "z".into()
                } else {
                    bytes::Bytes::new()
                },
            };
            let request = pb::AuthRoleGrantPermissionRequest {
                name: role,
                perm: Some(perm),
            };
            auth.role_grant_permission(request).await.map(drop)
        }
    };
}

/// Grants a lease that expires soon, and attaches keys to it.
async fn short_lease(rng: &mut Rng, clients: &mut Clients) {
    let id = 1_000_000 + (rng.bits() >> 40) as i64;
    if clients.grant(id, 1).await.is_err() {
        return;
    }
    for key in 0..3 {
        let request = pb::PutRequest {
            key: format!("short/{id}/{key}").into(),
            value: "x".into(),
            lease: id,
            ..Default::default()
        };
        let _ = clients.kv.put(request).await;
    }
}

/// Wraps a message in a request that carries `token`.
fn with_token<T>(token: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    let token = token.parse().expect("a token is ASCII");
    request.metadata_mut().insert("token", token);
    request
}

/// Enables auth, writes through all members as `root` and as a user with limited permissions, and
/// disables auth.
async fn under_auth(cluster: &Cluster, rng: &mut Rng) {
    let mut all = cluster.clients();
    let auth = &mut all[rng.below(3)].auth;
    let user = |name: &str| pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: "pw".to_owned(),
        ..Default::default()
    };
    let grant = |user: &str, role: &str| pb::AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    };
    let perm = api::authpb::Permission {
        perm_type: 2,
        key: "k1".into(),
        range_end: "k3".into(),
    };
    let name = "limited".to_owned();
    // All but the last of these may have been done by an earlier call.
    let _ = auth.user_add(user("root")).await;
    let _ = auth
        .role_add(pb::AuthRoleAddRequest {
            name: "root".to_owned(),
        })
        .await;
    let _ = auth.user_grant_role(grant("root", "root")).await;
    let _ = auth.user_add(user("limited")).await;
    let _ = auth
        .role_add(pb::AuthRoleAddRequest { name: name.clone() })
        .await;
    let request = pb::AuthRoleGrantPermissionRequest {
        name,
        perm: Some(perm),
    };
    let _ = auth.role_grant_permission(request).await;
    let _ = auth.user_grant_role(grant("limited", "limited")).await;
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let mut tokens = Vec::new();
    for name in ["root", "limited"] {
        let request = pb::AuthenticateRequest {
            name: name.to_owned(),
            password: "pw".to_owned(),
        };
        tokens.push(auth.authenticate(request).await.unwrap().into_inner().token);
    }
    let mut rejected = 0;
    for iteration in 0..30 {
        let put = |key: usize| pb::PutRequest {
            key: format!("k{key}").into(),
            value: format!("auth {iteration}").into(),
            ..Default::default()
        };
        let clients = &mut all[rng.below(3)];
        let token = &tokens[rng.below(2)];
        let result = if rng.chance(50) {
            clients
                .kv
                .put(with_token(token, put(rng.below(5))))
                .await
                .map(drop)
        } else {
            let op = |key| pb::RequestOp {
                request: Some(Op::RequestPut(put(key))),
            };
            let txn = pb::TxnRequest {
                success: vec![op(rng.below(3)), op(3 + rng.below(2))],
                ..Default::default()
            };
            clients.kv.txn(with_token(token, txn)).await.map(drop)
        };
        rejected += usize::from(result.is_err());
    }
    assert!(
        (1..30).contains(&rejected),
        "{rejected} of 30 were rejected"
    );
    let request = with_token(&tokens[0], pb::AuthDisableRequest {});
    all[0].auth.auth_disable(request).await.unwrap();
}

/// Raises an alarm and clears it, and sends writes in both states.
async fn under_alarm(cluster: &Cluster, rng: &mut Rng) {
    let mut all = cluster.clients();
    let member_id = cluster.member_id(rng.below(3)).await;
    let alarm = if rng.chance(50) { 1 } else { 2 };
    for action in [1, 2] {
        let request = pb::AlarmRequest {
            action,
            member_id,
            alarm,
        };
        all[rng.below(3)].maintenance.alarm(request).await.unwrap();
        for key in 0..5 {
            let clients = &mut all[rng.below(3)];
            // With the alarm, some or all writes are rejected. Without it, all succeed.
            let put = clients.put(&format!("alarm/{key}"), "x").await;
            let delete = clients.delete(&format!("alarm/{}", key + 1)).await;
            assert!(
                action == 1 || (put.is_ok() && delete.is_ok()),
                "{put:?} {delete:?}"
            );
        }
    }
}

/// Sends the seed's requests to random members, and compares all members at regular intervals.
async fn run_seed(binaries: &[PathBuf], seed: u64, old: bool) {
    let mut cluster = Cluster::start(binaries, &["--snapshot-count=200"]);
    let mut rng = Rng::new(seed);
    let count = env_number("STELE_REQUESTS").unwrap_or(300) as usize;
    let requests: Vec<Request> = generate(seed, count * 2)
        .into_iter()
        .filter(|request| is_usable(request, old))
        .take(count)
        .collect();
    let mut all = cluster.clients();
    let mut watch = WatchLog::open(&all[0]);
    let mut compared = 0;
    for (index, request) in requests.iter().enumerate() {
        let at = rng.below(all.len());
        request.send(&mut all[at], &mut watch).await;
        match rng.below(20) {
            0..3 => auth_change(&mut rng, &mut all[at]).await,
            3 => short_lease(&mut rng, &mut all[at]).await,
            _ => {}
        }
        if (index + 1) % REQUESTS_PER_CHECKPOINT == 0 || index + 1 == requests.len() {
            under_alarm(&cluster, &mut rng).await;
            under_auth(&cluster, &mut rng).await;
            compared += compare(&cluster, seed).await;
            // Replaying the log must give the same state.
            let at = rng.below(binaries.len());
            cluster.servers[at].kill();
            cluster.servers[at].restart().unwrap();
            compared += compare(&cluster, seed).await;
        }
    }
    println!(
        "seed {seed}: {} requests, {compared} hashes compared",
        requests.len()
    );
    assert!(compared > 100, "too few hashes were compared");
}

async fn run_seeds(binaries: &[PathBuf], old: bool) {
    let long = std::env::var_os("STELE_LONG").is_some();
    let fresh = u64::from(std::process::id());
    let seeds = match (env_number("STELE_SEED"), long) {
        (Some(seed), _) => seed..seed + 1,
        (None, true) => fresh..fresh + 15,
        (None, false) => 1..2,
    };
    for seed in seeds {
        run_seed(binaries, seed, old).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_and_3_7_agree_at_every_revision() {
    let real = need!(interop::etcd(Version::V37));
    run_seeds(&[own::etcd(), real.clone(), real], false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_and_3_6_agree_at_every_revision() {
    let real = need!(interop::etcd(Version::V36));
    run_seeds(&[own::etcd(), real, own::etcd()], true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stele_and_3_5_agree_at_every_revision() {
    let real = need!(interop::etcd(Version::V35));
    run_seeds(&[real, own::etcd(), own::etcd()], true).await;
}
