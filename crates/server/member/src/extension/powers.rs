//! The handles that change something, one for each kind of change.

use std::cell::RefCell;
use std::sync::Arc;

use api::etcdserverpb::{AlarmMember, AlarmRequest, CompactionRequest, alarm_request::AlarmAction};
use auth::{AuthOp, AuthResponse, Permissions};
use bootstrap::StartError;
use bytes::Bytes;
use member_api::{Caller, Cluster as _, Maintenance as _};
use mvcc::CorruptRecord;
use serde::{Serialize, de::DeserializeOwned};

use super::Findings;
use crate::corruption::{markers, records};
use crate::files::Files;
use crate::log::Log;
use crate::space::Space;
use crate::{Event, Member};

/// Proposes the end of alarms.
pub struct AlarmControl(pub(super) Arc<Member>);

impl AlarmControl {
    /// Disarms an alarm, and returns whether it was still active.
    pub async fn disarm(&self, alarm: AlarmMember) -> Result<bool, api::Error> {
        let request = AlarmRequest {
            action: AlarmAction::Deactivate as i32,
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        Ok(!self.0.alarm(request).await?.alarms.is_empty())
    }
}

/// Sets up authentication in a cluster that has never had it.
pub struct AuthSetup(pub(super) Arc<Member>);

impl AuthSetup {
    /// Returns the users and the state of authentication, as of one entry.
    pub fn permissions(&self) -> Arc<Permissions> {
        self.0.auth.permissions_owned()
    }

    /// Proposes a request as the leader of `term`. It names no user, and so has no effect once
    /// authentication is enabled.
    pub async fn propose(&self, term: u64, op: AuthOp) -> Result<AuthResponse, api::Error> {
        self.0.auth_as_leader(term, op).await
    }

    /// Proposes a request on behalf of root, through whichever member leads.
    pub async fn propose_as_root(&self, op: AuthOp) -> Result<AuthResponse, api::Error> {
        member_api::Auth::auth(&*self.0, &Caller::Root, op).await
    }

    /// Fails the start of the server.
    pub fn fail(&self, error: String) {
        let message = "failed to set up authentication";
        self.0
            .notify(Event::Fatal(StartError::Fatal { message, error }));
    }
}

/// Discards the history on all members.
pub struct Compactor(pub(super) Arc<Member>);

impl Compactor {
    /// Proposes a compaction as the leader of `term`, and waits until it is applied locally.
    pub async fn compact(&self, term: u64, revision: i64) -> Result<(), api::Error> {
        let op = apply::Op::Compaction(CompactionRequest {
            revision,
            physical: false,
        });
        self.0.propose_as_leader(term, op).await.map(drop)
    }
}

/// Rewrites the database file.
pub struct Defragmenter(pub(super) Arc<Space>);

impl Defragmenter {
    /// Returns the number of defragmentations that are running or waiting, manual ones included.
    pub fn count(&self) -> u32 {
        *self.0.defrags.lock()
    }

    /// Fails unless the disk has room for `bytes` more of the copy, and for the log.
    pub fn check_disk(&self, bytes: u64) -> Result<(), String> {
        self.0.check_disk(bytes)
    }

    /// Copies the database to a new file, paced, and gives up once `continues` returns false. Blocks.
    pub fn rewrite_while(&self, continues: impl Fn() -> bool) -> Result<(), backend::Error> {
        let backend = &self.0.backend;
        let pacer = RefCell::new(backend.pacer(None));
        let step = |_| {
            pacer.borrow_mut().rest();
            continues()
        };
        self.0.defragment(|| backend.defrag_while(&step))
    }
}

/// Transfers leadership from or to this member.
pub struct LeaderTransfer(pub(super) Arc<Log>);

impl LeaderTransfer {
    /// Starts a transfer to a voter. Proposals are blocked until it ends.
    pub fn start(&self, to: u64) {
        // A stopped node is no longer the leader anyway.
        let _ = self.0.transfer_leadership(to);
    }

    /// Asks the leader for a transfer to this member. The request may be lost.
    pub fn request(&self) {
        self.0.request_leadership();
    }

    /// Sets whether this member lets the other voters campaign first.
    pub fn avoid_leadership(&self, avoids: bool) {
        self.0.avoid_leadership(avoids);
    }
}

/// Changes the membership, with the checks of the cluster API. It cannot add a voter.
pub struct Reconfigure(pub(super) Arc<Member>);

impl Reconfigure {
    /// Fails if [`Reconfigure::add_learner`] would be rejected after the removal of member `old`.
    pub async fn check_replacement(&self, old: u64) -> Result<(), api::Error> {
        let addition = membership::Reconfiguration::AddLearnerInPlaceOf(old);
        self.0.check_addition(addition).await
    }

    /// Adds a learner whose ID is already chosen.
    pub async fn add_learner(&self, mut learner: membership::Member) -> Result<(), api::Error> {
        learner.is_learner = true;
        self.0.add_member(learner).await
    }

    /// Promotes a learner. A leader other than this member rejects that if authentication is enabled.
    pub async fn promote(&self, id: u64) -> Result<(), api::Error> {
        self.0.member_promote(&Caller::Anonymous, id).await
    }

    /// Removes a member.
    pub async fn remove(&self, id: u64) -> Result<(), api::Error> {
        self.0.member_remove(id).await
    }
}

/// Reads and writes the marker file of the backups. All methods block.
#[derive(Clone)]
pub struct MarkerFile(pub(super) Files);

impl MarkerFile {
    /// Returns the recorded history, and whether this very directory has been writing to it.
    pub fn read<H: DeserializeOwned>(&self) -> Option<(H, bool)> {
        let Files { fs, dirs } = &self.0;
        let marker = dirs.backup_marker(fs.as_ref())?;
        let is_own = fs
            .id(&dirs.member)
            .is_ok_and(|id| id.inode == marker.directory);
        Some((marker.history, is_own))
    }

    /// Returns whether the file exists, even if it cannot be read.
    pub fn exists(&self) -> bool {
        let Files { fs, dirs } = &self.0;
        fs.exists(&dirs.marker(data_dir::Marker::BackupHistory))
    }

    /// Replaces the history, atomically and durably. Calls must not overlap.
    pub fn write(&self, history: impl Serialize) -> Result<(), data_dir::Error> {
        self.0.dirs.write_backup_marker(&*self.0.fs, history)
    }
}

/// Replaces corrupt records by copies that match their checksums.
pub struct Repair(pub(super) Arc<Member>);

impl Repair {
    /// Completes when the set of corrupt records may have changed. Only one task may wait.
    pub async fn review_requested(&self) {
        self.0.corruption.review_requested.notified().await;
    }

    /// Returns the records that are currently corrupt, and updates their marker file. There are none
    /// while the database is being replaced.
    pub async fn review(&self) -> Vec<CorruptRecord> {
        let member = Arc::clone(&self.0);
        let reviewed = self
            .0
            .runtime
            .blocking("repair", move || records::review(&member));
        reviewed.await.unwrap_or_default()
    }

    /// Writes member `from`'s copy of a record, if it matches the checksum.
    pub async fn write_back(&self, record: CorruptRecord, copy: Bytes, from: u64) {
        let member = Arc::clone(&self.0);
        let write = move || records::write_back(&member, &record, copy, from);
        // The record stays corrupt if this fails, so the next attempt retries it.
        let _ = self.0.runtime.blocking("repair", write).await;
    }

    /// Ends the first attempt to repair these records, so that reads and apply stop waiting for it.
    pub fn give_up(&self, records: &[CorruptRecord]) {
        self.0.maintenance.mark_unrepaired(records);
    }
}

/// Starts and ends the quarantine, in which a member votes but serves no data.
pub struct Quarantine(pub(super) Arc<Member>);

impl Quarantine {
    /// Returns a copy of the findings.
    pub fn findings(&self) -> Findings {
        self.0.corruption.findings()
    }

    /// Returns whether the member withholds its data from snapshots.
    pub fn has_corrupt_data(&self) -> bool {
        self.0.corruption.has_corrupt_data()
    }

    /// Changes the findings atomically, and starts or ends the quarantine accordingly.
    pub fn update(&self, change: impl FnOnce(&mut Findings)) {
        self.0.corruption.update_findings(change);
    }

    /// Makes [`Findings::diverged`] last across restarts. The next call repeats a write that failed.
    pub async fn save(&self) {
        let member = Arc::clone(&self.0);
        let save = move || markers::save_divergence(&member);
        let _ = self.0.runtime.blocking("marker", save).await;
    }

    /// Makes the start or the end of [`Findings::withdrawn`] last across restarts. Returns whether
    /// that has succeeded.
    pub async fn save_withdrawal(&self) -> bool {
        let member = Arc::clone(&self.0);
        let save = move || markers::save_withdrawal(&member);
        let saved = self.0.runtime.blocking("marker", save).await;
        saved.unwrap_or(false)
    }
}

/// Shuts a member down whose data is corrupt.
pub struct Shutdown(pub(super) Arc<Member>);

impl Shutdown {
    /// Marks the data directory so that the member does not start again, stops serving, awaits
    /// `notify_peers`, and shuts the server down.
    pub async fn on_corruption(&self, reason: &str, notify_peers: impl Future<Output = ()>) {
        let member = &self.0;
        let files = self.0.files.clone();
        let text = reason.to_owned();
        let mark = move || files.dirs.mark_diverged(files.fs.as_ref(), &text);
        if let Ok(Err(error)) = member.runtime.blocking("marker", mark).await {
            tracing::error!(%error, "failed to mark the data directory");
        }
        member.begin_stop();
        member.hub.shutdown();
        notify_peers.await;
        member.notify(Event::Fatal(StartError::Fatal {
            message: bootstrap::DATA_DIVERGED,
            error: reason.to_owned(),
        }));
    }
}
