//! Lookups of leases and their keys. Each one locks the lessor once, and changes nothing.

use auth::{AuthView, Caller, LeaseKeys};
use bytes::Bytes;
use lease::{Listing, TimeToLive};

use super::Leases;

impl Leases {
    /// Returns the number of leases.
    pub fn count(&self) -> usize {
        self.lessor.lock().len()
    }

    /// Lists all leases. If one is being revoked, also returns the index to wait for, after
    /// which its keys are gone too.
    pub fn list(&self) -> (Listing, Option<u64>) {
        let lessor = self.lessor.lock();
        let revoked_by = lessor.revoking().map(|_| self.log.applied() + 1);
        (lessor.leases(), revoked_by)
    }

    /// Returns the lease that `key` is attached to.
    pub fn lease_of(&self, key: &[u8]) -> Option<i64> {
        self.lessor.lock().lease_of(key)
    }

    /// Returns the lease of each of `keys`, all as of one moment.
    pub fn leases_of<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) -> Vec<Option<i64>> {
        let lessor = self.lessor.lock();
        keys.map(|key| lessor.lease_of(key)).collect()
    }

    /// Returns the TTLs of a lease, and its keys if `wants_keys`. Fails unless this member leads.
    pub fn time_to_live(
        &self,
        id: i64,
        wants_keys: bool,
    ) -> Result<(TimeToLive, Vec<Bytes>), lease::Error> {
        let lessor = self.lessor.lock();
        let time = lessor.time_to_live(id, self.now())?;
        let mut keys = Vec::new();
        if wants_keys {
            keys = lessor.keys(id)?.cloned().collect();
        }
        Ok((time, keys))
    }

    /// Returns the granted TTL of a lease in seconds, if it exists.
    pub fn granted_ttl(&self, id: i64) -> Option<i64> {
        self.lessor.lock().granted_ttl(id).ok()
    }

    /// Returns the number of a lease's keys, and up to `limit` of them in arbitrary order.
    pub fn keys(&self, id: i64, limit: usize) -> (usize, Vec<Bytes>) {
        let lessor = self.lessor.lock();
        let Ok(keys) = lessor.keys(id) else {
            return (0, Vec::new());
        };
        (keys.len(), keys.take(limit).cloned().collect())
    }

    /// Returns whether a lease has between one and `max_keys` keys, and all of them are in `ranges`.
    pub fn is_within(&self, id: i64, ranges: &mvcc::KeyRanges, max_keys: usize) -> bool {
        let lessor = self.lessor.lock();
        lessor.keys(id).is_ok_and(|mut keys| {
            (1..=max_keys).contains(&keys.len()) && keys.all(|key| ranges.contains(key))
        })
    }

    /// Fails unless `caller` may read the keys of all of these leases.
    pub fn check_reads(
        &self,
        auth: &AuthView,
        caller: Caller<'_>,
        ids: &[i64],
    ) -> Result<(), api::Error> {
        let lessor = self.lessor.lock();
        // Loaded under the lock, so that they are no older than the keys.
        let permissions = auth.permissions();
        let keys = |lease| lessor.keys(lease).into_iter().flatten();
        ids.iter()
            .try_for_each(|id| permissions.check_lease_read(caller, *id, &keys))
    }

    /// Fails unless `caller` may write the keys of a lease.
    pub fn check_write(
        &self,
        auth: &AuthView,
        caller: Caller<'_>,
        id: i64,
    ) -> Result<(), api::Error> {
        let lessor = self.lessor.lock();
        let keys = |lease| lessor.keys(lease).into_iter().flatten();
        auth.permissions().check_lease_write(caller, id, &keys)
    }
}

/// For the check of a whole request, which locks the lessor only if the request names a lease.
impl LeaseKeys for Leases {
    fn visit(
        &self,
        lease: i64,
        visit: &mut dyn FnMut(&[u8]) -> Result<(), api::Error>,
    ) -> Result<(), api::Error> {
        let lessor = self.lessor.lock();
        let mut keys = lessor.keys(lease).into_iter().flatten();
        keys.try_for_each(|key| visit(key.as_ref()))
    }
}
