//! The marker file, in which a member remembers its history and what it knows about it.

use std::sync::Arc;

use backup::Id;
use backup::write::{Marker, url_id};

use super::{Backups, Shared};
use crate::Member;

fn directory(member: &Member) -> Option<u64> {
    member.fs.id(&member.dirs.member).ok().map(|id| id.inode)
}

/// Reads the marker file. A copied directory, or one that `--force-new-cluster` has split off, may
/// run next to the original, so it does not continue the history.
pub(super) fn load(member: &Member, backups: &Backups) {
    let content = member
        .dirs
        .read_marker(member.fs.as_ref(), bootstrap::Marker::BackupHistory);
    let content = content.ok().flatten();
    let Some(marker) = content.and_then(|content| Marker::decode(&content)) else {
        return;
    };
    let mut shared = backups.shared();
    shared.was_encrypted = marker.is_encrypted;
    let url = url_id(&shared.status.url);
    if let Some((_, history)) = marker.stored.filter(|(at, _)| *at == url) {
        backups.note_stored(&mut shared, history);
    }
    if directory(member) == Some(marker.directory) {
        (shared.lineage, shared.recorded) = (Some(marker.lineage), Some(marker.lineage));
    } else {
        shared.ancestor = Some(marker.lineage);
    }
}

impl Backups {
    /// Records that `history` has been written to this member's URL.
    pub(super) fn note_stored(&self, shared: &mut Shared, history: Id) {
        shared.stored = Some(history);
        self.store.expect_history(history);
    }
}

/// Writes the marker file if it is outdated. Without it, a restart costs only a new history.
pub(super) async fn store(member: &Arc<Member>, backups: &Backups) {
    // The coordinating and the writing task both call this.
    let mut written = backups.marker.lock().await;
    let marker = {
        let shared = backups.shared();
        shared.lineage.map(|lineage| Marker {
            directory: 0,
            lineage,
            stored: (shared.stored).map(|history| (url_id(&shared.status.url), history)),
            is_encrypted: shared.was_encrypted,
        })
    };
    let Some(marker) = marker.filter(|_| marker != *written) else {
        return;
    };
    let this = Arc::clone(member);
    let write = move || {
        let directory = directory(&this).unwrap_or_default();
        let content = Marker {
            directory,
            ..marker
        }
        .encode();
        this.dirs
            .write_marker(this.fs.as_ref(), bootstrap::Marker::BackupHistory, &content)
    };
    let lineage = Some(marker.lineage);
    match member.runtime.blocking("marker", write).await {
        Ok(Ok(())) => (*written, backups.shared().recorded) = (Some(marker), lineage),
        Ok(Err(error)) => {
            if std::mem::replace(&mut backups.shared().unrecordable, lineage) != lineage {
                tracing::warn!(%error, "failed to record the backup history");
            }
        }
        // No thread could be started, and the next poll tries again.
        Err(_) => {}
    }
}
