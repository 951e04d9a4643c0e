//! What a member knows about corruption of its own data, and what it must do about that to stay safe
//! (docs/operating/corruption.md). Crate `integrity` finds, judges and repairs corruption.
//!
//! * [`Corruption`] holds the findings, and derives the quarantine from them.
//! * [`records`] reviews corrupt records, and decides what reads, apply and snapshots do with them.
//! * [`markers`] keeps the findings across restarts, and [`received`] those that come with a snapshot.
//! * [`incomplete_log`] lets a member that has lost entries vote again.
//! * [`hash_check`] is etcd's own corruption check, and the only one that raises the CORRUPT alarm.

mod condition;
pub(crate) mod hash_check;
pub(crate) mod incomplete_log;
pub(crate) mod markers;
pub(crate) mod records;

use std::sync::Arc;

use metrics::Metrics;
use primitives::Mutex;
use tokio::sync::Notify;

pub use self::condition::Condition;
use self::markers::Markers;
use crate::serving::Serving;

/// The reason reported for a corrupt record that could not be repaired. Operators match this
/// string, so it must not change.
const CORRUPT_RECORD: &str = "disk or memory changed what was stored";

/// What a member knows about corruption of its own data.
pub(crate) struct Corruption {
    findings: Mutex<Findings>,
    /// The contents of the marker files. The lock is held across their I/O, and across a
    /// replacement of the database.
    markers: Mutex<Markers>,
    /// Wakes the repair task.
    pub review_requested: Arc<Notify>,
    /// The last entry of the log at startup. An earlier process may have applied entries up to it.
    pub replay_end: u64,
    /// `--integrity-report-only`.
    report_only: bool,
    store: Arc<mvcc::Store>,
    serving: Arc<Serving>,
    metrics: Arc<Metrics>,
}

/// The findings about a member's data. An extension may change the public fields.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Why the majority contradicts this member.
    pub diverged: Option<String>,
    /// The member's keys differ from those of an agreeing majority.
    pub withdrawn: Option<Withdrawal>,
    /// The member has announced that it intends to shut down.
    pub stopping: bool,
    generation: u64,
    /// The committed entry that needs a record which no peer has supplied.
    blocked_at: Option<u64>,
    pub(crate) catching_up: bool,
}

/// A difference between a member's keys and those of an agreeing majority of the voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Withdrawal {
    /// Describes the difference.
    pub reason: String,
    /// An entry at which the difference existed. Equal keys at an earlier entry do not refute it.
    pub index: u64,
}

impl Findings {
    /// Counts replacements of the database. A finding about an earlier database is obsolete.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns whether the member does not vote, because its log is incomplete.
    pub fn is_catching_up(&self) -> bool {
        self.catching_up
    }

    /// Returns the reason for the quarantine.
    pub fn reason(&self) -> &str {
        let withdrawal = self.withdrawn.as_ref().filter(|_| !self.is_fatal());
        let withdrawal = withdrawal.map(|it| it.reason.as_str());
        self.diverged
            .as_deref()
            .or(withdrawal)
            .unwrap_or(CORRUPT_RECORD)
    }

    fn is_fatal(&self) -> bool {
        self.diverged.is_some() || self.blocked_at.is_some()
    }
}

impl Corruption {
    pub fn new(
        markers: Markers,
        log: &consensus::Start,
        report_only: bool,
        store: &mvcc::Maintenance,
        serving: &Arc<Serving>,
        metrics: &Arc<Metrics>,
    ) -> Self {
        let review_requested = Arc::new(Notify::new());
        let wake = Arc::clone(&review_requested);
        store.on_corruption(move || wake.notify_one());
        if markers.corrupt.is_some() {
            review_requested.notify_one();
        }
        let withdrawal = |reason| Withdrawal {
            reason,
            index: log.last_index(),
        };
        let findings = Findings {
            diverged: markers.diverged.clone(),
            withdrawn: markers.withdrawn.clone().map(withdrawal),
            catching_up: log.incomplete_log,
            ..Findings::default()
        };
        Self {
            findings: Mutex::new(findings),
            markers: Mutex::new(markers),
            review_requested,
            replay_end: log.last_index(),
            report_only,
            store: Arc::clone(store.store()),
            serving: Arc::clone(serving),
            metrics: Arc::clone(metrics),
        }
    }

    /// Returns a copy of the findings.
    pub fn findings(&self) -> Findings {
        self.findings.lock().clone()
    }

    /// Returns whether this member's data must not be sent as if it were intact.
    pub fn has_corrupt_data(&self) -> bool {
        !self.report_only && (self.serving.is_quarantined() || self.store.corruption().exists())
    }

    /// Returns whether this member's digests or keys differ from the majority's. Its data must never be
    /// sent, because the receiver could then make a majority of the minority.
    pub fn has_diverged(&self) -> bool {
        let findings = self.findings.lock();
        !self.report_only && (findings.diverged.is_some() || findings.withdrawn.is_some())
    }

    /// Returns the error of a quarantined member. Its code makes clients retry on another endpoint.
    pub fn quarantine_error(&self) -> api::Error {
        let text = if self.findings.lock().is_fatal() {
            "etcdserver: member is quarantined because its data is corrupt"
        } else {
            "etcdserver: member has withdrawn because its data differs from the majority's"
        };
        api::Error::other(api::Code::Unavailable, text)
    }

    /// Changes the findings, and starts or ends the quarantine accordingly.
    pub fn update_findings(&self, change: impl FnOnce(&mut Findings)) {
        let mut findings = self.findings.lock();
        change(&mut findings);
        let quarantined =
            (findings.is_fatal() || findings.withdrawn.is_some()) && !self.report_only;
        if !quarantined || !findings.is_fatal() {
            findings.stopping = false;
        }
        let own = &self.metrics.own;
        own.quarantined.set(quarantined.into());
        own.log_incomplete.set(findings.catching_up.into());
        if quarantined == self.serving.is_quarantined() {
            return;
        }
        self.serving.set_quarantined(quarantined);
        if quarantined {
            let reason = findings.reason();
            tracing::error!(
                reason,
                "member is quarantined: it keeps voting but serves no data"
            );
        } else {
            tracing::info!("member is no longer quarantined");
        }
    }

    /// Returns the condition that this member reports to its peers.
    pub fn condition(&self) -> Condition {
        let findings = self.findings();
        if findings.is_fatal() && self.report_only {
            Condition::Degraded
        } else if findings.stopping {
            Condition::Stopping
        } else if findings.diverged.is_some() {
            Condition::Diverged
        } else if findings.blocked_at.is_some() {
            Condition::Blocked
        } else if findings.catching_up {
            Condition::CatchingUp
        } else if findings.withdrawn.is_some() && !self.report_only {
            Condition::Withdrawn
        } else if self.store.corruption().unrepaired().is_empty() {
            Condition::Healthy
        } else {
            Condition::Degraded
        }
    }

    /// Describes the known corruption of this member's own data.
    pub fn errors(&self) -> Vec<String> {
        let findings = self.findings();
        let records = self.store.corruption().unrepaired();
        let mut errors = Vec::new();
        errors.extend(
            findings
                .diverged
                .map(|reason| format!("data has diverged: {reason}")),
        );
        if !self.report_only
            && let Some(withdrawal) = findings.withdrawn
        {
            errors.push(format!("member has withdrawn: {}", withdrawal.reason));
        }
        if let Some(first) = records.first() {
            let count = records.len();
            let revision = first.revision().unwrap_or_default().main;
            errors.push(format!(
                "unrepaired corrupt records: {count}, the first at revision {revision}"
            ));
        }
        errors.extend(
            findings
                .blocked_at
                .map(|index| format!("apply is paused: entry {index} needs a corrupt record")),
        );
        errors
    }

    /// Records the index of the entry at which apply is blocked, or `None` once it can continue.
    pub fn set_blocked(&self, index: Option<u64>) {
        self.update_findings(|findings| findings.blocked_at = index);
    }
}
