//! Leases that are renewed for as long as somebody holds them.

use std::time::Duration;

use api::etcdserverpb::LeaseKeepAliveResponse;
use tokio::sync::{mpsc, watch};

use crate::call::before;
use crate::lease_hub::{Hub, Keep, State, Term};
use crate::retry::finished;
use crate::{Client, Error};

/// Renews any number of leases over one stream, each when a third of its time is over. The stream is opened again when it
/// breaks.
///
/// ```no_run
/// # async fn example(client: client::Client) -> Result<(), client::Error> {
/// use client::api::etcdserverpb::LeaseGrantRequest;
///
/// let keeper = client.lease_keeper();
/// let granted = client.lease_grant(LeaseGrantRequest { ttl: 10, ..Default::default() }).await?;
/// let mut lease = keeper.keep(granted.id).await?;
/// while let Ok(renewal) = lease.renewed().await {
///     println!("{} seconds more", renewal.ttl);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct LeaseKeeper {
    client: Client,
    commands: mpsc::UnboundedSender<Keep>,
}

/// A lease that is renewed until all clones of this are dropped. It runs out then; [`Client::lease_revoke`] ends it at
/// once.
#[derive(Clone, Debug)]
pub struct KeptLease {
    id: i64,
    state: watch::Receiver<State>,
}

impl Client {
    /// Renews leases. Its stream is opened with the first one.
    pub fn lease_keeper(&self) -> LeaseKeeper {
        let (commands, received) = mpsc::unbounded_channel();
        tokio::spawn(Hub::new(self, received).run());
        LeaseKeeper {
            client: self.clone(),
            commands,
        }
    }
}

impl LeaseKeeper {
    /// Renews a lease now and from now on. Fails if there is no such lease.
    pub async fn keep(&self, id: i64) -> Result<KeptLease, Error> {
        let end = self.client.options.end();
        let mut lease = self.register(id, None, None);
        match before(end, async { Ok(lease.renewed().await) }).await {
            Ok(renewed) => renewed.map(|_| lease),
            Err(status) => Err(finished(status, end)),
        }
    }

    /// Renews a lease without waiting for the first response, for callers that report renewals
    /// and do not guard a lock with the lease.
    ///
    /// A new leader extends all leases, so a lease can outlive its TTL during an election. This
    /// keeps trying for `grace` beyond the TTL. A rejected renewal fails at once.
    pub fn renewals(&self, id: i64, grace: Duration) -> KeptLease {
        self.register(id, None, Some(grace))
    }

    /// Renews a lease that was just granted.
    pub(crate) fn hold(&self, id: i64, term: Term) -> KeptLease {
        self.register(id, Some(term), None)
    }

    fn register(&self, id: i64, term: Option<Term>, grace: Option<Duration>) -> KeptLease {
        let (sender, state) = watch::channel(State::Waiting);
        // Without a hub the sender is dropped, which `renewed` tells.
        let _ = self.commands.send(Keep {
            id,
            term,
            grace,
            sender,
        });
        KeptLease { id, state }
    }
}

impl KeptLease {
    /// The lease's id.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Waits for the next renewal, or the last one if it has not been seen. Fails when the lease is gone.
    pub async fn renewed(&mut self) -> Result<LeaseKeepAliveResponse, Error> {
        loop {
            let changed = self.state.changed().await;
            match &*self.state.borrow_and_update() {
                State::Kept(renewal) if changed.is_ok() => return Ok(*renewal),
                State::Failed(error) => return Err(error.clone()),
                State::Gone => return Err(api::Error::LeaseNotFound.into()),
                State::Waiting if changed.is_ok() => {}
                State::Waiting | State::Kept(_) => return Err(Error::Canceled),
            }
        }
    }

    /// Waits until the lease is gone: it was revoked, or could not be renewed in time.
    pub async fn lost(&self) {
        let mut state = self.state.clone();
        let over = |state: &State| matches!(state, State::Gone | State::Failed(_));
        // Without a hub nobody renews it.
        let _ = state.wait_for(over).await;
    }
}
