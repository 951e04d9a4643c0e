//! `etcdutl snapshot restore`: creates a data directory from a snapshot.
//!
//! All files are written to staging directories that a member ignores, synced, and renamed at the
//! end. An interrupt, a kill or a corrupt snapshot therefore leaves the destination as it was.

pub(crate) mod copy;
mod provenance;
pub(crate) mod rewrite;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::etcdserverpb::Metadata;
use api::raftpb::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState, Snapshot, SnapshotMetadata,
};
use data_dir::{DataDir, OtherFiles, Stage};
use disk::Fs;
use go_compat::{Url, parse_url_list};
use membership::{InitialCluster, Member, Membership};
use prost::Message as _;
use wal::WalSnapshot;
use wal::snap::Snapshotter;

use self::rewrite::NewRevision;
use crate::{Error, Interrupt};

/// The term of the initial entries in a restored WAL, by which a member recognizes such a log.
const INITIAL_TERM: u64 = 1;

/// Options of `snapshot restore`. The fields correspond to its flags.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // documented by the flags of the same names
pub struct Restore {
    pub snapshot: PathBuf,
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
    pub name: String,
    pub initial_cluster: String,
    pub initial_cluster_token: String,
    pub initial_advertise_peer_urls: String,
    pub skip_hash_check: bool,
    /// Only logged: the memory map is never larger than the file.
    pub initial_memory_map_size: u64,
    /// Added to the last revision, which is then marked as compacted; 0 does neither.
    pub bump_revision: u64,
}

/// A database that was written into the staging directory.
pub(crate) struct Filled {
    /// Whether its pages are known to be intact.
    pub is_verified: bool,
    pub revision: NewRevision,
    /// The term after which the new cluster holds its first election.
    pub term: u64,
    /// Appended to the cluster's token. If it describes the data, members that were restored
    /// differently get different cluster IDs, and reject each other.
    pub token_suffix: String,
    /// The content of the `backup-history` marker, if the data comes from a backup.
    pub backup_history: Option<backup::write::Marker>,
}

/// The initial configuration of the new cluster.
struct NewCluster {
    members: Vec<Member>,
    own_id: u64,
    cluster_id: u64,
}

impl Restore {
    pub(crate) fn dirs(&self) -> DataDir {
        DataDir::new(&self.data_dir, self.wal_dir.as_deref())
    }

    /// Creates the data directory.
    pub fn run(&self, interrupt: &Interrupt) -> Result<(), Error> {
        let fs = self.dirs().file_system_to_create();
        self.run_on(&fs, wal::Options::for_tools(), interrupt)
    }

    /// Like [`Restore::run`], but uses `fs` and creates the WAL with the given options.
    pub fn run_on(
        &self,
        fs: &Arc<dyn Fs>,
        log: wal::Options,
        interrupt: &Interrupt,
    ) -> Result<(), Error> {
        self.run_with(fs, log, OtherFiles::Reject, interrupt, |path| {
            let snapshot = &self.snapshot;
            let skip_check = self.skip_hash_check;
            let digest = copy::copy(fs.as_ref(), snapshot, path, skip_check, interrupt)?;
            let filled = Filled {
                is_verified: digest == copy::Digest::Verified,
                revision: match self.bump_revision {
                    0 => NewRevision::Same,
                    amount => NewRevision::PastLastRecord(amount),
                },
                term: INITIAL_TERM,
                token_suffix: String::new(),
                backup_history: None,
            };
            Ok((filled, ()))
        })
    }

    /// Like [`Restore::run_on`], but `fill` writes the database to the path that it is given.
    pub(crate) fn run_with<T>(
        &self,
        fs: &Arc<dyn Fs>,
        log: wal::Options,
        other_files: OtherFiles,
        interrupt: &Interrupt,
        fill: impl FnOnce(&Path) -> Result<(Filled, T), Error>,
    ) -> Result<T, Error> {
        let mut new_cluster = self.validate_cluster("")?;
        let mut stage = Stage::begin(fs.as_ref(), &self.dirs(), other_files)?;
        self.log("restoring snapshot");
        let (filled, result) = fill(&stage.staged().db())?;
        if !filled.token_suffix.is_empty() {
            // A sole member need not agree with another run. Its ID is new even for the same data,
            // because the members that joined an earlier restore have a different log.
            let suffix = match new_cluster.members.len() {
                1 => format!("{}/{}", filled.token_suffix, crate::clock::now()),
                _ => filled.token_suffix,
            };
            new_cluster = self.validate_cluster(&suffix)?;
        }
        if let Some(history) = filled.backup_history {
            stage.set_backup_parent(history);
        } else {
            let marker = provenance::marker(fs, &stage.staged().db());
            stage.set_backup_parent(marker);
        }
        let position = WalSnapshot {
            index: new_cluster.members.len() as u64,
            term: INITIAL_TERM,
            conf_state: Some(new_cluster.conf_state()),
        };
        let change = rewrite::Change {
            members: &new_cluster.members,
            removed: &[],
            version: None,
            cluster_id: new_cluster.cluster_id,
            position: &position,
            revision: filled.revision,
            is_verified: filled.is_verified,
        };
        let membership = rewrite::rewrite(fs, &stage.staged().db(), &change, interrupt)?;
        write_log(
            fs,
            log,
            stage.staged(),
            &new_cluster,
            &position,
            &membership,
            filled.term,
        )?;
        interrupt.check()?;
        stage.finish()?;
        self.log("restored snapshot");
        crate::restrictions::warn_of_restored_alarms(&self.dirs().db());
        Ok(result)
    }

    /// Validates the cluster configuration, as a bootstrapping member would.
    fn validate_cluster(&self, token_suffix: &str) -> Result<NewCluster, Error> {
        let advertised: Vec<Url> = parse_url_list(self.initial_advertise_peer_urls.split(','))?;
        let cluster = InitialCluster::parse(&self.initial_cluster)?;
        cluster.verify_bootstrap(&self.name, &advertised, false, &mut resolve::same_urls())?;
        let mut members =
            cluster.members(&format!("{}{token_suffix}", self.initial_cluster_token))?;
        let own_id = members
            .iter()
            .find(|member| member.name == self.name)
            .map_or(0, |member| member.id);
        members.sort_unstable_by_key(|member| member.id);
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        Ok(NewCluster {
            members,
            own_id,
            cluster_id: membership::cluster_id(&ids),
        })
    }

    fn log(&self, message: &'static str) {
        let dirs = self.dirs();
        tracing::info!(
            path = %self.snapshot.display(),
            "wal-dir" = %dirs.wal.display(),
            "data-dir" = %self.data_dir.display(),
            "snap-dir" = %dirs.snap.display(),
            "initial-memory-map-size" = self.initial_memory_map_size,
            "{message}"
        );
    }
}

impl NewCluster {
    fn conf_state(&self) -> ConfState {
        ConfState {
            voters: self.members.iter().map(|member| member.id).collect(),
            ..ConfState::default()
        }
    }

    /// Returns the initial WAL entries: one conf change per member, ordered by ID.
    fn entries(&self) -> Vec<Entry> {
        let change = |member: &Member| ConfChange {
            r#type: ConfChangeType::AddNode as i32,
            node_id: member.id,
            context: member.to_json().into(),
            ..ConfChange::default()
        };
        let entry = |(member, index)| Entry {
            r#type: EntryType::ConfChange as i32,
            term: INITIAL_TERM,
            index,
            data: change(member).encode_to_vec().into(),
        };
        self.members.iter().zip(1..).map(entry).collect()
    }
}

/// Writes the WAL of an initial member that has applied all conf changes, and the `.snap` file that
/// releases before 3.7 start from.
fn write_log(
    fs: &Arc<dyn Fs>,
    options: wal::Options,
    dirs: &DataDir,
    new_cluster: &NewCluster,
    position: &WalSnapshot,
    membership: &Membership,
    term: u64,
) -> Result<(), Error> {
    let metadata = Metadata {
        node_id: new_cluster.own_id,
        cluster_id: new_cluster.cluster_id,
    };
    let mut log = wal::Wal::create(fs.clone(), &dirs.wal, &metadata.encode_to_vec(), options)?;
    let state = HardState {
        term,
        vote: new_cluster.members.first().map_or(0, |member| member.id),
        commit: position.index,
    };
    log.save(Some(&state), &new_cluster.entries())?;
    let document = v2store::Cluster::from(membership).to_document();
    save_snapshot_file(fs, &dirs.snap, position, document)?;
    log.save_snapshot(position)?;
    log.close()?;
    Ok(())
}

/// Writes the `.snap` file of a snapshot record, with the `document` of a v2 store.
pub(crate) fn save_snapshot_file(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    position: &WalSnapshot,
    document: Vec<u8>,
) -> Result<(), Error> {
    let snapshot = Snapshot {
        data: document.into(),
        metadata: SnapshotMetadata {
            conf_state: position.conf_state.clone().unwrap_or_default(),
            index: position.index,
            term: position.term,
        },
    };
    let observer = Arc::new(wal::NoObserver);
    Snapshotter::new(fs.clone(), dir, observer).save(&snapshot)?;
    Ok(())
}
