//! Continuous backups (docs/operating/backup-restore.md). Crate `backup` decides what to upload;
//! these tasks give it the time, the peers and threads.
//!
//! * `coordinate` chooses the writer and the history together with the peers.
//! * `first_history` waits for unreachable members that may have started a history.
//! * `write` drives the writer, and limits the space that its views pin.
//! * `health` reports problems, and detects a store that hangs or trickles.
//! * `age` tracks how old the newest backup is.
//! * `keys` compares the members' public keys.
//! * `plaintext` finds out whether a member without a key has backups to continue.
//! * `marker` keeps the history and the age across restarts.
//! * `requests` serves `etcdctl backup`.
//!
//! Architecture invariant: nothing here proposes an entry, stops the member or makes another thread
//! wait for the store.

mod age;
mod coordinate;
mod environment;
mod first_history;
mod health;
mod keys;
mod marker;
mod plaintext;
mod requests;
mod write;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backup::store::Store;
use backup::write::{
    Clocks, Ids, Journal, Lineage, MarkerContent, Report, Settings, Status, Watchdog,
};
use backup::{Id, Time};
use member::extension::{Condition, Extension, MarkerFile, MemberView, Peers, Storage};
use peer_transport::BoxFuture;
use peer_transport::routes::{self, Route, RouteRequest, RouteResponse};
use primitives::{Mutex, MutexGuard};
use tokio::sync::Notify;

use self::age::Age;
pub use self::environment::BackupEnvironment;

/// A member counts as up to date for this many exchanges of reports after a linearizable read, plus
/// their timeouts. One election then does not change the writer.
const CURRENT_FOR_POLLS: u32 = 3;
/// The times that a member notes count as exact until its next linearizable read is this late.
const READ_SLACK: Duration = Duration::from_millis(500);

/// The extension that writes backups if the member has a backup URL. Without one, it still serves
/// `etcdctl backup`.
pub struct BackupWriter {
    member: MemberView,
    peers: Peers,
    backups: Option<Arc<Backups>>,
}

impl BackupWriter {
    /// Creates the extension. The member must not have applied anything yet.
    pub fn new(
        env: Option<BackupEnvironment>,
        member: MemberView,
        storage: Storage,
        peers: Peers,
        marker_file: MarkerFile,
    ) -> Self {
        let backups =
            env.map(|env| Backups::new(env, member.clone(), storage, peers.clone(), marker_file));
        Self {
            member,
            peers,
            backups: backups.map(Arc::new),
        }
    }

    /// Returns the journal, which must see all writes to the database, if there is a backup URL.
    pub fn tap(&self) -> Option<Arc<dyn backend::Tap>> {
        Some(Arc::clone(&self.backups.as_ref()?.journal) as _)
    }
}

impl std::fmt::Debug for BackupWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupWriter").finish_non_exhaustive()
    }
}

impl Extension for BackupWriter {
    fn start(self: Arc<Self>) {
        if let Some(backups) = &self.backups {
            start(backups);
        }
    }

    fn routes(&self) -> &'static [Route] {
        &[requests::ROUTE]
    }

    /// Without a backup URL, responds as etcd does.
    fn serve(&self, request: RouteRequest) -> BoxFuture<'_, RouteResponse> {
        Box::pin(async move {
            if let Some(backups) = &self.backups {
                keys::refresh(backups).await;
            }
            let report = self.handle(&request.body);
            let json = report.and_then(|report| serde_json::to_string(&report).ok());
            json.map_or_else(routes::not_found, routes::json)
        })
    }

    fn database_replaced(&self) {
        if let Some(backups) = &self.backups {
            backups.journal.restart(&backups.storage.store);
        }
    }

    fn finish(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.write_last_increment())
    }

    fn stopping(&self) {
        if let Some(backups) = &self.backups {
            backups.cancelled.store(true, Ordering::Release);
        }
    }
}

/// The backup state of a member with a backup URL.
struct Backups {
    member: MemberView,
    storage: Storage,
    peers: Peers,
    marker_file: MarkerFile,
    settings: Settings,
    store: Arc<dyn Store>,
    journal: Arc<Journal>,
    /// Set when the member stops. It aborts requests to the store.
    cancelled: Arc<AtomicBool>,
    /// Wakes the writing task.
    wake: Arc<Notify>,
    /// A compaction has pinned records that are not uploaded.
    is_urgent: Arc<AtomicBool>,
    /// Held while the marker file is written.
    marker_writing: tokio::sync::Mutex<()>,
    /// Held while the key files are read.
    key_reading: Arc<tokio::sync::Mutex<()>>,
    shared: Mutex<Shared>,
}

/// State that the tasks share. Times are on the clock of [`MemberView::now`].
#[allow(clippy::struct_excessive_bools)] // They are independent facts.
struct Shared {
    ids: Ids,
    lineage: Option<Lineage>,
    /// The history from which the data came, until the cluster has its own.
    ancestor: Option<Lineage>,
    /// The members that do not respond, while only they keep this one from starting a history.
    awaited: Vec<u64>,
    /// When this member created `lineage`, until its peers know it.
    unannounced_since: Option<Duration>,
    /// The history in the marker file.
    recorded: Option<Lineage>,
    /// What this process has last written to that file.
    written: Option<MarkerContent>,
    /// The history that the marker file failed to take. It is written to all the same.
    unrecordable: Option<Lineage>,
    /// The last history that is known to have been written to this member's URL.
    stored: Option<Id>,
    /// Whether the cluster's last known backup is encrypted.
    was_encrypted: bool,
    /// The members of the cluster from whose snapshot file the data was restored.
    former_members: Vec<Id>,
    /// Whether a peer that can write has recipients.
    does_peer_encrypt: bool,
    /// The last result of [`Settings::keys`].
    keys: Option<Id>,
    /// The same for the last known writer.
    writer_keys: Option<Id>,
    /// Why the last reading of the key files has failed, if it has.
    key_error: Option<String>,
    peers_with_other_keys: Vec<u64>,
    /// Why this writer's last full copy has failed, until one has completed.
    copy_error: Option<String>,
    /// Why the writer has refused to write, until there are unencrypted backups to continue.
    yielded: Option<&'static str>,
    is_writer: bool,
    /// Whether the writing task is doing anything but waiting for its next round or its turn.
    is_working: bool,
    watchdog: Watchdog,
    /// The start of the last successful linearizable read.
    current_at: Option<Duration>,
    /// Until when other members are preferred as the writer.
    failing_until: Duration,
    age: Age,
    wants_full: bool,
    /// The members that have reported corrupt or diverged data since this one's last full copy.
    suspects: BTreeSet<u64>,
    /// The member is about to stop, and waits for one last increment.
    is_closing: bool,
    /// The last request before the start of a saved round. Clients need `status.completed` instead,
    /// because this member may have lagged.
    flushed_request: u64,
    status: Status,
}

impl Backups {
    fn new(
        env: BackupEnvironment,
        member: MemberView,
        storage: Storage,
        peers: Peers,
        marker_file: MarkerFile,
    ) -> Self {
        let runtime = &member.runtime;
        let wake = Arc::new(Notify::new());
        let is_urgent = Arc::new(AtomicBool::new(false));
        let wall = Arc::clone(runtime);
        let monotonic = Arc::clone(runtime);
        let epoch = runtime.now();
        let clocks = Clocks::new(
            Box::new(move || wall.unix_time()),
            Box::new(move || monotonic.since(epoch)),
        );
        let waker = Arc::clone(&wake);
        let flag = Arc::clone(&is_urgent);
        let journal = Arc::new(Journal::new(
            clocks,
            Arc::clone(storage.store.pins()),
            move || {
                flag.store(true, Ordering::Release);
                waker.notify_one();
            },
        ));
        journal.restart(&storage.store);
        let shared = Shared {
            ids: Ids::new(&env.seed),
            lineage: None,
            ancestor: None,
            awaited: Vec::new(),
            unannounced_since: None,
            recorded: None,
            written: None,
            unrecordable: None,
            stored: None,
            was_encrypted: false,
            former_members: Vec::new(),
            does_peer_encrypt: false,
            // A start must not wait for key files.
            keys: if env.settings.encrypts() {
                None
            } else {
                env.settings.keys().unwrap_or_default()
            },
            writer_keys: None,
            key_error: None,
            peers_with_other_keys: Vec::new(),
            copy_error: None,
            yielded: None,
            is_writer: false,
            is_working: false,
            watchdog: Watchdog::new(env.settings.stall_timeout),
            current_at: None,
            failing_until: Duration::ZERO,
            age: Age::default(),
            wants_full: false,
            suspects: BTreeSet::new(),
            is_closing: false,
            flushed_request: 0,
            status: Status {
                url: env.url,
                is_encrypted: env.settings.encrypts(),
                ..Status::default()
            },
        };
        Self {
            member,
            storage,
            peers,
            marker_file,
            settings: env.settings,
            store: env.store,
            journal,
            cancelled: env.cancelled,
            wake,
            is_urgent,
            marker_writing: tokio::sync::Mutex::default(),
            key_reading: Arc::default(),
            shared: Mutex::new(shared),
        }
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    fn wall_time(&self) -> Time {
        Time::from_unix(self.member.runtime.unix_time())
    }

    fn report(&self) -> Report {
        let mut report = self.report_without_members();
        // They are read after the history, so a forced cluster's never comes with the old members.
        report.members = self.member.membership().members().map(|it| it.id).collect();
        report
    }

    fn report_without_members(&self) -> Report {
        let member = &self.member;
        let now = member.now();
        let condition = member.condition();
        let poll = self.settings.poll_interval + 2 * member.intervals.peer_request;
        // Unless it has withdrawn, such a member still writes if no other can: the minority may be right.
        let is_in_doubt = condition == Condition::Degraded || self.differs_from_majority();
        let shared = self.shared();
        let micros = |time: Duration| time.as_micros() as u64;
        let has_yielded = shared.objection(&self.settings).is_some();
        Report {
            member: member.id,
            // A member with corrupt records can still save the others, and never uploads those.
            is_eligible: !condition.is_quarantined() && !member.is_stopping() && !has_yielded,
            has_yielded,
            was_encrypted: shared.was_encrypted,
            is_suspect: condition.is_quarantined() || is_in_doubt,
            is_current: shared
                .current_at
                .is_some_and(|at| now <= at + CURRENT_FOR_POLLS * poll),
            is_failing: now < shared.failing_until || is_in_doubt,
            is_writer: shared.is_writer,
            is_leader: member.is_leader(),
            members: Vec::new(),
            keys: shared.keys,
            has_unusable_keys: shared.key_error.is_some(),
            would_change_keys: shared.would_change_keys(),
            lineage: shared.lineage,
            stored: shared.stored,
            clock: self.journal.clocks().aligned_reading(),
            status: Status {
                age_micros: shared.age.known(now).map(micros),
                error: shared.problem(&self.settings, member),
                ..shared.status.clone()
            },
        }
    }

    /// Returns whether this member's keys differ from those of more than half of the voters.
    fn differs_from_majority(&self) -> bool {
        let peers = self.member.differing_peers();
        let membership = self.member.membership();
        let differing = membership
            .voters()
            .filter(|voter| peers.contains(&voter.id));
        differing.count() > membership.voters().count() / 2
    }

    /// Runs a linearizable read, and returns whether it succeeded in time.
    async fn confirm_current(&self) -> bool {
        let member = &self.member;
        let started = member.now();
        // A new cluster may still be creating its users, and a copy of that state would not serve.
        if member.leader() == 0 || !member.is_published() {
            return false;
        }
        let read = member
            .runtime
            .timeout(member.intervals.peer_request, member.catch_up());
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

/// Spawns the backup tasks.
fn start(backups: &Arc<Backups>) {
    let member = &backups.member;
    member.metrics.backup.enabled.set(1);
    tracing::info!(
        url = backups.shared().status.url,
        interval = %go_compat::GoDuration(backups.settings.interval),
        retention = %go_compat::GoDuration(backups.settings.retention),
        encrypted = backups.settings.encrypts(),
        "enabled continuous backups"
    );
    health::warn_of_settings(&backups.settings);
    marker::load(backups);
    let age = backups.shared().age.seconds(member.now());
    member.metrics.backup.age.set(age);
    // Replaying the log can already pin a view, which needs a first reading of the free space.
    write::limit_pins(backups);
    member.spawn(coordinate::run(Arc::clone(backups)));
    member.spawn(write::run(Arc::clone(backups)));
    member.spawn(marker::keep_time(Arc::clone(backups)));
    member.spawn(health::watch_over(Arc::clone(backups)));
}
