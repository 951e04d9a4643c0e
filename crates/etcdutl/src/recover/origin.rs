//! The check that all copies come from one Raft log. A restore starts the indexes again, often
//! under the same cluster ID, so the highest index alone could select older data. A forced
//! cluster forks the log, and each side has writes that the other lacks.

use std::collections::BTreeSet;

use backup::Id;
use backup::write::Marker;
use data_dir::BackupMarker;
use go_compat::Hex;

use super::BackupEnd;
use crate::Error;
use crate::check::Survivor;

/// The end of the errors about copies from different logs.
const ADVICE: &str = "their entries cannot be compared, as after a restore. Pass only the copies from after the restore";

/// Returns what a directory knows about its backups.
pub(super) fn marker(survivor: &Survivor) -> Option<BackupMarker<Marker>> {
    survivor.dirs().backup_marker(&disk::RealFs)
}

/// Returns the history that a directory's cluster has written to.
pub(super) fn own_history(survivor: &Survivor) -> Option<Id> {
    // Otherwise it only names the history that the directory was restored from.
    let marker = marker(survivor).filter(|marker| marker.directory != 0)?;
    Some(marker.history.lineage.history)
}

/// Fails unless the indexes of all copies can be compared.
pub(super) fn check_comparable(
    survivors: &[Survivor],
    backup: Option<&BackupEnd>,
) -> Result<(), Error> {
    let clusters = survivors.iter().map(|survivor| survivor.cluster_id);
    let clusters = clusters.chain(backup.map(|backup| backup.manifest.cluster.0));
    let clusters: BTreeSet<u64> = clusters.filter(|id| *id != 0).collect();
    if clusters.len() > 1 {
        let ids: Vec<String> = clusters.iter().map(|id| Hex(*id).to_string()).collect();
        return Err(Error::Other(format!(
            "the copies belong to different clusters: {}",
            ids.join(", ")
        )));
    }
    check_histories(survivors, backup)?;
    // A fork can contradict the revisions too, but needs other advice than a restore.
    check_members(survivors)?;
    check_revisions(survivors, backup)
}

/// In one log, a copy that has committed a conf change shows its effect.
fn check_members(survivors: &[Survivor]) -> Result<(), Error> {
    let informed = || survivors.iter().filter(|it| !it.standings.is_empty());
    let mut pairs = informed().flat_map(|one| informed().map(move |other| (one, other)));
    let Some(facts) = pairs.find_map(|(one, other)| missed_change(one, other)) else {
        return Ok(());
    };
    Err(Error::Other(format!(
        "{facts}; their logs have diverged, as after --force-new-cluster, and cannot be merged. Pass only the copies \
         of one side; the writes that only the other side has are lost"
    )))
}

/// Describes a conf change of `one` that `other` lacks, although it has committed that index.
fn missed_change(one: &Survivor, other: &Survivor) -> Option<String> {
    let mut due = one
        .standings
        .iter()
        .filter(|(_, it)| it.since <= other.committed);
    due.find_map(|(id, standing)| {
        let is_removed_there = other.standings.get(id).map(|it| it.is_removed);
        let (verb, state) = match (standing.is_removed, is_removed_there) {
            (true, Some(false)) => ("removed", "still has it"),
            (false, None) => ("added", "does not know it"),
            _ => return None,
        };
        Some(format!(
            "{} has {verb} member {} by entry {}, but {} {state} at entry {}",
            one.dir.display(),
            Hex(*id),
            standing.since,
            other.dir.display(),
            other.committed
        ))
    })
}

fn check_histories(survivors: &[Survivor], backup: Option<&BackupEnd>) -> Result<(), Error> {
    let of_directory = |survivor: &Survivor| {
        let marker = marker(survivor)?;
        let relation = if marker.directory == 0 {
            "was restored from"
        } else {
            "belongs to"
        };
        Some((
            survivor.dir.display().to_string(),
            (relation, marker.history.lineage.history),
        ))
    };
    let of_backup = backup.map(|backup| {
        (
            "the backup".to_owned(),
            ("belongs to", backup.manifest.history),
        )
    });
    let all: Vec<_> = survivors
        .iter()
        .filter_map(of_directory)
        .chain(of_backup)
        .collect();
    if all.windows(2).all(|two| two[0].1 == two[1].1) {
        return Ok(());
    }
    let facts = all
        .iter()
        .map(|(copy, (relation, history))| format!("{copy} {relation} history {history}"));
    Err(Error::Other(format!(
        "{}; {ADVICE}",
        facts.collect::<Vec<_>>().join(", ")
    )))
}

/// In one log, the revision grows with the index.
fn check_revisions(survivors: &[Survivor], backup: Option<&BackupEnd>) -> Result<(), Error> {
    let of_directory = |survivor: &Survivor| {
        let data = survivor
            .data
            .as_ref()
            .filter(|data| !data.is_suspect && data.applied > 0)?;
        Some((
            data.applied,
            data.revision,
            survivor.dir.display().to_string(),
        ))
    };
    let of_backup = backup.map(|backup| {
        let end = backup.manifest.end;
        (end.index, end.revision, "the backup".to_owned())
    });
    let mut all: Vec<_> = survivors
        .iter()
        .filter_map(of_directory)
        .chain(of_backup)
        .collect();
    all.sort_unstable();
    let contradicts = |two: &&[(u64, i64, String)]| {
        two[0].1 > two[1].1 || two[0].0 == two[1].0 && two[0].1 != two[1].1
    };
    let Some(two) = all.windows(2).find(contradicts) else {
        return Ok(());
    };
    let facts = two
        .iter()
        .map(|(index, revision, copy)| format!("{copy} has revision {revision} at entry {index}"));
    Err(Error::Other(format!(
        "{}; {ADVICE}",
        facts.collect::<Vec<_>>().join(", but ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::Standing;

    /// Returns a copy with member 1, whose member 2 has this standing.
    fn copy(committed: u64, second: Option<(bool, u64)>) -> Survivor {
        let standing = |(is_removed, since)| Standing { is_removed, since };
        let second = second.map(|it| (2, standing(it)));
        Survivor {
            committed,
            standings: second
                .into_iter()
                .chain([(1, standing((false, 1)))])
                .collect(),
            ..Survivor::default()
        }
    }

    #[test]
    fn a_copy_that_lacks_a_conf_change_is_comparable_only_if_it_ends_before_it() {
        for (before, after) in [(None, (false, 20)), (Some((false, 2)), (true, 20))] {
            for (committed, is_comparable) in [(19, true), (20, false), (90, false)] {
                let copies = [copy(committed, before), copy(50, Some(after))];
                assert_eq!(check_members(&copies).is_ok(), is_comparable, "{copies:?}");
            }
        }
    }
}
