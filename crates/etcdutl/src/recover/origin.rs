//! The check that all copies come from one Raft log. A restore starts the indexes again, often
//! under the same cluster ID, so the highest index alone could select older data. A forced
//! cluster forks the log, and each side has writes that the other lacks.
//!
//! Two copies have diverged if one lacks a conf change of the other, although it has committed that
//! index. The index comes from the WAL, or from the marker `forks` once the WAL is purged. Without
//! either, a copy from the old cluster with a lower index looks as if it merely lagged.

use std::collections::BTreeSet;

use backup::Id;
use backup::write::{Marker, MarkerContent};
use go_compat::Hex;
use membership::{Change, Membership};

use super::BackupEnd;
use crate::Error;
use crate::check::Inspection;

/// What a directory or the backup shows of the log that it comes from.
pub(super) struct Origin {
    name: String,
    /// The cluster ID, or 0 if it is unknown.
    cluster_id: u64,
    /// Its backup history, and whether it has only been restored from that.
    history: Option<(Id, bool)>,
    /// An index and the revision at that index.
    position: Option<(u64, i64)>,
}

/// Returns the backup history that a directory names, and whether it was only restored from it.
fn history(survivor: &Inspection) -> Option<(Id, bool)> {
    let marker = survivor.dirs.backup_marker::<Marker>(&disk::RealFs)?;
    Some((marker.history.lineage.history, marker.directory == 0))
}

/// Returns the history that a directory's cluster has written to.
pub(super) fn own_history(survivor: &Inspection) -> Option<Id> {
    history(survivor).and_then(|(id, is_restored)| (!is_restored).then_some(id))
}

/// Returns the URL to which the cluster of the `survivors` has written its backups, if one records it.
pub(super) fn recorded_url(survivors: &[Inspection]) -> Option<String> {
    let writers = survivors.iter().filter(|it| own_history(it).is_some());
    let mut markers =
        writers.filter_map(|it| it.dirs.backup_marker::<MarkerContent>(&disk::RealFs));
    markers.find_map(|marker| marker.history.url)
}

/// Returns whether a recovery has already put all of `backup` into a directory.
pub(super) fn was_recovered_from(survivor: &Inspection, backup: &BackupEnd) -> bool {
    let fork = survivor.state.forks.last();
    history(survivor) == Some((backup.manifest.history, true))
        && survivor.log.ids.cluster_id == backup.manifest.cluster.0
        && fork.is_some_and(|fork| fork.index >= backup.manifest.end.index)
        && survivor.remnant().is_usable()
}

pub(super) fn copies<'a>(
    survivors: impl IntoIterator<Item = &'a Inspection>,
    backup: Option<&BackupEnd>,
) -> Vec<Origin> {
    let directories = survivors.into_iter().map(|it| {
        let has_position = it.applied() > 0 && it.remnant().is_usable();
        let content = it.content.as_ref().filter(|_| has_position);
        Origin {
            name: it.dir.display().to_string(),
            cluster_id: it.log.ids.cluster_id,
            history: history(it),
            position: content.map(|content| (it.applied(), content.revision())),
        }
    });
    let backup = backup.map(|BackupEnd { manifest, .. }| Origin {
        name: "the backup".to_owned(),
        cluster_id: manifest.cluster.0,
        history: Some((manifest.history, false)),
        position: Some((manifest.end.index, manifest.end.revision)),
    });
    directories.chain(backup).collect()
}

/// Fails unless the indexes of all copies can be compared.
pub(super) fn check_comparable(
    all: &[Inspection],
    backup: Option<&BackupEnd>,
) -> Result<(), Error> {
    let copies = copies(all, backup);
    check_clusters(&copies)?;
    check_histories(&copies)?;
    // A fork can contradict the revisions too, but needs other advice than a restore.
    let mut pairs = all
        .iter()
        .flat_map(|one| all.iter().map(move |other| (one, other)));
    if let Some((_, facts)) = pairs.find_map(|(one, other)| missed_change(one, other)) {
        return Err(Error::Other(format!(
            "{facts}; their logs have diverged, as after a recovery or --force-new-cluster, and cannot be merged. Pass only the copies \
             of one side; the writes that only the other side has are lost"
        )));
    }
    check_revisions(&copies)
}

pub(super) fn check_clusters(copies: &[Origin]) -> Result<(), Error> {
    let mut ids: BTreeSet<u64> = copies.iter().map(|it| it.cluster_id).collect();
    ids.remove(&0);
    let ids: Vec<String> = ids.into_iter().map(|id| Hex(id).to_string()).collect();
    if ids.len() < 2 {
        return Ok(());
    }
    let message = format!(
        "the copies belong to different clusters: {}",
        ids.join(", ")
    );
    Err(Error::Other(message))
}

/// Returns the members of a directory, unless entries between its database and its WAL are missing.
fn exact_members(it: &Inspection) -> Option<&Membership> {
    let is_exact = it.applied() >= it.log.snapshot().index && !it.members.is_empty();
    is_exact.then_some(&it.members)
}

/// Returns the index and a description of the first conf change of `one` that `other` lacks,
/// although it has committed that index. In one log, there is none.
pub(super) fn missed_change(one: &Inspection, other: &Inspection) -> Option<(u64, String)> {
    let ours = exact_members(one)?;
    let theirs = exact_members(other)?;
    let removed = ours.removed().filter(|id| theirs.member(*id).is_some());
    let is_unknown = |id: &u64| theirs.member(*id).is_none() && !theirs.is_removed(*id);
    let added = ours.members().map(|it| it.id).filter(is_unknown);
    let (index, id) = removed
        .chain(added)
        .map(|id| (changed_by(one, id), id))
        .min()?;
    let (verb, state) = if ours.is_removed(id) {
        ("removed", "still has it")
    } else {
        ("added", "does not know it")
    };
    // After a fork, no leader has overruled the uncommitted entries of the other side.
    let is_forked = one.state.forks.iter().any(|it| it.removed.contains(&id));
    let end = if is_forked {
        other.committed().max(other.log.last_index())
    } else {
        other.committed()
    };
    let one = one.dir.display();
    let other = other.dir.display();
    let id = Hex(id);
    let facts = format!(
        "{one} has {verb} member {id} by entry {index}, but {other} {state} at entry {end}"
    );
    (index <= end).then_some((index, facts))
}

/// Returns the index at which a directory has removed member `id`, or else added it. Without the
/// entry and without a record of a fork, the result is a later index.
fn changed_by(it: &Inspection, id: u64) -> u64 {
    let is_removed = it.members.is_removed(id);
    let end = it.committed();
    let logged = it.log.members.last_change(end, |change| match change {
        Change::Add { member, .. } => member.id == id && !is_removed,
        Change::Remove(removed) => *removed == id && is_removed,
        Change::Promote(_) | Change::Update { .. } => false,
    });
    let mut forks = it.state.forks.iter().filter(|_| is_removed);
    let fork =
        forks.rfind(|fork| fork.removed.contains(&id) && fork.has_happened(&it.members, end));
    logged
        .or(fork.map(|fork| fork.index.saturating_add(1)))
        .unwrap_or(end)
}

fn check_histories(copies: &[Origin]) -> Result<(), Error> {
    let known = || copies.iter().filter_map(|it| Some((it.history?, &it.name)));
    if known().all(|(one, _)| known().all(|(other, _)| one == other)) {
        return Ok(());
    }
    let facts = known().map(|(history, copy)| match history {
        (id, true) => format!("{copy} was restored from history {id}"),
        (id, false) => format!("{copy} belongs to history {id}"),
    });
    Err(restored_since(facts, ", "))
}

/// In one log, the revision grows with the index.
pub(super) fn check_revisions(copies: &[Origin]) -> Result<(), Error> {
    let known = copies
        .iter()
        .filter_map(|it| Some((it.position?, &it.name)));
    let mut known: Vec<_> = known.collect();
    known.sort_unstable();
    let contradiction = known.windows(2).find(|two| {
        let (index, revision) = two[0].0;
        let (next_index, next_revision) = two[1].0;
        revision > next_revision || index == next_index && revision != next_revision
    });
    let Some(two) = contradiction else {
        return Ok(());
    };
    let facts = two
        .iter()
        .map(|((at, revision), copy)| format!("{copy} has revision {revision} at entry {at}"));
    Err(restored_since(facts, ", but "))
}

/// Returns the error for `facts` that show copies from different logs.
fn restored_since(facts: impl Iterator<Item = String>, separator: &str) -> Error {
    Error::Other(format!(
        "{}; their entries cannot be compared, as after a restore. Pass only the copies from after the restore",
        facts.collect::<Vec<_>>().join(separator)
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use api::raftpb::{Entry, EntryType};
    use data_dir::Fork;
    use membership::Member;
    use prost::Message as _;

    use super::*;

    fn member(id: u64) -> Member {
        Member {
            id,
            ..Member::default()
        }
    }

    /// Returns a copy that has these members after entry `committed`, and `change` as entry 20.
    fn copy(
        committed: u64,
        members: &[u64],
        removed: &[u64],
        change: Option<Change>,
    ) -> Inspection {
        let mut copy = Inspection::vacant(Path::new("copy"), None);
        let members = members.iter().copied().map(member);
        copy.members = Membership::of(copy.log.settings(), members, removed.to_vec(), None);
        let change = change.map(|change| Entry {
            index: 20,
            r#type: EntryType::ConfChange as i32,
            data: change.encode(0).encode_to_vec().into(),
            ..Entry::default()
        });
        copy.log.members.extend(&change);
        copy.log.last = committed;
        copy.log.state.commit = committed;
        copy
    }

    /// Asserts that a copy with the members `before` entry 20 of `newer` must end before that entry.
    fn assert_diverges_at_20(before: &[u64], newer: impl Fn() -> Inspection) {
        for (committed, is_comparable) in [(19, true), (20, false), (90, false)] {
            let copies = [copy(committed, before, &[], None), newer()];
            let result = check_comparable(&copies, None);
            assert_eq!(result.is_ok(), is_comparable, "{committed}: {result:?}");
        }
    }

    #[test]
    fn a_copy_that_lacks_a_conf_change_is_comparable_only_if_it_ends_before_it() {
        let add = || Change::Add {
            member: member(2),
            as_learner: false,
        };
        assert_diverges_at_20(&[1], || copy(50, &[1, 2], &[], Some(add())));
        assert_diverges_at_20(&[1, 2], || copy(50, &[1], &[2], Some(Change::Remove(2))));
    }

    #[test]
    fn the_record_of_a_fork_outlasts_the_forced_entries() {
        assert_diverges_at_20(&[1, 2], || {
            let mut forced = copy(50, &[1], &[2], None);
            forced.state.forks.push(Fork {
                index: 19,
                by: 1,
                removed: vec![2],
                ..Fork::default()
            });
            forced
        });
    }
}
