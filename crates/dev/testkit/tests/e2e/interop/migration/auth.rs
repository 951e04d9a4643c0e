//! Authentication in a cluster with old members.

use api::etcdserverpb as pb;
use testkit::grpc::{Clients, Credentials};
use testkit::interop::Version;
use testkit::{Server, need};

use super::{Migration, STABLE_LEADER, releases, retry, writable};

pub(super) async fn add_user(clients: &mut Clients, name: &str, password: &str, role: &str) {
    let user = pb::AuthUserAddRequest {
        name: name.to_owned(),
        password: password.to_owned(),
        ..Default::default()
    };
    clients.auth.user_add(user).await.unwrap();
    let add_role = pb::AuthRoleAddRequest {
        name: role.to_owned(),
    };
    clients.auth.role_add(add_role).await.unwrap();
    let grant = pb::AuthUserGrantRoleRequest {
        user: name.to_owned(),
        role: role.to_owned(),
    };
    clients.auth.user_grant_role(grant).await.unwrap();
}

fn permission(key: &'static str, end: &'static str) -> pb::AuthRoleGrantPermissionRequest {
    pb::AuthRoleGrantPermissionRequest {
        name: "writers".to_owned(),
        perm: Some(api::authpb::Permission {
            perm_type: api::authpb::permission::Type::Readwrite as i32,
            key: key.into(),
            range_end: end.into(),
        }),
    }
}

pub(super) async fn log_in(server: &Server, name: &str, password: &str) -> Credentials {
    let mut clients = Clients::new(&server.url());
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let response = retry(async || clients.auth.authenticate(request.clone()).await).await;
    Credentials::token(&response.into_inner().token)
}

async fn users_tokens_and_leases(version: Version) {
    let migration = need!(Migration::from(version));
    let cluster = migration.start_mixed(&[STABLE_LEADER]);
    let stele = &cluster.servers[0];
    let old = &cluster.servers[1];
    if cluster.leader().await == 0 {
        cluster.move_leader(1).await;
    }
    let mut at_stele = writable(stele).await;
    let mut at_old = writable(old).await;
    add_user(&mut at_stele, "root", "secret", "root").await;
    // Releases before 3.5 accept an empty password and an empty range.
    let password = if version < Version::V35 { "" } else { "pw" };
    add_user(&mut at_old, "alice", password, "writers").await;
    let auth = &mut at_old.auth;
    let granted = auth.role_grant_permission(permission("a", "b")).await;
    granted.unwrap();
    drop(auth.role_grant_permission(permission("z", "y")).await);
    let empty_range = at_stele.auth.role_grant_permission(permission("y", "x"));
    assert!(empty_range.await.is_err());
    let enable = at_stele.auth.auth_enable(pb::AuthEnableRequest {});
    enable.await.unwrap();
    let status = at_stele.auth.auth_status(pb::AuthStatusRequest {}).await;
    assert!(version >= Version::V35 || status.unwrap().into_inner().enabled);

    // Tokens of either side work on both, and writes succeed only if the auth revisions agree.
    for issuer in [stele, old] {
        let token = log_in(issuer, "alice", password).await;
        for clients in [&at_stele, &at_old] {
            let mut alice = clients.with(token.clone());
            retry(async || alice.put("a1", "v").await).await;
            assert!(alice.put("forbidden", "v").await.is_err());
        }
    }

    // Old leaders propose expiry without a user.
    let mut root = at_stele.with(log_in(old, "root", "secret").await);
    let put = pb::PutRequest {
        key: "leased".into(),
        lease: 7,
        ..Default::default()
    };
    retry(async || {
        drop(root.grant(7, 1).await);
        root.kv.put(put.clone()).await
    })
    .await;
    retry(async || match root.get("leased", 0).await? {
        (None, _) => Ok(()),
        _ => Err(tonic::Status::unknown("the lease has not expired")),
    })
    .await;
    let disable = root.auth.auth_disable(pb::AuthDisableRequest {});
    disable.await.unwrap();
    cluster.assert_same_keys().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn users_tokens_and_leases_work_next_to_old_members() {
    for version in releases(&[Version::V32], Version::V31) {
        Box::pin(users_tokens_and_leases(version)).await;
    }
}

/// Old members log names and passwords that are not UTF-8.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_utf8_from_an_old_member_does_not_stop_stele() {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt as _;

    let migration = need!(Migration::from(Version::V33));
    let cluster = migration.start_mixed(&[STABLE_LEADER]);
    let etcdctl = cluster.servers[1].etcdctl(need!(testkit::interop::etcdctl(Version::V33)));
    writable(&cluster.servers[1]).await;
    for words in [&b"user add latin1:caf\xe9"[..], b"role add caf\xe9"] {
        let timeouts: [&[u8]; 2] = [b"--dial-timeout=30s", b"--command-timeout=30s"];
        let words = words.split(|byte| *byte == b' ').chain(timeouts);
        let mut command = etcdctl.command(words.map(|word| OsString::from_vec(word.to_vec())));
        command.env("ETCDCTL_API", "3");
        testkit::etcdctl::finish(command, b"").ok();
    }
    let mut stele = writable(&cluster.servers[0]).await;
    let users = stele.auth.user_list(pb::AuthUserListRequest {}).await;
    assert_eq!(users.unwrap().into_inner().users, ["latin1"]);
    let roles = stele.auth.role_list(pb::AuthRoleListRequest {}).await;
    assert_eq!(roles.unwrap().into_inner().roles, ["caf\u{fffd}"]);
}
