//! Space management: automatic defragmentation, disarming of NOSPACE, and the growth warning.
//! `docs/internals/backend.md` has the rules and the safety argument.
//!
//! * `peaks` tracks how much of the database file the workload needs.
//! * `defrag` takes the turn and rewrites the file; `turn` decides whether a member may.
//! * `alarm` disarms NOSPACE.
//! * `growth` warns before the quota is reached.
//! * `views` ends slow responses that keep space from being reused.

mod alarm;
mod defrag;
mod growth;
mod peaks;
mod turn;
mod views;

use std::sync::Arc;
use std::time::{Duration, Instant};

use backend::Backend;
use config::Config;
use locks::{Mutex, MutexGuard};
use metrics::Metrics;
use transport::SpaceReport;

pub use growth::GrowthWarning;
pub use turn::Turn;

use crate::Member;
use peaks::Peaks;

/// Share of its quota below which a database is safe from NOSPACE.
const SAFE_SHARE_OF_QUOTA: f64 = 0.9;

/// When a member defragments by itself.
#[derive(Clone, Copy, Debug)]
pub struct DefragPolicy {
    /// `--auto-defrag`.
    pub is_enabled: bool,
    /// `--auto-defrag-interval`.
    pub interval: Duration,
    /// How many times larger than its peak use the file must be.
    pub size_factor: f64,
    /// Minimum number of bytes that a defragmentation must free.
    pub min_gain_bytes: u64,
    /// Free disk space that the copy must leave.
    pub disk_reserve_bytes: u64,
}

impl DefragPolicy {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            is_enabled: config.auto_defrag,
            interval: config.auto_defrag_interval,
            size_factor: 2.0,
            min_gain_bytes: 1 << 20,
            // The next WAL segment, and the growth of both database files until the next check.
            disk_reserve_bytes: 96 << 20,
        }
    }

    /// Returns whether a file of `size` bytes is much larger than `needed` bytes.
    fn is_oversized(&self, size: u64, needed: u64) -> bool {
        size as f64 > needed as f64 * self.size_factor
            && size.saturating_sub(needed) >= self.min_gain_bytes
    }
}

/// The state of a member's space management. None of it is stored, so a restart releases the turn.
#[derive(Debug)]
pub(crate) struct Space {
    policy: DefragPolicy,
    backend: Arc<Backend>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    peaks: Peaks,
    turn: Turn,
    /// No attempt is made before this time, because the last one failed or found a long reader.
    backoff_until: Option<Instant>,
    /// The number of compactions before the last automatic defragmentation, and the size after it.
    last_rewrite: Option<(u64, u64)>,
    /// Number of defragmentations that are running or waiting, manual ones included.
    defrags: u32,
    /// Whether a snapshot was installed since the last growth sample.
    is_replaced: bool,
    warning: Option<GrowthWarning>,
}

impl Space {
    pub fn new(backend: &Arc<Backend>, policy: DefragPolicy) -> Self {
        let state = State {
            peaks: Peaks::new(backend.size()),
            turn: Turn::Idle,
            backoff_until: None,
            last_rewrite: None,
            defrags: 0,
            is_replaced: false,
            warning: None,
        };
        Self {
            policy,
            backend: Arc::clone(backend),
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Records that a compaction has finished its deletions.
    pub fn on_compaction(&self) {
        let peaks = &mut self.state().peaks;
        peaks.observe(self.backend.take_peak_in_use());
        peaks.on_compaction(self.backend.size_in_use());
    }

    /// Records that a snapshot from the leader has replaced the database.
    pub fn on_restore(&self) {
        let mut state = self.state();
        (state.is_replaced, state.last_rewrite) = (true, None);
    }

    /// Runs a manual or automatic defragmentation, and shows it to peers and in the metrics.
    pub fn defragment(
        &self,
        metrics: &Metrics,
        work: impl FnOnce() -> Result<(), backend::Error>,
    ) -> Result<(), backend::Error> {
        let count = |change: i32| {
            let mut state = self.state();
            state.defrags = state.defrags.saturating_add_signed(change);
            metrics.disk.defrag_inflight.set((state.defrags > 0).into());
        };
        count(1);
        let result = work();
        if result.is_ok() {
            // A peak above the new size would hide the growth from here on.
            self.backend.take_peak_in_use();
            self.state().peaks.forget(self.backend.size());
        }
        count(-1);
        result
    }

    /// Returns the highest use of the database over the last few compactions.
    fn needed_bytes(&self) -> u64 {
        let peaks = &mut self.state().peaks;
        peaks.observe(self.backend.take_peak_in_use());
        peaks.highest()
    }
}

/// Spawns the space management tasks.
pub(crate) fn start(member: &Arc<Member>) {
    member.spawn(growth::run);
    if member.space.policy.is_enabled {
        member.spawn(defrag::run);
        member.spawn(alarm::run);
    }
}

/// Returns whether `bytes` leave enough room below `quota`, which is unlimited if negative.
fn is_safely_below(bytes: u64, quota: i64) -> bool {
    quota < 0 || (bytes as f64) < quota as f64 * SAFE_SHARE_OF_QUOTA
}

impl Member {
    /// Returns the size of this member's database and its part in automatic defragmentation.
    pub fn space_report(&self) -> SpaceReport {
        let policy = &self.space.policy;
        let interval_millis = (policy.interval.as_millis() as u64).max(1);
        SpaceReport {
            id: self.id,
            // Read this first: a compaction that has finished is then reflected in `is_due`.
            compacted: self.store.finished_compaction(),
            size: self.backend.size(),
            in_use: self.backend.size_in_use(),
            quota: self.quota.bytes(),
            applied: self.applied(),
            is_corrupt: self.is_corrupt(),
            interval_millis: if policy.is_enabled {
                interval_millis
            } else {
                0
            },
            is_due: self.is_due_for_defrag(),
            has_turn: self.defrag_turn() != Turn::Idle || self.is_defragmenting(),
        }
    }

    /// Returns how far this member is in its turn to defragment.
    pub fn defrag_turn(&self) -> Turn {
        self.space.state().turn
    }

    /// Returns the forecast if the database is about to reach its quota.
    pub fn growth_warning(&self) -> Option<GrowthWarning> {
        self.space.state().warning.clone()
    }

    /// Returns whether this member should defragment by itself as soon as it may.
    pub fn is_due_for_defrag(&self) -> bool {
        let (space, now) = (&self.space, self.runtime.now());
        if !space.policy.is_enabled || self.is_corrupt() {
            return false;
        }
        let (size, needed) = (self.backend.size(), space.needed_bytes());
        let state = space.state();
        if state.backoff_until.is_some_and(|until| now < until) {
            return false;
        }
        // No write succeeds during the alarm, so the old peak says nothing about future use.
        let quota = self.quota.bytes();
        let clears_alarm = self.alarms.no_space()
            && !is_safely_below(size, quota)
            && is_safely_below(self.backend.size_in_use(), quota);
        // A second rewrite gains nothing unless a compaction has freed pages, or the file has grown.
        let is_unchanged = state.last_rewrite.is_some_and(|(compactions, rewritten)| {
            compactions == state.peaks.compactions()
                && size < rewritten.saturating_add(space.policy.min_gain_bytes)
        });
        (clears_alarm || space.policy.is_oversized(size, needed)) && !is_unchanged
    }

    fn is_corrupt(&self) -> bool {
        self.serving.is_quarantined() || !self.corruption_errors().is_empty()
    }

    fn is_defragmenting(&self) -> bool {
        self.space.state().defrags > 0
    }
}
