//! A member that catches up from a snapshot never pairs keys with the permissions of another state.
//!
//! The member is held at each stage of the installation, and gets a call on every route there. The
//! calls stay open until it has caught up.

mod calls;

use serde_json::Value;
use testkit::grpc::Clients;
use testkit::inject::links::Cut;
use testkit::inject::spawns::Spawns;
use testkit::raw::http::{self, Until};
use testkit::server::Builder;
use testkit::{Cluster, Server, own, scrape, wait};

use self::calls::{Calls, KEY, LEASE, SECRET};

const FLAGS: [&str; 4] = [
    "--enable-console",
    "--bcrypt-cost=4",
    "--snapshot-count=10",
    "--snapshot-catchup-entries=2",
];
/// The index of the member that lags.
const LAGGING: usize = 2;
/// The failpoints between which the member has a part of the new state.
const FAILPOINTS: [&str; 2] = ["applyAfterOpenSnapshot", "applyAfterRestoreKeys"];

/// The routes that show the secret, or data about the keys, to root.
const READERS: [&str; 32] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.KV/RangeStream",
    "/etcdserverpb.KV/Txn",
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
    "/v3electionpb.Election/Leader",
    "/v3electionpb.Election/Observe",
    "/stelepb.Inspect/Usage",
    "/stelepb.Inspect/StoredRange",
    "/v3/kv/range",
    "/v3/kv/txn",
    "/v3/watch",
    "/v3/lease/timetolive",
    "/v3/lease/leases",
    "/v3/maintenance/hash",
    "/v3/maintenance/hashkv",
    "/v3/maintenance/snapshot",
    "/v3/election/leader",
    "/v3/election/observe",
    "/console/api/children",
    "/console/api/search",
    "/console/api/value",
    "/console/api/history",
    "/console/api/changes",
    "/console/api/lease",
    "/console/api/leases",
    "/console/api/top",
    "/console/api/access",
];

/// What happens while the member is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// Authentication is enabled, and then the secret is written.
    Enable,
    /// The caller loses its role, and then the secret is written.
    Revoke,
    /// The secret is deleted for good, and then authentication is disabled.
    Disable,
}

struct Setup {
    cluster: Cluster,
    change: Change,
    /// The token of the caller who must not see the secret.
    token: Option<String>,
    /// The breakpoints, unless the member has failpoints.
    spawns: Option<Spawns>,
}

/// Posts to the JSON gateway until that succeeds.
fn post(server: &Server, path: &str, body: &str) -> Value {
    let request = http::request("POST", path, "", body.as_bytes());
    let send = || {
        let response = http::exchange(&server.endpoint(), &request, Until::End);
        (response.status == 200).then(|| serde_json::from_slice(&response.body).unwrap())
    };
    wait::until(wait::TIMEOUT, send).expect(path)
}

/// Logs in on `server`, which has caught up when this returns.
fn login(server: &Server, name: &str) -> String {
    let body = format!(r#"{{"name": "{name}", "password": "secret"}}"#);
    let response = post(server, "/v3/auth/authenticate", &body);
    response["token"].as_str().unwrap().to_owned()
}

fn metric(server: &Server, name: &str) -> u64 {
    let samples = &scrape::scrape(&server.endpoint())[name].samples;
    samples.values().sum::<f64>() as u64
}

fn wait_for(what: &str, condition: impl Fn() -> bool) {
    wait::until(wait::TIMEOUT, || condition().then_some(())).expect(what);
}

impl Setup {
    /// Starts a cluster whose last member has missed `change`, and needs a snapshot.
    async fn new(change: Change, has_failpoints: bool) -> Self {
        let (binary, customize): (_, fn(Builder) -> Builder) = if has_failpoints {
            (own::etcd_with_failpoints(), |it| it.syncs().failpoints())
        } else {
            (own::etcd(), Builder::syncs)
        };
        let mut cluster = Cluster::start_linked_with(&vec![binary; 3], &FLAGS, customize).await;
        let id = cluster.member_id(LAGGING).await;
        let spawns = (!has_failpoints).then(|| Spawns::preload(&mut cluster.servers[LAGGING]));
        cluster.servers[LAGGING].stop();
        cluster.servers[LAGGING].restart().unwrap();
        let mut setup = Self {
            cluster,
            change,
            token: None,
            spawns,
        };
        setup.prepare().await;
        setup.cluster.links().isolate(LAGGING, id, Cut::Reset);
        setup.wait_until_has_leader(false);
        setup.apply_change();
        setup
    }

    fn member(&self) -> &Server {
        &self.cluster.servers[LAGGING]
    }

    fn wait_until_has_leader(&self, expected: bool) {
        let has_leader = || metric(self.member(), "etcd_server_has_leader") == 1;
        wait_for("a change of the leader", || has_leader() == expected);
    }

    /// Runs commands on the first member until they have taken effect.
    fn run(&self, user: &str, commands: &[&str]) {
        let etcdctl = self.cluster.servers[0].etcdctl(own::etcdctl());
        let login = format!("--user={user}:secret");
        for command in commands {
            wait_for(command, || {
                let output = etcdctl.run(command.split(' ').chain([&*login]));
                // An attempt that has timed out may have been applied.
                let repeats = ["already exists", "is not granted", "has been compacted"];
                output.code == 0 || repeats.iter().any(|it| output.err().contains(it))
            });
        }
    }

    fn write_secret(&self, user: &str) {
        // The repetitions give base64 every alignment.
        let value = SECRET.repeat(4);
        self.run(user, &[&format!("put {KEY} {value} --lease={LEASE:x}")]);
    }

    /// Creates the state that the member has when it is cut off.
    async fn prepare(&mut self) {
        let mut clients = Clients::new(&self.cluster.servers[0].url());
        while let Err(status) = clients.grant(LEASE, 3600).await {
            if api::Error::from_status(&status) == api::Error::LeaseExist {
                break;
            }
            assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
        }
        self.run(
            "root",
            &["user add root:secret", "user grant-role root root"],
        );
        match self.change {
            Change::Enable => drop(post(self.member(), "/v3/kv/range", r#"{"key": "AA=="}"#)),
            Change::Revoke => {
                let clerk = ["user add clerk:secret", "user grant-role clerk root"];
                self.run("root", &[clerk[0], clerk[1], "auth enable"]);
                self.token = Some(login(self.member(), "clerk"));
            }
            Change::Disable => {
                self.write_secret("root");
                self.run("root", &["auth enable"]);
                login(self.member(), "root");
            }
        }
    }

    fn apply_change(&self) {
        match self.change {
            Change::Enable => self.run("root", &["auth enable"]),
            Change::Revoke => self.run("root", &["user revoke-role clerk root"]),
            Change::Disable => {
                self.run("root", &[&format!("del {KEY}"), "put filler 0"]);
                let revision = metric(
                    &self.cluster.servers[0],
                    "etcd_debugging_mvcc_current_revision",
                );
                self.run("root", &[&format!("compact --physical {revision}")]);
                self.erase_free_pages();
                self.run("root", &["auth disable"]);
            }
        }
        if self.change != Change::Disable {
            let add = format!("user add {SECRET}:secret");
            self.run("root", &[&add, &format!("user grant-role {SECRET} root")]);
            self.write_secret(SECRET);
        }
        // Together with their logins, these entries make the leader discard what the member lacks.
        self.run("root", &["put filler 1"; 14]);
    }

    /// Removes the deleted secret from the files, one of which becomes the snapshot.
    fn erase_free_pages(&self) {
        for server in &self.cluster.servers[..LAGGING] {
            let etcdctl = server.etcdctl(own::etcdctl());
            wait_for("a file without the secret", || {
                etcdctl.run(["--user=root:secret", "defrag"]);
                let file = std::fs::read(server.data_dir().join("member/snap/db")).unwrap();
                !file.windows(SECRET.len()).any(|it| it == SECRET.as_bytes())
            });
        }
    }

    /// Lets the member run until it has opened the new database (stage 0), or built its index (1).
    fn run_to(&self, stage: usize, old: &Identity) {
        let member = self.member();
        match &self.spawns {
            Some(spawns) if stage == 0 => {
                spawns.run_until(|| Identity::of(member).inode != old.inode);
            }
            Some(spawns) => spawns.run_until(|| Identity::of(member).revision != old.revision),
            None => wait_for("the failpoint", || {
                member.failpoints().count(FAILPOINTS[stage]) > 0
            }),
        }
    }

    async fn call(&self, mut paths: Vec<String>) -> Calls {
        if self.change == Change::Disable {
            // The top lists describe past requests, such as the one that wrote the secret.
            paths.retain(|path| !path.to_lowercase().ends_with("/top"));
        }
        let mut calls = Calls::start(self.member(), self.token.as_deref(), paths);
        calls.give_time().await;
        calls
    }
}

/// What identifies the database and the index of a member.
struct Identity {
    inode: u64,
    revision: u64,
}

impl Identity {
    fn of(member: &Server) -> Self {
        use std::os::unix::fs::MetadataExt as _;
        let file = std::fs::metadata(member.data_dir().join("member/snap/db")).unwrap();
        Self {
            inode: file.ino(),
            revision: metric(member, "etcd_debugging_mvcc_current_revision"),
        }
    }
}

async fn assert_keys_keep_their_permissions(change: Change, has_failpoints: bool) {
    let setup = Setup::new(change, has_failpoints).await;
    let member = setup.member();
    let token = setup.token.as_deref();
    let old = Identity::of(member);
    match &setup.spawns {
        Some(spawns) => spawns.arm(),
        None => FAILPOINTS
            .iter()
            .for_each(|name| member.failpoints().set(name, "sleep(3000)")),
    }

    // The member reaches its peers, but has the old state. As in etcd, a watcher that it accepts now is
    // never checked again.
    member.syncs().hang(".wal");
    setup.cluster.links().heal();
    setup.wait_until_has_leader(true);
    let mut paths = calls::paths();
    paths.retain(|path| !path.to_lowercase().ends_with("/watch"));
    let top = (change != Change::Disable).then(|| "/console/api/top".to_owned());
    let slow = Calls::start_slowly(member, token, Vec::from_iter(top));
    let mut stages = vec![("lagging", setup.call(paths).await), ("slow request", slow)];
    member.syncs().clear();

    for (stage, name) in ["database opened", "index built"].into_iter().enumerate() {
        setup.run_to(stage, &old);
        stages.push((name, setup.call(calls::paths()).await));
    }
    // Liveness probes do not wait for the installation.
    assert_eq!(testkit::web::get(&member.endpoint(), "/livez").status, 200);
    setup.spawns.iter().for_each(Spawns::disarm);
    member.wait_for_log("applied snapshot");

    let mut breaches = Vec::new();
    for (stage, (name, calls)) in stages.iter_mut().enumerate() {
        calls.finish_requests();
        calls.give_time().await;
        // The caller may learn of the old keys before the installation, or of the new ones after it.
        let counts_summaries = stage >= 2 && change != Change::Disable;
        let paths = calls.revealing(counts_summaries).into_iter();
        breaches.extend(paths.map(|path| format!("{name}: {path}")));
    }
    assert!(breaches.is_empty(), "{}", breaches.join("\n"));

    // The same requests do show the secret to a caller who may read it.
    if change != Change::Disable {
        let token = login(member, "root");
        Calls::start(member, Some(&token), calls::paths()).assert_revealing(&READERS);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_caller_reads_no_key_from_after_auth_enable() {
    assert_keys_keep_their_permissions(Change::Enable, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_user_reads_no_key_from_after_the_revocation() {
    assert_keys_keep_their_permissions(Change::Revoke, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_caller_reads_no_key_that_was_deleted_before_auth_disable() {
    assert_keys_keep_their_permissions(Change::Disable, false).await;
}

/// Runs the same scenarios with the member held at failpoints, for `just failpoints`.
pub(super) async fn assert_at_failpoints() {
    for change in [Change::Enable, Change::Revoke, Change::Disable] {
        assert_keys_keep_their_permissions(change, true).await;
    }
}
