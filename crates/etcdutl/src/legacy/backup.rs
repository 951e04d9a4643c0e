//! `etcdutl backup`: copies a stopped member without its membership, as etcd's tools did up to 3.5.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{ConfState, Entry, EntryType, Snapshot, SnapshotMetadata};
use backend::Bucket;
use data_dir::{DataDir, OtherFiles, Stage, chown_like};
use disk::Fs;
use go_compat::Hex;
use membership::Member;
use wal::WalSnapshot;
use wal::snap::Snapshotter;

use super::History;
use super::migrate::{copy_database, find_database};
use crate::files;
use crate::{Error, Interrupt};

/// Placeholder name of the only member in the copy.
const NAME: &str = "etcdctl-v2-backup";
/// Placeholder peer URL of that member, which tells the operator which flag to use.
const PEER_URL: &str = "http://use-flag--force-new-cluster:2080";

/// Options of `backup`.
#[derive(Clone, Debug)]
pub struct Backup {
    /// The data directory of a stopped member.
    pub data_dir: PathBuf,
    /// The member's WAL directory, if it is separate.
    pub wal_dir: Option<PathBuf>,
    /// The destination directory.
    pub backup_dir: PathBuf,
    /// The destination of the WAL, if it is outside `backup_dir`.
    pub backup_wal_dir: Option<PathBuf>,
    /// Whether keys of the v3 API are copied.
    pub with_v3: bool,
    /// ID of the member in the copy. It must differ from all existing member IDs.
    pub member_id: u64,
    /// Timeout for the database lock; `None` waits indefinitely.
    pub timeout: Option<Duration>,
}

impl Backup {
    /// Creates the copy. Start a member from it with `--force-new-cluster`.
    pub fn run(&self, interrupt: &Interrupt) -> Result<(), Error> {
        let old = DataDir::new(&self.data_dir, self.wal_dir.as_deref());
        let copy = DataDir::new(&self.backup_dir, self.backup_wal_dir.as_deref());
        files::must_exist(&old.root)?;
        let fs = old.file_system_to_copy(&copy);
        let mut history = History::read_without_entries(fs.as_ref(), &old)?;
        let stage = Stage::begin(fs.as_ref(), &copy, OtherFiles::Reject)?;
        let new = stage.staged();
        let member = Member {
            id: self.member_id,
            name: NAME.to_owned(),
            peer_urls: vec![PEER_URL.to_owned()],
            ..Member::default()
        };
        if self.with_v3
            && let Some(from) = find_database(fs.as_ref(), &old, &history)
        {
            copy_database(&fs, &from, &new.db(), self.timeout, interrupt)?;
            reset_membership(&fs, new, &member)?;
        }
        let snapshot = history
            .snapshot
            .as_ref()
            .map(|snapshot| self.snapshot(snapshot, &member));
        let snapshot = snapshot.transpose()?;
        if let Some(snapshot) = &snapshot {
            Snapshotter::new(fs.clone(), &new.snap, Arc::new(wal::NoObserver)).save(snapshot)?;
        }
        let options = wal::Options::for_tools();
        let mut log = wal::Wal::create(fs.clone(), &new.wal, &history.metadata, options)?;
        if let Some(snapshot) = snapshot {
            log.save_snapshot(&WalSnapshot {
                index: snapshot.metadata.index,
                term: snapshot.metadata.term,
                conf_state: Some(snapshot.metadata.conf_state),
            })?;
        }
        history.stream_entries(fs.as_ref(), &old, |entry| {
            interrupt.check()?;
            Ok(log.append(None, &[self.entry(entry)])?)
        })?;
        log.save(Some(&history.state), &[])?;
        log.close()?;
        interrupt.check()?;
        stage.finish()?;
        // The directories may have existed.
        chown_like(&copy.root, &old.member)?;
        chown_like(&copy.wal, &old.member)?;
        Ok(())
    }

    /// Returns the snapshot with `member` as its only member.
    fn snapshot(&self, old: &Snapshot, member: &Member) -> Result<Snapshot, Error> {
        let mut store = v2store::Store::from_document(&old.data)?;
        store.replace_members(std::slice::from_ref(member));
        let conf_state = ConfState {
            voters: vec![self.member_id],
            ..ConfState::default()
        };
        Ok(Snapshot {
            data: store.to_document().into(),
            metadata: SnapshotMetadata {
                conf_state,
                index: old.metadata.index,
                term: old.metadata.term,
            },
        })
    }

    /// Returns the entry, or an empty entry at the same position if it is not to be copied.
    fn entry(&self, entry: Entry) -> Entry {
        if self.keeps(&entry) {
            return entry;
        }
        Entry {
            r#type: EntryType::Normal as i32,
            term: entry.term,
            index: entry.index,
            ..Entry::default()
        }
    }

    fn keeps(&self, entry: &Entry) -> bool {
        if entry.r#type != EntryType::Normal as i32 {
            return false;
        }
        if let Some(request) = v2store::Request::in_entry(&entry.data) {
            return !request.is_member_attributes();
        }
        self.with_v3 && !publishes_attributes(entry)
    }
}

/// Whether the entry is a v3 request that publishes a member's attributes.
fn publishes_attributes(entry: &Entry) -> bool {
    api::decode_internal(entry.data.clone())
        .is_ok_and(|request| request.cluster_member_attr_set.is_some())
}

/// Makes `member` the only member in the copied database.
fn reset_membership(fs: &Arc<dyn Fs>, dirs: &DataDir, member: &Member) -> Result<(), Error> {
    let options = bbolt::Options {
        checks_scan: true,
        ..bbolt::Options::default()
    };
    let db = bbolt::Db::open(fs.clone(), &dirs.db(), options)?;
    let mut tx = db.write()?;
    for bucket in [Bucket::Cluster, Bucket::Members, Bucket::MembersRemoved] {
        let name = bucket.name().as_bytes();
        if tx.view(name)?.is_some() {
            tx.delete_bucket(name)?;
        }
        let mut new = tx.create_bucket(name)?;
        if bucket == Bucket::Members {
            let key = Hex(member.id).to_string();
            new.put(key.as_bytes(), member.to_json().as_bytes())?;
        }
    }
    tx.commit()?;
    db.close()?;
    Ok(())
}
