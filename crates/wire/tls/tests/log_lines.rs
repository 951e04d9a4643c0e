//! The log lines that operators search for. The logger is global, so this file has a single test.

mod common;

use common::{Ca, Dir, anonymous_client, client, connection, dns, handshake, ip, server};
use tls::{ConnAddrs, Protocol, ServerOptions, ServerTls};
use tokio::io::AsyncWriteExt as _;

/// Returns the last log line without its timestamp and caller.
fn last_log_line(path: &std::path::Path) -> String {
    logging::flush();
    let text = std::fs::read_to_string(path).unwrap();
    let line = text.lines().last().unwrap_or_default();
    let (level, rest) = line.split_once(",\"ts\":").unwrap();
    let message = rest.find("\"msg\":").unwrap();
    format!("{level},{}", &rest[message..])
}

#[tokio::test]
async fn rejections_are_logged_with_etcd_fields() {
    let dir = Dir::new();
    let log = dir.at("log");
    logging::init();
    logging::reconfigure(&logging::Config {
        level: logging::Level::Debug,
        targets: vec![logging::Target::File(log.clone())],
        ..logging::Config::default()
    })
    .unwrap();

    let ca = Ca::new("ca");
    let mut files = dir.trusting("server", &ca.server(), &ca);
    let alice = ca.issue("alice", |params| {
        params.subject_alt_names = vec![dns("client.local"), ip("10.9.9.9")];
    });
    let alice_client = client(&dir.trusting("alice", &alice, &ca));

    // The SANs of an unverified certificate are not logged.
    let port = server(&files);
    let _ = handshake(&port, &anonymous_client(&dir, &ca)).await;
    let line = last_log_line(&log);
    let begin = "{\"level\":\"warn\",\"msg\":\"rejected connection on client endpoint\",\"remote-addr\":\"127.0.0.1:";
    assert!(line.starts_with(begin), "{line}");
    assert!(
        line.ends_with(
            ",\"server-name\":\"\",\"error\":\"tls: client didn't provide a certificate\"}"
        ),
        "{line}"
    );

    // Those of a verified certificate are.
    files.allowed_cn = vec!["bob".into()];
    let peer = ServerTls::new(&files, &Protocol::default(), ServerOptions::peer()).unwrap();
    let _ = handshake(&peer, &alice_client).await;
    let line = last_log_line(&log);
    assert!(
        line.contains("\"msg\":\"rejected connection on peer endpoint\""),
        "{line}"
    );
    let end = ",\"server-name\":\"\",\"ip-addresses\":[\"10.9.9.9\"],\"dns-names\":[\"client.local\"],\
               \"error\":\"client certificate authentication failed\"}";
    assert!(line.ends_with(end), "{line}");

    // The client's SNI is logged.
    let (server_io, client_io) = connection().await;
    let addrs = ConnAddrs::of(&server_io);
    let untrusting = anonymous_client(&dir, &Ca::new("other"));
    let (rejection, _) = tokio::join!(
        port.accept(server_io, &addrs),
        untrusting.connect(client_io, "localhost")
    );
    assert_eq!(
        rejection.unwrap_err().to_string(),
        "remote error: tls: bad certificate"
    );
    assert!(last_log_line(&log).contains("\"server-name\":\"localhost\""));

    // A client that just disconnects is logged at debug level.
    let (server_io, mut client_io) = connection().await;
    let addrs = ConnAddrs::of(&server_io);
    client_io.shutdown().await.unwrap();
    let _ = port.accept(server_io, &addrs).await;
    let line = last_log_line(&log);
    assert!(
        line.starts_with("{\"level\":\"debug\"") && line.ends_with("\"error\":\"EOF\"}"),
        "{line}"
    );

    // A client whose certificate only Stele accepts is reported once.
    let bob = client(&dir.trusting("bob", &ca.issue_negative("bob"), &ca));
    for _ in 0..2 {
        handshake(&port, &bob).await.identity();
    }
    let end = "\"msg\":\"etcd rejects a certificate that Stele accepts\",\"common-name\":\"bob\",\
               \"reason\":\"it has a negative serial number\"}";
    assert!(last_log_line(&log).ends_with(end));
    let text = std::fs::read_to_string(&log).unwrap();
    assert_eq!(text.matches(end).count(), 1);

    // Like etcd, a listener starts with a damaged certificate in its bundle, but it names the file.
    let pem = ca.pem();
    for damaged in [
        pem.trim_end().repeat(2) + "\n",
        pem.replace("BEGIN", "BEGN"),
        pem.replace("CERTIFICATE", "PKCS7").replace("MII", "MIJ"),
        pem[..100].to_owned(),
    ] {
        let mut files = files.clone();
        files.trusted_ca = dir.put(&format!("bundle-{}", damaged.len()), pem.clone() + &damaged);
        server(&files);
        let line = last_log_line(&log);
        assert!(
            line.contains("skipped data") && line.contains(&files.trusted_ca),
            "{line}"
        );
    }

    // Invalid files are reported once.
    dir.put("server.key", "junk");
    port.refresh();
    let line = last_log_line(&log);
    assert!(
        line.starts_with(
            "{\"level\":\"error\",\"msg\":\"TLS files have changed and cannot be used; the previous ones stay in use\""
        ),
        "{line}"
    );
    let lines = std::fs::read_to_string(&log).unwrap().lines().count();
    port.refresh();
    assert_eq!(
        std::fs::read_to_string(&log).unwrap().lines().count(),
        lines
    );
}
