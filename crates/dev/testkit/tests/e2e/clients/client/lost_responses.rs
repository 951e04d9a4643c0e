//! Writes whose connection ends after the member has applied them.

use client::{Client, Code, Config, get, put};
use testkit::raw::{frame, kind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::{TIMEOUT, client_of, start};

/// Relays one connection to `target` until the first response begins, and withholds that. Sends
/// `farewell` instead, and closes the connection.
async fn lose_response(listener: TcpListener, target: String, farewell: &[u8]) {
    let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
    let (mut from_server, mut to_server) = TcpStream::connect(target).await.unwrap().into_split();
    tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
    loop {
        let mut frame = vec![0; 9];
        from_server.read_exact(&mut frame).await.unwrap();
        if frame[3] == kind::HEADERS {
            return to_client.write_all(farewell).await.unwrap();
        }
        frame.resize(9 + usize::from(u16::from_be_bytes([frame[1], frame[2]])), 0);
        from_server.read_exact(&mut frame[9..]).await.unwrap();
        to_client.write_all(&frame).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_may_have_been_sent_fails_and_is_never_sent_again() {
    let server = start(&[]);
    let direct = client_of(&server).await.with_timeout(TIMEOUT);
    // A GOAWAY that does not refuse the first stream, with this error code.
    let go_away = |code| frame(kind::GOAWAY, 0, 0, &[0, 0, 0, 1, 0, 0, 0, code]);
    for (key, farewell) in [
        ("closed", Vec::new()),
        ("graceful", go_away(0)),
        ("internal error", go_away(2)),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = Config::new([listener.local_addr().unwrap().to_string()]);
        let client = Client::new(config).await.unwrap().with_timeout(TIMEOUT);
        let relay = async {
            lose_response(listener, server.endpoint(), &farewell).await;
            // A second attempt would succeed.
            client.set_endpoints(vec![server.endpoint()]);
        };
        let (written, ()) = tokio::join!(client.put(put(key, "v")), relay);
        assert_eq!(written.unwrap_err().code(), Code::Unavailable, "{key}");
        let stored = direct.range(get(key)).await.unwrap();
        assert_eq!(stored.kvs[0].version(), 1, "{key}");
    }
}
