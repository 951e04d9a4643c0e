//! Soak of three members with TLS and every extension.
//!
//! The run is a series of *rounds*. Each has one fault and its own checked load, whose history is
//! verified and dropped, so that the test's memory does not grow with the duration. The soak fails
//! if a member's heap, descriptors or database file keep growing, as [`super::growth`] defines it.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use rustix::process::Signal;
use testkit::certs::{Ca, write_atomically};
use testkit::checked::history::KeyState;
use testkit::checked::{CheckedLoad, Config, read_keys};
use testkit::grpc::{Clients, Credentials};
use testkit::mocks::tunnel::Tunnels;
use testkit::{Builder, Cluster, Etcdctl, Server, own, s3};
use tls::TlsFiles;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::growth::{self, Usage, Verdict};
use super::{LogCounts, replace, retry, wait_for_voter};
use crate::backups::{Backup, back_up};

/// Default duration of the soak. A run of at least this length must have enough rounds to judge growth.
const FULL_SECONDS: u64 = 3600;
/// Duration of a round's load before its fault, and again after it.
const CALM_TIME: Duration = Duration::from_secs(12);
/// Pause between two requests of a client.
const CLIENT_PAUSE: Duration = Duration::from_millis(300);
/// Number of rounds whose keys stay in the store, and are compared after each later one.
const KEPT_ROUNDS: usize = 10;
/// Rounds between two NOSPACE alarms. Auto-compaction has work only if they are far apart.
pub(super) const ROUNDS_PER_ALARM: usize = 25;
const LEASE_ID: i64 = 1;
const LEASE_TTL_SECONDS: i64 = 30;
const IDENTITY_FLAG: &str = "--identity=backup.key";

const AUTH_FILE: &str = "users: [{name: root, password-file: password, roles: [root]}]";
const LIMITS_FILE: &str = "limits:
- {prefix: checked/, depth: 1, max-keys: 10000}
- {prefix: limited/, max-bytes: 100}";
const FLAGS: [&str; 15] = [
    "--auto-join",
    "--auto-defrag",
    "--auto-defrag-interval=2s",
    "--auto-compact-on-nospace=3s",
    // Longer than a round, whose load reads back to its first revision.
    "--auto-compaction-retention=4m",
    "--quota-backend-bytes=33554432",
    "--backup-interval=2s",
    "--backup-full-interval=2m",
    "--backup-retention=5m",
    "--audit-log=audit.log",
    "--audit-log-maxsize=1",
    "--audit-log-maxbackup=2",
    "--enable-console",
    "--snapshot-count=1000",
    "--snapshot-catchup-entries=200",
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Restart,
    Wipe,
}

struct Soak {
    cluster: Cluster,
    backup: Backup,
    /// The certificate of the user `root`.
    root: TlsFiles,
    logs: LogCounts,
    /// The keys that the kept rounds have left.
    expected: BTreeMap<String, KeyState>,
    /// By how much the waits of a round are shortened, to reach many rounds sooner.
    speed: u32,
    _tunnels: Tunnels,
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes an hour: just soak-extensions"]
async fn all_extensions_survive_faults_under_load() {
    let seconds =
        std::env::var("STELE_SOAK_SECONDS").map_or(FULL_SECONDS, |text| text.parse().unwrap());
    let mut soak = Soak::start().await;
    let mut clients = soak.clients();
    clients.grant(LEASE_ID, LEASE_TTL_SECONDS).await.unwrap();
    let renewals = tokio::spawn(keep_lease_alive(soak.cluster.clients()));
    let start = Instant::now();
    let mut round = 0;
    let mut requests = 0;
    let mut samples = vec![Vec::new(); soak.cluster.servers.len()];
    while start.elapsed().as_secs() < seconds {
        if round % ROUNDS_PER_ALARM == 1 {
            fill_quota_and_recover(&mut clients).await;
        }
        requests += soak.run_round(round).await;
        soak.check_members().await;
        if round % KEPT_ROUNDS == 0 {
            soak.check_restore().await;
        }
        round += 1;
        let mut usage = Vec::new();
        for (server, samples) in soak.cluster.servers.iter().zip(&mut samples) {
            let sample = measure(server);
            usage.push(describe(server, sample));
            samples.push(sample);
        }
        println!(
            "at {} s: {round} rounds, {requests} requests; {}; backups {} KiB",
            start.elapsed().as_secs(),
            usage.join("; "),
            disk_kib(&soak.backup.path("backups"))
        );
    }
    soak.check_restore().await;
    renewals.abort();
    soak.logs.finish(soak.cluster);
    print!("{}", soak.backup.run("verify", &[IDENTITY_FLAG]).ok());
    check_growth(&samples, seconds);
}

fn check_growth(samples: &[Vec<Usage>], seconds: u64) {
    match growth::judge(samples) {
        Verdict::Steady => println!("heap, descriptors and database file are steady"),
        Verdict::Growing(findings) => panic!("resource usage keeps growing: {findings:#?}"),
        Verdict::TooShort => {
            let problem = format!("judging growth needs {} rounds", growth::MIN_ROUNDS);
            assert!(seconds < FULL_SECONDS, "{problem}");
            println!("not checked for leaks: {problem}");
        }
    }
}

impl Soak {
    async fn start() -> Self {
        let backup = Backup::directory();
        let write = |name, content: &str| write_atomically(&backup.path(name), content.as_bytes());
        let keygen = Etcdctl::offline(s3::tool("age", "age-keygen").unwrap());
        let recipient = keygen.ok(&["-y", &write("backup.key", &keygen.ok(&[]))]);
        write("password", "secret");
        let mut args = backup.undecided_flags().to_vec();
        args.extend([
            format!("--backup-encryption-recipient={}", recipient.trim()),
            format!("--initial-auth-file={}", write("auth.yaml", AUTH_FILE)),
            format!("--prefix-limits-file={}", write("limits.yaml", LIMITS_FILE)),
        ]);
        let issuer = Ca::new("soak");
        let dir = backup.path("");
        let ca = issuer.write(&dir, "ca.crt");
        let [server, root] = ["server", "root"].map(|name| issuer.issue(&dir, name, name));
        for prefix in ["", "peer-"] {
            args.extend(server.server_flags(prefix));
            args.push(format!("--{prefix}trusted-ca-file={ca}"));
            args.push(format!("--{prefix}client-cert-auth"));
        }
        let args: Vec<&str> = args.iter().map(String::as_str).chain(FLAGS).collect();
        let mut cluster =
            Cluster::start_secure_with(&[&own::etcd(); 3], &args, Builder::secure_clients);
        let root = TlsFiles {
            cert: root.cert,
            key: root.key,
            trusted_ca: ca,
            ..TlsFiles::default()
        };
        let tunnels = Tunnels::start(&mut cluster, &root).await;
        for server in &cluster.servers {
            wait_for_voter(server).await;
        }
        Self {
            cluster,
            backup,
            root,
            logs: LogCounts::default(),
            expected: BTreeMap::new(),
            speed: std::env::var("STELE_SOAK_SPEED").map_or(1, |text| text.parse().unwrap()),
            _tunnels: tunnels,
        }
    }

    fn clients(&self) -> Clients {
        Clients::new(&self.cluster.servers[0].url())
    }

    /// Returns the TLS flags for `etcdctl` and `curl`.
    fn tls_flags(&self) -> [&str; 6] {
        let ca = &self.root.trusted_ca;
        let cert = &self.root.cert;
        let key = &self.root.key;
        ["--cacert", ca, "--cert", cert, "--key", key]
    }

    /// Returns the number of completed requests.
    async fn run_round(&mut self, round: usize) -> usize {
        let config = Config {
            prefix: format!("checked/{round}/"),
            pause: CLIENT_PAUSE / self.speed,
            compact: false,
            seed: (u64::from(std::process::id()) << 32) + round as u64 * 100,
            ..Config::default()
        };
        let load = CheckedLoad::start(&self.cluster, config).await;
        tokio::time::sleep(CALM_TIME / self.speed).await;
        self.inject_fault(round).await;
        tokio::time::sleep(CALM_TIME / self.speed).await;
        load.wait_for_responses(101).await;
        let report = load.stop().await;
        report.assert_valid();
        self.expected.extend(report.keys_at(i64::MAX));
        if let Some(oldest) = round.checked_sub(KEPT_ROUNDS) {
            let prefix = format!("checked/{oldest}/");
            let mut clients = self.clients();
            for key in self.expected.keys().filter(|key| key.starts_with(&prefix)) {
                retry("delete", async || clients.delete(key).await).await;
            }
            self.expected.retain(|key, _| !key.starts_with(&prefix));
        }
        report.completed
    }

    /// Cycles through every combination of fault, member and role. Member 0 is spared, so that a
    /// leak shows in its resource usage.
    async fn inject_fault(&mut self, round: usize) {
        let fault = [Fault::Kill, Fault::Restart, Fault::Wipe][round % 3];
        let index = 1 + round / 2 % 2;
        let leader = if round.is_multiple_of(2) { index } else { 0 };
        self.cluster.move_leader(leader).await;
        println!("{fault:?} of member {index} while member {leader} leads");
        let signal = match fault {
            Fault::Kill | Fault::Wipe => Signal::KILL,
            Fault::Restart => Signal::TERM,
        };
        self.logs.stop(&mut self.cluster.servers[index], signal);
        match fault {
            Fault::Kill | Fault::Restart => self.cluster.servers[index].respawn(),
            Fault::Wipe => replace(&mut self.cluster, index).await,
        }
        wait_for_voter(&self.cluster.servers[index]).await;
    }

    /// Checks the data and the lease on every member, and that its extensions are at work.
    async fn check_members(&self) {
        self.cluster.assert_same_history().await;
        for server in &self.cluster.servers {
            let mut clients = Clients::new(&server.url());
            let read = async || read_keys(&mut clients, "checked/", 0).await;
            assert_eq!(retry("read", read).await, self.expected);
            let (ttl, ..) = retry("TTL", async || clients.time_to_live(LEASE_ID).await).await;
            assert!(ttl >= 0, "the renewed lease has expired");
            put_until(&mut clients, "limited/key", 200, "prefix limit exceeded").await;
            assert!(server.home().join("audit.log").exists());
            let origin = format!("https://{}", server.endpoint());
            let request = format!(
                "-fsS --noproxy * --retry 5 -H Origin:{origin} -H Content-Type:application/json \
                 -d {{}} {origin}/console/api/overview"
            );
            let args = request.split(' ').chain(self.tls_flags());
            Etcdctl::offline("curl").run(args).ok();
        }
    }

    /// Checks that the latest backup has the keys, the lease and the user.
    async fn check_restore(&self) {
        let status = back_up(&self.cluster.servers[0], &self.tls_flags());
        let etcdutl = own::etcdutl();
        let etcd = own::etcd();
        let mut server = self.backup.serve(&[IDENTITY_FLAG], &etcdutl, &etcd);
        let mut clients = Clients::new(&server.url());
        let request = pb::AuthenticateRequest {
            name: "root".into(),
            password: "secret".into(),
        };
        let login = async || clients.auth.authenticate(request.clone()).await;
        let token = retry("login", login).await.into_inner().token;
        let mut clients = clients.with(Credentials::token(&token));
        let (_, granted_ttl, _) = clients.time_to_live(LEASE_ID).await.unwrap();
        assert_eq!(granted_ttl, LEASE_TTL_SECONDS);
        let found = read_keys(&mut clients, "checked/", 0).await.unwrap();
        assert_eq!(found, self.expected);
        crate::auto_join::wipe(&mut server);
        println!("restored {} keys: {status}", found.len());
    }
}

/// Renews the lease through each member in turn. A failure matters only if the lease expires.
async fn keep_lease_alive(members: Vec<Clients>) {
    for mut clients in members.into_iter().cycle() {
        // The stream ends with the sender. One that stayed open would hold memory on the member.
        let (sender, requests) = tokio::sync::mpsc::channel(1);
        let request = pb::LeaseKeepAliveRequest { id: LEASE_ID };
        sender.send(request).await.unwrap();
        let requests = ReceiverStream::new(requests);
        let renew = async {
            let responses = clients.lease.lease_keep_alive(requests).await?;
            responses.into_inner().message().await
        };
        let _ = tokio::time::timeout(Duration::from_secs(3), renew).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Overwrites a key until a put fails with `message`.
async fn put_until(clients: &mut Clients, key: &str, bytes: usize, message: &str) {
    let value = "x".repeat(bytes);
    let put = async || match clients.put(key, &value).await {
        Ok(_) => Err(Status::unknown("the put has succeeded")),
        Err(error) if error.message().contains(message) => Ok(()),
        Err(error) => Err(error),
    };
    retry(message, put).await;
}

/// Raises NOSPACE with history, and waits until the members have ended the alarm.
async fn fill_quota_and_recover(clients: &mut Clients) {
    put_until(clients, "ballast", 1 << 20, "database space exceeded").await;
    let start = Instant::now();
    retry("end of NOSPACE", async || clients.put("ballast", "").await).await;
    println!("NOSPACE ended after {:.1?}", start.elapsed());
}

fn measure(server: &Server) -> Usage {
    let pid = server.pid().unwrap();
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    let file = std::fs::metadata(server.data_dir().join("member/snap/db")).unwrap();
    Usage {
        pid,
        heap_bytes: testkit::pressure::heap::current(pid),
        descriptors: descriptors.count() as u64,
        // The file is sparse, and its length changes only in large steps.
        file_bytes: file.blocks() * 512,
    }
}

fn describe(server: &Server, usage: Usage) -> String {
    format!(
        "heap {:.1} MiB, RSS {:.1} MiB, {} descriptors, database {} KiB, disk {} KiB",
        usage.heap_bytes as f64 / f64::from(1 << 20),
        testkit::well_behaved::resident_mib(usage.pid),
        usage.descriptors,
        usage.file_bytes >> 10,
        disk_kib(server.data_dir())
    )
}

fn disk_kib(dir: &Path) -> u64 {
    // `du` fails if a file is deleted meanwhile, but still prints the total.
    let output = Etcdctl::offline("du").run([Path::new("-sk"), dir]).out();
    output.split('\t').next().unwrap().parse().unwrap()
}
