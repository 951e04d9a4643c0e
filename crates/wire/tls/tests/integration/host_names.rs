//! Host names with and without a final dot, compared with Go.

use std::collections::BTreeMap;
use std::process::Command;

use testkit::{interop, need};
use tls::TlsFiles;
use tls::inspect::{Chain, rejected_by_peers};

use crate::common::{Ca, Dir, anonymous_client, client, dns, handshake_with_host, ip, server};

/// Parses the output of `chaincheck hosts` into Go's verdict for each SAN and host.
fn verdicts(output: &str) -> BTreeMap<&str, BTreeMap<&str, bool>> {
    let mut verdicts = BTreeMap::<_, BTreeMap<_, _>>::new();
    for line in output.lines() {
        let fields: Vec<&str> = line.split('\t').collect();
        let hosts = verdicts.entry(fields[0]).or_default();
        hosts.insert(fields[1], fields[2] == "true");
    }
    assert!(verdicts.len() > 20, "{output}");
    verdicts
}

#[tokio::test]
async fn dialers_and_their_checks_accept_exactly_the_hosts_that_go_accepts() {
    let generator = need!(interop::build_go_binary("chaincheck"));
    let output = Command::new(generator).arg("hosts").output().unwrap();
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let client = anonymous_client(&dir, &ca);
    for (san, go) in verdicts(str::from_utf8(&output.stdout).unwrap()) {
        let leaf = ca.issue("server", |params| params.subject_alt_names = vec![dns(san)]);
        let listener = server(&dir.pair("server", &leaf));
        let files = dir.trusting("peer", &leaf, &ca);
        let chain = Chain::from_file(&files.cert).unwrap();
        for (&host, &is_valid) in &go {
            let dialed = handshake_with_host(&listener, &client, host).await.client;
            let by_peers = rejected_by_peers(&files, &[host.to_owned()]);
            let ours = [
                dialed.is_ok(),
                chain.check_host(host).is_ok(),
                by_peers.is_empty(),
            ];
            assert_eq!(ours, [is_valid; 3], "SAN {san}, host {host}: {dialed:?}");
        }
    }
}

#[test]
fn allowed_host_names_match_exactly_as_in_go() {
    let generator = need!(interop::build_go_binary("chaincheck"));
    let output = Command::new(generator).arg("hosts").output().unwrap();
    let dir = Dir::new();
    let ca = Ca::new("ca");
    for (san, go) in verdicts(str::from_utf8(&output.stdout).unwrap()) {
        let names = vec![dns(san), ip("127.0.0.1")];
        let leaf = ca.issue("peer", |params| params.subject_alt_names = names);
        let mut files = dir.trusting("peer", &leaf, &ca);
        for (host, is_valid) in go {
            files.allowed_hostname = vec![host.to_owned()];
            let rejected = rejected_by_peers(&files, &["127.0.0.1".to_owned()]);
            assert_eq!(rejected.is_empty(), is_valid, "SAN {san}, allowed {host}");
        }
    }
}

#[tokio::test]
async fn peers_accept_each_other_by_an_absolute_allowed_host_name() {
    let dir = Dir::new();
    let ca = Ca::new("ca");
    let names = vec![dns("a.corp.test.")];
    let leaf = ca.issue("peer", |params| params.subject_alt_names = names);
    let files = TlsFiles {
        allowed_hostname: vec!["a.corp.test.".to_owned()],
        ..dir.trusting("peer", &leaf, &ca)
    };
    let listener = server(&files);
    let dialer = client(&files);
    let connect = |host| handshake_with_host(&listener, &dialer, host);
    assert_eq!(connect("a.corp.test.").await.identity().common_name, "peer");
    assert_eq!(
        connect("b.corp.test.").await.client.unwrap_err(),
        "tls: failed to verify certificate: x509: certificate is valid for a.corp.test., not b.corp.test."
    );
}
