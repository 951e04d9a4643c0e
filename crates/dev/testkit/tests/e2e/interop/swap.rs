//! Data directory exchange between Stele and etcd releases, after graceful stops and after SIGKILL.
//! History, leases and alarms must be the same after every swap.
//!
//! The runtimes have a worker thread, so that connections respond while a test blocks on a stopping
//! server. Otherwise the server waits seconds for them.

use std::path::Path;
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::grpc::{Clients, KvHash};
use testkit::interop::{self, Version};
use testkit::{Etcdctl, Server, need, own, wait};

/// The state that must be equal before and after a swap.
#[derive(Debug, PartialEq)]
struct State {
    hashes: Vec<KvHash>,
    leases: Vec<(i64, i64, Vec<String>)>,
    alarms: Vec<(u64, i32)>,
    members: Vec<(u64, String, Vec<String>)>,
}

async fn state(clients: &mut Clients) -> State {
    let now = clients.hash_kv(0).await.unwrap();
    let mut hashes = vec![now];
    for back in [1, 7, 30] {
        hashes.push(clients.hash_kv(now.revision - back).await.unwrap());
    }
    let request = pb::LeaseLeasesRequest {};
    let listed = clients
        .lease
        .lease_leases(request)
        .await
        .unwrap()
        .into_inner();
    let mut ids: Vec<i64> = listed.leases.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    let mut leases = Vec::new();
    for id in ids {
        let (_, granted, keys) = clients.time_to_live(id).await.unwrap();
        leases.push((id, granted, keys));
    }
    let request = pb::AlarmRequest::default();
    let alarms = clients
        .maintenance
        .alarm(request)
        .await
        .unwrap()
        .into_inner();
    let request = pb::MemberListRequest { linearizable: true };
    let members = clients
        .cluster
        .member_list(request)
        .await
        .unwrap()
        .into_inner();
    State {
        hashes,
        leases,
        alarms: alarms
            .alarms
            .iter()
            .map(|a| (a.member_id, a.alarm))
            .collect(),
        members: members
            .members
            .into_iter()
            .map(|member| (member.id, member.name, member.peer_urls))
            .collect(),
    }
}

/// Sends writes of every kind. `round` makes the data differ between swaps.
async fn write_data(clients: &mut Clients, round: i64) {
    let lease = 1000 + round;
    clients.grant(lease, 3000 + round).await.unwrap();
    for number in 0..40 {
        let key = format!("k/{:02}", number % 25);
        let request = pb::PutRequest {
            key: key.into(),
            value: format!("{round}/{number}").into(),
            lease: if number % 10 == 0 { lease } else { 0 },
            ..Default::default()
        };
        clients.kv.put(request).await.unwrap();
    }
    clients
        .delete(&format!("k/{:02}", round % 25))
        .await
        .unwrap();
    let put = |key: &str| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
            key: key.to_owned().into(),
            value: format!("round {round}").into(),
            ..Default::default()
        })),
    };
    let request = pb::TxnRequest {
        success: vec![put("t/a"), put("t/b")],
        ..Default::default()
    };
    clients.kv.txn(request).await.unwrap();
    let revision = clients.revision().await.unwrap();
    clients
        .compact(revision - 35, round % 2 == 0)
        .await
        .unwrap();
}

/// Returns users with their roles. These requests append log entries, so the result is not part of
/// [`State`].
async fn roles_of_users(clients: &mut Clients) -> Vec<(String, Vec<String>)> {
    let request = pb::AuthUserListRequest {};
    let users = clients.auth.user_list(request).await.unwrap().into_inner();
    let mut found = Vec::new();
    for name in users.users {
        let request = pb::AuthUserGetRequest { name: name.clone() };
        let user = clients.auth.user_get(request).await.unwrap().into_inner();
        found.push((name, user.roles));
    }
    found
}

/// Adds a user and a role, and grants the role.
async fn add_user_and_role(clients: &mut Clients, round: i64) {
    let user = pb::AuthUserAddRequest {
        name: format!("user{round}"),
        password: "pw".to_owned(),
        ..Default::default()
    };
    clients.auth.user_add(user).await.unwrap();
    let role = pb::AuthRoleAddRequest {
        name: format!("role{round}"),
    };
    clients.auth.role_add(role).await.unwrap();
    let grant = pb::AuthUserGrantRoleRequest {
        user: format!("user{round}"),
        role: format!("role{round}"),
    };
    clients.auth.user_grant_role(grant).await.unwrap();
}

/// Raises or clears an alarm, which is persisted too.
async fn alarm(clients: &mut Clients, raise: bool) {
    let request = pb::AlarmRequest {
        action: if raise { 1 } else { 2 },
        member_id: 77,
        alarm: 1,
    };
    clients.maintenance.alarm(request).await.unwrap();
}

/// Passes one data directory through `binaries` in turn. Each must find the previous state intact
/// and then write more.
async fn swap(binaries: &[&Path], kill: bool, args: &[&str]) {
    swap_with(binaries, kill, args, false).await;
}

async fn swap_with(binaries: &[&Path], kill: bool, args: &[&str], users: bool) {
    let mut server = Server::builder(binaries[0]).args(args).start().unwrap();
    for (round, next) in binaries[1..].iter().chain([&binaries[0]]).enumerate() {
        let mut clients = Clients::new(&server.url());
        write_data(&mut clients, round as i64).await;
        if users {
            add_user_and_role(&mut clients, round as i64).await;
        }
        alarm(&mut clients, true).await;
        let roles = if users {
            roles_of_users(&mut clients).await
        } else {
            Vec::new()
        };
        let before = state(&mut clients).await;
        assert_eq!(before.alarms, [(77, 1)]);
        if kill {
            server.kill();
        } else {
            server.stop();
        }
        server.restart_as(*next).unwrap_or_else(|error| {
            panic!(
                "{} does not start after round {round}: {error}",
                next.display()
            )
        });
        let mut clients = Clients::new(&server.url());
        let after = state(&mut clients).await;
        assert_eq!(before, after, "round {round}, now {}", next.display());
        if users {
            assert_eq!(roles.len(), round + 1);
            assert_eq!(roles, roles_of_users(&mut clients).await);
        }
        alarm(&mut clients, false).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn swaps_with_3_7_after_clean_stops() {
    let real = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    swap(&[&ours, &real, &ours, &real], false, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn swaps_with_3_7_after_sigkill() {
    let real = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    swap(&[&ours, &real, &ours, &real], true, &[]).await;
}

/// With snapshots every few entries: WAL segments are released, `.snap` files written and read.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn swaps_with_3_7_with_many_snapshots() {
    let real = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    let args = ["--snapshot-count=20", "--snapshot-catchup-entries=5"];
    swap(&[&ours, &real, &ours, &real], true, &args).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn swaps_with_3_7_with_users_and_roles() {
    let real = need!(interop::etcd(Version::V37));
    let ours = own::etcd();
    swap_with(&[&ours, &real, &ours, &real], true, &[], true).await;
}

/// Stele takes over a 3.6 data directory and upgrades it to 3.7.
async fn from_3_6(kill: bool) {
    let old = need!(interop::etcd(Version::V36));
    let real = need!(interop::etcd(Version::V37));
    let mut server = Server::builder(old)
        .args(&["--snapshot-count=50"])
        .start()
        .unwrap();
    let mut clients = Clients::new(&server.url());
    for round in 0..3 {
        write_data(&mut clients, round).await;
    }
    alarm(&mut clients, true).await;
    let before = state(&mut clients).await;
    for binary in [own::etcd(), real, own::etcd()] {
        if kill {
            server.kill();
        } else {
            server.stop();
        }
        server.restart_as(&binary).unwrap();
        let mut clients = Clients::new(&server.url());
        assert_eq!(state(&mut clients).await, before, "{}", binary.display());
        let wanted = ("3.7.0", "storage version after the upgrade");
        wait_for_storage_version(&mut clients, wanted.0).await;
    }
    let mut clients = Clients::new(&server.url());
    alarm(&mut clients, false).await;
    write_data(&mut clients, 9).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_directory_of_3_6_is_taken_over_after_a_clean_stop() {
    from_3_6(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_directory_of_3_6_is_taken_over_after_sigkill() {
    from_3_6(true).await;
}

async fn wait_for_storage_version(clients: &mut Clients, wanted: &str) {
    let start = std::time::Instant::now();
    loop {
        let status = clients
            .maintenance
            .status(pb::StatusRequest {})
            .await
            .unwrap()
            .into_inner();
        if status.storage_version == wanted {
            return;
        }
        assert!(
            start.elapsed() < wait::TIMEOUT,
            "storage version is {}, not {wanted}",
            status.storage_version
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// After `downgrade enable 3.6`, etcd 3.6 can start on Stele's data directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn downgrades_to_3_6_and_upgrades_again() {
    let old = need!(interop::etcd(Version::V36));
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let mut server = Server::builder(own::etcd())
        .args(&["--snapshot-count=50"])
        .start()
        .unwrap();
    let mut clients = Clients::new(&server.url());
    for round in 0..3 {
        write_data(&mut clients, round).await;
    }
    let tool = server.etcdctl(&etcdctl);
    tool.ok(&["downgrade", "validate", "3.6"]);
    tool.ok(&["downgrade", "enable", "3.6"]);
    wait_for_storage_version(&mut clients, "3.6.0").await;
    let before = state(&mut clients).await;
    server.stop();
    server.restart_as(&old).unwrap();
    let mut clients = Clients::new(&server.url());
    assert_eq!(state(&mut clients).await, before);
    write_data(&mut clients, 5).await;
    let before = state(&mut clients).await;
    server.stop();
    server.restart_as(own::etcd()).unwrap();
    let mut clients = Clients::new(&server.url());
    assert_eq!(state(&mut clients).await, before);
    write_data(&mut clients, 6).await;
}

/// Offline downgrade with `etcdutl migrate`.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn migrates_offline_to_3_6() {
    let old = need!(interop::etcd(Version::V36));
    let etcdutl = need!(interop::etcdutl(Version::V37));
    let mut server = Server::builder(own::etcd())
        .args(&["--snapshot-count=20"])
        .start()
        .unwrap();
    // `migrate` refuses to run unless a snapshot covers the entry that set cluster version 3.7.
    server.wait_storage_version();
    let mut clients = Clients::new(&server.url());
    for round in 0..3 {
        write_data(&mut clients, round).await;
    }
    let before = state(&mut clients).await;
    server.wait_for_log("saved snapshot");
    server.stop();
    let dir = server.data_dir().display().to_string();
    let migrate = |version: &str| {
        let tool = Etcdctl::offline(&etcdutl);
        tool.run(["migrate", "--data-dir", &dir, "--target-version", version])
    };
    migrate("3.6").ok();
    // A repeated migration reports the version that it finds.
    let again = migrate("3.6").err();
    assert!(again.contains("storage version up-to-date"), "{again}");
    // The cluster version in the database stays at 3.7, so 3.6 reports that and exits.
    let error = server.restart_as(&old).expect_err("3.6 must not start");
    assert!(
        server
            .log()
            .contains("lower than determined cluster version"),
        "{error}"
    );
    migrate("3.7").ok();
    server.restart_as(own::etcd()).unwrap();
    assert_eq!(state(&mut Clients::new(&server.url())).await, before);
}

/// 3.5 writes v2 requests to its log, which make etcd 3.7 exit. Stele can take over the directory.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_directory_of_3_5_is_taken_over() {
    let old = need!(interop::etcd(Version::V35));
    if own::is_real() {
        println!("skipped: etcd 3.7 cannot do this");
        return;
    }
    for kill in [false, true] {
        let mut server = Server::builder(&old)
            .args(&["--snapshot-count=60"])
            .start()
            .unwrap();
        let mut clients = Clients::new(&server.url());
        for round in 0..3 {
            write_data(&mut clients, round).await;
        }
        alarm(&mut clients, true).await;
        let before = state(&mut clients).await;
        if kill {
            server.kill();
        } else {
            server.stop();
        }
        server.restart_as(own::etcd()).unwrap();
        let mut clients = Clients::new(&server.url());
        assert_eq!(state(&mut clients).await, before, "killed: {kill}");
        alarm(&mut clients, false).await;
        write_data(&mut clients, 8).await;
    }
}
