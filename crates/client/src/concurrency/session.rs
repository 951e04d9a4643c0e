//! Sessions: leases that signal a client's liveness.

use api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use tokio::time::Instant;

use crate::leases::task::Term;
use crate::{Client, Error, KeptLease};

/// A lease that is renewed automatically, so that attached keys exist as long as this client is
/// alive. Locks and elections are held by sessions. Clones share the session, and the lease expires
/// after the last one is dropped.
#[derive(Clone, Debug)]
pub struct Session {
    client: Client,
    lease: KeptLease,
}

impl Session {
    /// Starts a session. If this client dies, its lease expires after `ttl` seconds.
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

    /// Creates a session from an existing lease.
    pub async fn with_lease(client: &Client, id: i64) -> Result<Self, Error> {
        Ok(Self {
            client: client.clone(),
            lease: client.lease_keeper().keep(id).await?,
        })
    }

    /// Returns the session's client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the lease ID.
    pub fn lease(&self) -> i64 {
        self.lease.id()
    }

    /// Waits until the lease is gone, along with everything that the session held.
    pub async fn expired(&self) {
        self.lease.lost().await;
    }

    /// Ends the session immediately by revoking its lease.
    pub async fn close(self) -> Result<(), Error> {
        let id = self.lease();
        let revoked = self.client.lease_revoke(LeaseRevokeRequest { id }).await;
        match revoked {
            Err(error) if !error.is(&api::Error::LeaseNotFound) => Err(error),
            _ => Ok(()),
        }
    }

    /// Runs `work`, but fails as soon as the session expires.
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
