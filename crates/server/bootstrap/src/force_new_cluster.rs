//! `--force-new-cluster`: turns the committed state of one member into a single-member cluster.

use api::raftpb::{Entry, EntryType};
use go_compat::Hex;
use membership::{Change, Membership, Replay};
use prost::Message as _;
use wal::{Recovered, Wal};

use super::{DataDir, Marker};
use crate::StartError;

/// The peer URL that etcd assigns to a member that is missing from its own membership.
const FALLBACK_PEER_URL: &str = "http://localhost:2380";

/// Keeps the new cluster from continuing the backup history of the old one, whose lost writes its
/// retention would delete. This start need not have a backup URL, and may be cut short.
pub(super) fn end_backup_history(fs: &dyn disk::Fs, dirs: &DataDir) -> Result<(), StartError> {
    let content = dirs.read_marker(fs, Marker::BackupHistory).ok().flatten();
    let detached = content.and_then(|content| detach(&content));
    if detached.is_some_and(|new| dirs.write_marker(fs, Marker::BackupHistory, &new).is_ok()) {
        return Ok(());
    }
    // This also works on a full disk, and loses only the name of the parent.
    let removed = dirs.remove_marker(fs, Marker::BackupHistory);
    removed.map_err(|error| StartError::Failed(format!("cannot end the backup history: {error}")))
}

/// Clears the inode number in a backup marker, so that the directory counts as a copy. The other
/// fields belong to the backup extension.
fn detach(content: &[u8]) -> Option<Vec<u8>> {
    let mut marker: serde_json::Value = serde_json::from_slice(content).ok()?;
    *marker.get_mut("directory")? = 0.into();
    serde_json::to_vec(&marker).ok()
}

/// Discards the uncommitted entries and appends committed conf changes that remove all other
/// members. `consistent` is the database's consistent index, which may exceed the WAL's commit
/// index because that is not synced.
pub(super) fn force_new_cluster(
    wal: &mut Wal,
    recovered: &mut Recovered,
    membership: &Membership,
    consistent: u64,
) -> Result<(), StartError> {
    let in_log = recovered.hard_state.commit;
    let commit = in_log.max(consistent);
    discard_uncommitted(recovered, commit);
    let local = membership.local_id();
    let members = members_at_end(membership, &recovered.entries, consistent);
    if members.is_removed(local) {
        return Err(StartError::Failed(format!(
            "member {} was removed from its cluster and cannot force a new one; to use its data, restore it as a new \
             cluster: etcdutl snapshot restore --skip-hash-check <data-dir>/member/snap/db",
            Hex(local)
        )));
    }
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
    // If the latest hard state was lost, the stored one has an older term than the last entries.
    let last_term = recovered.entries.last().map_or(0, |entry| entry.term);
    let term = recovered.hard_state.term.max(last_term);
    let forced: Vec<Entry> = changes
        .iter()
        .zip(commit + 1..)
        .map(|(change, index)| Entry {
            r#type: EntryType::ConfChange as i32,
            term,
            index,
            data: change.encode(0).encode_to_vec().into(),
        })
        .collect();
    recovered.hard_state.commit = commit + forced.len() as u64;
    tracing::info!(
        "cluster-id" = %Hex(membership.cluster_id()),
        "local-member-id" = %Hex(local),
        "wal-commit-index" = in_log,
        "commit-index" = recovered.hard_state.commit,
        "forcing restart member"
    );
    wal.save(Some(&recovered.hard_state), &forced)
        .map_err(|error| StartError::Fatal {
            message: "failed to save hard state and entries",
            error: error.to_string(),
        })?;
    recovered.entries.extend(forced);
    Ok(())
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

/// Returns the membership after the last entry: the database's, plus the later conf changes in the
/// log.
fn members_at_end(membership: &Membership, entries: &[Entry], consistent: u64) -> Membership {
    let mut replay = Replay::after(membership);
    let unapplied = entries.iter().filter(|entry| entry.index > consistent);
    unapplied.for_each(|entry| replay.apply(entry));
    replay.finish()
}
