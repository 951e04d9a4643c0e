//! Repair of corrupt records. The index knows each record's checksum, so any copy that matches it is the right one: no vote is
//! needed, and one peer is enough.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use member::extension::Peer;
use mvcc::CorruptRecord;

use crate::Integrity;

/// Delay between attempts to reach a peer during the first repair attempt.
const PEER_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Repairs records as they are found, and retries those that no peer could supply.
pub(super) async fn run(integrity: Arc<Integrity>) {
    let member = &integrity.member;
    while !member.is_stopping() {
        let found = integrity.powers.repair.review_requested();
        if integrity.storage.store.corruption().exists() {
            member
                .runtime
                .timeout(member.intervals.recovery, found)
                .await;
        } else {
            found.await;
        }
        integrity.repair_all().await;
    }
}

impl Integrity {
    async fn repair_all(&self) {
        let records = self.powers.repair.review().await;
        if !records.is_empty() && !self.member.limits.report_only {
            let timeout = if self.storage.store.corruption().is_repair_pending() {
                self.member.intervals.repair
            } else {
                Duration::ZERO
            };
            let deadline = self.member.runtime.now() + timeout;
            while !self.fetch_from_peers(&records).await && self.member.runtime.now() < deadline {
                self.member.runtime.sleep(PEER_RETRY_INTERVAL).await;
            }
            // Removes the repaired records from the marker file.
            self.powers.repair.review().await;
        }
        let before = self.storage.store.corruption().unrepaired();
        self.powers.repair.give_up(&records);
        let unrepaired = self.storage.store.corruption().unrepaired();
        self.member
            .metrics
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

    /// Queries all peers concurrently, so that a frozen one delays nothing. Returns false if
    /// corrupt records remain and some peer did not respond.
    pub(super) async fn fetch_from_peers(&self, records: &[CorruptRecord]) -> bool {
        let peers = self.peers.all();
        let fetches = peers
            .iter()
            .map(async |peer| self.fetch_from(peer, records).await.map(|()| peer.id));
        let mut fetches: FuturesUnordered<_> = fetches.collect();
        let mut lacking = Vec::new();
        while let Some(responded) = fetches.next().await {
            if !records
                .iter()
                .any(|record| self.storage.store.corruption().contains(record))
            {
                return true;
            }
            lacking.extend(responded);
        }
        let all_responded = lacking.len() == peers.len();
        *self.lacking.lock() = lacking;
        all_responded
    }

    async fn fetch_from(
        &self,
        peer: &Peer,
        records: &[CorruptRecord],
    ) -> Result<(), peer_transport::ClientError> {
        let report = self.fetch_report(peer).await?;
        if report.condition.is_none() {
            // etcd does not serve records.
            return Ok(());
        }
        for record in records
            .iter()
            .filter(|record| self.storage.store.corruption().contains(record))
        {
            let Some(expected) = &record.expected else {
                continue;
            };
            let fetched = self.fetch_record(peer, &record.position, expected.checksum);
            if let Some(copy) = fetched.await? {
                let repair = &self.powers.repair;
                repair.write_back(record.clone(), copy, peer.id).await;
            }
        }
        Ok(())
    }
}
