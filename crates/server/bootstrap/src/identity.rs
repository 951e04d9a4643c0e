//! Member identity: the IDs in the WAL, and the creation of that WAL for a new or joining member.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::etcdserverpb::Metadata;
use backend::Backend;
use consensus::Start;
use data_dir::LogSurvey;
use go_compat::Hex;
use membership::{Member, Membership, Settings};
use prost::Message;
use wal::Wal;

use super::files::{Database, Files, applied};
use super::{Boot, Placement, compat};
use crate::StartError;

/// Size of the committed entries that a member without peers keeps in memory at a restart, in bytes.
/// It reads the others back from the WAL.
const SINGLE_MEMBER_REPLAY_BYTES: usize = 4 << 20;

impl Files<'_> {
    /// Creates the WAL. In a new cluster, its first entries add the initial members; a joining
    /// member receives them from the leader.
    pub fn create_wal(&self, place: Placement, database: Database) -> Result<Boot, StartError> {
        let is_initial = matches!(place, Placement::Initial(_));
        let (cluster_id, members, has_run) = match place {
            Placement::Initial(members) => (cluster_id(&members), members, false),
            Placement::Existing {
                cluster_id,
                members,
                may_have_run,
            } => (cluster_id, members, may_have_run),
        };
        // The marker of a gap precedes the WAL, which makes the next start an ordinary restart.
        let run = self.plan(LogSurvey::New { has_run })?;
        let ids = Metadata {
            node_id: self.bootstrap.own(&members).id,
            cluster_id,
        };
        let fs = Arc::clone(self.bootstrap.fs);
        let options = self.wal_options(&database.0);
        // The WAL must never appear without these entries, because etcd would elect no leader on it.
        let start = if is_initial {
            initial_log(&members)
        } else {
            Start::default()
        };
        let log = (start.hard_state, &start.entries[..]);
        let wal = Wal::create_with(fs, &self.dirs.wal, &ids.encode_to_vec(), options, log);
        let mut boot = self.empty_member(&ids, database, wal.map_err(cannot_create_wal)?);
        boot.start = start;
        tracing::info!(
            "local-member-id" = %Hex(ids.node_id),
            "cluster-id" = %Hex(cluster_id),
            "starting local member"
        );
        boot.peers = members;
        self.settle_vote(boot, run)
    }

    /// Returns the state of a member that has applied nothing, and so knows no members yet.
    pub fn empty_member(&self, ids: &Metadata, (backend, db): Database, wal: Wal) -> Boot {
        Boot {
            fs: Arc::clone(self.bootstrap.fs),
            dirs: self.dirs.clone(),
            member_id: ids.node_id,
            cluster_id: ids.cluster_id,
            initialized: self.initialized,
            is_forced: false,
            deferred_scan: self.deferred_scan(&backend),
            backend,
            db,
            wal,
            snapshotter: self.snapshotter.clone(),
            membership: Membership::new(self.settings(ids.node_id, ids.cluster_id)),
            peers: Vec::new(),
            start: Start::default(),
            snapshot_at: None,
            oldest_release: self.release.cluster(),
            early_alarms: BTreeMap::new(),
            is_sole_voter: false,
        }
    }

    pub fn wal_options(&self, backend: &Backend) -> wal::Options {
        let log = &self.bootstrap.log;
        // The IDs are in the WAL, which is not open yet. They do not affect the number of members.
        let stored = Membership::load(self.settings(0, 0), backend);
        let tail_bytes = if stored.is_ok_and(|it| it.len() > 1) {
            self.memory.raft_log()
        } else {
            SINGLE_MEMBER_REPLAY_BYTES
        };
        wal::Options {
            max_replay_bytes: log.max_replay_bytes.min(tail_bytes),
            is_always_needed: |entry| {
                membership::is_read_at_startup(entry) || compat::alarms::request_of(entry).is_some()
            },
            makes_room: self.config.max_wals > 0,
            no_sync: self.config.unsafe_no_fsync,
            observer: Arc::clone(&self.bootstrap.observers.wal),
            applied: applied(backend),
            ..log.clone()
        }
    }

    pub(super) fn settings(&self, local_id: u64, cluster_id: u64) -> Settings {
        Settings {
            local_id,
            cluster_id,
            max_learners: self.config.max_learners,
            server_version: self.release,
        }
    }
}

/// Returns the ID of the cluster that these initial members form.
pub(super) fn cluster_id(members: &[Member]) -> u64 {
    membership::cluster_id(&members.iter().map(|m| m.id).collect::<Vec<_>>())
}

fn cannot_create_wal(error: impl std::fmt::Display) -> StartError {
    StartError::fatal("failed to create WAL", error)
}

/// Returns the first entries of a new cluster, which add its initial `members`.
fn initial_log(members: &[Member]) -> Start {
    let context = |member: &Member| (member.id, bytes::Bytes::from(member.to_json()));
    let mut contexts: Vec<_> = members.iter().map(context).collect();
    contexts.sort_unstable_by_key(|(id, _)| *id);
    Start::bootstrap(&contexts)
}

/// Completes a WAL that lacks its first entries, as an interrupted first start of etcd leaves it.
pub(super) fn write_initial_members(boot: &mut Boot, members: &[Member]) -> Result<(), StartError> {
    boot.start = initial_log(members);
    let saved = boot
        .wal
        .save(Some(&boot.start.hard_state), &boot.start.entries);
    saved.map(drop).map_err(cannot_create_wal)
}
