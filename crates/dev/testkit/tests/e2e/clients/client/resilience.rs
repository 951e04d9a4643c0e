//! Long-running commands across frozen members, failovers and invalidated tokens.

use testkit::{Cluster, Etcdctl, Server, own, wait};

use super::running::{Running, wait_for_line};
use super::{enable_auth, metric};

const USER: &str = "--user=root:pw";
/// The login and the first renewal must not time out on a busy machine.
const LONG_DIAL_TIMEOUT: &str = "--dial-timeout=60s";

/// One instance of each long-running command, all as `root`.
struct Commands {
    keep_alive: Running,
    watch: Running,
    observer: Running,
    waiter: Running,
    _mirror: Running,
    /// A watch at the mirror's destination.
    mirrored: Running,
}

impl Commands {
    /// `etcdctl` reaches the cluster, and `destination` the mirror's target.
    fn start(etcdctl: &Etcdctl, destination: &Server) -> Self {
        let granted = etcdctl.ok(&[USER, LONG_DIAL_TIMEOUT, "lease", "grant", "6"]);
        let lease = granted.split(' ').nth(1).unwrap();
        let start =
            |args: &[&str]| Running::start(etcdctl, &[&[USER, LONG_DIAL_TIMEOUT], args].concat());
        let keep_alive = start(&["lease", "keep-alive", lease]);
        etcdctl.ok(&[USER, LONG_DIAL_TIMEOUT, "put", "q/holder", "first"]);
        let watch = ["watch", "q/holder", "--rev=1"];
        let mut commands = Self {
            keep_alive,
            watch: start(&watch),
            observer: start(&["elect", "-l", "q"]),
            waiter: start(&["elect", "q", "successor"]),
            _mirror: start(&["make-mirror", "--prefix=q/", &destination.endpoint()]),
            mirrored: Running::start(&destination.etcdctl(own::etcdctl()), &watch),
        };
        wait_for_line(etcdctl, &[USER, "--prefix", "q/"], "successor");
        commands.expect("first");
        commands
    }

    /// Waits until every command has seen this value of `q/holder`, and the lease is renewed.
    fn expect(&mut self, value: &str) {
        self.watch.wait_for(value);
        self.observer.wait_for(value);
        self.mirrored.wait_for(value);
        let renewals = self.keep_alive.count("keepalived");
        self.keep_alive.wait_for_count("keepalived", renewals + 1);
    }

    fn expect_handover(&mut self, etcdctl: &Etcdctl) {
        assert_eq!(self.waiter.out(), "");
        retry(etcdctl, &["del", "q/holder"]);
        self.waiter.wait_for("successor");
        self.observer.wait_for("successor");
    }
}

/// Repeats a write until the cluster has a leader that accepts it.
fn retry(etcdctl: &Etcdctl, args: &[&str]) {
    let args = [&[USER, "--dial-timeout=1s", "--command-timeout=1s"], args].concat();
    let accepted = || (etcdctl.run(&args).code == 0).then_some(());
    wait::until(wait::TIMEOUT, accepted).expect("the write is accepted");
}

#[test]
fn long_running_commands_survive_each_member_freezing() {
    let binary = own::etcd();
    let cluster = Cluster::start(&[&binary; 3], &["--bcrypt-cost=4"]);
    let destination = Server::fresh(&binary);
    enable_auth(&cluster.servers[0]);
    let endpoints: Vec<String> = cluster.servers.iter().map(Server::endpoint).collect();
    let etcdctl = Etcdctl::new(own::etcdctl(), endpoints.join(","));
    let mut commands = Commands::start(&etcdctl, &destination);
    // One of them is the leader, so this includes a failover.
    for (index, server) in cluster.servers.iter().enumerate() {
        server.pause();
        let value = format!("without {index}");
        retry(&etcdctl, &["put", "q/holder", &value]);
        commands.expect(&value);
        if index == 2 {
            commands.expect_handover(&etcdctl);
        }
        server.resume();
    }
}

#[test]
fn long_running_commands_log_in_again_when_their_token_is_rejected() {
    let builder = Server::builder(own::etcd()).arg("--bcrypt-cost=4");
    let mut server = builder.start().unwrap();
    let destination = Server::fresh(own::etcd());
    enable_auth(&server);
    let etcdctl = server.etcdctl(own::etcdctl());
    let mut commands = Commands::start(&etcdctl, &destination);
    let passwd = [USER, "user", "passwd", "root", "--interactive=false"];
    // A password change invalidates the tokens of open streams.
    etcdctl.run_with_input(passwd, b"pw\n").ok();
    commands.expect("first");
    server.restart().unwrap();
    retry(&etcdctl, &["put", "q/holder", "restarted"]);
    commands.expect("restarted");
    commands.expect_handover(&etcdctl);
}

#[test]
fn keep_alive_logs_in_once_for_all_renewals() {
    let server = Server::builder(own::etcd())
        .arg("--bcrypt-cost=4")
        .start()
        .unwrap();
    enable_auth(&server);
    let etcdctl = server.etcdctl(own::etcdctl());
    let granted = etcdctl.ok(&[USER, LONG_DIAL_TIMEOUT, "lease", "grant", "4"]);
    let lease = granted.split(' ').nth(1).unwrap();
    let mut keep_alive = Running::start(
        &etcdctl,
        &[USER, LONG_DIAL_TIMEOUT, "lease", "keep-alive", lease],
    );
    keep_alive.wait_for("keepalived");
    let logins = || metric(&server, "grpc_server_started_total", "Authenticate") as u64;
    let before = logins();
    keep_alive.wait_for_count("keepalived", 3);
    assert!(before > 0);
    assert_eq!(logins(), before);
}
