//! Compaction during the NOSPACE alarm (`--auto-compact-on-nospace`).
//!
//! Revisions have no timestamps, so every member notes when it has seen them, on its monotonic
//! clock. A revision is at least as old as that. A new leader therefore needs nothing from the old
//! one, and a restart, a lag or a change of the wall clock never makes a compaction early.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::AlarmType;
use futures_util::future::join_all;
use go_compat::{GoDuration, Hex, human_bytes};
use member::extension::{Compactor, Extension};
use member_api::Backup;

use crate::{AutoDefrag, SpaceReport, is_safely_below};

/// Number of samples of the revision per retention period.
const SAMPLES_PER_RETENTION: u32 = 20;
/// A short retention does not make the checks more frequent than this, because they scan the index.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// What a record takes in a page besides its own bytes: the revision and the element header.
pub(crate) const RECORD_OVERHEAD_BYTES: u64 = 33;
/// How long a compaction waits for the backup. The cluster is read-only meanwhile.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(30);
const BACKUP_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The operator's way out if no compaction helps. A compaction keeps the tombstones of its own
/// revision for watchers, and during the alarm only a deletion creates a later revision.
const ADVICE: &str = "delete keys or raise the quota; the keys of the last deletion take space until another key is deleted";

/// The extension that compacts while the alarm keeps Kubernetes from doing so.
pub struct NoSpaceCompaction {
    retention: Duration,
    space: Arc<AutoDefrag>,
    backup: Arc<dyn Backup>,
    compactor: Compactor,
}

/// When this member saw which revision, oldest first.
#[derive(Default)]
struct Samples(VecDeque<(Duration, i64)>);

impl Samples {
    /// Notes the current revision, and returns the newest one that is at least `retention` old.
    fn advance(&mut self, revision: i64, now: Duration, retention: Duration) -> Option<i64> {
        let age = |sample: &(Duration, i64)| now.saturating_sub(sample.0);
        if self
            .0
            .back()
            .is_none_or(|last| age(last) >= retention / SAMPLES_PER_RETENTION)
        {
            self.0.push_back((now, revision));
        }
        while self.0.get(1).is_some_and(|next| age(next) >= retention) {
            self.0.pop_front();
        }
        Some(self.0.front().filter(|oldest| age(oldest) >= retention)?.1)
    }
}

impl Extension for NoSpaceCompaction {
    fn start(self: Arc<Self>) {
        if !self.space.policy.is_enabled {
            tracing::warn!(
                "--auto-compact-on-nospace does not disarm the alarm without --auto-defrag"
            );
        }
        self.space.member.spawn(Arc::clone(&self).run());
    }
}

impl NoSpaceCompaction {
    /// Creates the extension, which keeps the history of the last `retention`.
    pub fn new(
        retention: Duration,
        space: Arc<AutoDefrag>,
        backup: Arc<dyn Backup>,
        compactor: Compactor,
    ) -> Self {
        Self {
            retention,
            space,
            backup,
            compactor,
        }
    }

    async fn run(self: Arc<Self>) {
        let member = &self.space.member;
        let store = &self.space.storage.store;
        let interval = (self.retention / SAMPLES_PER_RETENTION)
            .max(MIN_CHECK_INTERVAL)
            .min(self.space.policy.interval);
        let mut samples = Samples::default();
        let mut logged = None;
        while !member.is_stopping() {
            // The revision is read before the clock, so that it never seems older than it is.
            let old = samples.advance(store.current_revision(), member.now(), self.retention);
            if !self.is_responsible() {
                logged = None;
            } else if let Err(reason) = self.compact_if_enough(old).await
                && logged.as_ref() != Some(&reason)
            {
                let retention = GoDuration(self.retention);
                tracing::warn!(reason, %retention, "cannot compact to end the NOSPACE alarm yet");
                logged = Some(reason);
            }
            let delay = self.space.hurried(interval).max(MIN_CHECK_INTERVAL);
            let signal = &self.space.signals.compact;
            self.space.rest(signal, delay.min(interval)).await;
        }
    }

    /// Returns whether this member leads during the alarm. The history of a corrupt cluster stays,
    /// because its recovery may need it.
    fn is_responsible(&self) -> bool {
        let member = &self.space.member;
        member.has_no_space()
            && member.is_leader()
            && member.is_published()
            && !member.is_corrupt()
            && member
                .alarms()
                .iter()
                .all(|alarm| alarm.alarm() == AlarmType::Nospace)
    }

    async fn compact_if_enough(&self, old: Option<i64>) -> Result<(), String> {
        let member = &self.space.member;
        let store = &self.space.storage.store;
        let term = member.raft_status().term;
        let compacted = store.compact_revision();
        // The sizes mean nothing until the last compaction has finished.
        if self.space.is_compacting() {
            return Ok(());
        }
        let full = self.full_members().await;
        if full.is_empty() {
            return Ok(());
        }
        if compacted == store.current_revision() {
            return Err(format!("the whole history is compacted: {ADVICE}"));
        }
        let revision = old
            .filter(|old| *old > compacted.max(1))
            .ok_or("no history is known to be older than the retention")?;
        self.check_gain(revision, &full).await?;
        let backup = member
            .runtime
            .timeout(BACKUP_TIMEOUT, self.wait_for_backup(revision));
        let is_backed_up = backup.await.is_some();
        // An operator may have stepped in meanwhile.
        member.catch_up().await.map_err(|error| error.to_string())?;
        if !self.is_responsible() || store.compact_revision() != compacted {
            return Ok(());
        }
        if !is_backed_up {
            tracing::warn!(
                revision,
                "compacting before the backup has caught up; it may record a gap"
            );
        }
        let result = self.compactor.compact(term, revision).await;
        result.map_err(|error| error.to_string())?;
        member.metrics.own.nospace_compactions.inc();
        let retention = GoDuration(self.retention);
        tracing::warn!(revision, %retention, "compacted the history to end the NOSPACE alarm");
        Ok(())
    }

    /// Returns the reachable members for which a defragmentation alone is not enough. Quotas may
    /// differ, so the leader need not be one of them.
    async fn full_members(&self) -> Vec<SpaceReport> {
        let members: Vec<_> = self.space.member.membership().members().cloned().collect();
        let reports = join_all(members.iter().map(|member| self.space.space_of(member))).await;
        let is_full = |report: &SpaceReport| {
            // A rewritten file can gain a few free pages, too few for a second rewrite.
            let may_shrink = is_safely_below(report.in_use, report.quota) && !report.is_rewritten;
            !is_safely_below(report.size, report.quota) && !may_shrink
        };
        reports.into_iter().flatten().filter(is_full).collect()
    }

    /// Fails if a compaction at `revision` cannot let the alarm be disarmed. In doubt it succeeds,
    /// because the cluster is read-only until then.
    async fn check_gain(&self, revision: i64, full: &[SpaceReport]) -> Result<(), String> {
        let store = Arc::clone(&self.space.storage.store);
        let scan = move || store.browser().usage_around_compaction(revision);
        let usages = self
            .space
            .member
            .runtime
            .blocking("compact-gain", scan)
            .await;
        let usages = usages.map_err(|error| error.to_string())?;
        let obsolete = usages[0].records.saturating_sub(usages[1].records);
        let [before, after] = usages.map(|it| it.bytes + it.records * RECORD_OVERHEAD_BYTES);
        let file = &self.space.storage.file;
        let max_gain = file.max_space_of(obsolete, before.saturating_sub(after));
        for report in full {
            // If all records fit, the member defragments anyway, and is checked again afterwards.
            // Otherwise its pages may be sparse, so their number proves nothing.
            let left = if is_safely_below(before, report.quota) {
                report.in_use.saturating_sub(max_gain).max(after)
            } else {
                after
            };
            if after >= before || !is_safely_below(left, report.quota) {
                let left = human_bytes(left);
                let quota = human_bytes(report.quota as u64);
                let id = Hex(report.id);
                return Err(format!(
                    "member {id} would still use about {left} of {quota}: {ADVICE}"
                ));
            }
        }
        Ok(())
    }

    /// Completes once the backup has `revision`, or no reachable member writes backups.
    async fn wait_for_backup(&self, revision: i64) {
        while self
            .backup
            .status()
            .await
            .is_ok_and(|status| status.revision < revision)
            && self.backup.back_up(false).await.is_err()
        {
            self.space.member.runtime.sleep(BACKUP_RETRY_INTERVAL).await;
        }
    }
}
