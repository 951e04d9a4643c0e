//! Elections between clients. Go's `concurrency.Election`, `etcdctl elect` and the Election service hold the same ones.

use api::etcdserverpb::{PutRequest, RangeResponse};
use bytes::Bytes;

use crate::keys::get_oldest;
use crate::queue::{Claim, Place, key_of, queue_of, revision_of};
use crate::txn::range_answer;
use crate::{Client, Error, Observed, Session, Txn, get, key, put};

/// An election, by its name.
///
/// ```no_run
/// # async fn example(client: client::Client) -> Result<(), client::Error> {
/// let session = client::Session::new(&client, 10).await?;
/// let office = client.election("captain").campaign(&session, "me").await?;
/// office.proclaim("still me").await?;
/// office.resign().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    client: Client,
    /// Name with a slash.
    queue: Bytes,
}

/// An election that was won. The office is left by [`Leadership::resign`] or when the session ends.
#[derive(Clone, Debug)]
pub struct Leadership {
    session: Session,
    claim: Claim,
}

impl Client {
    /// The election of this name.
    pub fn election(&self, name: impl AsRef<[u8]>) -> Election {
        Election {
            client: self.clone(),
            queue: queue_of(name.as_ref()),
        }
    }
}

impl Election {
    /// Waits until this session is elected; others read `value` then. Giving up the wait gives up the candidacy.
    /// Fails with [`Error::SessionExpired`] if the session or its key is gone by then.
    pub async fn campaign(
        &self,
        session: &Session,
        value: impl Into<Bytes>,
    ) -> Result<Leadership, Error> {
        let (own, value) = (key_of(session, &self.queue), value.into());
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
        let existing = range_answer(&response, 0).first();
        let revision = existing.map_or_else(
            || revision_of(response.header.as_ref()),
            api::RawKv::create_revision,
        );
        let place = Place::new(client, session, own, revision);
        let leadership = |claim| Leadership {
            session: session.clone(),
            claim,
        };
        if existing.is_some_and(|own| own.value() != value) {
            leadership(place.claim.clone()).proclaim(value).await?;
        }
        session
            .while_alive(place.wait_for_turn(&self.queue))
            .await?;
        Ok(leadership(place.keep()))
    }

    /// The key of the one who is elected, if anybody is.
    pub async fn leader(&self) -> Result<RangeResponse, Error> {
        let oldest = get_oldest(self.queue.clone());
        self.client.range(oldest).await
    }

    /// Follows who is elected and what they say.
    pub fn observe(&self) -> Observed {
        Observed::new(&self.client, self.queue.clone())
    }
}

impl Leadership {
    /// The key that is there as long as the office is held.
    pub fn key(&self) -> &Bytes {
        &self.claim.key
    }

    /// The create revision of the key.
    pub fn revision(&self) -> i64 {
        self.claim.revision
    }

    /// Waits until the leader's key is deleted, for example because its lease was revoked. This
    /// needs a reachable cluster, so wait for [`Session::expired`] as well.
    pub async fn deleted(&self) {
        self.claim.deleted().await;
    }

    /// Says something else to those who watch.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        let say = PutRequest {
            lease: self.session.lease(),
            ..put(self.claim.key.clone(), value)
        };
        let answer = self
            .claim
            .if_exists()
            .and_then(say)
            .commit(self.session.client());
        if answer.await?.succeeded {
            Ok(())
        } else {
            Err(Error::NotElected)
        }
    }

    /// Leaves the office; the next candidate has it then.
    pub async fn resign(self) -> Result<(), Error> {
        self.claim.release().await
    }
}
