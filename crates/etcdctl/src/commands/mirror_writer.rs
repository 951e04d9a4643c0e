//! Destination side of `make-mirror`: writes that are safe to retry after a failover.
//!
//! An attempt that was abandoned on a stalled member can still be applied when that member resumes,
//! and would then undo later changes. Comparing the written keys cannot prevent that, because a
//! deleted key looks as it did before it was created.
//!
//! Each transaction therefore compares the revision of an *anchor*: a key that the mirror has
//! written earlier. After an abandoned attempt, the mirror gives the anchor a new revision before it
//! goes on, so that the attempt can never succeed.
//!
//! The first write has no anchor, and a user who may not read cannot compare at all. If such a write
//! is abandoned, the mirror goes on, and for a while repeats the later changes that it could undo.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest};
use bytes::Bytes;
use cli::Failure;
use client::{Client, Code, Config, Error, Event, Observer, Txn, key};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::mirror_chain::chain;
use super::mirror_doubts::{Doubts, Risk, is_put};
use crate::connect::{self, without_warnings};

/// Number of keys that are remembered to succeed the anchor when that is deleted.
const MAX_ANCHORS: usize = 128;
/// The numbers of writes that a chain may have.
const CHAIN_LENGTHS: RangeInclusive<usize> = 2..=256;
/// Number of writes that are sent alone after a chain that has gained nothing. etcd often reorders
/// calls, and each link that fails is wasted work.
const SINGLES_AFTER_FAILURE: usize = 16;

pub(super) struct Writer {
    client: Client,
    /// For the links of a chain, which are not retried.
    single_attempt: Client,
    /// Doubles after a chain that succeeds, and shrinks to the written part of one that breaks.
    chain_length: usize,
    /// Writes to send alone before the next chain.
    singles_due: usize,
    /// The revision of the last write.
    latest: i64,
    attempts: Arc<Attempts>,
    /// Some existing keys that the mirror has written, with their revisions. The first is the anchor.
    anchors: BTreeMap<Bytes, i64>,
    doubts: Doubts,
    /// Comparisons need read permission, which a mirror's user may lack.
    can_compare: bool,
}

/// What keeps a late attempt from being applied.
enum Guard {
    /// The anchor has this revision.
    Anchor(Bytes, i64),
    /// No written key has changed after this revision.
    Unchanged(i64),
    None,
}

/// Notices the attempts whose outcome is unknown, which the client retries by itself.
#[derive(Debug)]
struct Attempts {
    log: Arc<dyn Observer>,
    has_abandoned: AtomicBool,
}

impl Observer for Attempts {
    fn observe(&self, event: &Event<'_>) {
        if let Event::AttemptFailed { error, .. } = event
            && !matches!(
                error.code,
                Code::InvalidArgument
                    | Code::PermissionDenied
                    | Code::ResourceExhausted
                    | Code::Unauthenticated
            )
        {
            self.has_abandoned.store(true, Ordering::Relaxed);
        }
        self.log.observe(event);
    }
}

impl Writer {
    pub(super) async fn connect(mut config: Config) -> Result<Self, Failure> {
        let attempts = Arc::new(Attempts {
            log: config.observer,
            has_abandoned: AtomicBool::new(false),
        });
        config.observer = Arc::clone(&attempts) as _;
        let client = connect::client(config).await?.with_leader();
        Ok(Self {
            client: client.idempotent(),
            single_attempt: client,
            chain_length: *CHAIN_LENGTHS.start(),
            singles_due: 0,
            latest: 0,
            attempts,
            anchors: BTreeMap::new(),
            doubts: Doubts::default(),
            can_compare: true,
        })
    }

    /// Applies the writes in order, each atomically, and adds their puts and deletes to `total`.
    pub(super) async fn write_all(
        &mut self,
        mut writes: impl Iterator<Item = Vec<Request>>,
        total: &AtomicU64,
    ) -> Result<(), Failure> {
        let mut next = Vec::new();
        loop {
            next.extend(
                writes
                    .by_ref()
                    .take(self.chain_length.saturating_sub(next.len())),
            );
            if next.is_empty() {
                return Ok(());
            }
            let count = self.write_some(&next).await.map_err(Failure::error)?;
            let changes: usize = next.drain(..count).map(|changes| changes.len()).sum();
            total.fetch_add(changes as u64, Ordering::Relaxed);
        }
    }

    /// Applies at least the first of `writes`, and returns how many.
    async fn write_some(&mut self, writes: &[Vec<Request>]) -> Result<usize, Error> {
        let writes = &writes[..self.chain_length.min(writes.len())];
        let count = self.write_chain(writes).await?;
        for (name, change) in writes[..count.max(1)].iter().flat_map(|it| keys(it)) {
            self.doubts.note(name, change, Instant::now());
        }
        if count == 0 {
            // This also waits out an outage, and reports whatever has rejected a link.
            self.write_safely(&writes[0]).await?;
        }
        Ok(count.max(1))
    }

    /// Sends the first of `writes` as a chain if they allow it, and returns how many were applied.
    async fn write_chain(&mut self, writes: &[Vec<Request>]) -> Result<usize, Error> {
        if self.singles_due > 0 {
            self.singles_due -= 1;
            return Ok(0);
        }
        let anchor = self.anchors.first_key_value();
        let Some((anchor, at)) = anchor.filter(|_| self.can_compare) else {
            return Ok(0);
        };
        let anchor = anchor.clone();
        let guard = key(anchor.clone()).mod_revision().equals(*at);
        let links = chain(writes, &guard, self.latest);
        if links.len() < *CHAIN_LENGTHS.start() {
            return Ok(0);
        }
        self.attempts.has_abandoned.store(false, Ordering::Relaxed);
        let calls = links.into_iter().map(|link| self.single_attempt.txn(link));
        let responses = without_warnings(join_all(calls)).await;
        let applied = responses.iter().map_while(|it| it.as_ref().ok());
        let applied = applied.take_while(|response| response.succeeded);
        let mut count = 0;
        for (changes, response) in writes.iter().zip(applied) {
            self.note_written(changes, revision(response.header.as_ref()));
            count += 1;
        }
        let length = if count == responses.len() {
            2 * self.chain_length
        } else {
            count
        };
        self.chain_length = length.clamp(*CHAIN_LENGTHS.start(), *CHAIN_LENGTHS.end());
        if count < *CHAIN_LENGTHS.start() {
            self.singles_due = SINGLES_AFTER_FAILURE;
        }
        if self.attempts.has_abandoned.load(Ordering::Relaxed) {
            self.touch(&anchor).await?;
        }
        Ok(count)
    }

    /// Waits until it is time to call [`Self::repair`]. Cancel safe.
    pub(super) async fn repair_is_due(&self) {
        match self.doubts.next_due() {
            Some(due) => tokio::time::sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    /// Repeats a change that an abandoned attempt may have undone.
    pub(super) async fn repair(&mut self) -> Result<(), Failure> {
        match self.doubts.take_due(Instant::now()) {
            Some(change) => self.write_safely(&[change]).await.map_err(Failure::error),
            None => Ok(()),
        }
    }

    async fn write_safely(&mut self, changes: &[Request]) -> Result<(), Error> {
        while self.can_compare {
            let guard = self.guard().await?;
            match self.commit(&guard, changes).await? {
                Ok(true) => return Ok(()),
                // Another client or an earlier attempt wrote a key. The source's value still wins.
                Ok(false) => self.read_anchor().await?,
                Err(error) => {
                    // The comparisons may also have pushed the request over the size limit.
                    self.can_compare = !error.is(&api::Error::PermissionDenied);
                    break;
                }
            }
        }
        self.commit(&Guard::None, changes).await?.map(drop)
    }

    async fn guard(&self) -> Result<Guard, Error> {
        if let Some((name, revision)) = self.anchors.first_key_value() {
            return Ok(Guard::Anchor(name.clone(), *revision));
        }
        // This also waits out an outage with a request that is harmless to abandon.
        let empty = Txn::new().commit(&self.client).await?;
        Ok(Guard::Unchanged(revision(empty.header.as_ref())))
    }

    /// Sends a write, and deals with its abandoned attempts. The inner result is that of the write:
    /// whether its guard held.
    async fn commit(
        &mut self,
        guard: &Guard,
        changes: &[Request],
    ) -> Result<Result<bool, Error>, Error> {
        self.attempts.has_abandoned.store(false, Ordering::Relaxed);
        let written = self.send(guard, changes).await;
        if let Ok(Some(revision)) = written {
            self.note_written(changes, revision);
        }
        if self.attempts.has_abandoned.load(Ordering::Relaxed) {
            self.fence(guard, changes).await?;
        }
        Ok(written.map(|revision| revision.is_some()))
    }

    /// Returns the revision of the write, or `None` if its guard did not hold.
    async fn send(&self, guard: &Guard, changes: &[Request]) -> Result<Option<i64>, Error> {
        let compares = match (guard, changes) {
            // A plain put is the smallest request, so whatever fit at the source fits here.
            (Guard::None, [Request::RequestPut(put)]) => {
                let response = self.client.put(put.clone()).await?;
                return Ok(Some(revision(response.header.as_ref())));
            }
            (Guard::None, _) => Vec::new(),
            (Guard::Anchor(name, at), _) => vec![key(name.clone()).mod_revision().equals(*at)],
            (Guard::Unchanged(at), _) => keys(changes)
                .map(|(name, _)| key(name.clone()).mod_revision())
                .map(|changed| changed.less_than(at.saturating_add(1)))
                .collect(),
        };
        let response = self.client.txn(transaction(compares, changes)).await?;
        let at = revision(response.header.as_ref());
        Ok(response.succeeded.then_some(at))
    }

    fn note_written(&mut self, changes: &[Request], revision: i64) {
        self.latest = revision;
        for (name, change) in keys(changes) {
            self.anchors.remove(name);
            if is_put(change) && self.anchors.len() < MAX_ANCHORS {
                self.anchors.insert(name.clone(), revision);
            }
        }
    }

    /// Makes the abandoned attempts of a write fail, or else notes which keys they can change.
    async fn fence(&mut self, guard: &Guard, changes: &[Request]) -> Result<(), Error> {
        let risk = match guard {
            Guard::Anchor(name, _) => return self.touch(name).await,
            Guard::Unchanged(_) => Risk::Deletion,
            Guard::None => Risk::AnyChange,
        };
        for (name, change) in keys(changes) {
            if is_put(change) || risk == Risk::AnyChange {
                self.doubts.add(name, risk, Instant::now());
            }
        }
        Ok(())
    }

    /// Gives a key a new revision. A late attempt of this write changes no value, and creates no key.
    async fn touch(&mut self, name: &Bytes) -> Result<(), Error> {
        let request = PutRequest {
            key: name.clone(),
            ignore_value: true,
            ignore_lease: true,
            ..PutRequest::default()
        };
        match self.client.put(request).await {
            Ok(response) => {
                self.latest = revision(response.header.as_ref());
                self.anchors.insert(name.clone(), self.latest);
            }
            // A deletion has ended that revision too.
            Err(error) if error.is(&api::Error::KeyNotFound) => drop(self.anchors.remove(name)),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Updates the anchor's revision, or passes on to the next anchor if it is gone.
    async fn read_anchor(&mut self) -> Result<(), Error> {
        let Some((name, _)) = self.anchors.pop_first() else {
            return Ok(());
        };
        let request = RangeRequest {
            keys_only: true,
            ..client::get(name.clone())
        };
        if let Some(found) = self.client.range(request).await?.kvs.first() {
            self.anchors.insert(name, found.mod_revision());
        }
        Ok(())
    }
}

pub(super) fn transaction(compare: Vec<Compare>, changes: &[Request]) -> TxnRequest {
    let operation = |change: &Request| RequestOp {
        request: Some(change.clone()),
    };
    TxnRequest {
        compare,
        success: changes.iter().map(operation).collect(),
        failure: Vec::new(),
    }
}

/// Returns the changes with their keys.
pub(super) fn keys(changes: &[Request]) -> impl Iterator<Item = (&Bytes, &Request)> {
    changes.iter().filter_map(|change| match change {
        Request::RequestPut(put) => Some((&put.key, change)),
        Request::RequestDeleteRange(delete) => Some((&delete.key, change)),
        _ => None,
    })
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
