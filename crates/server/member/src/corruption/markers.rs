//! Persistence of findings. The index recomputes its checksums from the file at start-up and digests start empty, so without
//! these marker files a restart would accept corrupt data.

use std::path::Path;
use std::sync::Arc;

use backend::SnapshotImage;
use data_dir::{DataDir, Error, Marker};
use disk::Fs;
use mvcc::CorruptList;

use super::Findings;
use crate::Member;

/// The contents of the marker files that describe the database.
#[derive(Debug, Default)]
pub(crate) struct Markers {
    /// The unrepaired records; `None` if there is no such file.
    pub corrupt: Option<CorruptList>,
    /// Why the majority contradicts this member.
    pub diverged: Option<String>,
    /// Why the member has withdrawn.
    pub withdrawn: Option<String>,
}

impl Markers {
    /// Reads the markers for a database at entry `index`.
    pub fn read(dirs: &DataDir, fs: &dyn Fs, index: u64) -> Result<Self, Error> {
        let corrupt = dirs.recover_corrupt_list(fs, index)?;
        let state = dirs.local_state(fs);
        Ok(Self {
            corrupt,
            diverged: state.quarantined,
            withdrawn: state.withdrawn,
        })
    }
}

/// Fills in the leases that the keys of these records are attached to.
pub(super) fn add_leases(member: &Member, list: &mut CorruptList) {
    let expected = list.records.iter().filter_map(|it| it.expected.as_ref());
    let leases = member.leases.leases_of(expected.map(|it| &it.key));
    let expected = list
        .records
        .iter_mut()
        .filter_map(|it| it.expected.as_mut());
    for (expected, lease) in expected.zip(leases) {
        expected.lease = lease.unwrap_or(0);
    }
}

/// Writes `list` to `member/corrupt-records`, or removes the file if the list is empty. Blocks.
pub(super) fn save_corrupt_list(member: &Member, markers: &mut Markers, list: &CorruptList) {
    let wanted = Some(list).filter(|list| !list.records.is_empty());
    if markers.corrupt.as_ref() == wanted {
        return;
    }
    let is_saved = wanted.map_or_else(
        || member.files.remove_marker(Marker::CorruptRecords),
        |list| write_corrupt_list(member, list.clone()),
    );
    if is_saved {
        markers.corrupt = wanted.cloned();
    }
}

fn write_corrupt_list(member: &Member, mut list: CorruptList) -> bool {
    add_leases(member, &mut list);
    let index = member.backend.position().map_or(0, |at| at.index);
    // Commit the backend first. A restart must neither replay an entry that used a record while
    // it was still intact, nor see leases older than the list. A failed commit stops the
    // member.
    member.backend.flush().is_ok()
        && member
            .files
            .update(|dirs, fs| dirs.write_corrupt_list(fs, index, &list))
}

/// Updates `member/quarantined` to match the findings. Blocks.
pub(crate) fn save_divergence(member: &Member) {
    let mut markers = member.corruption.markers.lock();
    let diverged = member.corruption.findings().diverged;
    let save = |dirs: &DataDir, fs: &dyn Fs| match &diverged {
        Some(reason) => dirs.mark_quarantined(fs, reason),
        None => dirs.remove_marker(fs, Marker::Quarantined),
    };
    if markers.diverged != diverged && member.files.update(save) {
        markers.diverged = diverged;
    }
}

/// Updates `member/withdrawn` to match the findings, and returns whether it does. Blocks.
pub(crate) fn save_withdrawal(member: &Member) -> bool {
    let mut markers = member.corruption.markers.lock();
    let withdrawn = member.corruption.findings().withdrawn.map(|it| it.reason);
    let save = |dirs: &DataDir, fs: &dyn Fs| match &withdrawn {
        Some(reason) => dirs.mark_withdrawn(fs, reason),
        None => dirs.remove_marker(fs, Marker::Withdrawn),
    };
    let is_saved = markers.withdrawn == withdrawn || member.files.update(save);
    if is_saved {
        markers.withdrawn = withdrawn;
    }
    is_saved
}

/// Runs `replace`, which installs the leader's `database` with the corrupt records that the leader has listed. Forgets
/// every finding about the old one.
pub(crate) fn replace_database(
    member: &Member,
    database: &Path,
    replace: impl FnOnce(&CorruptList) -> Result<(), apply::Fatal>,
) -> Result<(), apply::Fatal> {
    let failed = |error: &dyn std::fmt::Display| apply::Fatal::Restore(error.to_string());
    let image = SnapshotImage::open(Arc::clone(&member.files.fs), database);
    let position = image.and_then(|image| Ok(image.view()?.position()));
    let index = position.map_err(|e| failed(&e))?.unwrap_or_default().index;
    let dirs = &member.files.dirs;
    let fs = member.files.fs.as_ref();
    let corrupt = dirs.received_list(fs, index).map_err(|e| failed(&e))?;
    let mut markers = member.corruption.markers.lock();
    // The snapshot is already in the WAL, so a restart from this point on installs it too.
    for marker in Marker::OF_DATABASE {
        dirs.remove_marker(fs, marker).map_err(|e| failed(&e))?;
    }
    replace(&corrupt)?;
    // No entry may be applied before this, or a restart would not recognize the list.
    dirs.settle_received_lists(fs, index, &corrupt)
        .map_err(|e| failed(&e))?;
    *markers = Markers::default();
    if !corrupt.records.is_empty() {
        markers.corrupt = Some(corrupt);
        member.corruption.review_requested.notify_one();
    }
    member.metrics.own.corrupt_records.set(0);
    member.corruption.update_findings(|findings| {
        *findings = Findings {
            generation: findings.generation + 1,
            catching_up: findings.catching_up,
            ..Findings::default()
        };
    });
    Ok(())
}
