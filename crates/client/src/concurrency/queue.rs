//! The wait queue behind locks and elections: one key per session below a common prefix, ordered
//! by create revision. The locks and elections of Go's client use the same layout.

use std::time::Duration;

use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::{RangeRequest, ResponseHeader, WatchCreateRequest};
use api::mvccpb::event::EventType;
use bytes::Bytes;

use crate::txn::range_kvs;
use crate::{Client, Error, Session, Txn, delete, get, get_prefix, key};

/// Delay before a key is checked again after a request was rejected.
const RECHECK_DELAY: Duration = Duration::from_secs(1);

/// One incarnation of a session's key. A key that was deleted and created again is another claim,
/// with a later position in the queue.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    client: Client,
    pub key: Bytes,
    /// The create revision of the key.
    pub revision: i64,
}

/// A claim that is still waiting. Dropping it deletes the key.
pub(crate) struct QueueEntry {
    pub claim: Claim,
    session: Session,
    is_kept: bool,
}

/// Returns the key of a session in a queue.
pub(crate) fn key_of(session: &Session, queue: &[u8]) -> Bytes {
    [queue, format!("{:x}", session.lease()).as_bytes()]
        .concat()
        .into()
}

/// Returns the prefix of all keys of a queue.
pub(crate) fn queue_of(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// Returns the revision of a response.
pub(crate) fn revision_of(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

impl Claim {
    /// Starts a transaction that succeeds only while this claim exists.
    pub(crate) fn if_exists(&self) -> Txn {
        let created = key(self.key.clone()).create_revision();
        Txn::new().when(created.equals(self.revision))
    }

    /// Deletes the key. The comparison makes a retry harmless to a later claim.
    pub(crate) async fn release(&self) -> Result<(), Error> {
        let release = self.if_exists().and_then(delete(self.key.clone()));
        release.commit(&self.client).await.map(drop)
    }

    /// Waits until the key is known to be deleted.
    pub(crate) async fn deleted(&self) {
        let client = self.client.without_deadline();
        loop {
            let changed = match client.range(get(self.key.clone())).await {
                Ok(response) => {
                    let own = response.kvs.first();
                    if own.is_none_or(|own| own.create_revision() != self.revision) {
                        return;
                    }
                    let revision = revision_of(response.header.as_ref());
                    wait_for_delete(&client, self.key.clone(), revision).await
                }
                Err(error) => Err(error),
            };
            match changed {
                Ok(()) => return,
                // An error says nothing about the key, and the session covers an outage.
                Err(_) => tokio::time::sleep(RECHECK_DELAY).await,
            }
        }
    }
}

impl QueueEntry {
    /// `client` must be [`Client::resilient`].
    pub(crate) fn new(client: Client, session: &Session, key: Bytes, revision: i64) -> Self {
        Self {
            claim: Claim {
                client,
                key,
                revision,
            },
            session: session.clone(),
            is_kept: false,
        }
    }

    /// Keeps the key beyond this value's lifetime.
    pub(crate) fn keep(mut self) -> Claim {
        self.is_kept = true;
        self.claim.clone()
    }

    /// Waits until this key is the oldest in the queue. Fails with [`Error::SessionExpired`] if the
    /// key is gone: an empty queue ahead proves nothing then, because a later key may have won.
    pub(crate) async fn wait_for_turn(&self, queue: &Bytes) -> Result<(), Error> {
        let claim = &self.claim;
        loop {
            let predecessor = RangeRequest {
                limit: 1,
                sort_order: SortOrder::Descend.into(),
                sort_target: SortTarget::Create.into(),
                max_create_revision: claim.revision.saturating_sub(1),
                ..get_prefix(queue.clone())
            };
            let check = claim.if_exists().and_then(predecessor);
            let response = check.commit(&claim.client).await?;
            if !response.succeeded {
                return Err(Error::SessionExpired);
            }
            let Some(predecessor) = range_kvs(&response, 0).first() else {
                return Ok(());
            };
            let revision = revision_of(response.header.as_ref());
            match wait_for_delete(&claim.client, predecessor.key(), revision).await {
                // The next read shows whether the key still exists.
                Err(error) if error.is(&api::Error::Compacted) => {}
                result => result?,
            }
        }
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        // Without a runtime, the key expires with its lease.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let mut claim = self.claim.clone();
            let session = self.session.clone();
            claim.client = claim.client.without_deadline();
            runtime.spawn(async move { session.while_alive(claim.release()).await });
        }
    }
}

/// Waits until a key is deleted after `revision`.
async fn wait_for_delete(client: &Client, key: Bytes, revision: i64) -> Result<(), Error> {
    let request = WatchCreateRequest {
        key,
        start_revision: revision.saturating_add(1),
        ..Default::default()
    };
    let mut watch = client.watch(request).await?;
    while let Some(response) = watch.next().await? {
        let mut events = response.events.iter();
        if events.any(|event| event.r#type() == EventType::Delete) {
            return Ok(());
        }
    }
    Err(Error::Canceled)
}
