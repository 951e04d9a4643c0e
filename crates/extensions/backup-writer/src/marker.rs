//! The marker file, in which a member remembers its history and what it knows about it.

use backup::Id;
use backup::write::{Marker, url_id};

use super::{Backups, Shared};

/// Reads the marker file. A copied directory, or one that `--force-new-cluster` has split off, may
/// run next to the original, so it does not continue the history.
pub(super) fn load(backups: &Backups) {
    let Some((marker, is_own)) = backups.marker_file.read::<Marker>() else {
        let is_damaged = backups.marker_file.exists();
        backups.shared().has_forgotten = is_damaged;
        return;
    };
    let mut shared = backups.shared();
    shared.was_encrypted = marker.is_encrypted;
    shared.has_forgotten = marker.has_forgotten;
    let url = url_id(&shared.status.url);
    if let Some((_, history)) = marker.stored.filter(|(at, _)| *at == url) {
        backups.note_stored(&mut shared, history);
    }
    if is_own {
        shared.lineage = Some(marker.lineage);
        shared.recorded = Some(marker.lineage);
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
pub(super) async fn store(backups: &Backups) {
    // The coordinating and the writing task both call this.
    let mut written = backups.marker.lock().await;
    let marker = {
        let shared = backups.shared();
        shared.lineage.map(|lineage| Marker {
            lineage,
            stored: (shared.stored).map(|history| (url_id(&shared.status.url), history)),
            is_encrypted: shared.was_encrypted,
            has_forgotten: shared.has_forgotten,
        })
    };
    let Some(marker) = marker.filter(|_| marker != *written) else {
        return;
    };
    let file = backups.marker_file.clone();
    let write = move || file.write(marker);
    let lineage = Some(marker.lineage);
    match backups.member.runtime.blocking("marker", write).await {
        Ok(Ok(())) => {
            *written = Some(marker);
            backups.shared().recorded = lineage;
        }
        Ok(Err(error)) => {
            if std::mem::replace(&mut backups.shared().unrecordable, lineage) != lineage {
                tracing::warn!(%error, "failed to record the backup history");
            }
        }
        // No thread could be started, and the next poll tries again.
        Err(_) => {}
    }
}
