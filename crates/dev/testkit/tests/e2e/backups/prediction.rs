//! Property: on randomly damaged directories, `etcdutl check` and `recover` predict what real
//! members do.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use disk::RealFs;
use primitives::Rng;
use serde_json::Value;
use testkit::{Cluster, Etcdctl, Server, files, own, wait};

use super::recover_steps::operator_shell;
use super::{Backup, ctl};

/// How long members without a quorum get to elect a leader anyway: five election timeouts.
const NO_QUORUM_WINDOW: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    TornLog,
    OldLog,
    NoLog,
    OldDatabase,
    NoDatabase,
    GarbageDatabase,
    /// The member has started once on an empty volume.
    Wiped,
    Marker(&'static str, &'static str),
}

const QUARANTINED: Damage = Damage::Marker("quarantined", "a test");
const DAMAGES: [Damage; 11] = [
    Damage::TornLog,
    Damage::OldLog,
    Damage::NoLog,
    Damage::OldDatabase,
    Damage::NoDatabase,
    Damage::GarbageDatabase,
    Damage::Wiped,
    Damage::Marker("incomplete-log", ""),
    Damage::Marker("incomplete-log", "lost-volume\n"),
    Damage::Marker("differs", "a test"),
    QUARANTINED,
];

/// What a member does when it starts alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Fails,
    Abstains,
    Votes,
}

fn replace_dir(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    files::copy_dir(from, to);
}

/// Stops `server`, and gives it its latest data with `damage`.
fn reset(server: &mut Server, damage: Option<Damage>) {
    server.kill();
    replace_dir(&server.home().join("new"), server.data_dir());
    let member = server.data_dir().join("member");
    let old = server.home().join("old/member");
    let log = member.join("wal");
    let database = member.join("snap/db");
    match damage {
        None => {}
        Some(Damage::TornLog) => tear(&files::last_wal(server.data_dir())),
        Some(Damage::OldLog) => replace_dir(&old.join("wal"), &log),
        Some(Damage::NoLog) => fs::remove_dir_all(log).unwrap(),
        Some(Damage::OldDatabase) => drop(fs::copy(old.join("snap/db"), database).unwrap()),
        Some(Damage::NoDatabase) => fs::remove_file(database).unwrap(),
        Some(Damage::GarbageDatabase) => fs::write(database, "garbage").unwrap(),
        Some(Damage::Wiped) => {
            let ids = wal::peek_metadata(&RealFs, &log).unwrap().unwrap();
            fs::remove_dir_all(&member).unwrap();
            let empty = wal::Wal::create(Arc::new(RealFs), &log, &ids, wal::Options::for_tools());
            empty.unwrap().close().unwrap();
            fs::write(member.join("incomplete-log"), "lost-volume\n").unwrap();
        }
        Some(Damage::Marker(name, content)) => fs::write(member.join(name), content).unwrap(),
    }
}

/// Appends the beginning of a record to a segment.
fn tear(segment: &Path) {
    let mut bytes = fs::read(segment).unwrap();
    bytes.truncate(
        files::without_trailing_zeros(&bytes)
            .len()
            .next_multiple_of(8),
    );
    bytes.extend(4096_u64.to_le_bytes());
    bytes.extend([8, 2]);
    bytes.resize(bytes.len() + 8192, 0);
    fs::write(segment, bytes).unwrap();
}

/// Returns the output of the first member on which a command succeeds within `timeout`.
fn on_any(servers: &[Server], args: &[&str], timeout: Duration) -> Option<String> {
    let limits = ["--dial-timeout=1s", "--command-timeout=1s"];
    let mut running = servers
        .iter()
        .filter(|server| server.pid().is_some())
        .cycle()
        .peekable();
    running.peek()?;
    wait::until(timeout, || {
        let output = ctl(running.next()?).run(limits.iter().chain(args));
        (output.code == 0).then(|| output.out())
    })
}

/// Returns stopped members, each with an `old` and a `new` copy of its data in its home.
fn prepare(size: usize, snapshot_count: &str) -> Vec<Server> {
    let flags = [
        "--heartbeat-interval=20",
        "--election-timeout=200",
        "--unsafe-no-fsync",
        snapshot_count,
    ];
    let mut servers = Cluster::start(&vec![own::etcd(); size], &flags).servers;
    for age in ["old", "new"] {
        for _ in 0..4 {
            on_any(&servers, &["put", "k", age], wait::TIMEOUT).unwrap();
        }
        for server in servers.chunks(1) {
            on_any(server, &["get", "k"], wait::TIMEOUT).unwrap();
        }
        for server in &mut servers {
            server.stop();
            files::copy_dir(server.data_dir(), &server.home().join(age));
            server.add_arg("--initial-cluster-state=existing");
        }
        servers.iter_mut().for_each(Server::respawn);
    }
    servers
}

fn predicted_start(server: &Server) -> Start {
    let output = Etcdctl::offline(own::etcdutl()).run([Path::new("check"), server.data_dir()]);
    let report = output.out();
    println!("{report}{}", output.err());
    let (_, line) = report.rsplit_once("A start").unwrap();
    let start = match line.trim() {
        line if line.starts_with("fails") => Start::Fails,
        line if line.contains("without voting") => Start::Abstains,
        _ => Start::Votes,
    };
    assert!(output.code != 0 || start == Start::Votes);
    start
}

fn real_start(server: &mut Server) -> Start {
    server.respawn();
    let start = wait::until(wait::TIMEOUT, || match server.log() {
        _ if server.exited().is_some() => Some(Start::Fails),
        log if log.contains("waiting for a leader without voting") => Some(Start::Abstains),
        log => (log.contains("candidate at term") || log.contains("became leader"))
            .then_some(Start::Votes),
    });
    server.kill();
    start.unwrap_or_else(|| panic!("{}", server.log()))
}

/// Returns the plan, which is null if no directory is usable.
fn recover(servers: &[Server], flags: &[&str]) -> Value {
    let dirs = servers
        .iter()
        .map(|server| server.data_dir().to_str().unwrap());
    let args = ["recover", "-w=json"]
        .into_iter()
        .chain(dirs)
        .chain(flags.iter().copied());
    let output = Etcdctl::offline(own::etcdutl()).run(args);
    println!("{}{}", output.out(), output.err());
    if output.err().contains("no directory has usable data") {
        return Value::Null;
    }
    serde_json::from_str(&output.ok()).unwrap()
}

/// Asserts that the members take a write, and have kept the last one unless `plan` discards entries.
fn assert_recovered(servers: &[Server], plan: &Value) {
    let written = on_any(servers, &["put", "other", "v"], wait::TIMEOUT);
    assert!(
        written.is_some(),
        "{}",
        servers.iter().map(Server::log).collect::<String>()
    );
    let value = on_any(servers, &["get", "k"], wait::TIMEOUT).unwrap();
    assert!(value == "k\nnew\n" || (plan["method"] != "restart" && plan["discarded_entries"] != 0));
}

/// Runs the commands of `plan` that come before the member's start.
fn prepare_files(plan: &Value) {
    let steps = plan["steps"].as_array().unwrap();
    let commands = steps
        .iter()
        .flat_map(|step| step["commands"].as_array().unwrap());
    let commands = commands.map(|command| command.as_str().unwrap());
    for command in commands.take_while(|command| !command.starts_with("etcd ")) {
        operator_shell(&Backup::directory()).ok(&["-c", command]);
    }
}

/// Recovers on the directory that `plan` has chosen, with the printed command or with `--apply`.
fn recover_alone(servers: &mut [Server], plan: &Value, prefers_printed: bool) {
    let is_home = |server: &Server| server.data_dir().to_str() == plan["data_dir"].as_str();
    let home = servers.iter().position(is_home).unwrap();
    if prefers_printed && plan["method"] == "force-new-cluster" {
        prepare_files(plan);
    } else {
        recover(servers, &["--apply", &format!("--name=m{}", home + 1)]);
    }
    servers[home].respawn();
    assert_recovered(&servers[home..=home], plan);
}

fn check_case(servers: &mut [Server], damages: &[Option<Damage>], prefers_printed: bool) {
    let reset_all = |servers: &mut [Server]| {
        for (server, damage) in servers.iter_mut().zip(damages) {
            reset(server, *damage);
        }
    };
    reset_all(servers);
    let plan = recover(servers, &[]);
    let starts: Vec<Start> = servers.iter().map(predicted_start).collect();
    for (server, start) in servers.iter_mut().zip(&starts) {
        assert_eq!(real_start(server), *start, "{}", server.log());
    }
    for (server, start) in servers.iter_mut().zip(starts) {
        if start != Start::Fails {
            server.respawn();
        }
    }
    if plan["method"] == "restart" {
        return assert_recovered(servers, &plan);
    }
    // A quarantined member can lead, but no plan relies on its data.
    if !damages.contains(&Some(QUARANTINED)) {
        let written = on_any(servers, &["put", "other", "v"], NO_QUORUM_WINDOW);
        assert_eq!(written, None, "a restart would have sufficed");
    }
    if !plan.is_null() {
        reset_all(servers);
        recover_alone(servers, &plan, prefers_printed);
    }
}

fn check_cluster(size: usize, snapshot_count: &str) {
    let mut servers = prepare(size, snapshot_count);
    let rounds = if std::env::var_os("STELE_LONG").is_some() {
        6
    } else {
        1
    };
    for seed in 0..rounds * DAMAGES.len() {
        let mut rng = Rng::new((seed * 4 + size) as u64);
        let mut damages: Vec<_> = (0..size)
            .map(|_| rng.chance(50).then(|| rng.pick(&DAMAGES)))
            .collect();
        damages[rng.below(size)] = Some(DAMAGES[seed % DAMAGES.len()]);
        println!("seed {seed}: {damages:?}");
        check_case(&mut servers, &damages, rng.chance(50));
    }
}

#[test]
fn the_tools_predict_the_start_of_one_member() {
    check_cluster(1, "--snapshot-count=1000");
}

#[test]
fn the_tools_predict_the_start_of_two_members_with_snapshots() {
    check_cluster(2, "--snapshot-count=3");
}

#[test]
fn the_tools_predict_the_start_of_three_members() {
    check_cluster(3, "--snapshot-count=1000");
}
