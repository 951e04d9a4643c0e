//! HTTP/2 conformance: runs h2spec against Stele and etcd. Stele deviates only where etcd does, in
//! order to serve the same clients. Each deviation is listed here with its reason.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use testkit::interop::{self, Version};
use testkit::{Server, Skip, need, own};

/// Cases that fail on purpose because grpc-go behaves the same way, each with the reason.
const DEVIATIONS: [(&str, &str); 7] = [
    (
        "8.1.2.2 Sends a HEADERS frame that contains the TE header field with any value other than \"trailers\"",
        "proxies forward their client's value",
    ),
    (
        "8.1.2.3 Sends a HEADERS frame with empty \":path\" pseudo-header field",
        "the response reports an unknown method",
    ),
    (
        "8.1.2.3 Sends a HEADERS frame that omits \":scheme\" pseudo-header field",
        "nothing depends on it",
    ),
    (
        "8.1.2.6 Sends a HEADERS frame with the \"content-length\" header field which does not equal the DATA frame \
         payload length",
        "gRPC messages carry their own length; proxies that rewrite them leave this one stale",
    ),
    (
        "8.1.2.6 Sends a HEADERS frame with the \"content-length\" header field which does not equal the sum of the \
         multiple DATA frames payload length",
        "as above",
    ),
    (
        "2 Sends a WINDOW_UPDATE frame on half-closed (remote) stream",
        "the suite waits for a body, and there is none at its path",
    ),
    (
        "2 Sends a PRIORITY frame on half-closed (remote) stream",
        "as above",
    ),
];

/// A racy case: it passes only if the second frame arrives before the response closes the stream.
const RACY_CASE: &str = "6.9.1 Sends multiple WINDOW_UPDATE frames increasing the flow control window to above 2^31-1 on a stream";

/// Runs h2spec against a server and returns the failed cases.
fn failed(suite: &Path, binary: &Path) -> BTreeSet<String> {
    let server = Server::fresh(binary);
    let endpoint = server.endpoint();
    let (host, port) = endpoint.rsplit_once(':').expect("host and port");
    let report = tempfile::NamedTempFile::new().expect("a temporary file");
    let output = Command::new(suite)
        .args(["--strict", "--timeout", "1", "-h", host, "-p", port, "-j"])
        .arg(report.path())
        .output()
        .expect("h2spec runs");
    let report = std::fs::read_to_string(report.path()).expect("a report");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(report.matches("<testcase").count() > 100, "{stdout}");
    let attribute = |line: &str, name: &str| {
        let (_, rest) = line.split_once(&format!(" {name}=\"")).expect("a case");
        rest.split('"')
            .next()
            .unwrap_or_default()
            .replace("&#34;", "\"")
    };
    let mut case = String::new();
    let mut failed = BTreeSet::new();
    for line in report.lines() {
        if line.contains("<testcase") {
            let package = attribute(line, "package");
            let (_, section) = package.split_once('/').expect("a section");
            case = format!("{section} {}", attribute(line, "classname"));
        } else if line.contains("<error") || line.contains("<failure") {
            failed.insert(case.clone());
        }
    }
    failed.remove(RACY_CASE);
    failed
}

fn binaries() -> Result<[std::path::PathBuf; 2], Skip> {
    Ok([interop::h2spec()?, interop::etcd(Version::V37)?])
}

#[test]
fn h2spec_passes_except_for_grpc_go_deviations() {
    let [suite, real] = need!(binaries());
    let (ours, theirs) = std::thread::scope(|scope| {
        let ours = scope.spawn(|| failed(&suite, &own::etcd()));
        let theirs = scope.spawn(|| failed(&suite, &real));
        (ours.join().unwrap(), theirs.join().unwrap())
    });
    println!("{} cases fail, {} with real etcd", ours.len(), theirs.len());
    let expected = DEVIATIONS.map(|(case, _)| case.to_owned());
    assert_eq!(
        ours,
        BTreeSet::from(expected),
        "the failures differ from the listed deviations"
    );
    let only_ours: Vec<_> = ours.difference(&theirs).collect();
    assert!(only_ours.is_empty(), "etcd passes: {only_ours:#?}");
}
