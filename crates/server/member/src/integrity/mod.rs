//! Safeguards against corrupt data (docs/operating/corruption.md).
//!
//! * [`repair`] replaces a record that fails its checksum by a peer's copy.
//! * [`monitor`] compares digests with the peers, and decides on quarantine, leadership and shutdown by the rules in
//!   [`survey`].
//! * [`last_resort`] decides whether a leader sends corrupt records in a snapshot, and [`received`] stores their list.
//! * [`scrubber`] finds corruption in records that are rarely read.
//! * [`markers`] keeps the findings across restarts, and [`notices`] passes them to the peers.
//! * [`hash_check`] is etcd's own corruption check, and the only one that raises the CORRUPT alarm.
//!
//! Architecture invariant: a safeguard may always report. It changes data or stops the member only on proof, and never at the
//! cost of the quorum.

mod hash_check;
mod last_resort;
mod markers;
mod monitor;
mod notices;
mod received;
mod repair;
mod scrubber;
mod survey;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backend::SnapshotImage;
use bootstrap::Marker;
use config::Config;
use locks::{Mutex, MutexGuard};
use mvcc::CorruptList;
use tokio::sync::Notify;
use transport::Condition;

pub(crate) use self::hash_check::HashClient;
pub(crate) use self::markers::{Markers, decode as decode_corrupt_list};
use self::notices::Notices;
pub(crate) use self::received::ReceivedLists;
pub use self::scrubber::Scrubber;
use self::survey::Mismatch;
use crate::Member;

/// The reason reported for a corrupt record that could not be repaired. Operators match this
/// string, so it must not change.
const CORRUPT_RECORD: &str = "disk or memory changed what was stored";
/// Interval between warnings while a member with an incomplete log waits for a leader.
const INCOMPLETE_LOG_WARN_INTERVAL: Duration = Duration::from_secs(10);

/// What a member knows about the integrity of its own data and its peers'.
pub(crate) struct Integrity {
    findings: Mutex<Findings>,
    /// The contents of the marker files. The lock is held across their I/O, and across a
    /// replacement of the database.
    markers: Mutex<Markers>,
    notices: Notices,
    /// Wakes the repair task.
    corruption: Arc<Notify>,
    /// The last entry of the log when the member started.
    replay_end: u64,
}

#[derive(Clone, Debug, Default)]
struct Findings {
    /// Counts replacements of the database. A finding about an earlier database is obsolete.
    generation: u64,
    /// Why the majority contradicts this member.
    diverged: Option<String>,
    /// The committed entry that needs a record which no peer has supplied.
    blocked_at: Option<u64>,
    /// The peers that responded to the last repair attempt, and so have none of the unrepaired records.
    lacking: Vec<u64>,
    /// The member has announced that it intends to shut down.
    stopping: bool,
    /// The member does not vote, because its log is incomplete.
    catching_up: bool,
    /// A disagreement on digests in which this member is not part of a majority.
    mismatch: Option<Mismatch>,
}

impl Findings {
    fn is_fatal(&self) -> bool {
        self.diverged.is_some() || self.blocked_at.is_some()
    }
}

impl Integrity {
    pub fn new(markers: Markers, log: &consensus::Start, store: &mvcc::Store) -> Self {
        let corruption = Arc::new(Notify::new());
        let wake = Arc::clone(&corruption);
        store.on_corruption(move || wake.notify_one());
        if markers.corrupt.is_some() {
            corruption.notify_one();
        }
        let findings = Findings {
            diverged: markers.diverged.clone(),
            catching_up: log.incomplete_log,
            ..Findings::default()
        };
        Self {
            findings: Mutex::new(findings),
            markers: Mutex::new(markers),
            notices: Notices::default(),
            corruption,
            replay_end: log.last_index(),
        }
    }

    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock()
    }

    fn markers(&self) -> MutexGuard<'_, Markers> {
        self.markers.lock()
    }

    /// Wakes the repair task to update the marker file and the metrics.
    pub fn request_review(&self) {
        self.corruption.notify_one();
    }

    /// Returns the last index of the log at startup. An earlier process may have applied entries up
    /// to it.
    pub fn replay_end(&self) -> u64 {
        self.replay_end
    }
}

/// Applies the findings from the marker files, and spawns the integrity tasks.
pub(crate) fn start(member: &Arc<Member>, config: &Config) {
    member.update_findings(|_| {});
    member.spawn(repair::run);
    member.spawn(monitor::run);
    member.spawn(remind_of_incomplete_log);
    hash_check::start(member, config);
}

async fn remind_of_incomplete_log(member: Arc<Member>) {
    while member.integrity.findings().catching_up {
        if member.node.leader() == 0 {
            tracing::warn!(
                recovery = "start the other members. If they cannot form a quorum, restart one that has a complete log with \
                            --force-new-cluster, or restore a snapshot. If this log has lost nothing that the member \
                            acknowledged, --integrity-report-only lets it vote",
                "the write-ahead log is incomplete; waiting for a leader without voting"
            );
        }
        member.runtime.sleep(INCOMPLETE_LOG_WARN_INTERVAL).await;
    }
}

impl Member {
    /// Changes the findings, and starts or ends the quarantine accordingly.
    fn update_findings(&self, change: impl FnOnce(&mut Findings)) {
        let mut findings = self.integrity.findings();
        change(&mut findings);
        let quarantined = findings.is_fatal() && !self.limits.report_only;
        findings.stopping &= quarantined;
        let own = &self.metrics.own;
        own.quarantined.set(quarantined.into());
        own.log_incomplete.set(findings.catching_up.into());
        let mismatch = findings
            .mismatch
            .as_ref()
            .map_or(0, |mismatch| mismatch.index);
        own.digest_mismatch_index.set(mismatch as i64);
        if quarantined == self.serving.is_quarantined() {
            return;
        }
        self.serving.set_quarantined(quarantined);
        if quarantined {
            let reason = findings.diverged.as_deref().unwrap_or(CORRUPT_RECORD);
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
        let findings = self.integrity.findings().clone();
        if findings.is_fatal() && self.limits.report_only {
            Condition::Degraded
        } else if findings.stopping {
            Condition::Stopping
        } else if findings.diverged.is_some() {
            Condition::Diverged
        } else if findings.blocked_at.is_some() {
            Condition::Blocked
        } else if findings.catching_up {
            Condition::CatchingUp
        } else if self.store.unrepaired_records().is_empty() {
            Condition::Healthy
        } else {
            Condition::Degraded
        }
    }

    /// Describes the known corruption of this member's own data.
    pub(crate) fn corruption_errors(&self) -> Vec<String> {
        let findings = self.integrity.findings().clone();
        let records = self.store.unrepaired_records();
        let mut errors = Vec::new();
        errors.extend(
            findings
                .diverged
                .map(|reason| format!("data has diverged: {reason}")),
        );
        if let Some(first) = records.first() {
            let (count, revision) = (records.len(), first.revision().unwrap_or_default().main);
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

    /// Returns the errors that Status reports in addition to etcd's.
    pub(crate) fn integrity_errors(&self) -> Vec<String> {
        let mut errors = self.corruption_errors();
        let findings = self.integrity.findings().clone();
        errors.extend(findings.mismatch.map(|mismatch| mismatch.to_string()));
        if findings.catching_up {
            errors.push("the write-ahead log is incomplete: not voting until caught up".to_owned());
        }
        for notice in self.shutdown_notices() {
            let id = go_compat::Hex(notice.id);
            errors.push(format!(
                "member {id} shut down on corruption: {}",
                notice.reason
            ));
        }
        errors
    }

    /// Records the index of the entry at which apply is blocked, or `None` once it can continue.
    pub(crate) fn set_blocked(&self, index: Option<u64>) {
        self.update_findings(|findings| findings.blocked_at = index);
    }

    /// Runs `replace`, which installs the leader's `database` with the corrupt records that the leader has listed. Forgets
    /// every finding about the old one.
    pub(crate) fn replace_database(
        &self,
        database: &Path,
        replace: impl FnOnce(&CorruptList) -> Result<(), apply::Fatal>,
    ) -> Result<(), apply::Fatal> {
        let failed = |error: &dyn std::fmt::Display| apply::Fatal::Restore(error.to_string());
        let image = SnapshotImage::open(Arc::clone(&self.fs), database);
        let position = image.and_then(|image| Ok(image.view()?.position()));
        let index = position.map_err(|e| failed(&e))?.unwrap_or_default().index;
        let (dirs, fs) = (&self.dirs, self.fs.as_ref());
        let lists = ReceivedLists { dirs, fs };
        let corrupt = lists.read(index).map_err(|e| failed(&e))?;
        let mut markers = self.integrity.markers();
        // The snapshot is already in the WAL, so a restart from this point on installs it too.
        for marker in Marker::OF_DATABASE {
            dirs.remove_marker(fs, marker).map_err(|e| failed(&e))?;
        }
        replace(&corrupt)?;
        // No entry may be applied before this, or a restart would not recognize the list.
        lists.settle(index, &corrupt).map_err(|e| failed(&e))?;
        *markers = Markers::default();
        if !corrupt.records.is_empty() {
            markers.corrupt = Some(corrupt);
            self.integrity.request_review();
        }
        self.metrics.own.corrupt_records.set(0);
        self.update_findings(|findings| {
            *findings = Findings {
                generation: findings.generation + 1,
                catching_up: findings.catching_up,
                ..Findings::default()
            };
        });
        Ok(())
    }

    /// Lets a member with an incomplete log vote again. To be called once an entry that this process proposed is applied:
    /// that entry follows everything that an earlier process can have acknowledged, and is durable here.
    pub(crate) async fn finish_catching_up(self: &Arc<Self>) {
        if !self.integrity.findings().catching_up {
            return;
        }
        let member = Arc::clone(self);
        let remove = move || member.save_marker(Marker::IncompleteLog, None);
        // If the marker stays, the next start catches up once more, which is safe.
        let _ = self.runtime.blocking("marker", remove).await;
        if self.node.resume_voting().is_ok() {
            self.update_findings(|findings| findings.catching_up = false);
            tracing::info!("caught up with the leader's log; voting again");
        }
    }
}
