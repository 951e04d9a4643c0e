//! Client helpers for filling a server's database and reading from it cheaply.

use std::ops::Range;
use std::time::{Duration, Instant};

use api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest, request_op};
use bytes::Bytes;
use client::{Client, Config};
use prost::Message as _;
use tokio::net::TcpStream;

use crate::Error;

/// Puts per transaction when a database is filled; etcd allows 128.
const PUTS_PER_TXN: usize = 100;
/// Transactions in flight when a database is filled.
const FILL_CONCURRENCY: usize = 8;

/// Creates a client with one connection, which is established on the first call.
pub async fn connect(endpoint: &str) -> Result<Client, Error> {
    Ok(Client::new(Config::new([endpoint])).await?)
}

/// Waits until a linearizable read succeeds.
pub async fn wait_for_reads(endpoint: &str, timeout: Duration) -> Result<(), Error> {
    let deadline = Instant::now() + timeout;
    // Poll the port directly, because the client's reconnect backoff would distort the timing.
    while let Err(error) = TcpStream::connect(endpoint).await {
        if Instant::now() > deadline {
            return Err(error.into());
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let client = connect(endpoint).await?.with_deadline(deadline);
    client.range(client::get("a")).await?;
    Ok(())
}

/// Returns `len` pseudo-random, incompressible bytes.
pub fn value(seed: u64, len: usize) -> Bytes {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut out = Vec::with_capacity(len + 8);
    while out.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        out.extend_from_slice(&state.to_le_bytes());
    }
    out.truncate(len);
    out.into()
}

/// Returns the name of a key that [`fill`] writes.
pub fn key(prefix: &str, number: usize) -> String {
    format!("{prefix}{number:08}")
}

/// Puts `count` keys, named by [`key`], with values of `len` bytes.
pub async fn fill(endpoint: &str, prefix: &str, count: usize, len: usize) -> Result<(), Error> {
    let client = connect(endpoint).await?;
    // Keep each request at about 1 MiB or less.
    let batch = PUTS_PER_TXN.min((1 << 20) / len.max(1)).max(1);
    let mut tasks = tokio::task::JoinSet::new();
    for writer in 0..FILL_CONCURRENCY {
        let (client, prefix) = (client.clone(), prefix.to_owned());
        tasks.spawn(async move {
            for start in (writer * batch..count).step_by(FILL_CONCURRENCY * batch) {
                let success = (start..(start + batch).min(count))
                    .map(|i| put_op(key(&prefix, i), value(i as u64, len)))
                    .collect();
                let txn = TxnRequest {
                    success,
                    ..Default::default()
                };
                client.txn(txn).await?;
            }
            Ok::<(), client::Error>(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done.map_err(|_| Error::ServerExited)??;
    }
    Ok(())
}

/// Puts one key.
pub async fn put(endpoint: &str, key: &str, value: Bytes) -> Result<(), Error> {
    let put = client::put(key.to_owned(), value);
    connect(endpoint).await?.put(put).await?;
    Ok(())
}

/// Returns a member's local revision.
pub async fn revision(endpoint: &str) -> Result<i64, Error> {
    revision_of(&connect(endpoint).await?).await
}

/// Like [`revision`], but over an existing connection.
pub async fn revision_of(client: &Client) -> Result<i64, Error> {
    let request = RangeRequest {
        serializable: true,
        count_only: true,
        ..client::get("a")
    };
    let header = client.range(request).await?.header;
    Ok(header.map_or(0, |header| header.revision))
}

fn put_op(key: String, value: Bytes) -> RequestOp {
    let put = PutRequest {
        key: key.into(),
        value,
        ..Default::default()
    };
    RequestOp {
        request: Some(request_op::Request::RequestPut(put)),
    }
}

/// Lists keys written by [`fill`] and returns the response size in bytes. The response is not
/// decoded, so that the client does not compete with the server for CPU.
pub async fn list_discarding(
    client: &Client,
    prefix: &str,
    numbers: Range<usize>,
) -> Result<usize, Error> {
    let keys = RangeRequest {
        range_end: key(prefix, numbers.end).into(),
        ..client::get(key(prefix, numbers.start))
    };
    let response = client.relay("/etcdserverpb.KV/Range", keys.encode_to_vec().into());
    Ok(response.await?.len())
}
