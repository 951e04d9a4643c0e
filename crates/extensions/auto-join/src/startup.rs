//! The start of a member with `--auto-join`, up to the bootstrap. It decides nothing itself, and
//! executes the steps that [`data_dir::plan`] returns.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bootstrap::{DataDir, Grounds, StartError, refused};
use config::Config;
use data_dir::peer::Status;
use data_dir::{Evidence, JoinRecord, JoinStage, Plan, Refusal};
use disk::Fs;
use go_compat::Hex;
use member::{PeerFuture, Runtime};
use peer_transport::RemoteCluster;
use peer_transport::routes::{RouteRequest, RouteResponse};
use primitives::Rng;

use crate::arrival::Arrival;
use crate::objection::BackupStore;
use crate::protocol::Announcement;
use crate::wait_log::{WaitLog, log_fork};

/// Interval between two log lines of a member that waits because of a fork. A member that has just
/// been removed also looks for a fork for this long.
const FORK_REMINDER_INTERVAL: Duration = Duration::from_mins(1);

/// Requests to peers from a process that runs no member.
pub trait PeerQueries: Send + Sync {
    /// Sends a request on a route that needs no cluster ID.
    fn request<'a>(
        &'a self,
        url: &'a str,
        request: RouteRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, RouteResponse>;

    /// Fetches the member list that every etcd release serves.
    fn cluster<'a>(
        &'a self,
        urls: &'a [String],
        timeout: Duration,
    ) -> PeerFuture<'a, RemoteCluster>;
}

/// What a start needs from its process.
pub struct Environment {
    /// The file system of the data directory.
    pub fs: Arc<dyn Fs>,
    /// Clocks and threads.
    pub runtime: Arc<dyn Runtime>,
    /// The way to the peers.
    pub peers: Arc<dyn PeerQueries>,
    /// The status that the process serves on its peer port.
    pub announcement: Announcement,
    /// The store of `--backup-url`.
    pub backup_store: Option<BackupStore>,
    /// Random bits that are fresh for every start.
    pub seed: u64,
    /// Timeout of a status request.
    pub status_timeout: Duration,
    /// Timeout of a membership change.
    pub request_timeout: Duration,
}

/// Executes the plan until it says that the member runs. `on_wait` is called before a wait of unknown
/// length. The caller then bootstraps with [`Arrival::grounds`], and calls [`Arrival::confirm`].
pub async fn arrive(
    config: Config,
    env: Environment,
    on_wait: impl FnOnce() -> Result<(), StartError>,
) -> Result<Arrival, StartError> {
    let mut startup = Startup::new(config, env)?;
    let mut on_wait = Some(on_wait);
    let mut begin_wait = || on_wait.take().map_or(Ok(()), |on_wait| on_wait());
    loop {
        match startup.plan() {
            Ok(Plan::Run(_)) => break,
            Ok(Plan::ReadContents) => startup.read_contents(),
            Ok(Plan::Ask(question)) => {
                if question.announced == Status::Removed {
                    begin_wait()?;
                }
                startup.env.announcement.set(question.announced.clone());
                if let Some(obstacle) = startup.ask(&question).await {
                    startup.log.record(&obstacle, startup.env.runtime.now());
                }
            }
            Ok(Plan::IgnoreForce(reason)) => startup.ignore_force(reason),
            Ok(Plan::SetAside(id)) => startup.set_aside(id)?,
            Ok(Plan::FindPlace) => {
                begin_wait()?;
                startup.find_place().await?;
            }
            // A supervisor would restart a process that exits, which may find no peer the next time.
            Err(refusal @ Refusal::Forked { .. }) => {
                begin_wait()?;
                startup.await_operator(&refusal).await;
            }
            Err(refusal) => return Err(refused(&startup.dirs, &refusal, None)),
        }
    }
    startup.announce_start();
    Ok(Arrival {
        grounds: startup.grounds,
        has_force_flag: startup.config.force_new_cluster,
        name: startup.config.name,
    })
}

/// Logs the remedy if a member that was removed while it ran will not join at its next start.
/// Changes nothing.
pub async fn explain_removal(config: Config, env: Environment) {
    let Ok(mut startup) = Startup::new(config, env) else {
        return;
    };
    startup.grounds.intent.force = false;
    let deadline = startup.env.runtime.now() + FORK_REMINDER_INTERVAL;
    while startup.env.runtime.now() < deadline {
        match startup.plan() {
            Ok(Plan::ReadContents) => startup.read_contents(),
            Ok(Plan::Ask(question)) => drop(startup.ask(&question).await),
            Err(refusal @ Refusal::Forked { .. }) => startup.await_operator(&refusal).await,
            // Its own side may still have a leader, while the forced member has not responded yet.
            Ok(Plan::SetAside(_) | Plan::Run(_))
                if startup.grounds.evidence.statuses.take().is_some() => {}
            _ => return,
        }
    }
}

/// A start in progress. `inquiry` has its requests to peers, and `placing` its search for a place.
pub(crate) struct Startup {
    pub config: Config,
    pub dirs: DataDir,
    pub env: Environment,
    pub grounds: Grounds,
    pub rng: Rng,
    pub log: WaitLog,
    /// When the peers were first asked about the current survey.
    pub first_asked: Option<Instant>,
}

pub(crate) fn failed(action: &str, error: &impl std::fmt::Display) -> StartError {
    StartError::Failed(format!("cannot {action}: {error}"))
}

impl Startup {
    fn new(config: Config, env: Environment) -> Result<Self, StartError> {
        let mut startup = Self {
            dirs: DataDir::new(&config.data_dir, config.wal_dir.as_deref()),
            grounds: Grounds::new(&config),
            rng: Rng::new(env.seed),
            config,
            env,
            log: WaitLog::default(),
            first_asked: None,
        };
        startup.survey()?;
        Ok(startup)
    }

    fn plan(&self) -> Result<Plan, Refusal> {
        let grounds = &self.grounds;
        data_dir::plan(&grounds.survey, &grounds.intent, &grounds.evidence)
    }

    /// Starts over with what the directory now holds.
    pub fn survey(&mut self) -> Result<(), StartError> {
        // The survey takes an unreadable record for a missing one, but it may hold a used ID.
        let record = JoinRecord::read(self.env.fs.as_ref(), &self.dirs);
        record.map_err(|error| failed("read the auto-join marker", &error))?;
        self.grounds.survey = self.dirs.survey(&self.env.fs);
        self.grounds.evidence = Evidence::default();
        self.first_asked = None;
        Ok(())
    }

    fn read_contents(&mut self) {
        let survey = &mut self.grounds.survey;
        let id = survey.member_id().unwrap_or_default();
        survey.contents = Some(self.dirs.read_contents(&self.env.fs, id));
    }

    /// Tells the peers that a member with data is about to run.
    fn announce_start(&self) {
        if let Some((_, id)) = self.grounds.survey.ids {
            let cluster_id = Some(id);
            self.env.announcement.set(Status::Starting { cluster_id });
        }
    }

    pub fn write_record(&mut self, mut record: JoinRecord) -> Result<(), StartError> {
        record.is_force_spent = self.config.force_new_cluster;
        let written = record.write(self.env.fs.as_ref(), &self.dirs);
        self.grounds.survey.state.join = Some(record);
        written.map_err(|error| failed("write the auto-join marker", &error))
    }

    fn ignore_force(&mut self, reason: &str) {
        self.announce_start();
        self.grounds.intent.force = false;
        tracing::warn!(
            reason,
            hint = "remove the flag; it takes effect again only after a start without it",
            "ignoring --force-new-cluster"
        );
        let survey = &self.grounds.survey;
        if let Some((id, _)) = survey.ids {
            // Loading the data takes time, and after a crash the peers may be unreachable.
            // `Arrival::confirm` repeats a failed write, and reports it.
            let new = || JoinRecord::new(&self.config.name, id, JoinStage::Started);
            let _ = self.write_record(survey.record().cloned().unwrap_or_else(new));
        }
    }

    fn set_aside(&mut self, id: u64) -> Result<(), StartError> {
        self.announce_start();
        let fs = self.env.fs.as_ref();
        let dirs = &self.dirs;
        let marked = dirs.mark_removed(fs, &self.config.name, id);
        let moved = marked
            .and_then(|()| dirs.set_aside(fs, id))
            .map_err(|error| failed("set aside the data of a removed member", &error))?;
        tracing::warn!(
            "removed-member-id" = %Hex(id),
            path = %moved.display(),
            "set aside the data of this member, which its cluster has removed; joining as a new member"
        );
        self.survey()
    }

    /// Idles, and reminds the operator of the two ways out of a fork.
    async fn await_operator(&self, refusal: &Refusal) {
        self.env.announcement.set(Status::Removed);
        loop {
            log_fork(&self.dirs, &refused(&self.dirs, refusal, None));
            self.env.runtime.sleep(FORK_REMINDER_INTERVAL).await;
        }
    }
}
