//! Reads and writes of many keys, in batches that fit the cluster's limits.
//!
//! A client cannot ask for `--max-txn-ops` or `--max-request-bytes`, so a batch that is refused is
//! halved, and its size is remembered.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{LeaseTimeToLiveRequest, RangeRequest, RangeResponse, StatusRequest};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use cli::Failure;
use client::{Client, Code, Error, Observer, Txn};
use write_back::GuardedPut;

use super::history::{History, KeyRange};
use crate::globals::COMMAND_TIMEOUT;
use crate::{Ctl, connect};

/// Maximum number of keys in a batch: the default of `--max-txn-ops`.
pub(super) const MAX_BATCH_KEYS: usize = 128;
/// Maximum bytes of keys and values in a write of several keys.
const MAX_WRITE_BYTES: usize = 1 << 20;
/// Maximum bytes in the response to a read of several keys.
const MAX_READ_BYTES: usize = 4 << 20;
/// Maximum number of keys in a page of a scan.
const MAX_PAGE_KEYS: i64 = 2000;
/// Timeout of each request after the first, unless `--command-timeout` is given. It covers a failover.
const PATIENCE: Duration = Duration::from_mins(1);
/// Bytes that the database stores with each key and value: the revisions, and the page's entry.
const RECORD_OVERHEAD_BYTES: u64 = 48;

/// What the space quota leaves for new keys.
pub(super) enum Room {
    Bytes(u64),
    /// The NOSPACE alarm is active.
    Alarm,
}

/// The result of a write, for one key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    Yes,
    KeyExists,
    LeaseEnded,
    TooLarge,
}

pub(super) struct Cluster {
    pub client: Client,
    /// A client that drops a response of more than [`MAX_READ_BYTES`].
    bounded: Client,
    patience: Duration,
    max_operations: Cell<usize>,
    max_write_bytes: Cell<usize>,
    /// The number of keys to read at once, which follows the size of the values.
    read_keys: Cell<usize>,
    /// Whether other keys have been found between those of a batch.
    is_sparse: Cell<bool>,
}

/// Logs only the failures of an outage. The command expects or explains the others.
#[derive(Debug)]
struct OutagesOnly(Arc<dyn Observer>);

impl Observer for OutagesOnly {
    fn observe(&self, event: &client::Event<'_>) {
        match event {
            client::Event::AttemptFailed { error, .. }
                if !matches!(error.code, Code::Unavailable | Code::DeadlineExceeded) => {}
            _ => self.0.observe(event),
        }
    }
}

impl Cluster {
    pub async fn connect(ctl: &mut Ctl<'_>) -> Result<Self, Failure> {
        let mut config = ctl.config().await?;
        config.observer = Arc::new(OutagesOnly(config.observer));
        // The cluster has accepted each value before, whatever the client's default limit is.
        if config.max_send_bytes == 0 && config.max_receive_bytes == 0 {
            config.max_send_bytes = usize::MAX;
        }
        let patience = if ctl.call.flags.is_given(&COMMAND_TIMEOUT) {
            ctl.timeout()
        } else {
            PATIENCE
        };
        let client = connect::client(config).await?;
        // Every write has a guard, so it is safe to repeat.
        let client = client.with_leader().idempotent().with_timeout(patience);
        Ok(Self {
            bounded: client.with_receive_limit(MAX_READ_BYTES),
            client,
            patience,
            max_operations: Cell::new(MAX_BATCH_KEYS),
            max_write_bytes: Cell::new(MAX_WRITE_BYTES),
            read_keys: Cell::new(2),
            is_sparse: Cell::new(false),
        })
    }

    pub fn history(&self, range: &KeyRange, revisions: [i64; 2]) -> History {
        History::between(&self.client, range, revisions, self.patience)
    }

    /// Returns the revisions that can be read: from that of the last compaction, or 1, to the present.
    pub async fn readable(&self, range: &KeyRange) -> Result<RangeInclusive<i64>, Error> {
        let present = revision(&self.client, range, 0).await?;
        let (mut low, mut high) = (1, present);
        while low < high {
            let middle = low.midpoint(high);
            match revision(&self.client, range, middle).await {
                Ok(_) => high = middle,
                Err(error) if error.is(&api::Error::Compacted) => low = middle + 1,
                Err(error) => return Err(error),
            }
        }
        Ok(low..=present)
    }

    /// Returns `None` without a quota, or if the member does not tell it: etcd does only since 3.6,
    /// and only to root.
    pub async fn room(&self) -> Option<Room> {
        let status = self.client.status(StatusRequest {}).await.ok()?;
        if status.errors.iter().any(|it| it.contains("NOSPACE")) {
            return Some(Room::Alarm);
        }
        let free = status.db_size_quota.saturating_sub(status.db_size_in_use);
        (status.db_size_quota > 0).then(|| Room::Bytes(free.try_into().unwrap_or(0)))
    }

    /// Reads one key at a revision, or at present for 0.
    pub async fn read(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>, Error> {
        Ok(only_pair(&self.client.range(get(key, revision)).await?))
    }

    /// Reads as many of the first keys as fit into one response, and at least one, each at its revision.
    pub async fn read_some(&self, keys: &[(&[u8], i64)]) -> Result<Vec<Option<KeyValue>>, Error> {
        loop {
            let limit = self.read_keys.get().min(self.max_operations.get());
            let batch = &keys[..limit.min(keys.len())];
            let result = match batch {
                [(key, revision)] => Ok(vec![self.read(key, *revision).await?]),
                _ => self.read_all(batch).await,
            };
            match result {
                Ok(pairs) => {
                    let bytes: usize = pairs.iter().flatten().map(size).sum();
                    let fitting = batch.len() * (MAX_READ_BYTES / 2) / bytes.max(1);
                    self.read_keys.set(fitting.max(1));
                    return Ok(pairs);
                }
                Err(error) if error.is(&api::Error::TooManyOps) => {
                    halve(&self.max_operations, batch.len());
                }
                Err(error) if is_too_large(&error) => halve(&self.read_keys, batch.len()),
                Err(error) => return Err(error),
            }
        }
    }

    async fn read_all(&self, keys: &[(&[u8], i64)]) -> Result<Vec<Option<KeyValue>>, Error> {
        if let Some(pairs) = self.read_adjacent(keys).await? {
            return Ok(pairs);
        }
        let reads = keys.iter().map(|(key, revision)| get(key, *revision));
        let txn = reads.fold(Txn::new(), Txn::and_then);
        let responses = txn.commit(&self.bounded).await?.responses;
        let pair = |at: usize| match &responses.get(at)?.response {
            Some(Response::ResponseRange(range)) => only_pair(range),
            _ => None,
        };
        Ok((0..keys.len()).map(pair).collect())
    }

    /// Reads keys as one range, which costs the member far less than a read of each. Returns `None`
    /// unless they are neighbours at one revision, as after the deletion of a prefix.
    async fn read_adjacent(
        &self,
        keys: &[(&[u8], i64)],
    ) -> Result<Option<Vec<Option<KeyValue>>>, Error> {
        let [(first, revision), .., (last, _)] = *keys else {
            return Ok(None);
        };
        if self.is_sparse.get() || !keys.is_sorted_by(|a, b| a.0 < b.0 && a.1 == b.1) {
            return Ok(None);
        }
        let request = RangeRequest {
            range_end: [last, b"\0"].concat().into(),
            limit: keys.len() as i64,
            ..get(first, revision)
        };
        let response = self.bounded.range(request).await?;
        if response.more {
            self.is_sparse.set(true);
            return Ok(None);
        }
        let mut found = response.kvs.iter().map(api::RawKv::to_kv).peekable();
        let pairs = keys.iter().map(|(key, _)| {
            while found.next_if(|kv| kv.key[..] < **key).is_some() {}
            found.next_if(|kv| kv.key[..] == **key)
        });
        Ok(Some(pairs.collect()))
    }

    /// Calls `visit` with each pair that has the prefix now.
    pub async fn scan(&self, prefix: &[u8], mut visit: impl FnMut(&KeyValue)) -> Result<(), Error> {
        let mut request = client::get_prefix(prefix.to_vec());
        request.limit = 16;
        loop {
            let client = match request.limit {
                1 => &self.client,
                _ => &self.bounded,
            };
            let page = match client.range(request.clone()).await {
                Err(error) if is_too_large(&error) && request.limit > 1 => {
                    request.limit /= 2;
                    continue;
                }
                result => result?,
            };
            for kv in &page.kvs {
                visit(&kv.to_kv());
            }
            match page.kvs.last() {
                Some(last) if page.more => request.key = [last.key_slice(), b"\0"].concat().into(),
                _ => return Ok(()),
            }
            if prost::Message::encoded_len(&page) < MAX_READ_BYTES / 4 {
                request.limit = MAX_PAGE_KEYS.min(request.limit * 2);
            }
        }
    }

    pub async fn is_lease_alive(&self, id: i64) -> Result<bool, Error> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        Ok(self.client.lease_time_to_live(request).await?.ttl >= 0)
    }

    /// Writes each pair unless its key exists, and returns the results in the same order.
    pub async fn create(&self, pairs: &[&KeyValue]) -> Result<Vec<Written>, Error> {
        let mut results = Vec::new();
        // One key fails its whole batch, so smaller batches have to single it out.
        let mut limit = pairs.len();
        while results.len() < pairs.len() {
            let batch = self.fitting(&pairs[results.len()..], limit);
            match self.commit(batch).await {
                Ok(written) if written == Written::Yes || batch.len() == 1 => {
                    results.extend(std::iter::repeat_n(written, batch.len()));
                    limit = pairs.len().min(limit * 2);
                }
                Ok(Written::TooLarge) => {
                    let bytes = batch.iter().copied().map(size).sum();
                    halve(&self.max_write_bytes, bytes);
                }
                Ok(_) => limit = batch.len() / 2,
                Err(error) if error.is(&api::Error::TooManyOps) && batch.len() > 1 => {
                    halve(&self.max_operations, batch.len());
                }
                Err(error) => return Err(error),
            }
        }
        Ok(results)
    }

    /// Returns the first pairs that the known limits allow in one write, and at least one.
    fn fitting<'a>(&self, pairs: &'a [&'a KeyValue], limit: usize) -> &'a [&'a KeyValue] {
        let mut bytes = 0;
        let candidates = pairs.iter().take(limit.min(self.max_operations.get()));
        let fitting = candidates.take_while(|kv| {
            bytes += size(kv);
            bytes <= self.max_write_bytes.get()
        });
        &pairs[..fitting.count().max(1)]
    }

    async fn commit(&self, pairs: &[&KeyValue]) -> Result<Written, Error> {
        let puts = pairs.iter().map(|before| GuardedPut {
            before,
            revision_after: 0,
        });
        match self.client.txn(write_back::transaction(puts)).await {
            Ok(response) if response.succeeded => Ok(Written::Yes),
            Ok(_) => Ok(Written::KeyExists),
            Err(error) if error.is(&api::Error::LeaseNotFound) => Ok(Written::LeaseEnded),
            Err(error) if is_too_large(&error) => Ok(Written::TooLarge),
            Err(error) => Err(error),
        }
    }
}

/// Returns the present revision. Fails if `readable` is compacted or in the future, unless it is 0.
pub(super) async fn revision(
    client: &Client,
    range: &KeyRange,
    readable: i64,
) -> Result<i64, Error> {
    let request = RangeRequest {
        count_only: true,
        ..get(&range.key, readable)
    };
    let response = client.range(request).await?;
    Ok(response.header.map_or(0, |header| header.revision))
}

fn get(key: &[u8], revision: i64) -> RangeRequest {
    RangeRequest {
        revision,
        ..client::get(Bytes::copy_from_slice(key))
    }
}

fn only_pair(response: &RangeResponse) -> Option<KeyValue> {
    response.kvs.first().map(api::RawKv::to_kv)
}

pub(super) fn size(kv: &KeyValue) -> usize {
    kv.key.len() + kv.value.len()
}

/// Returns the most space that this many pairs and bytes take in the database. A leaf has at least two
/// records, and wastes less than their size and less than a page.
pub(super) fn stored_bytes(pairs: u64, bytes: u64) -> u64 {
    const HALF_A_PAGE: u64 = 2048;
    let records = bytes + pairs * RECORD_OVERHEAD_BYTES;
    records + records.min(pairs * HALF_A_PAGE)
}

/// Lowers a limit to half of an amount that was refused.
fn halve(limit: &Cell<usize>, refused: usize) {
    limit.set(limit.get().min(refused / 2).max(1));
}

/// Returns whether a message has exceeded the limit of etcd, or that of gRPC on either side.
fn is_too_large(error: &Error) -> bool {
    error.is(&api::Error::RequestTooLarge)
        || error.code() == Code::ResourceExhausted && error.to_string().contains("larger than max")
}
