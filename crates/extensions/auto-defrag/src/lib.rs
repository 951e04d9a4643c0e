//! Space management: automatic defragmentation, disarming of NOSPACE, and the growth warning.
//!
//! * `peaks` tracks how much of the database file the workload needs.
//! * `defrag` takes the turn and rewrites the file; `turn` decides whether a member may.
//! * `compact` discards old history during NOSPACE.
//! * `alarm` disarms NOSPACE.
//! * `pace` lets these steps follow each other without delay during NOSPACE.
//! * `growth` warns before the quota is reached.
//! * `report` exchanges sizes and claims with the peers.

// Tests use real clocks.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod alarm;
mod compact;
mod defrag;
mod growth;
mod pace;
mod peaks;
mod report;
mod turn;

use std::sync::Arc;
use std::time::{Duration, Instant};

use config::Config;
use member::extension::{AlarmControl, Defragmenter, Extension, MemberView, Peers, Storage};
use peer_transport::BoxFuture;
use peer_transport::routes::{self, Route, RouteRequest, RouteResponse};
use primitives::{Mutex, MutexGuard};
use prost::Message as _;

pub use compact::NoSpaceCompaction;
pub use growth::GrowthWarning;
pub use report::{METRICS_ROUTE, SPACE_ROUTE, SpaceReport};
pub use turn::Turn;

use pace::Signals;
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
    /// `--auto-compact-on-nospace`.
    pub nospace_retention: Option<Duration>,
    /// How many times larger than its peak use the file must be.
    pub size_factor: f64,
    /// Minimum number of bytes that a defragmentation must free.
    pub min_gain_bytes: u64,
}

impl DefragPolicy {
    /// Reads the policy from the flags.
    pub fn new(config: &Config) -> Self {
        Self {
            is_enabled: config.auto_defrag,
            interval: config.auto_defrag_interval,
            nospace_retention: Some(config.auto_compact_on_nospace).filter(|it| !it.is_zero()),
            size_factor: 2.0,
            min_gain_bytes: 1 << 20,
        }
    }

    /// Returns whether a file of `size` bytes is much larger than `needed` bytes.
    fn is_oversized(&self, size: u64, needed: u64) -> bool {
        size as f64 > needed as f64 * self.size_factor
            && size.saturating_sub(needed) >= self.min_gain_bytes
    }
}

/// The extension that manages the size of a member's database. None of its state is stored, so a
/// restart releases the turn.
pub struct AutoDefrag {
    policy: DefragPolicy,
    member: MemberView,
    storage: Storage,
    peers: Peers,
    defragmenter: Defragmenter,
    alarms: AlarmControl,
    signals: Signals,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    peaks: Peaks,
    turn: Turn,
    /// No attempt is made before this time, because the last one failed or found a long reader.
    backoff_until: Option<Instant>,
    last_rewrite: Option<Rewrite>,
    /// The member's uptime at its last step of a recovery from NOSPACE.
    last_step: Duration,
    /// Whether a snapshot was installed since the last growth sample.
    is_replaced: bool,
    warning: Option<GrowthWarning>,
}

/// An automatic defragmentation that has finished.
#[derive(Clone, Copy, Debug)]
struct Rewrite {
    /// The number of compactions before it.
    compactions: u64,
    /// The size of the file after it, and of the pages in use.
    size: u64,
    in_use: u64,
}

impl AutoDefrag {
    /// Creates the extension.
    pub fn new(
        policy: DefragPolicy,
        member: MemberView,
        storage: Storage,
        peers: Peers,
        defragmenter: Defragmenter,
        alarms: AlarmControl,
    ) -> Self {
        let state = State {
            peaks: Peaks::new(storage.file.size()),
            turn: Turn::Idle,
            backoff_until: None,
            last_rewrite: None,
            last_step: Duration::ZERO,
            is_replaced: false,
            warning: None,
        };
        Self {
            policy,
            member,
            storage,
            peers,
            defragmenter,
            alarms,
            signals: Signals::default(),
            state: Mutex::new(state),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the highest use of the database over the last few compactions.
    fn needed_bytes(&self) -> u64 {
        let peaks = &mut self.state().peaks;
        peaks.observe(self.storage.file.take_peak_in_use());
        peaks.highest()
    }

    /// Returns the size of this member's database and its part in automatic defragmentation.
    pub fn report(&self) -> SpaceReport {
        let policy = &self.policy;
        let interval_millis = (policy.interval.as_millis() as u64).max(1);
        SpaceReport {
            id: self.member.id,
            // Read this first: a compaction that has finished is then reflected in `is_due`.
            compacted: self.storage.store.finished_compaction(),
            // Read this before the size, which is then that of the copy.
            is_rewritten: self.is_rewritten(),
            size: self.storage.file.size(),
            in_use: self.storage.file.size_in_use(),
            quota: self.storage.quota.bytes(),
            applied: self.member.applied(),
            is_corrupt: self.member.is_corrupt(),
            interval_millis: if policy.is_enabled {
                interval_millis
            } else {
                0
            },
            is_due: self.is_due(),
            has_turn: self.turn() != Turn::Idle || self.is_defragmenting(),
        }
    }

    /// Returns how far this member is in its turn to defragment.
    pub fn turn(&self) -> Turn {
        self.state().turn
    }

    /// Returns the forecast if the database is about to reach its quota.
    pub fn growth_warning(&self) -> Option<GrowthWarning> {
        self.state().warning.clone()
    }

    /// Returns whether this member should defragment by itself as soon as it may.
    pub fn is_due(&self) -> bool {
        let now = self.member.runtime.now();
        if !self.policy.is_enabled || self.member.is_corrupt() {
            return false;
        }
        let size = self.storage.file.size();
        let needed = self.needed_bytes();
        // Where live and old records alternate, a compaction thins the pages out but frees none.
        let may_be_sparse = self.policy.nospace_retention.is_some() && self.do_records_fit();
        if self.state().backoff_until.is_some_and(|until| now < until) {
            return false;
        }
        // No write succeeds during the alarm, so the old peak says nothing about future use.
        let quota = self.storage.quota.bytes();
        let clears_alarm = self.member.has_no_space()
            && !is_safely_below(size, quota)
            && (may_be_sparse || is_safely_below(self.storage.file.size_in_use(), quota));
        (clears_alarm || self.policy.is_oversized(size, needed)) && !self.is_rewritten()
    }

    /// Returns whether a second rewrite would gain nothing. That holds until a compaction, until the
    /// file grows, or until it loses other data such as leases.
    fn is_rewritten(&self) -> bool {
        let size = self.storage.file.size();
        let in_use = self.storage.file.size_in_use();
        let state = self.state();
        state.last_rewrite.is_some_and(|last| {
            let gain = size.saturating_sub(last.size) + last.in_use.saturating_sub(in_use);
            last.compactions == state.peaks.compactions() && gain < self.policy.min_gain_bytes
        })
    }

    /// Returns whether the records would leave room below the quota if their pages were full.
    fn do_records_fit(&self) -> bool {
        let usage = self.storage.store.browser().prefix_usage(b"", None);
        usage.is_some_and(|usage| {
            let bytes = usage.bytes + usage.records * compact::RECORD_OVERHEAD_BYTES;
            is_safely_below(bytes, self.storage.quota.bytes())
        })
    }

    fn is_defragmenting(&self) -> bool {
        self.defragmenter.count() > 0
    }
}

impl Extension for AutoDefrag {
    fn start(self: Arc<Self>) {
        self.member.spawn(growth::run(Arc::clone(&self)));
        if self.policy.is_enabled {
            self.member.spawn(defrag::run(Arc::clone(&self)));
            self.member.spawn(alarm::run(Arc::clone(&self)));
        }
    }

    fn routes(&self) -> &'static [Route] {
        &[SPACE_ROUTE]
    }

    fn serve(&self, _: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(async { routes::protobuf(self.report().encode_to_vec()) })
    }

    fn no_space_began(&self) {
        // An earlier attempt may have failed for lack of the disk reserve, which an alarm waives.
        self.state().backoff_until = None;
        self.note_step();
    }

    fn compacted(&self) {
        let mut state = self.state();
        let peaks = &mut state.peaks;
        let file = &self.storage.file;
        peaks.observe(file.take_peak_in_use());
        peaks.on_compaction(file.size_in_use());
        drop(state);
        self.note_step();
    }

    fn defragmented(&self) {
        // A peak above the new size would hide the growth from here on.
        self.storage.file.take_peak_in_use();
        self.state().peaks.forget(self.storage.file.size());
        self.note_step();
    }

    fn database_replaced(&self) {
        let mut state = self.state();
        state.is_replaced = true;
        state.last_rewrite = None;
        drop(state);
        self.note_step();
    }
}

/// Returns whether `bytes` leave enough room below `quota`, which is unlimited if negative.
fn is_safely_below(bytes: u64, quota: i64) -> bool {
    quota < 0 || (bytes as f64) < quota as f64 * SAFE_SHARE_OF_QUOTA
}
