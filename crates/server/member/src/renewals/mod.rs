//! Lease renewals: the waiting and the messages around the decisions of [`crate::leases`].
//!
//! A [`stream`] sends its renewals as batches. The [`leader`] decides them, and any other member
//! [`forward`]s them. A batch waits only for what its leases can share. A lease that needs more is
//! then renewed *alone*, so that it delays no other.

mod forward;
mod leader;
mod stream;

use std::collections::BTreeSet;
use std::time::Instant;

use api::Error;
use lease::Verdict;
use member_api::{Auth as _, Caller, Requirement};

pub(crate) use self::leader::Origin;
pub(crate) use self::stream::Stream;
use crate::Member;

/// How renewals are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// As a batch.
    Batch,
    /// As one lease, which waits for whatever it needs.
    Alone(Connection),
}

/// The connection to the leader that a single renewal may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Connection {
    /// The one that each stream has, as in etcd.
    Own,
    /// One of those that all streams share.
    Pooled,
    /// None, because this member leads. If that ends, the renewal returns to its stream.
    Unneeded,
}

impl Member {
    /// Renews leases for a client, at whichever member leads. Returns a verdict for each.
    async fn renew(&self, caller: &Caller, ids: &[i64], mode: Mode) -> Result<Vec<Verdict>, Error> {
        match self.authorize_renewals(caller, ids).await {
            // The renewals before the one that is denied must succeed.
            Err(_) if ids.len() > 1 => return Ok(vec![Verdict::RenewAlone; ids.len()]),
            result => result?,
        }
        let deadline = self.runtime.now() + self.limits.request_timeout;
        loop {
            match self.try_renew(ids, mode, deadline).await {
                Err(Error::NotPrimaryLessor) => self.wait_before_lease_retry(deadline).await?,
                result => return result,
            }
        }
    }

    /// Renews leases at the current leader. Fails with `NotPrimaryLessor` if that must be repeated.
    async fn try_renew(
        &self,
        ids: &[i64],
        mode: Mode,
        deadline: Instant,
    ) -> Result<Vec<Verdict>, Error> {
        let leader = self.log.leader();
        if leader == 0 {
            return Err(Error::NotPrimaryLessor);
        }
        let leads = leader == self.id;
        let outcome = match mode {
            Mode::Batch if leads => return self.renew_batch_as_leader(ids, deadline).await,
            Mode::Batch => return self.forward_in_batch(leader, ids).await,
            Mode::Alone(_) if leads => {
                self.renew_alone_as_leader(ids[0], Origin::Stele, deadline)
                    .await?
            }
            Mode::Alone(Connection::Unneeded) => return Ok(vec![Verdict::RenewAlone]),
            Mode::Alone(_) => Box::pin(self.forward_alone(ids[0])).await?,
        };
        Ok(vec![Verdict::Final(outcome)])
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
            self.leases.check_write(&self.auth, (&info).into(), *id)?;
        }
        Ok(())
    }
}
