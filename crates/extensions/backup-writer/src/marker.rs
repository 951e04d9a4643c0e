//! The marker file, in which a member remembers its history and what it knows about it.

use std::sync::Arc;
use std::time::Duration;

use backup::write::{Marker, MarkerContent, url_id};
use backup::{Id, Time};

use super::{Backups, Shared};

/// The file is rewritten once its time is wrong by more than this. A restart overstates the age of
/// the backups by that error.
const TIME_TOLERANCE: Duration = Duration::from_secs(1);

/// Reads the marker file. A copied directory, or one that `--force-new-cluster` has split off, may
/// run next to the original, so it does not continue the history.
pub(super) fn load(backups: &Backups) {
    let Some((content, is_own)) = backups.marker_file.read::<MarkerContent>() else {
        return;
    };
    let now = backups.member.now();
    let wall = backups.wall_time();
    let mut shared = backups.shared();
    shared.former_members = content.former_members;
    let Some(marker) = content.marker else { return };
    if let Some(saved_at) = marker.saved_at {
        shared.age.note(now, wall.since(saved_at));
    }
    shared.was_encrypted = marker.is_encrypted;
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

    /// Returns what the marker file should hold, unless it does so already. Its time may be wrong
    /// by `tolerance`.
    fn marker_update(&self, tolerance: Duration) -> Option<MarkerContent> {
        let now = self.member.now();
        let wall = self.member.runtime.unix_time();
        let time = |age| Time::from_unix(wall.saturating_sub(age));
        let shared = self.shared();
        let marker = Marker {
            lineage: shared.lineage?,
            stored: shared
                .stored
                .map(|history| (url_id(&shared.status.url), history)),
            is_encrypted: shared.was_encrypted,
            saved_at: shared.age.known(now).map(time),
        };
        let content = MarkerContent {
            marker: Some(marker),
            former_members: shared.former_members.clone(),
            url: Some(shared.status.url.clone()),
        };
        let is_current = |written| is_close(written, &content, tolerance);
        let is_written = shared.written.as_ref().is_some_and(is_current);
        (!is_written).then_some(content)
    }
}

/// Returns whether two markers differ only in their times, and by no more than `tolerance`.
fn is_close(one: &MarkerContent, other: &MarkerContent, tolerance: Duration) -> bool {
    let [one_time, other_time] = [one, other].map(|content| {
        let saved_at = content.marker.and_then(|marker| marker.saved_at);
        saved_at.unwrap_or_default()
    });
    let [one, other] = [one, other].map(|content| {
        let facts = |it: Marker| (it.lineage, it.stored, it.is_encrypted);
        content.marker.map(facts)
    });
    let error = one_time.since(other_time).max(other_time.since(one_time));
    one == other && error <= tolerance
}

/// Keeps the time in the marker file current. It is a task of its own, so that slow syncs delay
/// neither the backups nor the exchange of reports.
pub(super) async fn keep_time(backups: Arc<Backups>) {
    let member = &backups.member;
    while !member.is_stopping() {
        update(&backups, TIME_TOLERANCE).await;
        member.runtime.sleep(TIME_TOLERANCE).await;
    }
}

/// Writes the marker file if more than its time is outdated. Without it, a restart costs only a new
/// history.
pub(super) async fn store(backups: &Backups) {
    update(backups, Duration::MAX).await;
}

async fn update(backups: &Backups, tolerance: Duration) {
    if backups.marker_update(tolerance).is_none() {
        return;
    }
    let _turn = backups.marker_writing.lock().await;
    // Another task may have written it meanwhile.
    let Some(content) = backups.marker_update(tolerance) else {
        return;
    };
    let lineage = content.marker.map(|marker| marker.lineage);
    let file = backups.marker_file.clone();
    let write = move || file.write(&content).map(|()| content);
    match backups.member.runtime.blocking("marker", write).await {
        Ok(Ok(content)) => {
            let mut shared = backups.shared();
            shared.written = Some(content);
            shared.recorded = lineage;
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
