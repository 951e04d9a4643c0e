//! Repair of corrupt records. The index knows each record's checksum, so any copy that matches it is the right one: no vote is
//! needed, and one peer is enough.

use std::sync::Arc;
use std::time::Duration;

use bootstrap::Marker;
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use go_compat::Hex;
use mvcc::CorruptRecord;

use crate::Member;
use crate::peers::Peer;

/// Delay between attempts to reach a peer during the first repair attempt.
const PEER_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How often a waiting read checks whether the repair is over.
const READ_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Repairs records as they are found, and retries those that no peer could supply.
pub(super) async fn run(member: Arc<Member>) {
    while !member.is_stopping() {
        let found = member.integrity.corruption.notified();
        if member.store.has_corrupt_records() {
            member
                .runtime
                .timeout(member.intervals.recovery, found)
                .await;
        } else {
            found.await;
        }
        member.repair_all().await;
    }
}

impl Member {
    async fn repair_all(self: &Arc<Self>) {
        let records = self.review().await;
        if !records.is_empty() && !self.limits.report_only {
            let timeout = if self.store.is_repair_pending() {
                self.intervals.repair
            } else {
                Duration::ZERO
            };
            let deadline = self.runtime.now() + timeout;
            while !self.fetch_from_peers(&records).await && self.runtime.now() < deadline {
                self.runtime.sleep(PEER_RETRY_INTERVAL).await;
            }
            // Removes the repaired records from the marker file.
            self.review().await;
        }
        let before = self.store.unrepaired_records();
        self.store.mark_unrepaired(&records);
        let unrepaired = self.store.unrepaired_records();
        self.metrics
            .own
            .corrupt_records
            .set(unrepaired.len() as i64);
        if unrepaired.len() > before.len() {
            let revision = unrepaired[0].revision().unwrap_or_default().main;
            tracing::error!(
                records = unrepaired.len(),
                "first-revision" = revision,
                "corrupt records remain unrepaired; overwrite their keys and compact, or replace this member"
            );
        }
    }

    /// Returns the records that are currently corrupt; none while the database is being replaced.
    pub(crate) async fn review(self: &Arc<Self>) -> Vec<CorruptRecord> {
        let member = Arc::clone(self);
        let reviewed = self.runtime.blocking("repair", move || member.review_now());
        reviewed.await.unwrap_or_default()
    }

    /// Confirms suspects, repairs what the value cache can supply, and persists the rest. Blocks.
    pub(crate) fn review_now(&self) -> Vec<CorruptRecord> {
        let mut markers = self.integrity.markers();
        let Ok(mut list) = self.store.review_corrupt_records() else {
            return Vec::new();
        };
        if self.limits.report_only {
            return list.records;
        }
        list.records.retain(|record| {
            let copy = self.store.cached_copy(record);
            !copy.is_some_and(|copy| self.write_back(record, copy, self.id))
        });
        // An earlier process may have applied and acknowledged the entries that are being replayed. If this list survived, a
        // single member would fail them at the next start.
        if !self.is_single_member() || self.applied() >= self.integrity.replay_end() {
            self.save_corrupt_list(&mut markers, &list);
        }
        list.records
    }

    /// Queries all peers concurrently, so that a frozen one delays nothing. Returns false if
    /// corrupt records remain and some peer did not respond.
    pub(super) async fn fetch_from_peers(self: &Arc<Self>, records: &[CorruptRecord]) -> bool {
        let peers = self.others();
        let fetches = peers
            .iter()
            .map(async |peer| self.fetch_from(peer, records).await.map(|()| peer.id));
        let mut fetches: FuturesUnordered<_> = fetches.collect();
        let mut lacking = Vec::new();
        while let Some(responded) = fetches.next().await {
            if !records.iter().any(|record| self.store.is_corrupt(record)) {
                return true;
            }
            lacking.extend(responded);
        }
        let all_responded = lacking.len() == peers.len();
        self.integrity.findings().lacking = lacking;
        all_responded
    }

    async fn fetch_from(
        self: &Arc<Self>,
        peer: &Peer,
        records: &[CorruptRecord],
    ) -> Result<(), transport::ClientError> {
        let timeout = self.intervals.peer_request;
        let report = self.network.integrity(peer.id, &peer.urls, timeout).await?;
        if report.condition.is_none() {
            // etcd does not serve records.
            return Ok(());
        }
        for record in records
            .iter()
            .filter(|record| self.store.is_corrupt(record))
        {
            let Some(expected) = &record.expected else {
                continue;
            };
            let wanted = (&record.position[..], expected.checksum);
            if let Some(copy) = self.network.record(&peer.urls, wanted, timeout).await? {
                let (member, record, from) = (Arc::clone(self), record.clone(), peer.id);
                let write = move || member.write_back(&record, copy, from);
                // The next attempt retries a failed write.
                let _ = self.runtime.blocking("repair", write).await;
            }
        }
        Ok(())
    }

    /// Writes member `from`'s copy of a record if it matches the checksum; returns whether that repaired it. Blocks.
    fn write_back(&self, record: &CorruptRecord, copy: Bytes, from: u64) -> bool {
        let revision = record.revision().unwrap_or_default();
        match self.store.repair(record, copy) {
            Ok(false) => false,
            Ok(true) => {
                self.metrics.own.records_repaired.inc();
                tracing::warn!(
                    revision = revision.main,
                    "sub-revision" = revision.sub,
                    "source-member-id" = %Hex(from),
                    "repaired a corrupt record"
                );
                true
            }
            Err(error) => {
                tracing::error!(revision = revision.main, %error, "failed to write a repaired record");
                false
            }
        }
    }

    /// Waits, for a bounded time, until the first repair attempt is over, then retries a read that
    /// hit a corrupt record.
    pub(crate) async fn retry_after_repair<T, F>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, api::Error>
    where
        F: Future<Output = Result<T, api::Error>>,
    {
        let deadline = self.runtime.now() + self.intervals.repair + self.intervals.peer_request;
        let is_worth_waiting = || {
            self.store.is_repair_pending() && self.runtime.now() < deadline && !self.is_stopping()
        };
        loop {
            while is_worth_waiting() {
                self.runtime.sleep(READ_POLL_INTERVAL).await;
            }
            match read().await {
                Err(api::Error::Corrupt) if is_worth_waiting() => {}
                result => return result,
            }
        }
    }

    /// Returns whether this is the only member of the cluster, learners included.
    pub(crate) fn is_single_member(&self) -> bool {
        self.membership()
            .members()
            .map(|member| member.id)
            .eq([self.id])
    }

    /// Prepares a single member to fail the entry at `index`, which needs a corrupt record. Returns false if that would not
    /// be safe. Blocks.
    pub(crate) fn may_fail_entry(&self, index: u64) -> bool {
        let known = self.integrity.markers().corrupt.clone();
        let records = self.review_now();
        // If a record was intact before this start, the entry may have succeeded back then.
        let was_known = |record: &CorruptRecord| {
            let mut known = known.iter().flat_map(|list| &list.records);
            known.any(|known| known.position == record.position)
        };
        let may_have_succeeded =
            index <= self.integrity.replay_end() && !records.iter().all(was_known);
        !may_have_succeeded
            && self.save_marker(Marker::FailedEntry, Some(index.to_string().as_bytes()))
    }
}
