//! Distributed locks, compatible with Go's `concurrency.Mutex`, `etcdctl lock` and the Lock
//! service.

use api::etcdserverpb::PutRequest;
use bytes::Bytes;

use crate::concurrency::queue::{Claim, QueueEntry, key_of, queue_of, revision_of};
use crate::keys::get_oldest;
use crate::txn::range_kvs;
use crate::{Error, Session, Txn, get, key, put};

/// A held lock. It is released by [`Lock::unlock`] or when the session expires, but not on drop.
///
/// ```no_run
/// # async fn example(client: stele_client::Client) -> Result<(), stele_client::Error> {
/// let session = stele_client::Session::new(&client, 10).await?;
/// let lock = session.lock("printer").await?;
/// // Stop working when `session.expired()` or `lock.deleted()` completes.
/// lock.unlock().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Lock {
    claim: Claim,
}

impl Session {
    /// Waits for a lock. Dropping the future removes the session from the queue. If the session
    /// already holds the lock, this succeeds.
    pub async fn lock(&self, name: impl AsRef<[u8]>) -> Result<Lock, Error> {
        let queue = queue_of(name.as_ref());
        let (entry, is_first) = self.join_queue(&queue).await?;
        if !is_first {
            self.while_alive(entry.wait_for_turn(&queue)).await?;
        }
        Ok(Lock {
            claim: entry.keep(),
        })
    }

    /// Acquires a lock if it is free, and otherwise fails with [`Error::Locked`].
    pub async fn try_lock(&self, name: impl AsRef<[u8]>) -> Result<Lock, Error> {
        let (entry, is_first) = self.join_queue(&queue_of(name.as_ref())).await?;
        if is_first {
            return Ok(Lock {
                claim: entry.keep(),
            });
        }
        self.while_alive(entry.claim.release()).await?;
        entry.keep();
        Err(Error::Locked)
    }

    /// Adds the session to the queue. Returns its entry and whether that is the first one.
    async fn join_queue(&self, queue: &Bytes) -> Result<(QueueEntry, bool), Error> {
        let own = key_of(self, queue);
        let enter = PutRequest {
            lease: self.lease(),
            ..put(own.clone(), "")
        };
        let client = self.client().resilient();
        let enqueue = Txn::new()
            .when(key(own.clone()).create_revision().equals(0))
            .and_then(enter)
            .and_then(get_oldest(queue.clone()))
            .or_else(get(own.clone()))
            .or_else(get_oldest(queue.clone()))
            .commit(&client);
        let response = self.while_alive(enqueue).await?;
        let revision = if response.succeeded {
            revision_of(response.header.as_ref())
        } else {
            let own = range_kvs(&response, 0).first();
            own.map_or(0, api::RawKv::create_revision)
        };
        let oldest = range_kvs(&response, 1).first();
        let is_first = oldest.is_some_and(|oldest| oldest.create_revision() == revision);
        Ok((QueueEntry::new(client, self, own, revision), is_first))
    }
}

impl Lock {
    /// Returns the key that exists for as long as the lock is held. To guard a transaction with the
    /// lock, compare the key's create revision with [`Lock::revision`].
    pub fn key(&self) -> &Bytes {
        &self.claim.key
    }

    /// Returns the create revision of the key.
    pub fn revision(&self) -> i64 {
        self.claim.revision
    }

    /// Waits until the lock's key is deleted, for example because its lease was revoked. This needs
    /// a reachable cluster, so wait for [`Session::expired`] as well.
    pub async fn deleted(&self) {
        self.claim.deleted().await;
    }

    /// Releases the lock. Retries until the cluster responds or the client's deadline passes.
    pub async fn unlock(self) -> Result<(), Error> {
        self.claim.release().await
    }
}
