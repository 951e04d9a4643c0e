//! Forcing a new cluster, for `--force-new-cluster`: turns the committed state
//! of one member into a single-member cluster.

use api::raftpb::{Entry, EntryType};
use disk::Fs;
use go_compat::Hex;
use membership::{Change, Membership};
use prost::Message as _;
use wal::{Recovered, Wal, WalSnapshot};

use crate::{DataDir, Error, Marker, files, members_after};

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
        let in_log = recovered.hard_state.commit;
        let local = membership.local_id();
        let commit = in_log.max(consistent);
        let members = members_after(membership, &recovered.entries, consistent, commit);
        if members.is_removed(local) {
            return Err(Error::Removed(local));
        }
        self.end_backup_history(fs)?;
        self.record_fork(fs, &members, commit);
        // The marker may say that the old cluster has removed this member.
        self.remove_marker(fs, Marker::AutoJoin)?;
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
        // Stele and etcd 3.7 start from the last valid record, and etcd up to 3.6 from the newest
        // file.
        wal.repeat_snapshot(start)?;
        let paths = stale.iter().map(|record| self.snap_file(record));
        for path in paths.filter(|path| fs.exists(path)) {
            files::remove(fs, &path)?;
        }
        fs.sync_dir(&self.snap)
            .map_err(Error::file("sync", &self.snap))
    }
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
    let has_uncommitted = discard_uncommitted(recovered, commit);
    let state = &mut recovered.hard_state;
    let last = recovered.entries.last();
    // If the latest hard state was lost, the stored one has an older term than the last entries.
    if let Some(last) = last.filter(|entry| entry.term > state.term) {
        state.term = last.term;
        state.vote = 0;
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
        entry.term = state.term;
        entry.index = state.commit;
    }
    forced
}

/// Discards the entries after `commit`, which no other member may have seen. Returns whether there
/// were any.
fn discard_uncommitted(recovered: &mut Recovered, commit: u64) -> bool {
    let keep = recovered.entries.partition_point(|it| it.index <= commit);
    let discarded = recovered.entries.split_off(keep);
    if let Some(first) = discarded.first() {
        tracing::info!(
            "entry-index" = first.index,
            "commit-index-from-wal" = commit,
            "number-of-discarded-entries" = discarded.len(),
            "discarding uncommitted WAL entries"
        );
    }
    !discarded.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn forced_entries_take_the_term_of_the_log_if_the_hard_state_is_older() {
        let mut log = Recovered::default();
        log.hard_state.term = 2;
        log.hard_state.vote = 7;
        log.entries.push(Entry {
            index: 1,
            term: 3,
            ..Entry::default()
        });
        let forced = replace_uncommitted(&mut log, 1, &[Change::Remove(2)]);
        assert_eq!((forced[0].term, forced[0].index), (3, 2));
        let state = log.hard_state;
        assert_eq!((state.term, state.vote, state.commit), (3, 0, 2));
    }

    /// Returns the changes that member 1 makes to members with these IDs and learner flags.
    fn changes_to(members: &[(u64, bool)]) -> Vec<Change> {
        let settings = membership::Settings {
            local_id: 1,
            cluster_id: 9,
            max_learners: 1,
            server_version: membership::Version::RELEASE,
        };
        let members = members.iter().map(|&(id, is_learner)| membership::Member {
            id,
            is_learner,
            ..membership::Member::default()
        });
        changes(&Membership::of(settings, members, [], None))
    }

    #[test]
    fn the_forcing_member_becomes_a_voter_before_the_others_are_removed() {
        use Change::{Add, Promote, Remove};
        assert_eq!(changes_to(&[(1, false), (2, true)]), [Remove(2)]);
        assert_eq!(
            changes_to(&[(1, true), (2, false)]),
            [Promote(1), Remove(2)]
        );
        let unlisted = changes_to(&[(2, false)]);
        let [Add { member, as_learner }, Remove(2)] = &unlisted[..] else {
            panic!("{unlisted:?}");
        };
        assert_eq!((member.id, *as_learner), (1, false));
        assert_eq!(member.peer_urls, [FALLBACK_PEER_URL]);
    }
}
