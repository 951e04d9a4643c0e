//! Keepalive pings close a connection only if it makes no progress.

use std::time::Duration;

use client::{Client, Code, Config, put};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};

use super::{TIMEOUT, start};

/// Returns a client that closes a connection after 11 s, since the interval is at least 10 s.
async fn pinging_client(endpoint: String) -> Client {
    let mut config = Config::new([endpoint]);
    config.keepalive_time = Duration::from_secs(10);
    config.keepalive_timeout = Duration::from_secs(1);
    Client::new(config).await.unwrap().with_timeout(TIMEOUT)
}

/// Relays one connection to `target`, with an uplink of 16 kB/s. Returns the relay's address.
fn slow_uplink(target: String) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    // The backlog must stay in the client's socket, as on a real link.
    socket.set_recv_buffer_size(16 << 10).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(1).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(target).await?.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
        let mut chunk = [0; 1600];
        while let length @ 1.. = from_client.read(&mut chunk).await? {
            to_server.write_all(&chunk[..length]).await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        std::io::Result::Ok(())
    });
    address
}

/// The cases run concurrently because each takes more than one ping interval.
#[tokio::test(flavor = "multi_thread")]
async fn pings_spare_a_slow_upload_but_detect_a_frozen_member() {
    let healthy = start(&[]);
    let frozen = start(&[]);
    let slow = pinging_client(slow_uplink(healthy.endpoint())).await;
    let blocked = pinging_client(frozen.endpoint()).await;
    let busy = pinging_client(frozen.endpoint()).await;
    for client in [&blocked, &busy] {
        client.put(put("k", "v")).await.unwrap();
    }
    frozen.pause();
    // The frozen member's kernel accepts these requests, which must not count as progress.
    let impatient = busy.with_timeout(Duration::from_millis(500));
    tokio::spawn(async move { while impatient.put(put("k", "v")).await.is_err() {} });
    let (slow, blocked, busy) = tokio::join!(
        slow.put(put("k", "v".repeat(200_000))),
        blocked.put(put("k", "v".repeat(1 << 20))),
        busy.put(put("k", "v")),
    );
    frozen.resume();
    slow.unwrap();
    assert_eq!(blocked.unwrap_err().code(), Code::Unavailable);
    assert_eq!(busy.unwrap_err().code(), Code::Unavailable);
}
