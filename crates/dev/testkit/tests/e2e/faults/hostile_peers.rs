//! Garbage on the peer port. The member keeps running, its memory stays bounded, and clients are
//! unaffected.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use primitives::Rng;
use testkit::isolation_fixture::{IsolationFixture, scaled};
use testkit::raw::RawConnection;
use testkit::{Server, own};

const PATHS: [&str; 18] = [
    "/raft",
    "/raft/",
    "/raft/snapshot",
    "/raft/probing",
    "/raft/stream/message/b71f75320dc06a6c",
    "/raft/stream/msgapp/b71f75320dc06a6c",
    "/raft/stream/message/xyz",
    "/raft/stream/",
    "/members",
    "/members/hashkv",
    "/members/promote/5",
    "/members/promote/-1",
    "/leases",
    "/leases/internal",
    "/downgrade/enabled",
    "/version",
    "/%00%ff/../..",
    "*",
];
const METHODS: [&str; 7] = ["GET", "POST", "PUT", "HEAD", "DELETE", "PRI", "\0"];
/// Cluster ID of every single-member test server.
const CLUSTER_ID: &str = "1c45a069f3a1d796";
/// Member ID of every single-member test server.
const MEMBER_ID: &str = "b71f75320dc06a6c";

/// Returns a random peer request, usually with some invalid part.
fn request(rng: &mut Rng) -> Vec<u8> {
    let method = rng.pick(&METHODS);
    let path = rng.pick(&PATHS);
    let mut head = vec![format!("{method} {path} HTTP/1.1\r\nHost: x\r\n")];
    for (name, valid) in [
        ("X-Etcd-Cluster-ID", CLUSTER_ID),
        ("X-Server-From", "5"),
        ("X-Raft-To", MEMBER_ID),
        ("X-Server-Version", "3.7.3"),
        ("X-Min-Cluster-Version", "3.0.0"),
        ("X-Raft-Term", "1"),
        ("X-PeerURLs", "http://127.0.0.1:1"),
        ("Content-Type", "application/protobuf"),
    ] {
        match rng.below(10) {
            0 => {}
            1 => head.push(format!("{name}: \u{fc}%%\r\n")),
            2 => head.push(format!("{name}: {}\r\n", rng.bits())),
            _ => head.push(format!("{name}: {valid}\r\n")),
        }
    }
    let mut body: Vec<u8> = (0..rng.below(3000)).map(|_| rng.bits() as u8).collect();
    // Randomly mix in a plausible message start: a length and a few fields.
    for (at, byte) in [0, 0, 0, 0, 0, 0, 0, 9, 0x08, 3, 0x10, 1]
        .iter()
        .enumerate()
    {
        if rng.chance(50)
            && let Some(place) = body.get_mut(at)
        {
            *place = *byte;
        }
    }
    head.push(match rng.below(6) {
        0 => "Content-Length: 18446744073709551615\r\n".to_owned(),
        1 => "Content-Length: -1\r\n".to_owned(),
        2 => "Transfer-Encoding: chunked\r\n".to_owned(),
        3 => format!("Content-Length: {}\r\n", body.len() * 2),
        _ => format!("Content-Length: {}\r\n", body.len()),
    });
    let mut bytes = (head.concat() + "\r\n").into_bytes();
    bytes.extend(body);
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_at_the_peer_port() {
    let scene = IsolationFixture::start().await;
    let endpoint = scene.server().peer_endpoint();
    let mut rng = Rng::new(11);
    let mut open = Vec::new();
    for iteration in 0..scaled(600, 6000) {
        let mut raw = RawConnection::connect(&endpoint).await.unwrap();
        let bytes = if iteration % 5 == 0 {
            (0..rng.below(3000)).map(|_| rng.bits() as u8).collect()
        } else {
            request(&mut rng)
        };
        // The server may have closed already.
        let _ = raw.send(&bytes).await;
        if iteration % 3 == 0 {
            open.push(raw);
        } else {
            // Wait briefly for a response or a close; either is fine.
            let _ = raw.next(Duration::from_millis(5)).await;
        }
    }
    scene.finish("garbage at the peer port", 100.0).await;
}

/// Corruption notices and record requests must be well-formed and carry this cluster's ID.
#[test]
fn integrity_endpoints_validate_cluster_id_and_input() {
    if own::is_real() {
        return;
    }
    let server = Server::fresh(own::etcd());
    let post = "POST /members/given-up";
    let notice = r#"["b","the disk"]"#;
    for (cluster, line, body, status) in [
        (CLUSTER_ID, post, notice, 204),
        ("c2", post, notice, 412),
        ("", post, notice, 412),
        (CLUSTER_ID, post, r#"["x","the disk"]"#, 400),
        (CLUSTER_ID, post, "[", 400),
        (CLUSTER_ID, "GET /members/records/AAAA/7", "", 404),
        ("c2", "GET /members/records/AAAA/7", "", 412),
        ("", "GET /members/records/AAAA/7", "", 412),
        (CLUSTER_ID, "POST /members/records/AAAA/7", "", 405),
        (CLUSTER_ID, "GET /members/records/AAAA", "", 400),
        (CLUSTER_ID, "GET /members/records/!/7", "", 400),
        (CLUSTER_ID, "GET /members/records/AAAA/4294967296", "", 400),
    ] {
        let request = format!(
            "{line} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nX-Etcd-Cluster-ID: {cluster}\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = TcpStream::connect(server.peer_endpoint()).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut start = [0; 12];
        stream.read_exact(&mut start).unwrap();
        let start = String::from_utf8_lossy(&start);
        assert_eq!(
            start,
            format!("HTTP/1.1 {status}"),
            "{cluster} {line} {body}"
        );
    }
}
