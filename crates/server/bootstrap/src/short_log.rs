//! Startup with a log that ends before the database.
//!
//! An etcd follower that is killed between applying an entry and writing its log leaves such a directory, and has lost
//! nothing that it acknowledged. An older copy of the log looks the same, and may have lost entries and votes. The member
//! therefore starts, but does not vote until a current leader has brought its log up to date.

use api::etcdserverpb::Metadata;
use backend::Backend;
use membership::Membership;
use prost::Message as _;

use super::files::Files;
use super::page_scan::open_failed;
use super::{Boot, Marker, checks};
use crate::StartError;

/// Content of [`Marker::IncompleteLog`] after the loss of a volume, or on an old copy of one. It
/// holds even if the files say that the member is the only voter.
pub const LOST_VOLUME: &[u8] = b"lost-volume\n";

impl Boot {
    /// Records that the files are an old copy, so that the member does not vote until it has caught up.
    pub fn mark_log_incomplete(&mut self) -> Result<(), StartError> {
        (self.start.incomplete_log, self.is_sole_voter) = (true, false);
        let written =
            (self.dirs).write_marker(self.fs.as_ref(), Marker::IncompleteLog, LOST_VOLUME);
        written.map_err(|error| {
            StartError::Failed(format!("cannot mark the log as incomplete: {error}"))
        })
    }
}

impl Files<'_> {
    /// Records that the member has lost its whole log, and must not vote.
    pub(super) fn mark_lost_volume(&self) -> Result<(), StartError> {
        let fs = self.bootstrap.fs.as_ref();
        let written = (self.dirs).write_marker(fs, Marker::IncompleteLog, LOST_VOLUME);
        written.map_err(|error| self.marker_failed(Marker::IncompleteLog, &error))
    }

    /// Decides whether the member may start although its log ends early, and records that it must
    /// not vote. Changes nothing if it fails.
    pub(super) fn accept_short_log(
        &self,
        backend: &Backend,
        error: &wal::Error,
    ) -> Result<(), StartError> {
        let fs = self.bootstrap.fs.as_ref();
        // The database overrules the log here, so it must have been validated.
        let scanned = backend.scan();
        scanned.map_err(|error| open_failed(&self.dirs.db(), &error))?;
        if self.bootstrap.config.force_new_cluster || !self.has_other_voters(backend) {
            return Err(checks::short_log_error(&self.dirs, error));
        }
        let index = backend.position().map(|position| position.index);
        if self.dirs.read_index_marker(fs, Marker::SnapshotAhead) == index {
            return Ok(());
        }
        tracing::warn!(%error, "the write-ahead log ends before the database");
        if fs.exists(&self.dirs.marker(Marker::IncompleteLog)) {
            return Ok(());
        }
        let written = self.dirs.write_marker(fs, Marker::IncompleteLog, b"");
        written.map_err(|error| self.marker_failed(Marker::IncompleteLog, &error))
    }

    /// Returns whether another member can become leader and send the missing entries.
    fn has_other_voters(&self, backend: &Backend) -> bool {
        let fs = self.bootstrap.fs.as_ref();
        let metadata = wal::read_metadata(fs, &self.dirs.wal, &self.snapshot).ok();
        let Some(own) = metadata.and_then(|bytes| Metadata::decode(&bytes[..]).ok()) else {
            return false;
        };
        let membership = Membership::load(self.settings(own.node_id, own.cluster_id), backend);
        membership.is_ok_and(|members| members.voters().any(|voter| voter.id != own.node_id))
    }

    /// Returns whether the member has to catch up before it votes, because of this start or an
    /// earlier one.
    pub(super) fn must_catch_up(&self, is_only_voter: bool) -> Result<bool, StartError> {
        let (fs, config) = (self.bootstrap.fs.as_ref(), self.bootstrap.config);
        let marker = self.dirs.read_marker(fs, Marker::IncompleteLog);
        let marker = marker.map_err(|error| self.marker_failed(Marker::IncompleteLog, &error))?;
        let Some(marker) = marker else {
            return Ok(false);
        };
        // A member that replays the cluster's history may be at a time when it was the only voter.
        let is_only_voter = is_only_voter && marker != LOST_VOLUME;
        if !(is_only_voter || config.force_new_cluster || config.integrity_report_only) {
            return Ok(true);
        }
        tracing::warn!("voting with a write-ahead log that may have lost acknowledged entries");
        let removed = self.dirs.remove_marker(fs, Marker::IncompleteLog);
        removed.map_err(|error| self.marker_failed(Marker::IncompleteLog, &error))?;
        Ok(false)
    }

    pub(super) fn marker_failed(&self, marker: Marker, error: &std::io::Error) -> StartError {
        let path = self.dirs.marker(marker);
        StartError::Failed(format!("cannot update {}: {error}", path.display()))
    }
}
