//! The check that all copies come from one Raft log. A restore starts the indexes again, often
//! under the same cluster ID, so the highest index alone could select older data.

use std::collections::BTreeSet;

use backup::Id;
use backup::write::Marker;
use go_compat::Hex;

use super::BackupEnd;
use crate::Error;
use crate::check::Survivor;

/// The end of the errors about copies from different logs.
const ADVICE: &str = "their entries cannot be compared, as after a restore. Pass only the copies from after the restore";

/// Returns what a directory knows about its backups.
pub(super) fn marker(survivor: &Survivor) -> Option<Marker> {
    let content = survivor
        .dirs()
        .read_marker(&disk::RealFs, data_dir::Marker::BackupHistory);
    Marker::decode(&content.ok()??)
}

/// Returns the history that a directory's cluster has written to.
pub(super) fn own_history(survivor: &Survivor) -> Option<Id> {
    // Otherwise it only names the history that the directory was restored from.
    let marker = marker(survivor).filter(|marker| marker.directory != 0)?;
    Some(marker.lineage.history)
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
    check_revisions(survivors, backup)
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
            (relation, marker.lineage.history),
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
