//! Ping enforcement over TLS.

use std::path::Path;
use std::time::Duration;

use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::raw::{ACK, RawConnection, Received, kind};
use testkit::{need, own};
use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::net::TcpStream;

use super::Pki;

/// Timeout for any response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends eight pings with no open call, and returns the outcome.
async fn ping(pki: &Pki, binary: &Path, extra_args: &[String]) -> String {
    let builder = extra_args
        .iter()
        .fold(pki.open(binary), testkit::Builder::arg);
    let server = builder.start().unwrap();
    let files = TlsFiles {
        trusted_ca: pki.ca.clone(),
        ..TlsFiles::default()
    };
    let options = ClientOptions {
        http2: true,
        ..ClientOptions::default()
    };
    let client = ClientTls::new(&files, &Protocol::default(), options).unwrap();
    let io = TcpStream::connect(server.endpoint()).await.unwrap();
    let stream = client.connect(io, "127.0.0.1").await.unwrap();
    let mut raw = RawConnection::over(stream).await.unwrap();
    for number in 0..8_u64 {
        // If the server has closed the connection, the read below detects it.
        let _ = raw.frame(kind::PING, 0, 0, &number.to_be_bytes()).await;
        loop {
            match raw.next(RESPONSE_TIMEOUT).await {
                Received::Frame(frame) if frame.kind == kind::GOAWAY => {
                    return String::from_utf8_lossy(&frame.payload[8..]).into_owned();
                }
                Received::Frame(frame) if frame.kind == kind::PING && frame.flags & ACK != 0 => {
                    break;
                }
                Received::Frame(_) => {}
                Received::Closed => return "closed".to_owned(),
                Received::TimedOut => panic!("a ping was not acknowledged"),
            }
        }
    }
    "welcome".to_owned()
}

/// In etcd, the gRPC server enforces the ping policy, but the HTTP server in front of it on a
/// shared port does not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ping_policy_over_tls_applies_only_on_grpc_only_ports() {
    let real = need!(interop::etcd(Version::V37));
    let pki = Pki::new();
    for binary in [own::etcd(), real] {
        let http = Port::reserve();
        let separate_http_port = format!(
            "--listen-client-http-urls=http://127.0.0.1:{}",
            http.number()
        );
        assert_eq!(
            ping(&pki, &binary, &[separate_http_port]).await,
            "too_many_pings"
        );
        assert_eq!(ping(&pki, &binary, &[]).await, "welcome");
    }
}
