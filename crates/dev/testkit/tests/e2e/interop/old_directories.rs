//! Data directories of every release since 2.3 open directly and without data loss.
//! `data/old-directories/README.md` lists their expected contents.
//!
//! Each member then serves writes, restarts, is joined by a second member, and is replaced by etcd.

use std::path::Path;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::grpc::{Clients, Credentials, KvHash};
use testkit::interop::{self, Version};
use testkit::old::{self, OldDirectory};
use testkit::{Server, need, own, wait};
use tonic::Status;

/// The keys in all archives that were created by the standard request list.
const KEYS: [(&str, &str); 20] = [
    ("k1", "v1c"),
    ("k10", "v10"),
    ("k11", "v11"),
    ("k12", "v12"),
    ("k13", "v13"),
    ("k14", "v14"),
    ("k15", "v15"),
    ("k16", "v16"),
    ("k17", "v17"),
    ("k18", "v18"),
    ("k19", "v19"),
    ("k2", "v2"),
    ("k20", "v20"),
    ("k3", "v3"),
    ("k4", "v4"),
    ("k7", "after"),
    ("k8", "again"),
    ("leased", "here"),
    ("leased2", "there"),
    ("t1", "yes"),
];

/// `HashKV` of the whole history, as reported by the release that wrote each archive. The call does
/// not exist before 3.3.
const HASHES: [(&str, u32); 6] = [
    ("3.3.27-v3", 2_056_009_835),
    ("3.3.27-zombie", 2_163_922_322),
    ("3.4.15-auth", 2_954_901_074),
    ("3.4.15-mixed", 2_309_472_088),
    ("3.5.35-mixed", 3_678_353_942),
    ("3.5.35-v3", 3_451_049_937),
];

/// A member's client-visible state, which must be equal under every binary.
#[derive(Clone, Debug, PartialEq)]
struct State {
    keys: Vec<(String, String)>,
    hash: KvHash,
    leases: Vec<(i64, Vec<String>)>,
    members: Vec<(u64, String, bool)>,
    users: Vec<(String, Vec<String>)>,
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns all keys with a serializable read, which learners serve too.
async fn keys(clients: &mut Clients) -> Result<Vec<(String, String)>, Status> {
    let request = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        serializable: true,
        ..Default::default()
    };
    let response = clients.kv.range(request).await?.into_inner();
    let pairs = response.kvs.iter().map(api::RawKv::to_kv);
    Ok(pairs.map(|kv| (text(&kv.key), text(&kv.value))).collect())
}

async fn leases(clients: &mut Clients) -> Vec<(i64, Vec<String>)> {
    let listed = clients.lease.lease_leases(pb::LeaseLeasesRequest {});
    let mut leases = Vec::new();
    for lease in listed.await.unwrap().into_inner().leases {
        let (_, granted, keys) = clients.time_to_live(lease.id).await.unwrap();
        leases.push((granted, keys));
    }
    leases.sort();
    leases
}

async fn users(clients: &mut Clients) -> Vec<(String, Vec<String>)> {
    let listed = clients.auth.user_list(pb::AuthUserListRequest {});
    let mut users = Vec::new();
    for name in listed.await.unwrap().into_inner().users {
        let request = pb::AuthUserGetRequest { name: name.clone() };
        let user = clients.auth.user_get(request).await.unwrap().into_inner();
        users.push((name, user.roles));
    }
    users
}

async fn state(clients: &mut Clients) -> State {
    let request = pb::MemberListRequest { linearizable: true };
    let members = clients.cluster.member_list(request).await.unwrap();
    let members = members.into_inner().members.into_iter();
    State {
        keys: keys(clients).await.unwrap(),
        hash: clients.hash_kv(0).await.unwrap(),
        leases: leases(clients).await,
        members: members.map(|m| (m.id, m.name, m.is_learner)).collect(),
        users: users(clients).await,
    }
}

/// Logs in and returns the credentials, which are empty if auth is disabled.
async fn credentials(server: &Server, name: &str, password: &str) -> Credentials {
    let request = pb::AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let mut anonymous = Clients::new(&server.url());
    match anonymous.auth.authenticate(request).await {
        Ok(response) => Credentials::token(&response.into_inner().token),
        Err(error) => {
            assert!(error.message().contains("not enabled"), "{error}");
            Credentials::default()
        }
    }
}

async fn login(server: &Server, name: &str, password: &str) -> Clients {
    let credentials = credentials(server, name, password).await;
    Clients::new(&server.url()).with(credentials)
}

/// Starts a server on the data directory of the archive's first member.
fn start(directory: &OldDirectory, args: &[&str]) -> Server {
    let builder = Server::builder(own::etcd()).data_dir(directory.member("m1"));
    builder.args(args).start().unwrap()
}

/// Asserts that the history hash equals that of the release that wrote the archive.
fn check_hash(archive: &str, state: &State) {
    if let Some((_, hash)) = HASHES.iter().find(|(name, _)| *name == archive) {
        assert_eq!(state.hash.hash, *hash);
    }
}

/// Asserts that keys, leases and revision are as the old release left them.
fn check_keys(archive: &str, state: &State) {
    check_hash(archive, state);
    let with_users = !state.users.is_empty();
    let mut want: Vec<(String, String)> = KEYS
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect();
    if with_users {
        "byalice".clone_into(&mut want[0].1);
        want.insert(19, ("secret".to_owned(), "s1".to_owned()));
    }
    assert_eq!(state.keys, want);
    let revision = if with_users { 33 } else { 31 };
    assert_eq!(
        (state.hash.revision, state.hash.compact_revision),
        (revision, 20)
    );
    let leases = [(360_000, "leased"), (1_000_000, "leased2")];
    assert_eq!(
        state.leases,
        leases.map(|(time, key)| (time, vec![key.to_owned()]))
    );
}

/// Adds a second member, waits until it has all keys, and removes it.
async fn join_second_member(server: &Server, clients: &mut Clients) {
    let request = pb::MemberListRequest { linearizable: true };
    let members = clients.cluster.member_list(request).await.unwrap();
    let own_id = members.into_inner().members[0].id;
    // The peer URL in the archive is stale.
    let url = format!("http://{}", server.peer_endpoint());
    let request = pb::MemberUpdateRequest {
        id: own_id,
        peer_urls: vec![url.clone()],
    };
    clients.cluster.member_update(request).await.unwrap();
    let client = testkit::ports::Port::reserve();
    let peer = testkit::ports::Port::reserve();
    let second = format!("http://127.0.0.1:{}", peer.number());
    let request = pb::MemberAddRequest {
        peer_urls: vec![second.clone()],
        is_learner: true,
    };
    let added = clients.cluster.member_add(request).await.unwrap();
    let id = added.into_inner().member.unwrap().id;
    let joined = Server::builder(own::etcd())
        .args(&["--name=m2", "--initial-cluster-state=existing"])
        .arg(format!("--initial-cluster=m1={url},m2={second}"))
        .arg(format!("--initial-advertise-peer-urls={second}"))
        .spawn_at(client, peer);
    let want = keys(clients).await.unwrap();
    let start = Instant::now();
    loop {
        // The token must have replicated to the new member too.
        let credentials = credentials(server, "root", "rootpw").await;
        let found = keys(&mut Clients::new(&joined.url()).with(credentials)).await;
        if found.as_ref().is_ok_and(|found| *found == want) {
            break;
        }
        let log = joined.log();
        assert!(start.elapsed() < wait::TIMEOUT, "{found:?}: {log}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let request = pb::MemberRemoveRequest { id };
    clients.cluster.member_remove(request).await.unwrap();
}

/// Exercises an upgraded member: snapshots, a restart, a second member, and replacement by etcd.
async fn exercise_member(mut server: Server, before: State, real: &Path) {
    let name = "root";
    let password = "rootpw";
    let mut clients = login(&server, name, password).await;
    for number in 0..12 {
        clients.put("new", &number.to_string()).await.unwrap();
    }
    let after = state(&mut clients).await;
    assert_eq!(after.hash.revision, before.hash.revision + 12);
    server.wait_for_log("saved snapshot to disk");
    server.kill();
    server.restart().unwrap();
    let mut clients = login(&server, name, password).await;
    assert_eq!(state(&mut clients).await, after);
    join_second_member(&server, &mut clients).await;
    server.stop();
    server.restart_as(real).unwrap();
    let mut clients = login(&server, name, password).await;
    assert_eq!(state(&mut clients).await, after, "real etcd");
}

/// The snapshot interval with which the archives were created.
const ARGS: [&str; 1] = ["--snapshot-count=10"];

async fn assert_keys_intact(archive: &str) {
    let real = need!(interop::etcd(Version::V37));
    let directory = old::unpack(archive);
    let server = start(&directory, &ARGS);
    let state = state(&mut login(&server, "root", "rootpw").await).await;
    check_keys(archive, &state);
    assert_eq!(state.members.len(), 1);
    exercise_member(server, state, &real).await;
}

#[tokio::test]
async fn opens_3_0_directory() {
    assert_keys_intact("3.0.17-v3").await;
}

#[tokio::test]
async fn opens_3_2_directory_with_snapshots() {
    assert_keys_intact("3.2.32-v3snap").await;
}

#[tokio::test]
async fn opens_3_3_directory() {
    assert_keys_intact("3.3.27-v3").await;
}

#[tokio::test]
async fn opens_3_5_directory() {
    assert_keys_intact("3.5.35-v3").await;
}

/// Users keep exactly the permissions that they had.
async fn assert_users_intact(archive: &str) {
    let real = need!(interop::etcd(Version::V37));
    let directory = old::unpack(archive);
    let server = start(&directory, &ARGS);
    let mut alice = login(&server, "alice", "alicepw").await;
    assert_eq!(alice.get("k2", 0).await.unwrap().0.unwrap().value, "v2");
    assert!(alice.put("secret", "mine").await.is_err());
    let mut anonymous = Clients::new(&server.url());
    assert!(anonymous.get("k2", 0).await.is_err());
    let state = state(&mut login(&server, "root", "rootpw").await).await;
    check_keys(archive, &state);
    let user = |name: &str, role: &str| (name.to_owned(), vec![role.to_owned()]);
    assert_eq!(state.users, [user("alice", "r1"), user("root", "root")]);
    exercise_member(server, state, &real).await;
}

#[tokio::test]
async fn keeps_users_of_3_2() {
    Box::pin(assert_users_intact("3.2.32-auth")).await;
}

#[tokio::test]
async fn keeps_users_of_3_4() {
    Box::pin(assert_users_intact("3.4.15-auth")).await;
}

/// Returns the names and contents of a member's files, without the trailing zeros of WAL segments.
fn files(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    for part in ["member/snap", "member/wal"] {
        for entry in std::fs::read_dir(dir.join(part)).unwrap().flatten() {
            let content = std::fs::read(entry.path()).unwrap();
            let content = testkit::files::without_trailing_zeros(&content).to_vec();
            found.push((text(entry.file_name().as_encoded_bytes()), content));
        }
    }
    found.retain(|(name, _)| Path::new(name).extension().is_none_or(|end| end != "tmp"));
    found.sort();
    found
}

/// Asserts that a start that would drop v2 keys is rejected, with the key count and both remedies,
/// and changes no file.
fn assert_start_rejected(directory: &OldDirectory) {
    let dir = directory.member("m1");
    let before = files(&dir);
    for _ in 0..2 {
        let mut server = Server::builder(own::etcd()).data_dir(&dir).spawn();
        let status = server
            .wait_exit(wait::TIMEOUT)
            .expect("the start is rejected");
        assert_eq!(status.code(), Some(1));
        let log = server.log();
        // One of the keys expires a few days after the archives were created.
        let counted = ["holds 14 keys", "holds 13 keys"];
        assert!(counted.iter().any(|text| log.contains(text)), "{log}");
        for part in [
            "etcdutl migrate-v2 ",
            "--v2-deprecation=write-only-drop-data",
        ] {
            assert!(log.contains(part), "{log}");
        }
    }
    let after = files(&dir);
    let names = |files: &[(String, Vec<u8>)]| -> Vec<String> {
        files.iter().map(|(name, _)| name.clone()).collect()
    };
    assert_eq!(names(&before), names(&after));
    assert!(before == after, "a rejected start has changed a file");
}

const DROP_V2_FLAG: &str = "--v2-deprecation=write-only-drop-data";

/// v2 keys are dropped only on request, and v3 keys are kept.
async fn v2_keys_are_dropped_on_request(archive: &str) {
    let real = need!(interop::etcd(Version::V37));
    let directory = old::unpack(archive);
    assert_start_rejected(&directory);
    let mut server = start(&directory, &[ARGS[0], DROP_V2_FLAG]);
    server.wait_for_log("ignoring user input.\",\"exception\":\"this value takes effect");
    server.wait_for_log("dropped the keys of the v2 store");
    let state = state(&mut Clients::new(&server.url())).await;
    if archive.ends_with("-mixed") {
        check_keys(archive, &state);
    } else {
        assert_eq!((state.keys.len(), state.hash.revision), (0, 1));
    }
    server.wait_for_log("saved snapshot to disk");
    // The flag is needed only once.
    server.set_args(&ARGS);
    server.stop();
    server.restart().unwrap();
    exercise_member(server, state, &real).await;
}

/// A directory that has already moved to a release without the v2 API must not be rejected for its
/// v2 keys.
#[tokio::test]
async fn directory_migrated_to_3_6_starts_despite_v2_keys() {
    let directory = old::unpack("3.5.35-mixed");
    let dir = directory.member("m1");
    let migrated = std::process::Command::new(own::etcdutl())
        .args(["migrate", "--target-version=3.6", "--data-dir"])
        .arg(&dir)
        .output()
        .unwrap();
    assert!(migrated.status.success(), "{migrated:?}");
    let server = start(&directory, &ARGS);
    let state = state(&mut Clients::new(&server.url())).await;
    check_keys("3.5.35-mixed", &state);
    server.wait_for_log("still holds keys of the v2 store");
}

#[tokio::test]
async fn v2_keys_of_3_0_are_not_dropped_silently() {
    v2_keys_are_dropped_on_request("3.0.17-mixed").await;
}

#[tokio::test]
async fn v2_keys_of_3_2_are_not_dropped_silently() {
    v2_keys_are_dropped_on_request("3.2.32-mixed").await;
}

#[tokio::test]
async fn v2_keys_of_3_4_are_not_dropped_silently() {
    v2_keys_are_dropped_on_request("3.4.15-mixed").await;
}

#[tokio::test]
async fn v2_keys_of_3_5_are_not_dropped_silently() {
    v2_keys_are_dropped_on_request("3.5.35-mixed").await;
}

#[tokio::test]
async fn v2_only_directory_of_3_3_is_not_treated_as_empty() {
    v2_keys_are_dropped_on_request("3.3.27-v2only").await;
}

#[tokio::test]
async fn directory_of_2_3_is_not_treated_as_empty() {
    v2_keys_are_dropped_on_request("2.3.8-v2only").await;
}

/// Up to 3.4, `snapshot restore` left the old cluster's members in the database. Trusting them
/// would prevent any election.
#[tokio::test]
async fn restored_member_ignores_stale_members_in_database() {
    let real = need!(interop::etcd(Version::V37));
    let directory = old::unpack("3.3.27-zombie");
    let server = start(&directory, &ARGS);
    let log = server.wait_for_log("repaired the members in the database");
    let repairs = log.matches("repaired the members in the database").count();
    assert_eq!(repairs, 1, "{log}");
    let state = state(&mut Clients::new(&server.url())).await;
    assert_eq!(
        (state.members.len(), state.members[0].1.as_str()),
        (1, "m1")
    );
    check_hash("3.3.27-zombie", &state);
    let keys = state.keys.iter().map(|(key, _)| key.as_str());
    let is_expected = |key: &str| {
        let number = key[1..].parse().unwrap_or(0);
        (key.starts_with('k') && number <= 5) || (key.starts_with('n') && number <= 25)
    };
    assert!(keys.clone().count() == 30 && keys.clone().all(is_expected));
    exercise_member(server, state, &real).await;
}
