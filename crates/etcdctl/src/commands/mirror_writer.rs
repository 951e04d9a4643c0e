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
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest};
use bytes::Bytes;
use cli::Failure;
use client::{Client, Code, Config, Error, Event, Observer, Txn, key};
use tokio::time::Instant;

use super::mirror_doubts::{Doubts, Risk, is_put};
use crate::connect;

/// Number of keys that are remembered to succeed the anchor when that is deleted.
const MAX_ANCHORS: usize = 128;

pub(super) struct Writer {
    client: Client,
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
        Ok(Self {
            client: connect::client(config).await?.with_leader().idempotent(),
            attempts,
            anchors: BTreeMap::new(),
            doubts: Doubts::default(),
            can_compare: true,
        })
    }

    /// Applies puts and deletes atomically.
    pub(super) async fn write(&mut self, changes: &[Request]) -> Result<(), Failure> {
        for (name, change) in keys(changes) {
            self.doubts.note(name, change, Instant::now());
        }
        self.write_safely(changes).await.map_err(Failure::error)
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
        let mut is_anchor_fresh = false;
        while self.can_compare {
            let guard = self.guard().await?;
            match self.commit(&guard, changes).await? {
                Ok(true) => return Ok(()),
                // Another client keeps writing the anchor, and could outrun every read of it.
                Ok(false) if is_anchor_fresh => drop(self.anchors.pop_first()),
                // Another client or an earlier attempt wrote a key. The source's value still wins.
                Ok(false) => self.read_anchor().await?,
                Err(error) => {
                    // The comparisons may also have pushed the request over the size limit.
                    self.can_compare = !error.is(&api::Error::PermissionDenied);
                    break;
                }
            }
            is_anchor_fresh = !is_anchor_fresh;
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
        let operation = |change: &Request| RequestOp {
            request: Some(change.clone()),
        };
        let request = TxnRequest {
            compare: compares,
            success: changes.iter().map(operation).collect(),
            failure: Vec::new(),
        };
        let response = self.client.txn(request).await?;
        let at = revision(response.header.as_ref());
        Ok(response.succeeded.then_some(at))
    }

    fn note_written(&mut self, changes: &[Request], revision: i64) {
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
                let at = revision(response.header.as_ref());
                self.anchors.insert(name.clone(), at);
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

/// Returns the changes with their keys.
fn keys(changes: &[Request]) -> impl Iterator<Item = (&Bytes, &Request)> {
    changes.iter().filter_map(|change| match change {
        Request::RequestPut(put) => Some((&put.key, change)),
        Request::RequestDeleteRange(delete) => Some((&delete.key, change)),
        _ => None,
    })
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}
