//! Client helpers for filling a server's database and reading from it cheaply.

use std::ops::Range;
use std::time::{Duration, Instant};

use api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest, request_op};
use bytes::Bytes;
use client::{Client, Config};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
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
    let put = |i| client::put(key(prefix, i), value(i as u64, len));
    put_all(&connect(endpoint).await?, count, len, put).await
}

/// Sends `count` puts with values of about `len` bytes, in transactions.
pub async fn put_all(
    client: &Client,
    count: usize,
    len: usize,
    put: impl Fn(usize) -> PutRequest,
) -> Result<(), Error> {
    // Keep each request at about 1 MiB or less.
    let batch = PUTS_PER_TXN.min((1 << 20) / len.max(1)).max(1);
    concurrently(count.div_ceil(batch), FILL_CONCURRENCY, |number| {
        let puts = (number * batch..count).take(batch).map(&put);
        client.txn(TxnRequest {
            success: puts.map(put_op).collect(),
            ..Default::default()
        })
    })
    .await
}

/// Sends `count` requests, with up to `limit` in flight.
pub async fn concurrently<T, F: Future<Output = Result<T, client::Error>>>(
    count: usize,
    limit: usize,
    request: impl Fn(usize) -> F,
) -> Result<(), Error> {
    let responses = stream::iter(0..count).map(request).buffer_unordered(limit);
    Ok(responses
        .try_for_each(|_| std::future::ready(Ok(())))
        .await?)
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

fn put_op(put: PutRequest) -> RequestOp {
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
