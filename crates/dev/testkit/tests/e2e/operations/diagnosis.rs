//! The tools report no false success, and their errors name the cause and the next step.

use std::path::Path;

use testkit::certs::Ca;
use testkit::ports::Port;
use testkit::{Cluster, Etcdctl, Server, Version, guard, interop, need, own, third_party, wait};

use super::{enable_auth, retry};

/// Returns the paths of all commands under `path` that have subcommands.
fn groups(tool: &Etcdctl, path: &[&str]) -> Vec<Vec<String>> {
    let listing = tool.ok(&[&["__completeNoDesc"], path, &[""]].concat());
    let is_command =
        |word: &&str| !word.starts_with([':', '-']) && !["help", "completion"].contains(word);
    let children: Vec<&str> = listing.lines().filter(is_command).collect();
    let own = (!children.is_empty()).then(|| path.iter().map(ToString::to_string).collect());
    let nested = children
        .iter()
        .flat_map(|child| groups(tool, &[path, &[*child]].concat()));
    own.into_iter().chain(nested).collect()
}

#[test]
fn every_group_rejects_an_unknown_subcommand_and_succeeds_without_one() {
    let [etcdctl, etcdutl, etcd] =
        [own::etcdctl(), own::etcdutl(), own::etcd()].map(Etcdctl::offline);
    let proxies = ["gateway", "grpc-proxy"].map(|name| vec![name.to_owned()]);
    for (tool, groups, at_least) in [
        (&etcdctl, groups(&etcdctl, &[]), 12),
        (&etcdutl, groups(&etcdutl, &[]), 6),
        (&etcd, proxies.to_vec(), 2),
    ] {
        assert!(groups.len() >= at_least, "{groups:?}");
        for group in groups {
            for word in ["nonsense", ""] {
                let output = tool.run(group.iter().map(String::as_str).chain([word]));
                assert_eq!((output.code, output.out()), (1, String::new()), "{group:?}");
                assert!(output.err().contains("unknown command"), "{group:?}");
            }
            // A script that runs a bare `backup` expects to get one.
            assert_eq!(
                tool.run(&group).code,
                i32::from(group == ["backup"]),
                "{group:?}"
            );
        }
    }
    for (tool, line, advice) in [
        (
            &etcdctl,
            "check migraton",
            "Did you mean this?\n\tmigration\n",
        ),
        (
            &etcdctl,
            "auth aply auth.yaml --dry-run",
            "Did you mean this?\n\tapply\n",
        ),
        (
            &etcdctl,
            "snapshot restor s.db",
            "Did you mean this?\n\trestore\n",
        ),
        (
            &etcdctl,
            "backup restore /b --data-dir d",
            "use `etcdutl backup restore`",
        ),
        (
            &etcdutl,
            "snapshot save s.db",
            "use `etcdctl snapshot save FILE`",
        ),
        (
            &etcdutl,
            "backup verfy /b",
            "Did you mean this?\n\tverify\n",
        ),
        (&etcdutl, "backup now", "use `etcdctl backup now`"),
        (&etcd, "gateway strat", "Did you mean this?\n\tstart\n"),
        (&etcd, "gatway start", "Did you mean `etcd gateway`?"),
    ] {
        let output = tool.run(line.split(' '));
        assert_eq!(output.code, 1, "{line}");
        assert!(output.err().contains(advice), "{line}: {}", output.err());
    }
}

#[test]
fn every_group_prints_its_help_for_the_word_help() {
    let etcdctl = Etcdctl::offline(own::etcdctl());
    for group in groups(&etcdctl, &[]) {
        let run = |word| etcdctl.run(group.iter().map(String::as_str).chain([word]));
        let word = run("help");
        let flag = run("--help");
        assert_eq!((word.code, word.out()), (0, flag.out()), "{group:?}");
        assert!(word.out().contains("Usage:"), "{group:?}");
    }
}

#[test]
fn ls_gets_its_replacement_instead_of_a_similar_name() {
    let output = Etcdctl::offline(own::etcdctl()).run(["ls", "/"]);
    let said = output.err();
    assert_eq!(output.code, 1);
    assert!(said.contains("get --prefix --keys-only"), "{said}");
    assert!(!said.contains("Did you mean"), "{said}");
}

/// Runs a failing command until its errors contain `expected`, and returns them. A busy member may
/// miss the short time that the diagnosis gives it.
fn await_error(etcdctl: &Etcdctl, line: &str, expected: &str) -> String {
    let mut last = String::new();
    let found = wait::until(wait::TIMEOUT, || {
        let output = etcdctl.run(
            line.split(' ')
                .chain(["--command-timeout=1s", "--dial-timeout=1s"]),
        );
        last = output.err();
        (output.code != 0 && last.contains(expected)).then_some(())
    });
    assert!(found.is_some(), "{line}: {last}");
    last
}

const SILENT: &str = "started without a leader and is silent";
const LOST_QUORUM: &str = "no member that responds has a leader. 1 of 3 voters responded";

/// Returns a cluster of which only the first member runs, after `prepare` has used it.
fn without_quorum(binary: &Path, prepare: impl Fn(&Etcdctl)) -> Cluster {
    let mut cluster = Cluster::start(&[binary; 3], &["--bcrypt-cost=4"]);
    let etcdctl = cluster.servers[0].etcdctl(own::etcdctl());
    retry(&etcdctl, &["put", "k", "v"]);
    prepare(&etcdctl);
    cluster.servers[1].kill();
    cluster.servers[2].pause();
    cluster
}

#[test]
fn a_lost_quorum_is_explained_in_a_few_lines() {
    let mut cluster = without_quorum(&own::etcd(), |_| {});
    let etcdctl = &cluster.servers[0].etcdctl(own::etcdctl());
    let states = format!(
        "Members: m1 ({}) responds without a leader; m2 ({}) refuses connections; m3 ({}) does not respond.",
        cluster.servers[0].endpoint(),
        cluster.servers[1].endpoint(),
        cluster.servers[2].endpoint()
    );
    let said = await_error(etcdctl, "get k", &states);
    assert!(said.contains("retrying of unary invoker failed"), "{said}");
    std::thread::scope(|scope| {
        for line in [
            "endpoint status --cluster",
            "endpoint health",
            "member list",
            "alarm list",
            "put k v",
            "lease grant 5",
            "auth export",
            "watch k",
        ] {
            scope.spawn(move || {
                let said = await_error(etcdctl, line, LOST_QUORUM);
                let (before, after) = said.split_once("Cluster: ").unwrap();
                // Scripts take the last line for the error.
                assert!(
                    after.lines().last().unwrap().starts_with("Error: "),
                    "{said}"
                );
                assert!(
                    before.lines().count() <= 4 && after.lines().count() == 4,
                    "{said}"
                );
            });
        }
    });

    let renewal = || etcdctl.run(["lease", "keep-alive", "1", "--dial-timeout=1ms"]);
    let explained = || Some(renewal()).filter(|output| output.err().contains(LOST_QUORUM));
    assert_eq!(wait::until(wait::TIMEOUT, explained).unwrap().code, 0);

    // `lock` has no deadline, so it explains the outage while it waits.
    let log = cluster.servers[0].home().join("lock.log");
    let mut lock = etcdctl.command(["lock", "l", "--command-timeout=1ms"]);
    let mut lock = lock
        .stderr(std::fs::File::create(&log).unwrap())
        .spawn()
        .unwrap();
    guard::watch(&lock);
    let read = || std::fs::read_to_string(&log).unwrap();
    let explained = wait::until(wait::TIMEOUT, || read().contains("Cluster: ").then_some(()));
    lock.kill().unwrap();
    lock.wait().unwrap();
    assert!(explained.is_some(), "{}", read());

    cluster.servers[0].kill();
    cluster.servers[0].respawn();
    await_error(etcdctl, "get k", SILENT);
    assert_silence_is_explained_once(&cluster.servers[0], &cluster.servers[1]);
}

/// Asserts that the diagnosis names both a silent and a stopped member, and does not repeat itself.
fn assert_silence_is_explained_once(silent: &Server, stopped: &Server) {
    let silent = silent.endpoint();
    let stopped = stopped.endpoint();
    let etcdctl = Etcdctl::offline(own::etcdctl());
    let line = format!("get k --endpoints={silent},{stopped}");
    let states = format!("Members: {silent} does not respond; {stopped} refuses connections.");
    assert!(await_error(&etcdctl, &line, &states).contains(SILENT));

    // These requests take so long in total that the outage is explained before the last one fails.
    let endpoints = format!("{silent}{}", format!(",{stopped}").repeat(6));
    let line = format!("endpoint hashkv --endpoints={endpoints}");
    let said = await_error(&etcdctl, &line, SILENT);
    let mut lines: Vec<&str> = said
        .lines()
        .filter(|it| it.starts_with("Members: "))
        .collect();
    let printed = lines.len();
    // A busy machine may find other states the second time, which are then printed too.
    lines.dedup();
    assert_eq!(lines.len(), printed, "{said}");
}

#[test]
fn a_lost_quorum_of_etcd_is_explained_without_a_login() {
    let cluster = without_quorum(&need!(interop::etcd(Version::V37)), enable_auth);
    let etcdctl = cluster.servers[0].etcdctl(own::etcdctl());
    let said = await_error(
        &etcdctl,
        "--user=root:secret get k",
        "no member that responds has a leader",
    );
    assert!(said.contains("responds without a leader"), "{said}");
}

/// Asserts that a command fails with a hint on a terminal, after its error, and without one
/// elsewhere. The exit code is the same.
fn assert_hint(binary: &Path, line: &str, expected: &str) {
    let dir = tempfile::tempdir().unwrap();
    let [mut script, mut direct] = [Path::new("script"), binary].map(Etcdctl::offline);
    script.dir = Some(dir.path().into());
    direct.dir = Some(dir.path().into());
    script.env.push(("SHELL".into(), "/bin/sh".into()));
    let command = format!("'{}' {line}", binary.display());
    let mut shown = String::new();
    // On a busy machine, the command may time out before its connection has failed.
    let code = wait::until(wait::TIMEOUT, || {
        let output = script.run(["-qefc", &command, "/dev/null"]);
        shown = output.out();
        let (error, hint) = shown.rsplit_once("\nHint: ")?;
        (!error.is_empty() && hint.lines().count() == 1 && hint.contains(expected))
            .then_some(output.code)
    });
    let piped = direct.run(line.split(' '));
    assert_eq!(code, Some(piped.code), "{line}: {shown}");
    assert!(piped.code != 0 && !piped.err().contains(expected), "{line}");
}

#[test]
fn ordinary_mistakes_get_a_hint_on_a_terminal_only() {
    if third_party::skip_if_missing(&["script"]) {
        return;
    }
    let files = tempfile::tempdir().unwrap();
    let ca = Ca::new("ca");
    let ca_file = ca.write(files.path(), "ca.crt");
    let [cert, key] = ca.issue(files.path(), "server", "server").server_flags("");
    let trusted = format!("--trusted-ca-file={ca_file}");
    let secure = Server::builder(own::etcd()).secure_clients();
    let secure = secure
        .args(&[&cert, &key, &trusted, "--client-cert-auth"])
        .start()
        .unwrap();
    let plain = Server::fresh(own::etcd());
    let closed = Port::reserve();
    let tls = secure.endpoint();
    let open = plain.endpoint();
    let peer = plain.peer_endpoint();
    let get = |endpoint: String| format!("get k --command-timeout=400ms --endpoints={endpoint}");
    let ctl = |line: &str| format!("{line} --endpoints={open}");
    let etcdctl = own::etcdctl();
    let etcdutl = own::etcdutl();
    let etcd = own::etcd();
    let free = closed.number();
    let id = "ID or name";
    let url = "a URL needs a scheme";
    let taken = format!(
        "--listen-peer-urls=http://127.0.0.1:{free} --listen-client-urls=http://{open} --advertise-client-urls=http://{open}"
    );
    plain.etcdctl(&etcdctl).ok(&["snapshot", "save", "s.db"]);
    let restore = format!("snapshot restore {}", plain.home().join("s.db").display());
    let unused = Port::reserve();
    let cases = [
        (
            &etcdctl,
            get(format!("127.0.0.1:{}", unused.number())),
            "no server listens",
        ),
        (&etcdctl, get("127.0.0.1".into()), "Write host:port"),
        (&etcdctl, get(format!("http://{tls}")), "write https://"),
        (&etcdctl, get(format!("https://{open}")), "write http://"),
        (&etcdctl, get(peer), "not its peer port"),
        (&etcdctl, get(format!("https://{tls}")), "with --cacert"),
        (
            &etcdctl,
            get(format!("https://{tls} --cacert={ca_file}")),
            "with --cert and --key",
        ),
        (&etcdctl, ctl("member remove nobody"), id),
        (&etcdctl, ctl("member promote db1"), id),
        (&etcdctl, ctl("move-leader nobody"), id),
        (&etcdctl, ctl("lease revoke mine"), "lease list"),
        (&etcdctl, ctl("member add m2 --peer-urls=127.0.0.1:1"), url),
        (
            &etcdutl,
            format!("{restore} --initial-advertise-peer-urls=localhost:1"),
            url,
        ),
        (&etcd, "--listen-client-urls=127.0.0.1:1".into(), url),
        (&etcd, taken, "another process listens"),
        (
            &etcd,
            format!("gateway start --listen-addr={open} --endpoints={tls}"),
            "another process listens",
        ),
    ];
    std::thread::scope(|scope| {
        for part in cases.chunks(4) {
            scope.spawn(move || {
                for (binary, line, hint) in part {
                    assert_hint(binary, line, hint);
                }
            });
        }
    });
}
