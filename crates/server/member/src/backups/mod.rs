//! Continuous backups (docs/operating/backup-restore.md). Crate `backup` decides what to upload;
//! these tasks give it the time, the peers and threads.
//!
//! * [`coordinate`] chooses the writer and the history together with the peers.
//! * [`write`](mod@write) drives the writer, and limits the space that its views pin.
//! * [`health`] reports problems, and detects a store that hangs or trickles.
//! * [`marker`] keeps the history across restarts.
//! * [`requests`] serves `etcdctl backup`.
//!
//! Architecture invariant: nothing here proposes an entry, stops the member or makes another thread
//! wait for the store.

mod coordinate;
mod environment;
mod health;
mod marker;
mod requests;
mod write;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use apply::StateMachine;
use backup::Id;
use backup::store::Store;
use backup::write::{Clocks, Ids, Journal, Lineage, Marker, Report, Settings, Status, Watchdog};
use locks::{Mutex, MutexGuard};
use membership::Version;
use tokio::sync::Notify;
use transport::Condition;

pub use self::environment::BackupEnvironment;
use crate::{Member, Runtime};

/// A member counts as up to date for this many exchanges of reports after a linearizable read, plus
/// their timeouts. One election then does not change the writer.
const CURRENT_FOR_POLLS: u32 = 3;
/// The times that a member notes count as exact until its next linearizable read is this late.
const READ_SLACK: Duration = Duration::from_millis(500);

/// The backup state of a member with a backup URL.
pub(crate) struct Backups {
    settings: Settings,
    store: Arc<dyn Store>,
    journal: Arc<Journal>,
    /// Set when the member stops. It aborts requests to the store.
    cancelled: Arc<AtomicBool>,
    /// Wakes the writing task.
    wake: Arc<Notify>,
    /// A compaction has pinned records that are not uploaded.
    is_urgent: Arc<AtomicBool>,
    /// What this process has last written to the marker file, without the directory.
    marker: tokio::sync::Mutex<Option<Marker>>,
    shared: Mutex<Shared>,
}

/// State that the tasks share. Times are on the clock of [`Member::now`].
#[allow(clippy::struct_excessive_bools)] // They are independent facts.
struct Shared {
    ids: Ids,
    lineage: Option<Lineage>,
    /// The history from which the data came, until the cluster has its own.
    ancestor: Option<Lineage>,
    /// When this member created `lineage`, until its peers know it.
    unannounced_since: Option<Duration>,
    /// The history in the marker file.
    recorded: Option<Lineage>,
    /// The history that the marker file failed to take. It is written to all the same.
    unrecordable: Option<Lineage>,
    /// The last history that is known to have been written to this member's URL.
    stored: Option<Id>,
    /// Whether the cluster's last known backup is encrypted.
    was_encrypted: bool,
    /// Whether a peer that can write has recipients.
    does_peer_encrypt: bool,
    /// Why the writer has refused to write, until a peer has written without encryption.
    yielded: Option<&'static str>,
    is_writer: bool,
    /// Whether the writing task is doing anything but waiting for its next round or its turn.
    is_working: bool,
    watchdog: Watchdog,
    /// The start of the last successful linearizable read.
    current_at: Option<Duration>,
    /// Until when other members are preferred as the writer.
    failing_until: Duration,
    /// The newest moment that is known to be restorable.
    saved_at: Option<Duration>,
    wants_full: bool,
    /// The members that have reported corrupt or diverged data since this one's last full copy.
    suspects: BTreeSet<u64>,
    /// The member is about to stop, and waits for one last increment.
    is_closing: bool,
    status: Status,
}

impl Backups {
    /// Attaches a journal to the state machine, which must not have applied anything yet.
    pub fn new(
        env: BackupEnvironment,
        runtime: &Arc<dyn Runtime>,
        machine: &mut StateMachine,
        store: &mvcc::Store,
    ) -> Self {
        let (wake, is_urgent) = (Arc::new(Notify::new()), Arc::new(AtomicBool::new(false)));
        let (wall, monotonic, epoch) = (Arc::clone(runtime), Arc::clone(runtime), runtime.now());
        let clocks = Clocks::new(
            Box::new(move || wall.unix_time()),
            Box::new(move || monotonic.since(epoch)),
        );
        let (waker, flag) = (Arc::clone(&wake), Arc::clone(&is_urgent));
        let journal = Arc::new(Journal::new(clocks, move || {
            flag.store(true, Ordering::Release);
            waker.notify_one();
        }));
        journal.restart(store);
        machine.db().set_tap(Arc::clone(&journal) as _);
        let shared = Shared {
            ids: Ids::new(&env.seed),
            lineage: None,
            ancestor: None,
            unannounced_since: None,
            recorded: None,
            unrecordable: None,
            stored: None,
            was_encrypted: false,
            does_peer_encrypt: false,
            yielded: None,
            is_writer: false,
            is_working: false,
            watchdog: Watchdog::new(env.settings.stall_timeout),
            current_at: None,
            failing_until: Duration::ZERO,
            saved_at: None,
            wants_full: false,
            suspects: BTreeSet::new(),
            is_closing: false,
            status: Status {
                url: env.url,
                is_encrypted: env.settings.encrypts(),
                ..Status::default()
            },
        };
        Self {
            settings: env.settings,
            store: env.store,
            journal,
            cancelled: env.cancelled,
            wake,
            is_urgent,
            marker: tokio::sync::Mutex::default(),
            shared: Mutex::new(shared),
        }
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// Restarts the journal after the database was replaced by one from the leader.
    pub fn database_replaced(&self, store: &mvcc::Store) {
        self.journal.restart(store);
    }

    /// Aborts the requests to the store.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
    }

    fn report(&self, member: &Member) -> Report {
        let (now, condition) = (member.now(), member.condition());
        let poll = self.settings.poll_interval + 2 * member.intervals.peer_request;
        let shared = self.shared();
        let has_yielded = shared.objection(&self.settings).is_some();
        Report {
            member: member.id,
            // A member with corrupt records can still save the others, and never uploads those.
            is_eligible: !condition.is_quarantined() && !member.is_stopping() && !has_yielded,
            has_yielded,
            is_suspect: condition.is_quarantined() || condition == Condition::Degraded,
            is_current: shared
                .current_at
                .is_some_and(|at| now <= at + CURRENT_FOR_POLLS * poll),
            is_failing: now < shared.failing_until || condition == Condition::Degraded,
            is_writer: shared.is_writer,
            is_leader: member.node.leader() == member.id,
            lineage: shared.lineage,
            stored: shared.stored,
            clock: self.journal.clocks().aligned_reading(),
            status: Status {
                age_micros: shared
                    .saved_at
                    .map(|at| now.saturating_sub(at).as_micros() as u64),
                error: shared.problem(&self.settings, member),
                ..shared.status.clone()
            },
        }
    }

    /// Runs a linearizable read, and returns whether it succeeded in time.
    async fn confirm_current(&self, member: &Member) -> bool {
        let started = member.now();
        if member.node.leader() == 0 {
            return false;
        }
        let read = member
            .runtime
            .timeout(member.intervals.peer_request, catch_up(member));
        let is_current = matches!(read.await, Some(Ok(())));
        if is_current {
            self.shared().current_at = Some(started);
            // The next read follows an exchange of reports, which can wait for a peer.
            let next = started + self.settings.poll_interval + member.intervals.peer_request;
            let validity = (next + READ_SLACK).saturating_sub(member.now());
            self.journal.confirm_current(validity);
        }
        is_current
    }
}

/// Waits until the member has applied everything that is committed, without writing to the log.
async fn catch_up(member: &Member) -> Result<(), api::Error> {
    if member.proposer.baseline.get() >= Version::V3_1 {
        return member.linearizable().await;
    }
    // etcd 3.0 has no read index, so a linearizable read would propose an entry.
    if member.node.leader() == 0 {
        return Err(api::Error::NoLeader);
    }
    member
        .wait_applied_committed(member.intervals.peer_request)
        .await
}

/// Spawns the backup tasks, if the member has a backup URL.
pub(crate) fn start(member: &Arc<Member>) {
    let Some(backups) = &member.backups else {
        return;
    };
    member.metrics.backup.enabled.set(1);
    tracing::info!(
        url = backups.shared().status.url,
        interval = %go_compat::GoDuration(backups.settings.interval),
        retention = %go_compat::GoDuration(backups.settings.retention),
        encrypted = backups.settings.encrypts(),
        "enabled continuous backups"
    );
    health::warn_of_settings(&backups.settings);
    marker::load(member, backups);
    // Replaying the log can already pin a view, which needs a first reading of the free space.
    write::limit_pins(member, backups);
    member.spawn(|member| coordinate::run(member, Arc::clone(backups)));
    member.spawn(|member| write::run(member, Arc::clone(backups)));
    member.spawn(|member| health::watch_over(member, Arc::clone(backups)));
}
