//! A server's database from outside: filling it, and answers that are read but not decoded.

use std::ops::Range;
use std::time::{Duration, Instant};

use api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest, request_op};
use bytes::Bytes;
use client::{Client, Config};
use prost::Message as _;
use tokio::net::TcpStream;

use crate::Error;

/// Puts per transaction when a database is filled; etcd allows 128.
const BATCH: usize = 100;
/// Transactions in flight when a database is filled.
const WRITERS: usize = 8;

/// A client with one connection, which is made with the first call.
pub async fn connect(endpoint: &str) -> Result<Client, Error> {
    Ok(Client::new(Config::new([endpoint])).await?)
}

/// Waits until a linearizable read is answered.
pub async fn wait_for_reads(endpoint: &str, limit: Duration) -> Result<(), Error> {
    let end = Instant::now() + limit;
    // A client would wait longer and longer between attempts.
    while let Err(error) = TcpStream::connect(endpoint).await {
        if Instant::now() > end {
            return Err(error.into());
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let client = connect(endpoint).await?.with_deadline(end);
    client.range(client::get("a")).await?;
    Ok(())
}

/// A value of `len` bytes that does not compress and does not repeat.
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

/// The name of a key that [`fill`] puts.
pub fn key(prefix: &str, number: usize) -> String {
    format!("{prefix}{number:08}")
}

/// Puts `count` keys, named by [`key`], with values of `len` bytes.
pub async fn fill(endpoint: &str, prefix: &str, count: usize, len: usize) -> Result<(), Error> {
    let client = connect(endpoint).await?;
    // A request may have a megabyte.
    let batch = BATCH.min((1 << 20) / len.max(1)).max(1);
    let mut tasks = tokio::task::JoinSet::new();
    for writer in 0..WRITERS {
        let (client, prefix) = (client.clone(), prefix.to_owned());
        tasks.spawn(async move {
            for start in (writer * batch..count).step_by(WRITERS * batch) {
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
        done.map_err(|_| Error::Ended)??;
    }
    Ok(())
}

/// Puts one key.
pub async fn put(endpoint: &str, key: &str, value: Bytes) -> Result<(), Error> {
    let put = client::put(key.to_owned(), value);
    connect(endpoint).await?.put(put).await?;
    Ok(())
}

/// The revision a member has got to, whatever the others have.
pub async fn revision(endpoint: &str) -> Result<i64, Error> {
    revision_of(&connect(endpoint).await?).await
}

/// [`revision`] over a connection that is open.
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

/// Lists keys that [`fill`] has put and throws the answer away undecoded, so that the client's work does not compete with the server's.
/// Returns its length in bytes.
pub async fn list_discarding(
    client: &Client,
    prefix: &str,
    numbers: Range<usize>,
) -> Result<usize, Error> {
    let keys = RangeRequest {
        range_end: key(prefix, numbers.end).into(),
        ..client::get(key(prefix, numbers.start))
    };
    let answer = client.relay("/etcdserverpb.KV/Range", keys.encode_to_vec().into());
    Ok(answer.await?.len())
}
