//! Automatic defragmentation (`--auto-defrag`).

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use go_compat::{GoDuration, human_bytes};

use super::turn::{Obstacle, Turn};
use crate::{AutoDefrag, Rewrite};

/// Upper bound on the pauses within a turn and between two attempts to get it.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// Number of consecutive failed health checks that abort a copy.
const MAX_FAILED_CHECKS: u32 = 3;
/// The backoff after a failure doubles from two check intervals up to 2 to the power of this. During
/// NOSPACE, an interval counts as at most [`MAX_PAUSE`].
const MAX_BACKOFF_DOUBLINGS: u32 = 6;
/// How often, and at what interval, the member checks whether its long readers have finished before
/// it postpones a defragmentation. The scrubber, for example, reads only for milliseconds.
const READER_CHECKS: u32 = 10;
const READER_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The progress of the task.
#[derive(Default)]
struct Attempts {
    due_since: Option<Instant>,
    /// Number of consecutive failures.
    failures: u32,
    /// The last obstacle logged, to log each only once.
    logged: Option<Obstacle>,
}

/// Defragments whenever that is due and this member gets the turn.
pub(super) async fn run(defrag: Arc<AutoDefrag>) {
    let member = &defrag.member;
    let interval = defrag.policy.interval;
    let mut attempts = Attempts::default();
    let mut retry_delay = None;
    while !member.is_stopping() {
        let delay = retry_delay.take().unwrap_or(defrag.hurried(interval));
        defrag.rest(&defrag.signals.defrag, delay).await;
        if !member.is_published() || !defrag.is_due() {
            attempts.due_since = None;
            attempts.logged = None;
            continue;
        }
        let now = member.runtime.now();
        let waited = now - *attempts.due_since.get_or_insert(now);
        // A copy would suspend the compaction, and keep the records that it is about to delete.
        if member.has_no_space() && defrag.is_compacting() && waited < interval {
            continue;
        }
        let outcome = defrag.take_turn(waited, &mut attempts).await;
        defrag.state().turn = Turn::Idle;
        let Err(obstacle) = outcome else {
            continue;
        };
        if matches!(obstacle, Obstacle::Queued(_)) {
            retry_delay = Some(defrag.retry_delay());
        }
        if attempts.logged.as_ref() != Some(&obstacle) {
            tracing::info!(reason = %obstacle, "postponed automatic defragmentation");
            attempts.logged = Some(obstacle);
        }
    }
}

impl AutoDefrag {
    /// Gets the turn and defragments. The caller releases the turn.
    async fn take_turn(
        self: &Arc<Self>,
        waited: Duration,
        attempts: &mut Attempts,
    ) -> Result<(), Obstacle> {
        self.wait_for_readers().await?;
        // Check before claiming too, so that a member that has to wait does not block the others.
        self.check_turn(waited).await?;
        self.state().turn = Turn::Claimed;
        self.check_turn(waited).await?;
        self.wait_for_readers().await?;
        if !self.is_due() {
            return Ok(());
        }
        self.state().turn = Turn::Held;
        let compactions = self.state().peaks.compactions();
        self.log_start();
        match self.rewrite_while_healthy().await {
            Ok(()) => {
                *attempts = Attempts::default();
                self.record_success(compactions);
            }
            Err(error) => {
                attempts.failures += 1;
                self.back_off(attempts.failures, &error);
            }
        }
        // Let the disk and the page cache settle before the next member starts, unless the
        // cluster's writes wait for that member.
        if !self.member.has_no_space() {
            self.rest(&self.signals.defrag, self.pause()).await;
        }
        Ok(())
    }

    /// Fails if a reader would keep the old file on the disk. New writes could not reuse its free
    /// pages, and might fill the disk.
    async fn wait_for_readers(&self) -> Result<(), Obstacle> {
        for _ in 0..READER_CHECKS {
            if !self.storage.file.has_long_readers() {
                return Ok(());
            }
            self.member.runtime.sleep(READER_CHECK_INTERVAL).await;
        }
        // The member is not due until its next check, so that the leader does not wait for it.
        let delay = self.hurried(self.policy.interval);
        let next_check = self.member.runtime.now().checked_add(delay);
        self.state().backoff_until = next_check;
        Err(Obstacle::LongReader)
    }

    /// Returns whether a compaction has yet to finish its deletions.
    pub(super) fn is_compacting(&self) -> bool {
        let store = &self.storage.store;
        store.finished_compaction() < store.compact_revision()
    }

    fn pause(&self) -> Duration {
        (self.policy.interval / 2).min(MAX_PAUSE)
    }

    /// Returns the delay until the next attempt to get the turn. It differs between members, so
    /// that two claims do not keep colliding.
    fn retry_delay(&self) -> Duration {
        let lower_ids = self
            .peers
            .all()
            .iter()
            .filter(|peer| peer.id < self.member.id)
            .count();
        self.hurried(self.pause()) * (4 + lower_ids as u32) / 4
    }

    fn log_start(&self) {
        let size = self.storage.file.size();
        let peak = self.needed_bytes();
        tracing::info!(
            "current-db-size-bytes" = size,
            "current-db-size" = human_bytes(size),
            "current-db-size-in-use" = human_bytes(self.storage.file.size_in_use()),
            "peak-db-size-in-use" = human_bytes(peak),
            "nospace-alarm" = self.member.has_no_space(),
            "starting automatic defragmentation"
        );
    }

    fn record_success(&self, compactions: u64) {
        self.member.metrics.own.auto_defrags.inc();
        let size = self.storage.file.size();
        let in_use = self.storage.file.size_in_use();
        tracing::info!(
            "current-db-size-bytes" = size,
            "current-db-size" = human_bytes(size),
            "finished automatic defragmentation"
        );
        self.state().last_rewrite = Some(Rewrite {
            compactions,
            size,
            in_use,
        });
    }

    fn back_off(&self, failures: u32, error: &str) {
        self.member.metrics.own.auto_defrag_failures.inc();
        let factor = 1 << failures.min(MAX_BACKOFF_DOUBLINGS);
        let unit = if self.member.has_no_space() {
            self.policy.interval.min(MAX_PAUSE)
        } else {
            self.policy.interval
        };
        let delay = unit.saturating_mul(factor);
        tracing::warn!(error, "retry-in" = %GoDuration(delay), "automatic defragmentation failed");
        self.state().backoff_until = self.member.runtime.now().checked_add(delay);
    }

    /// Rewrites the file on its own thread, and aborts if the cluster stays unhealthy.
    async fn rewrite_while_healthy(self: &Arc<Self>) -> Result<(), String> {
        let abort = Arc::new(OnceLock::new());
        let defrag = Arc::clone(self);
        let reason = Arc::clone(&abort);
        let copy = self
            .member
            .runtime
            .blocking("defrag", move || defrag.rewrite(&reason));
        let mut copy = pin!(copy);
        let result = tokio::select! {
            biased;
            result = &mut copy => result,
            obstacle = self.stays_unhealthy() => {
                abort.get_or_init(|| obstacle.to_string());
                copy.await
            }
        };
        result.map_err(|error| error.to_string())?
    }

    async fn stays_unhealthy(&self) -> Obstacle {
        let mut failed = 0;
        loop {
            self.member.runtime.sleep(self.pause()).await;
            match self.survey_health().await {
                Ok(_) => failed = 0,
                Err(obstacle) if failed + 1 == MAX_FAILED_CHECKS => return obstacle,
                Err(_) => failed += 1,
            }
        }
    }

    /// Fails unless the disk has room for `bytes` of the copy, and a reserve for new writes. A
    /// NOSPACE alarm rejects those, so the backend's check for a manual defragmentation suffices.
    fn check_disk(&self, bytes: u64) -> Result<(), String> {
        if self.member.has_no_space() {
            return Ok(());
        }
        self.defragmenter.check_disk(bytes)
    }

    /// Rewrites the file, unless `abort` receives a reason or the disk fills up. Blocks.
    ///
    /// The member keeps serving even with `StopGRPCServiceOnDefrag`: no operator is watching, and
    /// the copy blocks no request.
    fn rewrite(&self, abort: &OnceLock<String>) -> Result<(), String> {
        let length = self.storage.file.size_in_use();
        self.check_disk(length)?;
        let continues = || {
            if let Err(reason) = self.check_disk(0) {
                abort.get_or_init(|| reason);
            } else if self.defragmenter.count() > 1 {
                abort.get_or_init(|| "a manual defragmentation is waiting".to_owned());
            }
            abort.get().is_none() && !self.member.is_stopping()
        };
        let result = self.defragmenter.rewrite_while(continues);
        result.map_err(|error| abort.get().cloned().unwrap_or_else(|| error.to_string()))
    }
}
