//! Metrics of the v2 store, of which only the member list in snapshots remains.

use super::factory::MetricFactory;
use super::lazy::LazyCounter;

/// Counters of the v2 store.
#[derive(Debug)]
pub struct LegacyMetrics {
    lists: LazyCounter,
    creations: LazyCounter,
    changes: LazyCounter,
}

impl LegacyMetrics {
    /// Registers the counters. Older releases of etcd use the store at startup, so with
    /// `is_old_release` all series exist at once.
    pub(super) fn new(factory: &MetricFactory<'_>, is_old_release: bool) -> Self {
        factory.counter(
            "etcd_debugging_store_expires_total",
            "Always 0: Stele does not serve v2 keys.",
        );
        factory.counter(
            "etcd_debugging_store_watch_requests_total",
            "Always 0: Stele does not serve v2 watches.",
        );
        factory.gauge(
            "etcd_debugging_store_watchers",
            "Always 0: Stele does not serve v2 watches.",
        );
        let reads = factory.counter_vec(
            "etcd_debugging_store_reads_total",
            "Reads of the v2 store that etcd would count for this member's Raft snapshots.",
            &["action"],
        );
        let writes = factory.counter_vec(
            "etcd_debugging_store_writes_total",
            "Writes to the v2 store that etcd would count for this member's Raft snapshots.",
            &["action"],
        );
        let metrics = Self {
            lists: LazyCounter::new(&reads, &["getRecursive"]),
            creations: LazyCounter::new(&writes, &["create"]),
            changes: LazyCounter::new(&writes, &["set"]),
        };
        if is_old_release {
            for counter in [&metrics.lists, &metrics.creations, &metrics.changes] {
                counter.get();
            }
        }
        metrics
    }

    /// Counts the v2 store operations that etcd performs for a snapshot: a read to check that the
    /// store is empty, a create per current or removed member, and a set per published member and
    /// for the cluster version.
    pub fn snapshot(&self, membership: &membership::Membership) {
        let published = membership.members().filter(|member| member.is_started());
        let versions = usize::from(membership.version().is_some());
        self.lists.get().inc();
        self.creations
            .get()
            .inc_by((membership.len() + membership.removed().count()) as u64);
        self.changes
            .get()
            .inc_by((published.count() + versions) as u64);
    }
}
