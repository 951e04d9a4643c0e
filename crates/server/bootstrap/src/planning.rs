//! The server's use of [`data_dir::plan`]: it supplies the flags and the markers, records a gap that
//! the plan has found, and words a refusal.

use api::etcdserverpb::Metadata;
use backend::Backend;
use data_dir::{Intent, LogSurvey, Plan, Refusal, Vote};
use membership::Membership;
use prost::Message as _;

use super::files::Files;
use super::page_scan::open_failed;
use super::{Bootstrap, DataDir, checks};
use crate::StartError;

impl Bootstrap<'_> {
    /// Returns the plan for what is known of the `log`, once the gap that it has found is durable.
    /// `short_log` is the error of a log that ends early.
    pub(super) fn plan(
        &self,
        dirs: &DataDir,
        log: LogSurvey<'_>,
        short_log: Option<&wal::Error>,
    ) -> Result<Plan, StartError> {
        let state = dirs.local_state(self.fs.as_ref());
        let intent = Intent {
            force: self.config.force_new_cluster,
            report_only: self.config.integrity_report_only,
        };
        let reason = state.diverged.as_deref();
        let plan = data_dir::plan(&state, log, intent).map_err(|refusal| match refusal {
            Refusal::Diverged => checks::diverged_error(dirs, reason.unwrap_or_default()),
            Refusal::ShortLog => checks::short_log_error(dirs, short_log),
        })?;
        if let (LogSurvey::Unread, Some(reason)) = (log, reason) {
            tracing::warn!(reason, "starting on data that was found corrupt");
        }
        let Some(gap) = plan.found else {
            return Ok(plan);
        };
        if let Some(error) = short_log {
            tracing::warn!(%error, "the write-ahead log ends before the database");
        } else if matches!(log, LogSurvey::Open { .. }) {
            tracing::warn!(
                "the data directory is an old copy from when this member was the only voter; catching up without voting"
            );
        }
        dirs.record_gap(self.fs.as_ref(), gap)?;
        Ok(plan)
    }
}

impl Files<'_> {
    /// Fails, and changes nothing, unless the member may start although its log ends early.
    pub(super) fn accept_short_log(
        &self,
        backend: &Backend,
        error: &wal::Error,
    ) -> Result<(), StartError> {
        // The database overrules the log here, so it must have been validated.
        let scanned = backend.scan();
        scanned.map_err(|error| open_failed(&self.dirs.db(), &error))?;
        let applied = backend.position().map_or(0, |position| position.index);
        let members = self.stored_members(backend);
        let members = members.unwrap_or_else(|| Membership::new(self.settings(0, 0)));
        let log = LogSurvey::ends_early(&members, applied);
        self.bootstrap.plan(&self.dirs, log, Some(error)).map(drop)
    }

    fn stored_members(&self, backend: &Backend) -> Option<Membership> {
        let fs = self.bootstrap.fs.as_ref();
        let metadata = wal::read_metadata(fs, &self.dirs.wal, &self.snapshot).ok()?;
        let own = Metadata::decode(&metadata[..]).ok()?;
        Membership::load(self.settings(own.node_id, own.cluster_id), backend).ok()
    }

    /// Takes the last step of a plan. Returns whether the member has to catch up before it votes.
    pub(super) fn settle_vote(&self, plan: Plan) -> Result<bool, StartError> {
        if plan.vote == Vote::Allowed {
            self.dirs.allow_voting(self.bootstrap.fs.as_ref())?;
        }
        Ok(plan.vote == Vote::AfterCatchUp)
    }
}
