//! Forcing a new cluster, for `--force-new-cluster` and `etcdutl recover`: turns the committed state
//! of one member into a single-member cluster.

use std::io;

use api::raftpb::{Entry, EntryType};
use disk::{Fs, OpenOptions};
use go_compat::Hex;
use membership::{Change, Membership};
use prost::Message as _;
use wal::{Recovered, Wal, WalSnapshot};

use crate::{DataDir, Error, Marker, members_after};

/// The peer URL that etcd assigns to a member that is missing from its own membership.
const FALLBACK_PEER_URL: &str = "http://localhost:2380";

impl DataDir {
    /// Discards the uncommitted entries, appends committed conf changes that remove all other
    /// members, and drops the markers that refer to the old cluster. `consistent` is the database's
    /// consistent index, which may exceed the WAL's commit index because that is not synced.
    pub fn force_new_cluster(
        &self,
        fs: &dyn Fs,
        wal: &mut Wal,
        recovered: &mut Recovered,
        membership: &Membership,
        consistent: u64,
    ) -> Result<(), Error> {
        let (in_log, local) = (recovered.hard_state.commit, membership.local_id());
        let commit = in_log.max(consistent);
        let members = members_after(membership, &recovered.entries, consistent, commit);
        if members.is_removed(local) {
            return Err(Error::Removed(local));
        }
        self.end_backup_history(fs)?;
        self.record_fork(fs, &members, commit);
        // The marker may say that the old cluster has removed this member.
        self.discard_marker(fs, Marker::AutoJoin)?;
        self.discard_uncommitted_snapshots(fs, wal, &recovered.snapshot, commit)?;
        let forced = replace_uncommitted(recovered, commit, &changes(&members));
        tracing::info!(
            "cluster-id" = %Hex(membership.cluster_id()),
            "local-member-id" = %Hex(local),
            "wal-commit-index" = in_log,
            "commit-index" = recovered.hard_state.commit,
            "forcing restart member"
        );
        wal.save(Some(&recovered.hard_state), &forced)?;
        recovered.entries.extend(forced);
        self.allow_voting(fs)
    }

    /// Discards a snapshot whose installation a crash has interrupted. Its record would become valid
    /// once the new cluster has committed that index, and a restart would return to the old cluster.
    fn discard_uncommitted_snapshots(
        &self,
        fs: &dyn Fs,
        wal: &mut Wal,
        start: &WalSnapshot,
        commit: u64,
    ) -> Result<(), Error> {
        let mut stale = wal::snapshots_after(fs, &self.wal, start.index)?;
        stale.retain(|record| record.index > commit);
        if stale.is_empty() {
            return Ok(());
        }
        // Stele and etcd 3.7 start from the last valid record, and older releases from the newest file.
        wal.repeat_snapshot(start)?;
        for record in stale {
            let path = self
                .snap
                .join(wal::snap::file_name(record.term, record.index));
            if fs.exists(&path) {
                fs.remove_file(&path)
                    .map_err(Error::file("remove", &path))?;
            }
        }
        fs.sync_dir(&self.snap)
            .map_err(Error::file("sync", &self.snap))
    }

    /// Keeps a new cluster from continuing the backup history of the old one, whose lost writes its
    /// retention would delete. Its first start need not have a backup URL, and may be cut short.
    pub fn end_backup_history(&self, fs: &dyn Fs) -> Result<(), Error> {
        let content = self.read_marker(fs, Marker::BackupHistory);
        let detached = content.ok().flatten().as_deref().and_then(detach);
        let replace = |new: Vec<u8>| {
            self.write_marker(fs, Marker::BackupHistory, &new).is_ok()
                || self.overwrite_backup_marker(fs, new).is_ok()
        };
        if detached.is_some_and(replace) {
            return Ok(());
        }
        // This loses the name of the parent, and whether it was encrypted.
        self.discard_marker(fs, Marker::BackupHistory)
    }

    /// Overwrites the marker in place, which most file systems allow on a full disk.
    fn overwrite_backup_marker(&self, fs: &dyn Fs, mut json: Vec<u8>) -> io::Result<()> {
        let file = fs.open(&self.marker(Marker::BackupHistory), OpenOptions::write())?;
        // The old content was just read and parsed, so its length is bounded.
        json.resize(json.len().max(file.len()? as usize), b' ');
        file.write_all_at(&json, 0)?;
        file.sync_data()
    }
}

/// Clears the inode number in a backup marker, so that the directory counts as a copy. The other
/// fields belong to the backup extension.
fn detach(content: &[u8]) -> Option<Vec<u8>> {
    let mut marker: serde_json::Value = serde_json::from_slice(content).ok()?;
    *marker.get_mut("directory")? = 0.into();
    serde_json::to_vec(&marker).ok()
}

/// Returns the changes that leave the local member as the only one, and as a voter.
fn changes(members: &Membership) -> Vec<Change> {
    let local = members.local_id();
    let mut changes = Vec::new();
    if members.local().is_none() {
        let member = membership::Member {
            id: local,
            peer_urls: vec![FALLBACK_PEER_URL.to_owned()],
            ..membership::Member::default()
        };
        let as_learner = false;
        changes.push(Change::Add { member, as_learner });
    }
    if members.local().is_some_and(|member| member.is_learner) {
        // Otherwise there would be no voter. etcd leaves such a member waiting for a leader
        // forever.
        changes.push(Change::Promote(local));
    }
    let others = members.members().filter(|member| member.id != local);
    changes.extend(others.map(|member| Change::Remove(member.id)));
    changes
}

/// Returns the entries that take the place of those after `commit`, and commits them in the hard
/// state.
fn replace_uncommitted(recovered: &mut Recovered, commit: u64, changes: &[Change]) -> Vec<Entry> {
    let has_uncommitted = recovered
        .entries
        .last()
        .is_some_and(|entry| entry.index > commit);
    discard_uncommitted(recovered, commit);
    let state = &mut recovered.hard_state;
    // If the latest hard state was lost, the stored one has an older term than the last entries.
    if let Some(last) = recovered
        .entries
        .last()
        .filter(|entry| entry.term > state.term)
    {
        (state.term, state.vote) = (last.term, 0);
    }
    // A joiner that has never heard from a leader is in term 0, which no entry may have.
    state.term = state.term.max(1);
    let entry = |change: &Change| Entry {
        r#type: EntryType::ConfChange as i32,
        data: change.encode(0).encode_to_vec().into(),
        ..Entry::default()
    };
    let mut forced: Vec<Entry> = changes.iter().map(entry).collect();
    if forced.is_empty() && has_uncommitted {
        // A WAL forgets entries only when another one takes their index.
        forced.push(Entry::default());
    }
    state.commit = commit;
    for entry in &mut forced {
        state.commit += 1;
        (entry.term, entry.index) = (state.term, state.commit);
    }
    forced
}

/// Discards the entries after `commit`, which no other member may have seen.
fn discard_uncommitted(recovered: &mut Recovered, commit: u64) {
    let keep = commit.saturating_sub(recovered.snapshot.index);
    let keep = usize::try_from(keep).unwrap_or(usize::MAX);
    if let Some(first) = recovered.entries.get(keep) {
        tracing::info!(
            "entry-index" = first.index,
            "commit-index-from-wal" = commit,
            "number-of-discarded-entries" = recovered.entries.len() - keep,
            "discarding uncommitted WAL entries"
        );
        recovered.entries.truncate(keep);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_that_is_overwritten_on_a_full_disk_keeps_the_encryption() {
        let (home, fs) = (tempfile::tempdir().unwrap(), &disk::RealFs);
        let (dirs, marker) = (DataDir::new(home.path(), None), Marker::BackupHistory);
        std::fs::create_dir_all(&dirs.snap).unwrap();
        let old = serde_json::json!({"directory": 123_456, "is_encrypted": true});
        dirs.write_marker(fs, marker, old.to_string().as_bytes())
            .unwrap();
        dirs.overwrite_backup_marker(fs, detach(old.to_string().as_bytes()).unwrap())
            .unwrap();
        let new = serde_json::json!({"directory": 0, "is_encrypted": true});
        let content = dirs.read_marker(fs, marker).unwrap().unwrap();
        assert_eq!(serde_json::from_slice(&content).ok(), Some(new));
    }

    #[test]
    fn the_discarded_tail_of_a_sole_voter_is_overwritten() {
        let mut log = Recovered::default();
        log.entries.push(Entry {
            index: 1,
            data: "uncommitted".into(),
            ..Entry::default()
        });
        let forced = replace_uncommitted(&mut log, 0, &[]);
        assert!(matches!(&forced[..], [entry] if entry.index == 1 && entry.data.is_empty()));
    }

    #[test]
    fn forced_entries_of_an_empty_log_have_a_term() {
        let mut empty = Recovered::default();
        let forced = replace_uncommitted(&mut empty, 0, &[Change::Promote(1)]);
        assert_eq!((forced[0].term, empty.hard_state.term), (1, 1));
    }
}
