//! A copy of a stopped member that has forgotten its cluster: `backup`, as etcd's tools had it up to 3.5.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::{ConfState, Entry, EntryType, Snapshot, SnapshotMetadata};
use backend::Bucket;
use cluster::Member;
use disk::Fs;
use gotext::Hex;
use wal::WalSnapshot;
use wal::snap::Snapshotter;

use super::History;
use super::migrate::{copy_database, database_of};
use super::place::Place;
use crate::files::{self, Layout};
use crate::{Error, Interrupt};

/// The name and the URL of the only member. They say what to do.
const NAME: &str = "etcdctl-v2-backup";
const PEER_URL: &str = "http://use-flag--force-new-cluster:2080";

/// What `backup` is asked for.
#[derive(Clone, Debug)]
pub struct Backup {
    /// The data directory of a stopped member.
    pub data_dir: PathBuf,
    /// Its log, if that has a place of its own.
    pub wal_dir: Option<PathBuf>,
    /// Where the copy goes.
    pub backup_dir: PathBuf,
    /// Where the log of the copy goes, if not below `backup_dir`.
    pub backup_wal_dir: Option<PathBuf>,
    /// Whether keys of the v3 API are copied.
    pub with_v3: bool,
    /// Id of the member in the copy: any number that no member has.
    pub member_id: u64,
    /// How long to wait for the lock of the database; `None` for ever.
    pub timeout: Option<Duration>,
}

impl Backup {
    /// Makes the copy. A member starts from it with `--force-new-cluster`.
    pub fn run(&self, interrupt: &Interrupt) -> Result<(), Error> {
        let fs = files::real();
        files::must_exist(&self.data_dir)?;
        let old = Layout::new(&self.data_dir, self.wal_dir.as_deref());
        let history = History::read(fs.as_ref(), &old)?;
        let place = Place::new(
            fs.as_ref(),
            &self.backup_dir,
            self.backup_wal_dir.as_deref(),
            &old,
        )?;
        let new = &place.layout;
        let member = Member {
            id: self.member_id,
            name: NAME.to_owned(),
            peer_urls: vec![PEER_URL.to_owned()],
            ..Member::default()
        };
        if self.with_v3
            && let Some(from) = database_of(fs.as_ref(), &old, &history)
        {
            copy_database(&fs, &from, &new.db(), self.timeout, interrupt)?;
            forget_cluster(&fs, new, &member)?;
        }
        let snapshot = history
            .snapshot
            .as_ref()
            .map(|snapshot| self.snapshot(snapshot, &member));
        let snapshot = snapshot.transpose()?;
        if let Some(snapshot) = &snapshot {
            Snapshotter::new(fs.clone(), &new.snap, Arc::new(wal::NoObserver)).save(snapshot)?;
        }
        let entries: Vec<Entry> = history
            .entries
            .iter()
            .map(|entry| self.entry(entry))
            .collect();
        let options = wal::Options::for_tools();
        let mut log = wal::Wal::create(fs.clone(), &new.wal, &history.metadata, options)?;
        if let Some(snapshot) = snapshot {
            log.save_snapshot(&WalSnapshot {
                index: snapshot.metadata.index,
                term: snapshot.metadata.term,
                conf_state: Some(snapshot.metadata.conf_state),
            })?;
        }
        log.save(Some(&history.state), &entries)?;
        log.close()?;
        interrupt.check()?;
        place.finish()?;
        Ok(())
    }

    /// The `.snap` file with the one member in place of all others.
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

    /// The same entry, but for what it says about members.
    fn entry(&self, entry: &Entry) -> Entry {
        if self.keeps(entry) {
            return entry.clone();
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
        self.with_v3 && !is_of_member(entry)
    }
}

/// Whether a request of the v3 API publishes the addresses of a member.
fn is_of_member(entry: &Entry) -> bool {
    api::decode_internal(entry.data.clone())
        .is_ok_and(|request| request.cluster_member_attr_set.is_some())
}

/// Makes the copy's member the only one of its database.
fn forget_cluster(fs: &Arc<dyn Fs>, layout: &Layout, member: &Member) -> Result<(), Error> {
    let db = bbolt::Db::open(fs.clone(), &layout.db(), bbolt::Options::default())?;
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
