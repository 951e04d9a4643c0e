//! Permitted reads: the one way in which a client's read is paired with its permission check.
//!
//! Reads do not go through the log, so the member's state can change between a check and its read.
//! A result is released only if the caller has the permission both before and after the read, and no
//! check counts that ran while a snapshot was replacing the keys and the permissions.
//!
//! Both directions matter. New keys must not meet old permissions, which may lack a revocation. Old
//! keys must not meet new permissions, because a secret may have been deleted before a grant.
//!
//! Some responses have key names from other members, which may be newer than this member's
//! permissions, so it catches up before it shows them. `LeaseTimeToLive` must stay available on a
//! lagging follower, as in etcd, and waits only if a Stele leader reports a newer auth revision.
//!
//! As in etcd, a watcher is checked only at its creation, and keeps its events after a revocation.

use std::time::Duration;

use api::Error;
use auth::{AuthInfo, Generation};

use crate::Member;

/// How often a request checks whether a snapshot from the leader is installed.
const INSTALL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The result of a successful check, on which the read may depend.
pub(crate) trait Grant: Clone {
    /// Returns whether this grant permits everything that a read has done with the `earlier` one.
    fn covers(&self, _earlier: &Self) -> bool {
        true
    }
}

impl Grant for () {}

impl Grant for Option<AuthInfo> {}

impl Member {
    /// Runs `read` if `check` passes. Repeats `check` afterwards if the permissions have changed.
    pub(crate) async fn read_permitted<G, T, C, R>(
        &self,
        check: impl Fn() -> C,
        read: impl FnOnce(G) -> R,
    ) -> Result<T, Error>
    where
        G: Grant,
        C: Future<Output = Result<G, Error>>,
        R: Future<Output = Result<T, Error>>,
    {
        let (before, grant) = self.check_settled(&check).await?;
        let result = read(grant.clone()).await?;
        if self.auth.generation() == before {
            return Ok(result);
        }
        // Boxed, because this is rare and would enlarge the future of every read.
        let (after, new_grant) = Box::pin(self.check_settled(&check)).await?;
        if after.replacements_since(before) > 1 {
            // The read may have seen a database that neither check has.
            Err(apply::store_error(mvcc::Error::Rebuilding))
        } else if new_grant.covers(&grant) {
            Ok(result)
        } else {
            Err(Error::AuthOldRevision)
        }
    }

    /// Runs `check` on keys and permissions that belong together, and returns their generation.
    pub(crate) async fn check_settled<G, C>(
        &self,
        check: impl Fn() -> C,
    ) -> Result<(Generation, G), Error>
    where
        C: Future<Output = Result<G, Error>>,
    {
        loop {
            let generation = self.auth.generation();
            if generation.is_settled() {
                let result = check().await;
                if self.auth.generation() == generation {
                    return Ok((generation, result?));
                }
            } else if self.is_stopping() {
                return Err(Error::Stopped);
            } else {
                self.runtime.sleep(INSTALL_POLL_INTERVAL).await;
            }
        }
    }
}
