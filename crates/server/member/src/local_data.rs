//! The rule for serving local data before the member has caught up with a leader.
//!
//! etcd serves nothing until then. This member serves serializable reads and snapshots, which helps in an outage, but
//! only if its data is a state that clients may see.
//!
//! The same rule guards the permission checks. An auth store that is empty, or is being replayed, says that
//! authentication is disabled, and would treat every caller as root.

use api::raftpb::{Entry, EntryType};
use apply::Request;
use bootstrap::Marker;
use member_api::Caller;

use crate::Member;
use crate::corruption::markers::Markers;

/// What the files showed at startup.
#[derive(Debug)]
pub(crate) struct LocalData {
    /// Whether the member had never published itself from this directory.
    is_unpublished: bool,
    /// Whether the log was incomplete only because the database was ahead of it.
    has_short_log: bool,
    /// Whether the log starts at a snapshot from before the first election, such as a restore writes.
    starts_at_initial_snapshot: bool,
    /// The last auth change in the log that was not known to be committed, or 0. Another member may
    /// have acknowledged it.
    auth_change_index: u64,
}

impl LocalData {
    pub fn new(start: &consensus::Start, markers: &Markers) -> Self {
        let changes_auth = |entry: &&Entry| {
            entry.r#type == EntryType::Normal as i32
                && Request::decode(&entry.data).is_ok_and(|request| request.op.changes_auth())
        };
        let known = start.hard_state.commit.max(start.conf_index);
        let mut tail = start
            .entries
            .iter()
            .rev()
            .take_while(|entry| entry.index > known);
        Self {
            is_unpublished: markers.is_unpublished,
            has_short_log: markers.has_short_log,
            starts_at_initial_snapshot: start.snapshot.term == 1,
            auth_change_index: tail.find(changes_auth).map_or(0, |entry| entry.index),
        }
    }
}

impl Member {
    /// Lets later starts serve the local data without a leader, now that it has been current once.
    pub(crate) async fn record_first_publication(&self) {
        if self.local_data.is_unpublished {
            let files = self.files.clone();
            let remove = move || files.remove_marker(Marker::Unpublished);
            // If the marker stays, the next start waits for a leader, as etcd does.
            let _ = self.runtime.blocking("marker", remove).await;
        }
    }

    /// Rejects a client's request for local data that is quarantined, that has never been the cluster's, or
    /// whose permissions may have been replaced. Clients retry all of these on another member.
    pub(crate) fn check_local_data(&self, caller: &Caller) -> Result<(), api::Error> {
        self.check_quarantine(caller)?;
        self.check_knows_users(caller)
    }

    /// Rejects a client while the local auth store cannot decide on its permissions, because the store has never
    /// been the cluster's or may have been replaced. Clients retry the error on another member.
    pub(crate) fn check_knows_users(&self, caller: &Caller) -> Result<(), api::Error> {
        if self.serving.is_published() || matches!(caller, Caller::Root) {
            return Ok(());
        }
        let local = &self.local_data;
        // A member publishes its client URLs through the log, after all the data that preceded it.
        let has_caught_up_once =
            (self.membership().local()).is_some_and(|own| !own.client_urls.is_empty());
        let is_restored = local.starts_at_initial_snapshot && self.store.current_revision() > 1;
        // After the loss of a volume, both can stem from a replay of the cluster's early history.
        let is_replaying = self.corruption.findings().catching_up && !local.has_short_log;
        let was_current = has_caught_up_once || is_restored;
        let has_data = was_current && !local.is_unpublished && !is_replaying;
        if has_data && self.applied() >= local.auth_change_index {
            Ok(())
        } else {
            Err(api::Error::NoLeader)
        }
    }
}
