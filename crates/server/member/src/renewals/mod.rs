//! Lease renewals: the waiting and the messages around the decisions of [`lease::Renewals`].
//!
//! A [`stream`] sends its renewals as batches. The [`leader`] decides them, and any other member
//! [`forward`]s them. A batch waits only for what all its leases need. A lease that needs more is
//! then renewed *alone*, so that it delays no other.

mod forward;
mod leader;
mod stream;

use std::collections::BTreeSet;

use api::Error;
use lease::Outcome;
use member_api::{Auth as _, Caller, Requirement};

pub(crate) use self::stream::Stream;
use crate::Member;

/// The outcome for each lease of a batch, or `None` if it must be renewed alone. Missing outcomes at
/// the end mean the same.
type Outcomes = Vec<Option<Outcome>>;

/// How renewals are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// As a batch.
    Batch,
    /// As a batch of one lease, which waits for whatever it needs.
    Alone,
    /// The same, forwarded by an etcd member.
    AloneFromEtcd,
}

/// The state that a member's renewals share.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    rounds: primitives::Mutex<leader::Rounds>,
    queue: forward::Queue,
}

impl Member {
    /// Renews leases for a client, at whichever member leads.
    async fn renew(&self, caller: &Caller, ids: &[i64], mode: Mode) -> Result<Outcomes, Error> {
        match self.authorize_renewals(caller, ids).await {
            // The renewals before the one that is denied must succeed.
            Err(_) if ids.len() > 1 => return Ok(Outcomes::new()),
            result => result?,
        }
        let deadline = self.runtime.now() + self.limits.request_timeout;
        loop {
            let result = match self.node.leader() {
                leader if leader == self.id => self.renew_as_leader(ids, mode, deadline).await,
                0 => Err(Error::NotPrimaryLessor),
                leader if mode == Mode::Batch => self.forward_in_batch(leader, ids).await,
                _ => Box::pin(self.forward_alone(ids[0])).await,
            };
            match result {
                Err(Error::NotPrimaryLessor) => self.wait_before_lease_retry(deadline).await?,
                result => return result,
            }
        }
    }

    /// Fails unless the caller may renew all of these leases.
    async fn authorize_renewals(&self, caller: &Caller, ids: &[i64]) -> Result<(), Error> {
        if !self.auth.enabled() {
            return Ok(());
        }
        self.authorize(caller, Requirement::User).await?;
        let info = self.identify(caller).await?;
        // A check visits every key of the lease, and a batch may repeat one lease thousands of times.
        for id in ids.iter().collect::<BTreeSet<_>>() {
            let lessor = self.lessor();
            let keys = |lease| lessor.keys(lease).into_iter().flatten();
            self.auth
                .permissions()
                .check_lease_write((&info).into(), *id, &keys)?;
        }
        Ok(())
    }
}
