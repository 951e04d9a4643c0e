//! The handles that only read.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{AlarmMember, ResponseHeader};
use api::stelepb::Watcher;
use apply::{Digests, Fingerprints, Quota};
use bytes::Bytes;
use member_api::{Caller, ShutdownNotice, State as _};
use membership::Membership;
use metrics::Metrics;

use super::{Condition, Readable};
use crate::{Intervals, Limits, Member, Runtime};

/// A member's identity, membership and progress, and its clocks, tasks and metrics.
#[derive(Clone)]
pub struct MemberView {
    /// This member's ID.
    pub id: u64,
    /// The cluster's ID.
    pub cluster_id: u64,
    /// Limits and policies.
    pub limits: Limits,
    /// Timing of background work.
    pub intervals: Intervals,
    /// Clocks, timers, tasks and threads.
    pub runtime: Arc<dyn Runtime>,
    /// The member's metrics.
    pub metrics: Arc<Metrics>,
    member: Arc<Member>,
}

impl MemberView {
    pub(super) fn new(member: &Arc<Member>) -> Self {
        Self {
            id: member.id,
            cluster_id: member.cluster_id,
            limits: member.limits,
            intervals: member.intervals,
            runtime: Arc::clone(&member.runtime),
            metrics: Arc::clone(&member.metrics),
            member: Arc::clone(member),
        }
    }

    /// Runs a task until it completes or the member stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(Box::pin(task));
    }

    /// Returns the time since the member started.
    pub fn now(&self) -> Duration {
        self.member.now()
    }

    /// Returns whether the member has published its attributes, and so has replayed its log.
    pub fn is_published(&self) -> bool {
        self.member.serving.is_published()
    }

    /// Returns whether the member is shutting down.
    pub fn is_stopping(&self) -> bool {
        self.member.is_stopping()
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.member.applied()
    }

    /// Returns a response header for the current state.
    pub fn header(&self) -> ResponseHeader {
        self.member.header()
    }

    /// Returns the membership as of the last applied entry. Apply waits while this is held.
    pub fn membership(&self) -> impl Deref<Target = Membership> {
        self.member.membership()
    }

    /// Returns whether this is the only member of the cluster, learners included.
    pub fn is_single_member(&self) -> bool {
        self.member.is_single_member()
    }

    /// Returns the ID of the leader, or 0 if none is known.
    pub fn leader(&self) -> u64 {
        self.member.log.leader()
    }

    /// Returns whether this member is the leader.
    pub fn is_leader(&self) -> bool {
        self.member.is_leader()
    }

    /// Returns the status of Raft.
    pub fn raft_status(&self) -> consensus::Status {
        self.member.log.status()
    }

    /// Returns the replication progress of the members; empty once Raft has stopped. Blocks for one
    /// iteration of the Ready loop.
    pub fn progress(&self) -> Vec<consensus::MemberProgress> {
        self.member.log.progress().unwrap_or_default()
    }

    /// Returns the members that respond to this leader and have nearly all of its log.
    pub fn caught_up_members(&self) -> Vec<u64> {
        crate::tasks::promotion::caught_up_members(&self.member)
    }

    /// Returns the active alarms.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.member.alarms.list()
    }

    /// Returns whether a NOSPACE alarm is active.
    pub fn has_no_space(&self) -> bool {
        self.member.alarms.no_space()
    }

    /// Returns the space of the database, by which pinned views are limited.
    pub fn space(&self) -> mvcc::Space {
        self.member.space_now()
    }

    /// Returns the condition of this member's data.
    pub fn condition(&self) -> Condition {
        self.member.corruption.condition()
    }

    /// Returns whether this member knows that its data is corrupt.
    pub fn is_corrupt(&self) -> bool {
        self.member.serving.is_quarantined() || !self.member.corruption.errors().is_empty()
    }

    /// Returns the notices of members that have shut down on corruption.
    pub fn shutdown_notices(&self) -> Vec<ShutdownNotice> {
        self.member.peer_shutdown_notices()
    }

    /// Returns whether the member has neither a leader nor applied what its log has as committed.
    pub fn is_replaying_alone(&self) -> bool {
        let status = self.member.log.status();
        status.leader == 0 && self.applied() < status.committed
    }

    /// Returns the peers whose keys differ from this member's. Either side may be the wrong one.
    pub fn differing_peers(&self) -> Vec<u64> {
        let extensions = self.member.extensions.iter();
        extensions.flat_map(|it| it.differing_peers()).collect()
    }

    /// Waits until everything that was committed when the call began is applied locally.
    pub async fn linearizable(&self) -> Result<(), api::Error> {
        self.member.linearizable().await
    }

    /// Like [`Self::linearizable`], but never writes to the log, and is therefore weaker beside
    /// members without a read index.
    pub async fn catch_up(&self) -> Result<(), api::Error> {
        crate::compat::catch_up_without_proposing(&self.member).await
    }
}

/// The stored data, which only [`super::Repair`] and [`super::Defragmenter`] can change.
#[derive(Clone)]
pub struct Storage {
    /// The key-value store.
    pub store: Arc<mvcc::Store>,
    /// The size of the database.
    pub file: DatabaseFile,
    /// The digests of the applied entries.
    pub digests: Arc<Digests>,
    /// The fingerprints of the keys after the recent entries.
    pub fingerprints: Arc<Fingerprints>,
    /// The database's quota.
    pub quota: Quota,
}

/// The sizes of the database file; see [`backend::Backend`] for the details.
#[derive(Clone)]
pub struct DatabaseFile(pub(super) Arc<backend::Backend>);

impl DatabaseFile {
    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.0.size()
    }

    /// Returns a bound on the space that `count` records of `bytes` take in a defragmented file.
    pub fn max_space_of(&self, count: u64, bytes: u64) -> u64 {
        let page_size = self.0.usage().room.page_size;
        backend::Additions::records(count, bytes).leaf_pages(page_size) * page_size
    }

    /// Returns the size without the free pages.
    pub fn size_in_use(&self) -> u64 {
        self.0.size_in_use()
    }

    /// Returns the highest size in use since the last call.
    pub fn take_peak_in_use(&self) -> u64 {
        self.0.take_peak_in_use()
    }

    /// Stops counting the pages of finished readers as in use.
    pub fn reclaim(&self) {
        self.0.reclaim();
    }

    /// Returns whether a long read keeps freed pages from being reused.
    pub fn has_long_readers(&self) -> bool {
        self.0.has_long_readers()
    }
}

/// Diagnostic reads on behalf of clients.
#[derive(Clone)]
pub struct Inspector(pub(super) Arc<Member>);

impl Inspector {
    /// Returns whether authentication is enabled.
    pub fn is_auth_enabled(&self) -> bool {
        self.0.auth.enabled()
    }

    /// Returns the user that `caller` identifies, without waiting.
    pub fn user_name(&self, caller: &Caller) -> Option<Arc<str>> {
        member_api::Inspect::user_name(&*self.0, caller)
    }

    /// Returns whether authentication is enabled and has no such user.
    pub fn is_unknown_user(&self, name: &str) -> bool {
        let permissions = self.0.auth.permissions();
        permissions.enabled() && !permissions.has_user(name)
    }

    /// Runs `read` with what `caller` may read, after catching up if that is possible. Fails if that
    /// no longer holds for the state that was read.
    pub async fn read<T, R>(
        &self,
        caller: &Caller,
        read: impl FnOnce(Readable) -> R,
    ) -> Result<T, api::Error>
    where
        R: Future<Output = Result<T, api::Error>>,
    {
        self.0.read_readable(caller, read).await
    }

    /// Returns whether the roles of `caller` allow it to write `key`.
    pub async fn may_write(&self, caller: &Caller, key: &[u8]) -> bool {
        self.0.identify(caller).await.is_ok_and(|info| {
            let permissions = self.0.auth.permissions();
            permissions.is_put_permitted((&info).into(), key).is_ok()
        })
    }

    /// Returns up to `limit` of the watchers that are furthest behind.
    pub async fn slow_watchers(&self, limit: usize) -> Result<Vec<Watcher>, api::Error> {
        member_api::Inspect::slow_watchers(&*self.0, limit).await
    }

    /// Runs a bounded piece of diagnostic work on a thread of its own.
    pub async fn inspect<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        self.0.inspect(work).await
    }

    /// Returns the key-value store.
    pub fn store(&self) -> &Arc<mvcc::Store> {
        &self.0.store
    }

    /// Returns the IDs of all leases, in the order of their expiry.
    pub fn lease_ids(&self) -> Vec<i64> {
        let (listing, _) = self.0.leases.list();
        listing.sorted()
    }

    /// Returns the granted TTL of a lease in seconds, if it exists.
    pub fn granted_ttl(&self, id: i64) -> Option<i64> {
        self.0.leases.granted_ttl(id)
    }

    /// Returns the number of a lease's keys, and up to `limit` of them in arbitrary order.
    pub fn lease_keys(&self, id: i64, limit: usize) -> (usize, Vec<Bytes>) {
        self.0.leases.keys(id, limit)
    }

    /// Returns whether a lease has between one and `max_keys` keys, and all of them are in `ranges`.
    pub fn is_lease_within(&self, id: i64, ranges: &mvcc::KeyRanges, max_keys: usize) -> bool {
        self.0.leases.is_within(id, ranges, max_keys)
    }
}
