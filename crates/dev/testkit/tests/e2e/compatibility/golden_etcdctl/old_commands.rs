//! Commands of former releases. The output equals that of etcd's client, plus one hint on stderr,
//! except that `snapshot status` and `snapshot restore` still work.

use std::path::{Path, PathBuf};

use testkit::certs::write_atomically;
use testkit::diff::Normaliser;
use testkit::etcdctl::Output;
use testkit::{Etcdctl, Server, Version, interop, need, own};

/// A command line, whether to set `ETCDCTL_API=2`, and a fragment of the expected hint.
const LINES: &[(&str, bool, &str)] = &[
    ("cluster-health", false, "endpoint health --cluster"),
    ("migrate --data-dir=x", false, "etcdutl migrate-v2"),
    ("get a", true, "unset ETCDCTL_API"),
    ("member list", true, "unset ETCDCTL_API"),
];

/// Removes the one line that contains `fragment` from stderr.
fn without_advice(mut output: Output, fragment: &str) -> Output {
    let text = output.err();
    let (advice, rest): (Vec<&str>, Vec<&str>) = text
        .split_inclusive('\n')
        .partition(|line| line.contains(fragment));
    assert_eq!(advice.len(), 1, "{fragment:?} in {text:?}");
    output.stderr = rest.concat().into_bytes();
    output
}

#[test]
fn old_commands_print_a_hint() {
    let real = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    let normaliser = Normaliser::new(&server);
    for (line, is_v2_api, advice) in LINES {
        let [ours, theirs] = [own::etcdctl(), real.clone()].map(|client| {
            let mut client = server.etcdctl(client);
            if *is_v2_api {
                client.env.push(("ETCDCTL_API".to_owned(), "2".to_owned()));
            }
            client.run(line.split(' '))
        });
        let ours = normaliser.output(without_advice(ours, advice), false);
        assert_eq!(ours, normaliser.output(theirs, false), "{line}");
    }
}

#[test]
fn backup_without_a_known_subcommand_fails_with_a_hint() {
    let client = Etcdctl::offline(own::etcdctl());
    for line in [
        "backup",
        "backup --data-dir=x",
        "backup save x.db",
        "backup /dir",
        "backup nwo",
    ] {
        let output = client.run(line.split(' '));
        let error = output.err();
        assert_eq!(output.code, 1, "{line}");
        assert!(
            error.contains("snapshot save") && error.contains("etcdutl backup"),
            "{line}: {error}"
        );
    }
}

/// Returns a runner for an offline tool in `dir`.
fn tool_in(dir: &Path, binary: PathBuf) -> Etcdctl {
    Etcdctl {
        dir: Some(dir.to_owned()),
        ..Etcdctl::offline(binary)
    }
}

#[test]
fn snapshot_status_and_restore_do_the_job_of_etcdutl() {
    let server = Server::fresh(own::etcd());
    let online = server.etcdctl(own::etcdctl());
    online.ok(&["put", "k", "v"]);
    // The two commands do not make this abbreviation ambiguous.
    online.ok(&["snapshot", "s", "s.db"]);
    write_atomically(&server.home().join("-broken.db"), b"no snapshot");
    let [etcdctl, etcdutl] =
        [own::etcdctl(), own::etcdutl()].map(|binary| tool_in(server.home(), binary));
    for (line, succeeds) in [
        ("snapshot status s.db", true),
        ("--write-out=table snapshot status s.db", true),
        ("snapshot status -w json -- s.db", true),
        ("snapshot status", false),
        ("snapshot status -- -broken.db", false),
        ("snapshot restore -- -broken.db", false),
        ("snapshot restore s.db --no-such-flag", false),
    ] {
        let [ours, direct] = [&etcdctl, &etcdutl].map(|tool| tool.run(line.split(' ')));
        assert_eq!(ours.code == 0, succeeds, "{line}: {}", ours.err());
        assert_eq!((ours.code, ours.out()), (direct.code, direct.out()));
        assert_eq!(ours.err().lines().last(), direct.err().lines().last());
    }
    // Guides put flags first, and add those of a connection.
    let line = "--data-dir restored --cacert ca.crt snapshot restore --mark-compacted s.db --bump-revision 100";
    online.run(line.split(' ')).ok();
    let restored = Server::builder(own::etcd())
        .data_dir(server.home().join("restored"))
        .start()
        .unwrap();
    let fields = restored
        .etcdctl(own::etcdctl())
        .ok(&["get", "k", "-w", "fields"]);
    assert!(
        fields.contains(r#""Revision" : 102"#) && fields.contains(r#""Value" : "v""#),
        "{fields}"
    );
}

#[test]
fn snapshot_status_and_restore_fail_without_etcdutl() {
    let dir = tempfile::tempdir().unwrap();
    let alone = dir.path().join("etcdctl");
    // If this process wrote the copy, another test's child could inherit the open file, which would
    // prevent its execution.
    let copied = std::process::Command::new("cp")
        .arg(own::etcdctl())
        .arg(&alone)
        .status();
    assert!(copied.unwrap().success());
    let mut etcdctl = tool_in(dir.path(), alone);
    for (path, error) in [
        (dir.path(), "needs etcdutl"),
        (own::etcdutl().parent().unwrap(), "missing.db"),
    ] {
        etcdctl.env = vec![("PATH".to_owned(), path.display().to_string())];
        for command in ["status", "restore"] {
            let output = etcdctl.run(["snapshot", command, "missing.db"]);
            assert_eq!(output.code, 1);
            assert!(output.err().contains(error), "{}", output.err());
        }
    }
}
