//! Startup with a log that ends before the database.
//!
//! An etcd follower that is killed between applying an entry and writing its log leaves such a directory, and has lost
//! nothing that it acknowledged. An older copy of the log looks the same, and may have lost entries and votes. The member
//! therefore starts, but does not vote until a current leader has brought its log up to date.

use api::etcdserverpb::Metadata;
use backend::Backend;
use data_dir::{LOST_VOLUME, ShortLog, Vote};
use membership::Membership;
use prost::Message as _;

use super::files::Files;
use super::page_scan::open_failed;
use super::{Boot, Marker, checks};
use crate::StartError;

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
        let applied = backend.position().map_or(0, |position| position.index);
        // In a forced cluster, no other member is left to send the missing entries.
        let members = self
            .stored_members(backend)
            .filter(|_| !self.bootstrap.config.force_new_cluster);
        match members.map(|members| self.dirs.judge_short_log(fs, &members, applied)) {
            None | Some(ShortLog::Fatal) => return Err(checks::short_log_error(&self.dirs, error)),
            Some(ShortLog::Expected) => return Ok(()),
            Some(ShortLog::Incomplete) => {}
        }
        tracing::warn!(%error, "the write-ahead log ends before the database");
        if fs.exists(&self.dirs.marker(Marker::IncompleteLog)) {
            return Ok(());
        }
        let written = self.dirs.write_marker(fs, Marker::IncompleteLog, b"");
        written.map_err(|error| self.marker_failed(Marker::IncompleteLog, &error))
    }

    fn stored_members(&self, backend: &Backend) -> Option<Membership> {
        let fs = self.bootstrap.fs.as_ref();
        let metadata = wal::read_metadata(fs, &self.dirs.wal, &self.snapshot).ok()?;
        let own = Metadata::decode(&metadata[..]).ok()?;
        Membership::load(self.settings(own.node_id, own.cluster_id), backend).ok()
    }

    /// Returns whether the member has to catch up before it votes, because of this start or an
    /// earlier one.
    pub(super) fn must_catch_up(&self, is_only_voter: bool) -> Result<bool, StartError> {
        let (fs, config) = (self.bootstrap.fs.as_ref(), self.bootstrap.config);
        let is_overruled = config.force_new_cluster || config.integrity_report_only;
        if self.dirs.vote(fs, is_only_voter)? == Vote::AfterCatchUp && !is_overruled {
            return Ok(true);
        }
        self.dirs.allow_voting(fs)?;
        Ok(false)
    }

    pub(super) fn marker_failed(&self, marker: Marker, error: &std::io::Error) -> StartError {
        let path = self.dirs.marker(marker);
        StartError::Failed(format!("cannot update {}: {error}", path.display()))
    }
}
