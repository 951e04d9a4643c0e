//! Leader election, compatible with Go's `concurrency.Election`, `etcdctl elect` and the Election
//! service.

use api::etcdserverpb::{PutRequest, RangeResponse};
use bytes::Bytes;

use crate::concurrency::queue::{Claim, QueueEntry, key_of, queue_of, revision_of};
use crate::keys::get_oldest;
use crate::txn::range_kvs;
use crate::{Client, Error, Observed, Session, Txn, get, key, put};

/// A named election.
///
/// ```no_run
/// # async fn example(client: stele_client::Client) -> Result<(), stele_client::Error> {
/// let session = stele_client::Session::new(&client, 10).await?;
/// let leadership = client.election("captain").campaign(&session, "me").await?;
/// leadership.proclaim("still me").await?;
/// leadership.resign().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    client: Client,
    /// The key prefix: the name followed by a slash.
    queue: Bytes,
}

/// A won election. Leadership lasts until [`Leadership::resign`] is called or the session expires.
#[derive(Clone, Debug)]
pub struct Leadership {
    session: Session,
    claim: Claim,
}

impl Client {
    /// Returns the election with this name.
    pub fn election(&self, name: impl AsRef<[u8]>) -> Election {
        Election {
            client: self.clone(),
            queue: queue_of(name.as_ref()),
        }
    }
}

impl Election {
    /// Waits until this session is elected, with `value` as the leader's value. Dropping the future
    /// withdraws the candidacy. Fails with [`Error::SessionExpired`] if the session or its key is
    /// gone by then.
    pub async fn campaign(
        &self,
        session: &Session,
        value: impl Into<Bytes>,
    ) -> Result<Leadership, Error> {
        let own = key_of(session, &self.queue);
        let value = value.into();
        let enter = PutRequest {
            lease: session.lease(),
            ..put(own.clone(), value.clone())
        };
        let client = self.client.resilient();
        let enqueue = Txn::new()
            .when(key(own.clone()).create_revision().equals(0))
            .and_then(enter)
            .or_else(get(own.clone()))
            .commit(&client);
        let response = session.while_alive(enqueue).await?;
        let existing = range_kvs(&response, 0).first();
        let revision = existing.map_or_else(
            || revision_of(response.header.as_ref()),
            api::RawKv::create_revision,
        );
        let entry = QueueEntry::new(client, session, own, revision);
        let leadership = |claim| Leadership {
            session: session.clone(),
            claim,
        };
        if existing.is_some_and(|own| own.value() != value) {
            leadership(entry.claim.clone()).proclaim(value).await?;
        }
        session
            .while_alive(entry.wait_for_turn(&self.queue))
            .await?;
        Ok(leadership(entry.keep()))
    }

    /// Reads the current leader's key. The response has no keys if there is no leader.
    pub async fn leader(&self) -> Result<RangeResponse, Error> {
        let oldest = get_oldest(self.queue.clone());
        self.client.range(oldest).await
    }

    /// Returns a stream of the leaders and their values.
    pub fn observe(&self) -> Observed {
        Observed::new(&self.client, self.queue.clone())
    }
}

impl Leadership {
    /// Returns the key that exists for as long as this leadership lasts.
    pub fn key(&self) -> &Bytes {
        &self.claim.key
    }

    /// Returns the create revision of the key.
    pub fn revision(&self) -> i64 {
        self.claim.revision
    }

    /// Waits until the leader's key is deleted, for example because its lease was revoked. This
    /// needs a reachable cluster, so wait for [`Session::expired`] as well.
    pub async fn deleted(&self) {
        self.claim.deleted().await;
    }

    /// Updates the leader's value without a new election.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        let update = PutRequest {
            lease: self.session.lease(),
            ..put(self.claim.key.clone(), value)
        };
        let response = self
            .claim
            .if_exists()
            .and_then(update)
            .commit(self.session.client());
        if response.await?.succeeded {
            Ok(())
        } else {
            Err(Error::NotElected)
        }
    }

    /// Gives up leadership, which passes to the next candidate.
    pub async fn resign(self) -> Result<(), Error> {
        self.claim.release().await
    }
}
