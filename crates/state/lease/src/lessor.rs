//! The lessor, which tracks leases, their attached keys and their expiry.

use std::time::Duration;

use backend::{Backend, Bucket, Records};
use bytes::Bytes;
use hashbrown::{HashMap, HashSet};

use crate::config::{Config, MAX_TTL};
use crate::error::{Error, RecoverError};
use crate::listing::Listing;
use crate::primary::Primary;
use crate::record;
use crate::table::{Lease, Table, Timing};

/// Number of slots that a revocation scans rather than look up one key.
const MAX_SCANNED_PER_KEY: usize = 16;

/// Outcome of [`Lessor::renew`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The lease's full TTL has been restored.
    Renewed {
        /// The granted TTL in seconds.
        ttl: i64,
        /// The lease has a checkpoint, which would shorten it after an election.
        clear_checkpoint: bool,
    },
    /// The full TTL has been restored, but a checkpoint from before that is in flight.
    Checkpointing,
    /// The lease has expired and cannot be renewed; its revocation is in flight.
    Expired,
}

/// Outcome of [`Lessor::time_to_live`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeToLive {
    /// The remaining TTL in seconds, rounded towards 0; negative while an expired lease awaits revocation.
    pub ttl: i64,
    /// The granted TTL in seconds.
    pub granted_ttl: i64,
}

/// Outcome of [`Lessor::expired`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Leases to revoke.
    pub ids: Vec<i64>,
    /// The call reached its work limit. The caller should release the lock and call again.
    pub more: bool,
}

/// All leases of a member.
///
/// The log determines which leases exist and which keys are attached to them, so this state is
/// equal on all members. Timers run only on the primary (the leader) and are not replicated. All
/// times are monotonic durations since an epoch that the caller chooses.
#[derive(Clone, Debug)]
pub struct Lessor {
    config: Config,
    table: Table,
    /// Lease of each attached key.
    items: HashMap<Bytes, i64>,
    primary: Option<Primary>,
    /// Number of promotions so far.
    promotions: u64,
    /// The lease whose [`Self::revoke`] still awaits its [`Self::detach_revoked`].
    revoking: Option<i64>,
}

impl Lessor {
    /// Creates an empty, non-primary lessor. `min_ttl` is in seconds; see [`crate::min_ttl`].
    pub fn new(min_ttl: i64) -> Self {
        Self::with_config(Config::new(min_ttl))
    }

    /// Creates an empty, non-primary lessor with the given options.
    pub fn with_config(config: Config) -> Self {
        Self {
            config,
            table: Table::default(),
            items: HashMap::new(),
            primary: None,
            promotions: 0,
            revoking: None,
        }
    }

    /// Creates a lease and its record. Returns the effective TTL in seconds, which is at least the
    /// configured minimum. ID 0 is rejected: the proposing member must choose an ID.
    pub fn grant(
        &mut self,
        records: &mut impl Records,
        id: i64,
        ttl: i64,
        now: Duration,
    ) -> Result<i64, Error> {
        if id == 0 {
            return Err(Error::NotFound);
        }
        if ttl > MAX_TTL {
            return Err(Error::TtlTooLarge);
        }
        if self.exists(id) {
            return Err(Error::Exists);
        }
        let ttl = ttl.max(self.config.min_ttl);
        records.put(Bucket::Lease, &record::key(id), record::encode(id, ttl, 0));
        let index = self.table.insert(new_lease(id, ttl, 0));
        if let Some(primary) = &mut self.primary {
            let handle = self.table.handle(index);
            if let Some(lease) = self.table.by_handle(handle) {
                primary.start(
                    lease,
                    handle,
                    now.saturating_add(seconds(ttl)),
                    now,
                    &self.config,
                );
            }
        }
        Ok(ttl)
    }

    /// Deletes the lease and its record. Returns its keys in bytewise order, which the caller
    /// deletes in the same log entry. [`Self::detach_revoked`] must follow before the next entry.
    pub fn revoke(&mut self, records: &mut impl Records, id: i64) -> Result<Vec<Bytes>, Error> {
        let lease = self.table.remove(id).ok_or(Error::NotFound)?;
        records.delete(Bucket::Lease, &record::key(id));
        debug_assert!(
            lease
                .keys
                .iter()
                .all(|key| self.items.get(key) == Some(&id))
        );
        self.revoking = Some(id);
        Ok(sorted(lease.keys))
    }

    /// Returns the lease that is revoked although its keys may still be visible, if any.
    pub fn revoking(&self) -> Option<i64> {
        self.revoking
    }

    /// Detaches the keys that [`Self::revoke`] has returned. Until then, [`Self::lease_of`] reports
    /// the revoked lease.
    pub fn detach_revoked(&mut self, id: i64, keys: &[Bytes]) {
        debug_assert!(!self.exists(id));
        debug_assert!(
            keys.iter()
                .all(|key| self.lease_of(key).is_none_or(|of| of == id))
        );
        self.revoking = None;
        // A scan reads the table in order, whereas each removal is a cache miss.
        if keys.len() > self.items.capacity() / MAX_SCANNED_PER_KEY {
            self.items.retain(|_, attached_to| *attached_to != id);
        } else {
            for key in keys {
                self.items.remove(key);
            }
        }
    }

    /// Returns whether a lease with this ID exists. ID 0 never does.
    pub fn exists(&self, id: i64) -> bool {
        self.table.index_of(id).is_some()
    }

    /// Returns the number of leases.
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.table.len() == 0
    }

    /// Returns the granted TTL in seconds.
    pub fn granted_ttl(&self, id: i64) -> Result<i64, Error> {
        self.table
            .get(id)
            .map(|lease| lease.ttl)
            .ok_or(Error::NotFound)
    }

    /// Attaches a key to a lease, replacing any previous attachment.
    pub fn attach(&mut self, id: i64, key: impl AsRef<[u8]>) -> Result<(), Error> {
        if !self.exists(id) {
            return Err(Error::NotFound);
        }
        self.reattach(key, id);
        Ok(())
    }

    /// Updates a key's attachment for a put: attaches it to lease `id`, or detaches it if `id` is 0
    /// or unknown. A put without any lease costs one lookup, or none if no key is attached at all.
    pub fn reattach(&mut self, key: impl AsRef<[u8]>, id: i64) {
        let key = key.as_ref();
        if !self.items.is_empty() {
            match self.items.get(key) {
                Some(&old) if old == id => return,
                Some(_) => self.detach_key(key),
                None => {}
            }
        }
        if id == 0 {
            return;
        }
        if let Some(lease) = self.table.get_mut(id) {
            // Copy the key, because a slice of the request would keep the whole request alive.
            let key = Bytes::copy_from_slice(key);
            let is_new = lease.keys.insert(key.clone());
            let previous = self.items.insert(key, id);
            debug_assert!(is_new && previous.is_none(), "a key has one lease");
        }
    }

    /// Detaches a key from its lease, as a delete does.
    pub fn detach_key(&mut self, key: &[u8]) {
        if self.items.is_empty() {
            return;
        }
        if let Some(id) = self.items.remove(key)
            && let Some(lease) = self.table.get_mut(id)
        {
            let was_attached = lease.keys.remove(key);
            debug_assert!(was_attached);
        }
    }

    /// Returns the ID of the lease that a key is attached to.
    pub fn lease_of(&self, key: &[u8]) -> Option<i64> {
        if self.items.is_empty() {
            None
        } else {
            self.items.get(key).copied()
        }
    }

    /// Returns the attached keys in arbitrary order, for permission checks and responses.
    pub fn keys(&self, id: i64) -> Result<impl ExactSizeIterator<Item = &Bytes>, Error> {
        self.table
            .get(id)
            .map(|lease| lease.keys.iter())
            .ok_or(Error::NotFound)
    }

    /// Returns whether this lessor is the primary, which runs the timers.
    pub fn is_primary(&self) -> bool {
        self.primary.is_some()
    }

    /// Returns the Raft term in which this lessor is the primary.
    pub fn term(&self) -> Option<u64> {
        self.primary.as_ref().map(|primary| primary.term)
    }

    /// Makes this lessor the primary of `term`. Each lease restarts at `now` with its TTL, or its
    /// checkpointed remaining TTL, plus `extend`. With many leases, the
    /// expiries are spread out.
    ///
    /// This takes constant time, because later calls of [`Lessor::expired`] set the timers lazily.
    pub fn promote(&mut self, term: u64, now: Duration, extend: Duration) {
        // A term can have several empty entries. A restart would revive leases that are being revoked.
        if self.term() == Some(term) {
            return;
        }
        self.promotions += 1;
        self.primary = Some(Primary::new(
            term,
            self.promotions,
            now.saturating_add(extend),
            self.table.capacity(),
            self.table.len(),
        ));
    }

    /// Makes this lessor non-primary, so that it no longer expires leases.
    pub fn demote(&mut self) {
        self.primary = None;
    }

    /// Restores a lease's full TTL. Renewals work only on the primary and do not go through the
    /// log.
    ///
    /// `now` may be slightly stale: a lease that [`Lessor::expired`] has already found expired
    /// stays expired, and the expiry set by a later renewal is never shortened.
    pub fn renew(&mut self, id: i64, now: Duration) -> Result<Renewal, Error> {
        let primary = self.primary.as_mut().ok_or(Error::NotPrimary)?;
        let index = self.table.index_of(id).ok_or(Error::NotFound)?;
        let handle = self.table.handle(index);
        let lease = self.table.by_handle(handle).ok_or(Error::NotFound)?;
        if primary.expiry(lease) <= now.max(primary.last_scan) {
            return Ok(Renewal::Expired);
        }
        primary.last_renewal = primary.last_renewal.max(now);
        let expiry = primary.renewed_expiry(lease);
        primary.start(lease, handle, expiry, now, &self.config);
        if lease.timing.is_checkpointing {
            return Ok(Renewal::Checkpointing);
        }
        Ok(Renewal::Renewed {
            ttl: lease.ttl,
            clear_checkpoint: lease.remaining_ttl > 0,
        })
    }

    /// Returns the remaining and granted TTL of a lease. Works only on the primary.
    pub fn time_to_live(&self, id: i64, now: Duration) -> Result<TimeToLive, Error> {
        let primary = self.primary.as_ref().ok_or(Error::NotPrimary)?;
        let lease = self.table.get(id).ok_or(Error::NotFound)?;
        let expiry = primary.expiry(lease);
        let seconds = i64::try_from(expiry.abs_diff(now).as_secs()).unwrap_or(i64::MAX);
        let ttl = if expiry < now { -seconds } else { seconds };
        Ok(TimeToLive {
            ttl,
            granted_ttl: lease.ttl,
        })
    }

    /// Returns a copy of all lease IDs, to be sorted after the lock is released.
    pub fn leases(&self) -> Listing {
        let time = |lease: &Lease| match &self.primary {
            Some(primary) => primary.expiry(lease),
            None => Duration::ZERO,
        };
        Listing {
            entries: self
                .table
                .iter()
                .map(|lease| (time(lease), lease.id))
                .collect(),
        }
    }

    /// Returns up to `limit` expired leases, or none if this lessor is not the primary. Each is
    /// reported again after the retry interval unless it has been revoked.
    ///
    /// The work per call is bounded. Repeat the call while [`Expired::more`] is set, up to
    /// [`MAX_EXPIRED_PER_SCAN`](crate::MAX_EXPIRED_PER_SCAN) leases per
    /// [`SCAN_INTERVAL`](crate::SCAN_INTERVAL).
    pub fn expired(&mut self, now: Duration, limit: usize) -> Expired {
        match &mut self.primary {
            Some(primary) => primary.expired(&mut self.table, now, limit, &self.config),
            None => Expired::default(),
        }
    }

    /// Returns the current term if the lease has expired, so that no renewal can succeed in that term.
    pub fn expired_in_term(&self, id: i64) -> Option<u64> {
        let primary = self.primary.as_ref()?;
        (primary.expiry(self.table.get(id)?) <= primary.last_scan).then_some(primary.term)
    }

    /// Requeues expired leases whose revocation could not be proposed, so that the next call of
    /// [`Lessor::expired`] reports them again.
    pub fn requeue_expired(&mut self, ids: &[i64], now: Duration) {
        let Some(primary) = &mut self.primary else {
            return;
        };
        for &id in ids {
            if let Some(index) = self.table.index_of(id) {
                let handle = self.table.handle(index);
                if let Some(lease) = self.table.by_handle(handle) {
                    primary.requeue(lease, handle, now);
                }
            }
        }
    }

    /// Returns up to `limit` checkpoints to propose, as (ID, remaining seconds). Returns none
    /// unless this lessor is the primary and checkpoints are enabled. The caller must see to it that they
    /// are applied in this term, and then call [`Lessor::end_checkpoints`].
    pub fn due_checkpoints(&mut self, now: Duration, limit: usize) -> Vec<(i64, i64)> {
        match &mut self.primary {
            Some(primary) => primary.due_checkpoints(&mut self.table, now, limit, &self.config),
            None => Vec::new(),
        }
    }

    /// Notes that no entry with these results of [`Lessor::due_checkpoints`] is in flight any more.
    pub fn end_checkpoints(&mut self, checkpoints: &[(i64, i64)]) {
        for (id, _) in checkpoints {
            if let Some(lease) = self.table.get_mut(*id) {
                lease.timing.is_checkpointing = false;
            }
        }
    }

    /// Applies a checkpoint: after the next election the lease has `remaining_ttl` seconds left, or
    /// its full TTL for 0. A running timer does not change, and unknown IDs are ignored. With
    /// `persist` (cluster version 3.6, or the feature gate) the record is rewritten.
    pub fn checkpoint(
        &mut self,
        records: &mut impl Records,
        id: i64,
        remaining_ttl: i64,
        persist: bool,
        now: Duration,
    ) {
        let Some(index) = self.table.index_of(id) else {
            return;
        };
        let handle = self.table.handle(index);
        let Some(lease) = self.table.by_handle(handle) else {
            return;
        };
        if let Some(primary) = &mut self.primary {
            // Set the lazy timer first, so that the checkpoint does not change the running expiry.
            primary.ensure_timer(lease, handle, now, &self.config);
            primary.schedule_checkpoint(lease, handle, now, &self.config);
        }
        lease.remaining_ttl = remaining_ttl;
        if persist {
            records.put(
                Bucket::Lease,
                &record::key(id),
                record::encode(id, lease.ttl, remaining_ttl),
            );
        }
    }

    /// Replaces all state with the leases of a database. Afterwards the lessor is not the primary
    /// and no keys are attached. A TTL below the minimum is raised in memory only. On an error the
    /// lessor is unchanged.
    ///
    /// The caller then attaches the leased keys that the key-value store found.
    pub fn recover(&mut self, backend: &Backend) -> Result<(), RecoverError> {
        self.recover_records(backend.range(Bucket::Lease, b"", None, 0)?)
    }

    /// Like [`Lessor::recover`], from records given as (key, value).
    pub fn recover_records(
        &mut self,
        records: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<(), RecoverError> {
        let mut table = Table::default();
        for (key, value) in records {
            let (id, ttl, remaining_ttl) =
                record::decode(&key, &value).ok_or_else(|| RecoverError::corrupt(&key))?;
            if table.index_of(id).is_none() {
                table.insert(new_lease(id, ttl.max(self.config.min_ttl), remaining_ttl));
            }
        }
        self.table = table;
        self.items = HashMap::new();
        self.primary = None;
        Ok(())
    }
}

/// Returns the keys in bytewise order. Each key is an allocation of its own, so the sort compares
/// the 16 bytes after their common prefix, and reads the keys again only to break a tie.
fn sorted(keys: HashSet<Bytes>) -> Vec<Bytes> {
    let first = keys.iter().next().map_or(&[][..], |key| key);
    let prefix = keys.iter().fold(first.len(), |length, key| {
        let pairs = first[..length].iter().zip(key);
        pairs.take_while(|(a, b)| a == b).count()
    });
    let head = |key: &Bytes| {
        let mut head = [0; 16];
        let rest = &key[prefix..];
        let length = rest.len().min(head.len());
        head[..length].copy_from_slice(&rest[..length]);
        u128::from_be_bytes(head)
    };
    let mut keys: Vec<_> = keys.into_iter().map(|key| (head(&key), key)).collect();
    keys.sort_unstable();
    debug_assert!(
        keys.is_sorted_by(|a, b| a.1 < b.1),
        "all members delete in this order"
    );
    keys.into_iter().map(|(_, key)| key).collect()
}

fn new_lease(id: i64, ttl: i64, remaining_ttl: i64) -> Lease {
    Lease {
        id,
        ttl,
        remaining_ttl,
        keys: HashSet::new(),
        timing: Timing::NONE,
    }
}

/// Converts seconds to a duration, clamping negative values to zero.
pub(crate) fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}
