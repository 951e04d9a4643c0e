//! Commands of former releases. The output equals that of etcd's client, plus one hint on stderr.

use testkit::diff::Normaliser;
use testkit::etcdctl::Output;
use testkit::{Server, Version, interop, need, own};

/// A command line, whether to set `ETCDCTL_API=2`, and a fragment of the expected hint.
const LINES: &[(&str, bool, &str)] = &[
    ("cluster-health", false, "endpoint health --cluster"),
    ("migrate --data-dir=x", false, "etcdutl migrate-v2"),
    ("snapshot status x", false, "etcdutl snapshot status"),
    (
        "snapshot status x -w table",
        false,
        "etcdutl snapshot status",
    ),
    ("snapshot restore x", false, "etcdutl snapshot restore"),
    (
        "snapshot restore x --data-dir=y",
        false,
        "Use `etcdutl snapshot restore",
    ),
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
    let client = testkit::Etcdctl::offline(own::etcdctl());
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
