//! Full runs of `check`, with the smallest load.

use std::path::Path;

use testkit::etcdctl::Output;
use testkit::{Server, Version, interop, need, own};

/// Runs a check against a fresh server and asserts that it leaves no keys. Returns the exit code
/// and the output with numbers masked.
fn verdict(client: &Path, line: &str) -> (i32, String) {
    let server = Server::fresh(own::etcd());
    let client = server.etcdctl(client);
    let Output { code, stdout, .. } = client.run(line.split(' '));
    let count = client.ok(&["get", "", "--prefix", "--count-only", "-w", "fields"]);
    assert!(count.contains("\"Count\" : 0"), "{count}");
    let text = String::from_utf8(stdout).expect("the output is UTF-8");
    let text = text.replace(&server.endpoint(), "<endpoint>");
    let mut text = text.replace(|c: char| c.is_ascii_digit(), "N");
    while text.contains("NN") {
        text = text.replace("NN", "N");
    }
    // Memory use can decrease during the check.
    (code, text.replace("used : -", "used : "))
}

/// Runs the check with both clients concurrently.
fn verdicts(real: &Path, line: &str) -> [(i32, String); 2] {
    std::thread::scope(|scope| {
        let theirs = scope.spawn(|| verdict(real, line));
        let ours = verdict(&own::etcdctl(), line);
        [ours, theirs.join().expect("etcd's client can be run")]
    })
}

#[test]
fn check_datascale_matches_etcd() {
    let real = need!(interop::etcdctl(Version::V37));
    let [ours, theirs] = verdicts(&real, "check datascale --auto-compact --auto-defrag");
    assert_eq!(ours, theirs);
    assert!(
        ours.1.contains("PASS: Approximate system memory"),
        "{ours:?}"
    );
}

/// Takes a minute. PASS or FAIL depends on the machine's load, so both are accepted.
#[test]
fn check_perf_matches_etcd() {
    if std::env::var_os("STELE_LONG").is_none() {
        return;
    }
    let real = need!(interop::etcdctl(Version::V37));
    let verdicts = verdicts(&real, "check perf --auto-compact --auto-defrag");
    let [ours, theirs] = verdicts.map(|(code, text)| {
        let is_good = text.ends_with("\nPASS\n");
        assert_eq!(code, i32::from(!is_good), "{text}");
        let bad = [
            ("FAIL: Throughput too low:", "PASS: Throughput is"),
            (
                "Slowest request took too long:",
                "PASS: Slowest request took",
            ),
            ("Stddev too high:", "PASS: Stddev is"),
            ("\nFAIL\n", "\nPASS\n"),
        ];
        bad.iter()
            .fold(text, |text, (bad, good)| text.replace(bad, good))
    });
    assert_eq!(ours, theirs);
}
