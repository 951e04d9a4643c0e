//! Disk and operator faults under a checked load: a full disk, members killed during maintenance,
//! and a member that loses its data directory and is replaced. Some run with auth and TLS enabled.
//! `STELE_LONG=1` runs more repetitions.

use std::fs::{self, File};
use std::io::Write as _;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use tempfile::TempDir;
use testkit::certs::Ca;
use testkit::checked::{CheckedLoad, Config};
use testkit::grpc::Clients;
use testkit::inject::tmpfs::Tmpfs;
use testkit::mocks::tunnel::Tunnels;
use testkit::{Builder, Cluster, Server, files, need, own, wait};
use tls::TlsFiles;
use tokio::task::JoinHandle;
use tonic::Code;

/// Returns how often to repeat a scenario: `long` times with `STELE_LONG`, otherwise once.
fn repetitions(long: usize) -> usize {
    if std::env::var_os("STELE_LONG").is_some() {
        long
    } else {
        1
    }
}

/// Moves a member's data directory to `mount` and restarts the member.
pub(super) fn move_to(server: &mut Server, mount: &Tmpfs) {
    server.stop();
    let old = server.data_dir().to_path_buf();
    let new = mount.path().join("data");
    files::copy_dir(&old, &new);
    fs::remove_dir_all(&old).unwrap();
    std::os::unix::fs::symlink(&new, &old).unwrap();
    server.restart().unwrap();
}

/// Fills all free space of `mount` with one file.
fn fill(mount: &Tmpfs) {
    let mut file = File::create(mount.path().join("filler")).unwrap();
    for size in [1 << 20, 4096, 1] {
        while file.write_all(&vec![1; size]).is_ok() {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_stops_one_member_without_data_loss() {
    let mount = need!(Tmpfs::mount(300));
    let binary = own::etcd();
    let mut cluster = Cluster::start(&[&binary, &binary, &binary], &["--snapshot-count=500"]);
    move_to(&mut cluster.servers[0], &mount);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    for iteration in 0..repetitions(30) {
        // Test the member as both leader and follower.
        cluster.move_leader(iteration % 2).await;
        load.wait_for_responses(200).await;
        fill(&mount);
        let server = &mut cluster.servers[0];
        let status = tokio::task::block_in_place(|| server.wait_exit(wait::TIMEOUT));
        assert!(!status.expect("the member exits").success());
        load.wait_for_responses(200).await;
        fs::remove_file(mount.path().join("filler")).unwrap();
        cluster.servers[0].restart().unwrap();
    }
    load.wait_for_responses(100).await;
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}

/// Three members with client and peer TLS and certificate authentication. The test's clients are
/// `root`.
struct Secured {
    cluster: Cluster,
    _tunnels: Tunnels,
    _files: TempDir,
}

async fn secured() -> Secured {
    let files = TempDir::new().unwrap();
    let issuer = Ca::new("authority");
    let ca = issuer.write(files.path(), "ca.crt");
    let server = issuer.issue(files.path(), "server", "server");
    let root = issuer.issue(files.path(), "root", "root");
    let mut args = vec![
        "--snapshot-count=100".to_owned(),
        "--snapshot-catchup-entries=20".to_owned(),
    ];
    for prefix in ["", "peer-"] {
        args.extend(server.server_flags(prefix));
        args.push(format!("--{prefix}trusted-ca-file={ca}"));
        args.push(format!("--{prefix}client-cert-auth"));
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let binaries = vec![own::etcd(); 3];
    let mut cluster = Cluster::start_secure_with(&binaries, &args, Builder::secure_clients);
    let certificates = TlsFiles {
        cert: root.cert,
        key: root.key,
        trusted_ca: ca,
        ..TlsFiles::default()
    };
    let tunnels = Tunnels::start(&mut cluster, &certificates).await;
    enable_auth(&cluster).await;
    Secured {
        cluster,
        _tunnels: tunnels,
        _files: files,
    }
}

pub(super) async fn enable_auth(cluster: &Cluster) {
    let mut clients = Clients::new(&cluster.servers[0].url());
    let root = pb::AuthUserAddRequest {
        name: "root".into(),
        options: Some(api::authpb::UserAddOptions { no_password: true }),
        ..Default::default()
    };
    clients.auth.user_add(root).await.unwrap();
    let role = pb::AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    };
    clients.auth.user_grant_role(role).await.unwrap();
    let enable = pb::AuthEnableRequest {};
    clients.auth.auth_enable(enable).await.unwrap();
}

/// Spawns a task that repeatedly defragments a member and saves its snapshot, until aborted.
fn maintain(cluster: &Cluster, at: usize) -> JoinHandle<()> {
    let clients = Clients::new(&cluster.servers[at].url());
    tokio::spawn(async move {
        let mut one = clients.clone();
        let mut other = clients;
        let defragment = async {
            loop {
                // This fails when the member is killed, as intended.
                let _ = one.maintenance.defragment(pb::DefragmentRequest {}).await;
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let save = async {
            loop {
                if let Ok(response) = other.maintenance.snapshot(pb::SnapshotRequest {}).await {
                    let mut chunks = response.into_inner();
                    while matches!(chunks.message().await, Ok(Some(_))) {}
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::join!(defragment, save);
    })
}

/// Deletes a member's data directory, removes the member, and adds it as a new member with the same
/// URLs.
async fn replace(cluster: &mut Cluster, at: usize) {
    let id = cluster.member_id(at).await;
    cluster.servers[at].kill();
    let other = (at + 1) % cluster.servers.len();
    let mut clients = Clients::new(&cluster.servers[other].url());
    let start = Instant::now();
    // The request is rejected until the other members have been connected for long enough.
    let members = loop {
        let remove = pb::MemberRemoveRequest { id };
        match clients.cluster.member_remove(remove).await {
            Ok(response) => break response.into_inner().members,
            // An earlier attempt succeeded, but its response was lost.
            Err(error) if error.code() == Code::NotFound => {
                let list = pb::MemberListRequest::default();
                let response = clients.cluster.member_list(list).await.unwrap();
                break response.into_inner().members;
            }
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    assert_eq!(members.len(), cluster.servers.len() - 1);
    let url = format!("https://{}", cluster.servers[at].peer_endpoint());
    loop {
        let add = pb::MemberAddRequest {
            peer_urls: vec![url.clone()],
            is_learner: false,
        };
        match clients.cluster.member_add(add).await {
            Ok(_) => break,
            // An earlier attempt succeeded, but its response was lost.
            Err(error) if error.message() == "etcdserver: Peer URLs already exists" => break,
            Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let server = &mut cluster.servers[at];
    fs::remove_dir_all(server.data_dir()).unwrap();
    server.add_arg("--initial-cluster-state=existing");
    server.restart().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn secured_cluster_survives_kills_during_maintenance_and_replacement() {
    let mut secured = secured().await;
    let cluster = &mut secured.cluster;
    let load = CheckedLoad::start(cluster, Config::default()).await;
    for iteration in 0..repetitions(30) * 3 {
        load.wait_for_responses(150).await;
        let at = if iteration % 2 == 0 {
            cluster.leader().await
        } else {
            iteration % 3
        };
        let busy = maintain(cluster, at);
        load.wait_for_responses(100).await;
        cluster.servers[at].kill();
        busy.abort();
        load.wait_for_responses(100).await;
        cluster.servers[at].restart().unwrap();
        if iteration % 3 == 2 {
            cluster.assert_same_history().await;
            replace(cluster, at).await;
        }
    }
    load.wait_for_responses(200).await;
    load.stop().await.assert_valid();
    cluster.assert_same_history().await;
}
