//! Automatic lease renewal.

pub(crate) mod stream;
pub(crate) mod task;

use std::time::Duration;

use api::etcdserverpb::LeaseKeepAliveResponse;
use tokio::sync::{mpsc, watch};

use crate::leases::task::{KeepRequest, RenewalTask, State, Term};
use crate::retry::final_error;
use crate::transport::response::with_deadline;
use crate::{Client, Error};

/// Renews any number of leases over one stream, each after a third of its TTL. The stream is
/// reopened if it breaks.
///
/// ```no_run
/// # async fn example(client: stele_client::Client) -> Result<(), stele_client::Error> {
/// use stele_client::api::etcdserverpb::LeaseGrantRequest;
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
    commands: mpsc::UnboundedSender<KeepRequest>,
}

/// A lease that is renewed until all clones of this handle are dropped. It then expires after its
/// TTL; [`Client::lease_revoke`] ends it immediately.
#[derive(Clone, Debug)]
pub struct KeptLease {
    id: i64,
    state: watch::Receiver<State>,
}

impl Client {
    /// Creates a lease keeper. Its stream is opened for the first lease.
    pub fn lease_keeper(&self) -> LeaseKeeper {
        let (commands, received) = mpsc::unbounded_channel();
        tokio::spawn(RenewalTask::new(self, received).run());
        LeaseKeeper {
            client: self.clone(),
            commands,
        }
    }
}

impl LeaseKeeper {
    /// Renews a lease now and keeps renewing it. Fails if the lease does not exist.
    pub async fn keep(&self, id: i64) -> Result<KeptLease, Error> {
        let deadline = self.client.options.call_deadline();
        let mut lease = self.register(id, None, None);
        match with_deadline(deadline, async { Ok(lease.renewed().await) }).await {
            Ok(renewed) => renewed.map(|_| lease),
            Err(status) => Err(final_error(status, deadline)),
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
        // If the task has exited, the sender is dropped and `renewed` reports that.
        let _ = self.commands.send(KeepRequest {
            id,
            term,
            grace,
            sender,
        });
        KeptLease { id, state }
    }
}

impl KeptLease {
    /// Returns the lease ID.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Returns the latest renewal not yet seen, waiting for one if necessary. Fails once the lease
    /// is gone.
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
        let is_lost = |state: &State| matches!(state, State::Gone | State::Failed(_));
        // An error means that the task has exited, so the lease is no longer renewed.
        let _ = state.wait_for(is_lost).await;
    }
}
