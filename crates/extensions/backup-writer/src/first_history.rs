//! The start of a cluster's first history while some members do not respond.
//!
//! Such a member may have started a history already: during a rolling update, two followers can
//! both reach the leader, but not each other. It may also be gone for good, so the wait is limited.
//!
//! The member searches the store for such a history, and waits longer while that one is current. It
//! never adopts it, because a restored cluster can have the same IDs. Two followers whose waits end
//! at about the same time still start two histories, and the cluster later continues one.

use std::sync::Arc;
use std::time::Duration;

use backup::write::{Settings, find_rivals};
use backup::{Error, Point};
use go_compat::Hex;

use super::Backups;

/// A history that has all revisions but does not grow extends the wait by at most this factor. Its
/// writer may be idle or gone.
const IDLE_WAIT_FACTOR: u32 = 10;

/// The wait for members that do not respond. Times are on the member's monotonic clock.
#[derive(Default)]
pub(super) struct PeerWait {
    /// When the wait began or was last extended, and the member's revision then.
    since: Option<(Duration, i64)>,
    /// The highest revision that another writer has saved, and when it was first seen.
    saved: Option<(i64, Duration)>,
    next_check: Duration,
}

impl PeerWait {
    /// Starts the history if this member is elected to, and has no more reason to wait.
    pub async fn check(&mut self, backups: &Backups) {
        let member = &backups.member;
        let settings = &backups.settings;
        let silent = backups.shared().awaited.clone();
        if silent.is_empty() || member.now() < self.next_check {
            return;
        }
        let rivals = list_rivals(backups, silent.clone()).await;
        let now = member.now();
        let revision = backups.storage.store.current_revision();
        self.next_check = now + settings.poll_interval;
        // No member starts a history without a response from the leader.
        let is_first = member.is_leader() && rivals.as_ref().is_ok_and(Vec::is_empty);
        if !is_first && self.since.is_none() {
            let members: Vec<String> = silent.iter().map(|id| Hex(*id).to_string()).collect();
            tracing::info!(
                members = members.join(","),
                error = rivals.as_ref().err().map(ToString::to_string),
                "waiting for members that may have started a backup history"
            );
        }
        let ends = rivals.iter().flatten().flatten();
        let past = ends.filter(|end| end.index <= member.applied() && end.revision <= revision);
        let is_over = self.is_over(settings, now, revision, past.map(|end| end.revision).max());
        let mut shared = backups.shared();
        if (is_first || is_over) && shared.awaited == silent && shared.lineage.is_none() {
            shared.start_first_history(member);
        }
    }

    /// Returns whether the wait has timed out. The member is at `revision`, and another writer has
    /// `saved` that one.
    fn is_over(
        &mut self,
        settings: &Settings,
        now: Duration,
        revision: i64,
        saved: Option<i64>,
    ) -> bool {
        if saved > self.saved.map(|(saved, _)| saved) {
            self.saved = saved.zip(Some(now));
        }
        let (since, unsaved) = self.since.get_or_insert((now, revision));
        let mut limit = settings.peer_wait;
        if let Some((saved, seen_at)) = self.saved {
            // While another member keeps the backups current, waiting loses nothing.
            if saved >= *unsaved && now < seen_at + limit * IDLE_WAIT_FACTOR {
                *since = now;
                *unsaved = revision;
            }
            limit = limit.saturating_add(settings.interval);
        }
        now.saturating_sub(*since) >= limit
    }
}

async fn list_rivals(backups: &Backups, silent: Vec<u64>) -> Result<Vec<Option<Point>>, Error> {
    let store = Arc::clone(&backups.store);
    let cluster = backups.member.cluster_id;
    let ancestor = backups.shared().ancestor.map(|lineage| lineage.history);
    let list = move || find_rivals(store.as_ref(), cluster, &silent, ancestor);
    let listed = backups.member.runtime.blocking("backup", list).await;
    listed.map_err(|error| Error::Store(error.to_string()))?
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which the wait ends, given the own and the saved revision at each.
    fn ends_at(revisions: impl Fn(i64) -> (i64, Option<i64>)) -> Option<u32> {
        let second = Duration::from_secs(1);
        let mut wait = PeerWait::default();
        let settings = Settings::new(10 * second, Duration::ZERO, Duration::MAX);
        (0..1000).find(|at| {
            let (own, saved) = revisions(i64::from(*at));
            wait.is_over(&settings, *at * second, own, saved)
        })
    }

    #[test]
    fn the_wait_is_unlimited_only_while_another_writer_keeps_up() {
        assert_eq!(ends_at(|at| (at, None)), Some(45));
        assert_eq!(ends_at(|at| (at + 2, Some(1))), Some(55));
        assert_eq!(ends_at(|_| (1, Some(1))), Some(504));
        assert_eq!(ends_at(|at| (at, Some(at / 10 * 10))), None);
    }
}
