//! The server's use of [`data_dir::plan`]: it supplies the inputs, records a gap that the plan has
//! found, and words a refusal.

use backend::Backend;
use config::Config;
use data_dir::{Evidence, Intent, Listing, LogSurvey, Plan, Run, Survey, Vote};
use disk::Fs;
use membership::{InitialCluster, Member, Membership};

use super::checks::failed;
use super::files::{Files, applied};
use super::page_scan::open_failed;
use super::{Boot, DataDir, Placement, checks};
use crate::StartError;

/// The inputs of the plan. `--auto-join` completes them before the bootstrap, which then adds only
/// what it learns about the log.
#[derive(Clone, Debug)]
pub struct Grounds {
    /// What is known about the data directory.
    pub survey: Survey,
    /// The operator's flags.
    pub intent: Intent,
    /// What the peers have reported.
    pub evidence: Evidence,
    /// The place that a member without data has agreed on. It overrides the flags.
    pub placement: Option<Placement>,
}

impl Grounds {
    /// Returns the inputs of a start that has read nothing but its flags.
    pub fn new(config: &Config) -> Self {
        // A restart does not require a valid list.
        let listed = InitialCluster::parse(&config.initial_cluster).unwrap_or_default();
        let peers = listed.iter().filter(|(name, _)| *name != config.name);
        let peers = peers.map(|(name, urls)| Member {
            name: name.to_owned(),
            peer_urls: urls.iter().map(ToString::to_string).collect(),
            ..Member::default()
        });
        let own_urls = config.advertise_peer_urls.iter().map(ToString::to_string);
        Self {
            survey: Survey::default(),
            intent: Intent {
                force: config.force_new_cluster,
                report_only: config.integrity_report_only,
                auto_join: config.auto_join.then(|| Listing {
                    name: config.name.clone(),
                    own_urls: own_urls.collect(),
                    peers: peers.collect(),
                }),
            },
            evidence: Evidence::default(),
            placement: None,
        }
    }

    /// Returns how the member runs with this `log`, once the gap that the plan has found is durable.
    /// `short_log` is the error of a log that ends early.
    pub(super) fn plan(
        &self,
        fs: &dyn Fs,
        dirs: &DataDir,
        log: LogSurvey,
        short_log: Option<&wal::Error>,
    ) -> Result<Run, StartError> {
        let survey = Survey {
            state: dirs.local_state(fs),
            log,
            ..self.survey.clone()
        };
        let run = match data_dir::plan(&survey, &self.intent, &self.evidence) {
            Ok(Plan::Run(run)) => run,
            Ok(_) => return Err(failed("the data directory has changed during the start")),
            Err(refusal) => return Err(checks::refused(dirs, &refusal, short_log)),
        };
        if let (LogSurvey::Unread, Some(reason)) = (&survey.log, &survey.state.diverged) {
            tracing::warn!(reason, "starting on data that was found corrupt");
        }
        if let Some(gap) = run.found {
            if let Some(error) = short_log {
                tracing::warn!(%error, "the write-ahead log ends before the database");
            } else if matches!(survey.log, LogSurvey::Open { .. }) {
                tracing::warn!(
                    "the data directory is an old copy from when this member was the only voter; catching up without voting"
                );
            }
            dirs.record_gap(fs, gap)?;
        }
        Ok(run)
    }
}

impl Files<'_> {
    /// Returns how the member runs with this `log`.
    pub(super) fn plan(&self, log: LogSurvey) -> Result<Run, StartError> {
        self.grounds.plan(self.fs, &self.dirs, log, None)
    }

    /// Fails, and changes nothing, unless the member may start although its log ends early.
    pub(super) fn accept_short_log(
        &self,
        backend: &Backend,
        error: &wal::Error,
    ) -> Result<(), StartError> {
        // The database overrules the log here, so it must have been validated.
        let scanned = backend.scan();
        scanned.map_err(|error| open_failed(&self.dirs.db(), &error))?;
        let fs = self.fs;
        let dirs = &self.dirs;
        let load = |(id, _)| Membership::load(self.settings(id, 0), backend).ok();
        let members = dirs.stored_ids(fs).and_then(load);
        let members = members.unwrap_or_else(|| Membership::new(self.settings(0, 0)));
        let log = LogSurvey::ends_early(&members, applied(backend));
        self.grounds.plan(fs, dirs, log, Some(error)).map(drop)
    }

    /// Takes the last step of a plan: lets the member vote, or has it catch up first.
    pub(super) fn settle_vote(&self, mut boot: Boot, run: Run) -> Result<Boot, StartError> {
        boot.is_forced = run.forces;
        boot.start.may_be_old_copy = !self.grounds.intent.report_only;
        if run.vote == Vote::Allowed {
            self.dirs.allow_voting(self.fs)?;
            boot.is_sole_voter |= boot.start.conf_state.voters == [boot.member_id];
        } else {
            boot.start.incomplete_log = true;
            boot.is_sole_voter = false;
        }
        Ok(boot)
    }
}
