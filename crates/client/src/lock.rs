//! Locks between clients. Go's `concurrency.Mutex`, `etcdctl lock` and the Lock service take the same ones.

use api::etcdserverpb::PutRequest;
use bytes::Bytes;

use crate::keys::get_oldest;
use crate::queue::{Claim, Place, key_of, queue_of, revision_of};
use crate::txn::range_answer;
use crate::{Error, Session, Txn, get, key, put};

/// A lock that this session has. It is given back by [`Lock::unlock`] or when the session ends, not by being dropped.
///
/// ```no_run
/// # async fn example(client: client::Client) -> Result<(), client::Error> {
/// let session = client::Session::new(&client, 10).await?;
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
    /// Waits for a lock. Giving up the wait gives up the place in the queue. A session that has the lock gets it again.
    pub async fn lock(&self, name: impl AsRef<[u8]>) -> Result<Lock, Error> {
        let queue = queue_of(name.as_ref());
        let (place, is_first) = self.stand_in_line(&queue).await?;
        if !is_first {
            self.while_alive(place.wait_for_turn(&queue)).await?;
        }
        Ok(Lock {
            claim: place.keep(),
        })
    }

    /// Takes a lock if nobody has it; else the error is [`Error::Locked`].
    pub async fn try_lock(&self, name: impl AsRef<[u8]>) -> Result<Lock, Error> {
        let (place, is_first) = self.stand_in_line(&queue_of(name.as_ref())).await?;
        if is_first {
            return Ok(Lock {
                claim: place.keep(),
            });
        }
        self.while_alive(place.claim.release()).await?;
        place.keep();
        Err(Error::Locked)
    }

    /// The session's place in the queue, and whether nobody is before it.
    async fn stand_in_line(&self, queue: &Bytes) -> Result<(Place, bool), Error> {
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
        let answer = self.while_alive(enqueue).await?;
        let revision = if answer.succeeded {
            revision_of(answer.header.as_ref())
        } else {
            let own = range_answer(&answer, 0).first();
            own.map_or(0, api::RawKv::create_revision)
        };
        let oldest = range_answer(&answer, 1).first();
        let is_first = oldest.is_some_and(|oldest| oldest.create_revision() == revision);
        Ok((Place::new(client, self, own, revision), is_first))
    }
}

impl Lock {
    /// The key that is there as long as the lock is held: compare its create revision with [`Lock::revision`] in
    /// transactions that must not happen without the lock.
    pub fn key(&self) -> &Bytes {
        &self.claim.key
    }

    /// The create revision of the key.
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
