//! A client that others can tell to be there.

use api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tokio::time::Instant;

use crate::lease_hub::Term;
use crate::{Client, Error, KeptLease};

/// A lease that is renewed: keys attached to it are there as long as this client is. Locks and elections are held by
/// sessions. Clones are the same session; when the last one is dropped the lease runs out.
#[derive(Clone, Debug)]
pub struct Session {
    client: Client,
    lease: KeptLease,
}

impl Session {
    /// Begins a session. If this client dies, others see it after `ttl` seconds.
    pub async fn new(client: &Client, ttl: i64) -> Result<Self, Error> {
        let request = LeaseGrantRequest { ttl, id: 0 };
        let requested = Instant::now();
        let granted = client.resilient().lease_grant(request).await?;
        let term = Term::new(requested, granted.ttl);
        if term.renew_at() <= Instant::now() {
            // After a slow grant, only a renewal shows how long the lease has left.
            return Self::with_lease(client, granted.id).await;
        }
        let lease = client.lease_keeper().hold(granted.id, term);
        Ok(Self {
            client: client.clone(),
            lease,
        })
    }

    /// Makes a session of a lease that is there.
    pub async fn with_lease(client: &Client, id: i64) -> Result<Self, Error> {
        Ok(Self {
            client: client.clone(),
            lease: client.lease_keeper().keep(id).await?,
        })
    }

    /// The client it was made with.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The id of the lease.
    pub fn lease(&self) -> i64 {
        self.lease.id()
    }

    /// Waits until the lease is gone, and everything the session held with it.
    pub async fn expired(&self) {
        self.lease.lost().await;
    }

    /// Ends the session at once.
    pub async fn close(self) -> Result<(), Error> {
        let id = self.lease();
        let revoked = self.client.lease_revoke(LeaseRevokeRequest { id }).await;
        match revoked {
            Err(error) if !error.is(&api::Error::LeaseNotFound) => Err(error),
            _ => Ok(()),
        }
    }

    /// Gives up what is being waited for when the lease is gone.
    pub(crate) async fn while_alive<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.expired() => Err(Error::SessionExpired),
            result = work => result,
        }
    }
}
