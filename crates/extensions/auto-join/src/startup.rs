//! The start of a member with `--auto-join`, up to the point where its files are open.

mod force;

use std::sync::Arc;
use std::time::Duration;
use std::{io, slice};

use bootstrap::{DataDir, Placement, StartError};
use config::Config;
use data_dir::{JoinRecord, JoinStage};
use disk::Fs;
use go_compat::Hex;
use member::{PeerFuture, Runtime};
use membership::{InitialCluster, Member};
use peer_transport::routes::{RouteRequest, RouteResponse};
use peer_transport::{ClientError, RemoteCluster};
use primitives::Rng;

use crate::admission::SILENT_ELECTIONS;
use crate::arrival::{Arrival, check_owner};
use crate::decision::{Obstacle, Response, Round, Step};
use crate::forcing::Force;
use crate::gather::gather;
use crate::objection::{BackupStore, Objections};
use crate::protocol::{
    Announcement, JOIN_ROUTE, JoinRequest, Objection, STATUS_ROUTE, Status, Vacancy, View, encode,
    parse_status, rejection, shares_url,
};
use crate::role::Role;
use crate::wait_log::{WaitLog, log_idle};

/// Number of rounds per election timeout while the member waits.
const ROUNDS_PER_ELECTION: u32 = 4;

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

/// Waits until the member has data or a place in a cluster. `on_empty` is called before a wait of
/// unknown length. The caller then calls [`Arrival::adjust`], bootstraps, and calls
/// [`Arrival::confirm`].
pub async fn arrive(
    config: Config,
    env: Environment,
    on_empty: impl FnOnce() -> Result<(), StartError>,
) -> Result<Arrival, StartError> {
    let mut startup = Startup {
        dirs: DataDir::new(&config.data_dir, config.wal_dir.as_deref()),
        rng: Rng::new(env.seed),
        force: if config.force_new_cluster {
            Force::Armed
        } else {
            Force::Unset
        },
        config,
        env,
        record: None,
        has_applied: false,
        views: Vec::new(),
        log: WaitLog::default(),
    };
    let mut placement = None;
    if !startup.has_data().await? {
        startup.ignore_force("the data directory is empty");
        on_empty()?;
        placement = startup.find_place().await?;
    }
    Ok(Arrival {
        placement,
        force: startup.force,
        name: startup.config.name,
        record: startup.record,
        evidence: startup.views.iter().map(View::evidence).collect(),
    })
}

struct Startup {
    config: Config,
    dirs: DataDir,
    env: Environment,
    rng: Rng,
    force: Force,
    record: Option<JoinRecord>,
    /// Whether this process has asked to join. A removal is then meant for it, not for an earlier one.
    has_applied: bool,
    /// What running peers of the same cluster have reported to a restart.
    views: Vec<View>,
    log: WaitLog,
}

fn failed(action: &str, error: &io::Error) -> StartError {
    StartError::Failed(format!("cannot {action}: {error}"))
}

impl Startup {
    /// Reads the marker, and fails if it is that of another member.
    fn read_record(&mut self) -> Result<(), StartError> {
        let record = JoinRecord::read(self.env.fs.as_ref(), &self.dirs);
        self.record = record.map_err(|error| failed("read the auto-join marker", &error))?;
        // A directory in which no member has run belongs to none, so a wrong `--name` can be corrected.
        if !self.dirs.has_log(self.env.fs.as_ref()) {
            self.record
                .take_if(|record| record.is_unused() && record.name != self.config.name);
        }
        // A start without `--auto-join` can rename the member, and leaves the marker alone.
        if let Some(record) = &mut self.record
            && record.name != self.config.name
            && self.dirs.stored_name(&self.env.fs, record.id).as_ref() == Some(&self.config.name)
        {
            record.name.clone_from(&self.config.name);
        }
        let owner = self.record.as_ref().map_or("", |record| &record.name);
        check_owner(&self.dirs, owner, &self.config.name)
    }

    fn write_record(&mut self, mut record: JoinRecord) -> Result<(), StartError> {
        record.is_force_spent = self.force == Force::Ignored;
        let written = record.write(self.env.fs.as_ref(), &self.dirs);
        self.record = Some(record);
        written.map_err(|error| failed("write the auto-join marker", &error))
    }

    /// Returns whether the member restarts from its data. The data of a removed member is set aside.
    async fn has_data(&mut self) -> Result<bool, StartError> {
        self.read_record()?;
        let fs = Arc::clone(&self.env.fs);
        let ids = self.dirs.stored_ids(fs.as_ref());
        let cluster_id = ids.map(|(_, cluster_id)| cluster_id);
        self.env.announcement.set(Status::Starting { cluster_id });
        if let Some((id, cluster_id)) = ids.filter(|_| self.force == Force::Armed) {
            self.check_stored_owner(id)?;
            if self.obeys_force(id, cluster_id).await {
                return Ok(true);
            }
        }
        let marked = self
            .record
            .as_ref()
            .filter(|record| record.stage == JoinStage::Removed);
        let removed = match (marked.map(|record| record.id), ids) {
            // The WAL is gone if an earlier start was interrupted here.
            (Some(marked), _) if ids.is_none_or(|(id, _)| id == marked) => marked,
            (_, Some((id, cluster_id))) if self.is_removed(id, Some(cluster_id)).await => id,
            // The WAL is lost, but the marker still has the ID.
            (_, None) if !self.is_empty() => match self.record.as_ref().map(|it| it.id) {
                Some(id) if self.is_removed(id, None).await => id,
                _ => return Ok(true),
            },
            _ => return Ok(!self.is_empty()),
        };
        self.check_stored_owner(removed)?;
        let moved = (self
            .dirs
            .mark_removed(fs.as_ref(), &self.config.name, removed))
        .and_then(|()| self.dirs.set_aside(fs.as_ref(), removed))
        .map_err(|error| failed("set aside the data of a removed member", &error))?;
        tracing::warn!(
            "removed-member-id" = %Hex(removed),
            path = %moved.display(),
            "set aside the data of this member, which its cluster has removed; joining as a new member"
        );
        self.record = None;
        Ok(false)
    }

    /// Fails if a directory without a marker is another member's. Reading the database takes time, so
    /// a start that changes nothing leaves this to [`Arrival::confirm`].
    fn check_stored_owner(&self, id: u64) -> Result<(), StartError> {
        if self.record.is_some() {
            return Ok(());
        }
        let owner = self.dirs.stored_name(&self.env.fs, id).unwrap_or_default();
        check_owner(&self.dirs, &owner, &self.config.name)
    }

    /// Returns whether no member has run in the data directory.
    fn is_empty(&self) -> bool {
        let fs = &self.env.fs;
        // An interrupted start may have left a database file that cannot even be opened.

        !self.dirs.has_log(fs.as_ref())
            && (self.record.as_ref().is_some_and(JoinRecord::is_unused)
                || !self.dirs.has_applied_entries(fs))
    }

    /// Asks the listed peers whether the cluster has removed a member. A peer that hangs delays a
    /// restart by one election timeout.
    async fn is_removed(&mut self, id: u64, cluster_id: Option<u64>) -> bool {
        let listed = InitialCluster::parse(&self.config.initial_cluster).unwrap_or_default();
        let urls = listed.other_urls(&self.config.name);
        let timeout = self.config.election_timeout;
        let query = async |url: &String| match self.status_at(slice::from_ref(url), timeout).await {
            Ok(Status::Running(view)) if cluster_id.is_none_or(|id| id == view.cluster_id) => {
                Some(view)
            }
            _ => None,
        };
        let is_final =
            |view: &View| view.removed.contains(&id) || view.leader != 0 && view.leader == view.id;
        let mut queries = Vec::new();
        for url in &urls {
            queries.push(query(url));
        }
        let runtime = self.env.runtime.as_ref();
        let views = gather(
            runtime,
            queries,
            |view| view.as_ref().is_some_and(is_final),
            Duration::ZERO,
        )
        .await;
        self.views = views.into_iter().flatten().flatten().collect();
        self.views
            .iter()
            .any(|view| view.removed.contains(&id) || self.is_left_behind(id, view))
    }

    /// Returns whether `view` is that of a leader whose cluster was forced from a log without member
    /// `id`. A leader that merely lags has removed only members that had left before `id` was added.
    fn is_left_behind(&self, id: u64, view: &View) -> bool {
        if view.leader == 0 || view.leader != view.id || view.member(id).is_some() {
            return false;
        }
        let stored = self.dirs.stored_members(&self.env.fs, id);
        stored.is_some_and(|own| {
            own.local().is_some() && own.members().any(|it| view.removed.contains(&it.id))
        })
    }

    /// Waits until the member has a place in a cluster, or until a restore has given it data.
    async fn find_place(&mut self) -> Result<Option<Placement>, StartError> {
        let listed = bootstrap::configured_initial_members(&self.config)?;
        let position = listed
            .iter()
            .position(|member| member.name == self.config.name);
        let position = position.expect("the initial cluster was validated to contain this member");
        let store = self.env.backup_store.clone();
        if store.is_some() || self.config.initial_cluster_state == config::ClusterState::Existing {
            // This member may wait for a restore, which root may run.
            self.dirs.claim(self.env.fs.as_ref())?;
        }
        let mut objections = Objections::new(&self.config, store, self.rng.bits());
        let mut objection = Some(Objection::pending("it has not asked its peers yet"));
        let mut previous = None;
        loop {
            let fs = self.env.fs.as_ref();
            if self.dirs.has_log(fs) && !self.dirs.has_database(fs) {
                // A restore publishes the WAL first.
                self.env
                    .announcement
                    .set(Status::Starting { cluster_id: None });
                let reason = "a restore has written the WAL, but not yet the database";
                self.wait(&Obstacle {
                    reason: reason.to_owned(),
                    ..Obstacle::default()
                })
                .await;
                continue;
            }
            if !self.is_empty() && self.has_data().await? {
                return Ok(None);
            }
            let responses = self.survey(&listed, position, objection.take()).await;
            let round = Round {
                responses: &responses,
                position,
                id: self.reserved_id(),
            };
            objection = if round.shows_cluster() {
                Some(objections.saw_cluster())
            } else {
                let (fs, runtime) = (self.env.fs.as_ref(), self.env.runtime.as_ref());
                objections.current(&self.config, fs, &self.dirs, runtime)
            };
            self.announce(objection.clone());
            // One round is no snapshot, so a member starts only on what two in a row have shown.
            match (previous.take(), round.decide()) {
                (Some(first), Step::Start(second)) if self.is_same(&first, &second) => {
                    return self.take_place(second);
                }
                (_, Step::Start(placement)) => previous = Some(placement),
                (_, step) => self.advance(step, &round).await?,
            }
        }
    }

    /// Takes a step that does not start the member, and waits for the next round.
    async fn advance(&mut self, step: Step, round: &Round<'_>) -> Result<(), StartError> {
        let step = match step {
            Step::Request {
                position,
                cluster_id,
            } => {
                self.has_applied = true;
                self.request_admission(round, position, cluster_id).await
            }
            step => step,
        };
        match step {
            Step::Leave if self.has_applied => {
                self.env.announcement.set(Status::Removed);
                log_idle();
                std::future::pending::<()>().await;
            }
            Step::Reserve | Step::Leave => self.reserve(Role::Voter).await?,
            Step::Adopt(role) => self.reserve(role).await?,
            Step::Wait(obstacle) => self.wait(&obstacle).await,
            Step::Request { .. } | Step::Start(_) => {}
        }
        Ok(())
    }

    async fn wait(&mut self, obstacle: &Obstacle) {
        self.log.record(obstacle, self.env.runtime.now());
        self.env.runtime.sleep(self.pause()).await;
    }

    fn pause(&self) -> Duration {
        self.config.election_timeout / ROUNDS_PER_ELECTION
    }

    fn reserved_id(&self) -> Option<u64> {
        let record = self.record.as_ref()?;
        (record.stage == JoinStage::Reserved).then_some(record.id)
    }

    /// Reserves a new ID, and waits for the next round.
    async fn reserve(&mut self, role: Role) -> Result<(), StartError> {
        let mut ids = std::iter::repeat_with(|| role.tag(self.rng.bits()));
        let id = ids
            .find(|id| membership::is_valid_member_id(*id))
            .unwrap_or_default();
        self.write_record(JoinRecord::new(&self.config.name, id, JoinStage::Reserved))?;
        self.env.runtime.sleep(self.pause()).await;
        Ok(())
    }

    fn announce(&self, objection: Option<Objection>) -> Status {
        let listed = InitialCluster::parse(&self.config.initial_cluster).unwrap_or_default();
        let status = Status::Empty(Vacancy {
            name: self.config.name.clone(),
            id: self.reserved_id(),
            initial_cluster: listed.to_string(),
            token: self.config.initial_cluster_token.clone(),
            objection,
        });
        self.env.announcement.set(status.clone());
        status
    }

    /// Announces this member's status, and requests that of the other listed members.
    async fn survey(
        &self,
        listed: &[Member],
        position: usize,
        objection: Option<Objection>,
    ) -> Vec<Response> {
        let own = &self.announce(objection);
        let query = async |at: usize| {
            let listed = listed[at].clone();
            let status = if at == position {
                Ok(own.clone())
            } else {
                self.status_of(&listed)
                    .await
                    .map_err(|error| error.to_string())
            };
            Response { listed, status }
        };
        let mut queries = Vec::new();
        for at in 0..listed.len() {
            queries.push(query(at));
        }
        let is_enough = |response: &Response| response.view().is_some_and(View::can_admit);
        let responses = gather(self.env.runtime.as_ref(), queries, is_enough, self.pause()).await;
        let or_missing = |(member, response): (&Member, Option<Response>)| {
            response.unwrap_or_else(|| Response {
                listed: member.clone(),
                status: Err("no response yet".to_owned()),
            })
        };
        listed.iter().zip(responses).map(or_missing).collect()
    }

    async fn status_of(&self, member: &Member) -> Result<Status, ClientError> {
        self.status_at(&member.peer_urls, self.env.status_timeout)
            .await
    }

    /// Requests the status of one peer, or its member list if it lacks `--auto-join`.
    async fn status_at(&self, urls: &[String], timeout: Duration) -> Result<Status, ClientError> {
        let mut result = Err(ClientError::NoResponse);
        for url in urls {
            let response = self
                .env
                .peers
                .request(url, STATUS_ROUTE.request(""), timeout);
            result = response.await.and_then(parse_status);
            if result.is_ok() {
                break;
            }
        }
        if let Some(status) = result? {
            return Ok(status);
        }
        let cluster = self.env.peers.cluster(urls, timeout).await?;
        let own = cluster.members.iter().find(|it| shares_url(it, urls));
        Ok(Status::Running(View {
            cluster_id: cluster.id,
            id: own.map_or(0, |own| own.id),
            members: cluster.members,
            lacks_flag: true,
            ..View::default()
        }))
    }

    /// Sends a join request. The next round shows whether the member was admitted.
    async fn request_admission(&self, round: &Round<'_>, position: usize, cluster_id: u64) -> Step {
        let (own, peer) = (
            &round.responses[round.position].listed,
            &round.responses[position].listed,
        );
        let request = JoinRequest {
            cluster_id,
            id: round.id.unwrap_or_default(),
            name: own.name.clone(),
            peer_urls: own.peer_urls.clone(),
            has_caught_up: false,
        };
        let timeout =
            SILENT_ELECTIONS * self.config.election_timeout + 3 * self.env.request_timeout;
        let mut outcome = String::new();
        for url in &peer.peer_urls {
            match self
                .env
                .peers
                .request(url, JOIN_ROUTE.request(encode(&request)), timeout)
                .await
            {
                Ok(response) => {
                    outcome = rejection(&response).unwrap_or_else(|| "admitted".to_owned());
                    break;
                }
                Err(error) => outcome = error.to_string(),
            }
        }
        round.wait(format!("asked {} to join: {outcome}", peer.name))
    }

    /// Returns the member ID and the cluster ID of a placement.
    fn ids(&self, placement: &Placement) -> (u64, u64) {
        let (members, cluster_id) = match placement {
            Placement::Initial(members) => {
                let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
                (members, membership::cluster_id(&ids))
            }
            Placement::Existing {
                members,
                cluster_id,
                ..
            } => (members, *cluster_id),
        };
        let own = members
            .iter()
            .find(|member| member.name == self.config.name);
        (own.map_or(0, |own| own.id), cluster_id)
    }

    fn is_same(&self, first: &Placement, second: &Placement) -> bool {
        self.ids(first) == self.ids(second)
    }

    /// Announces the start, and records what a restart needs to finish it.
    fn take_place(&mut self, placement: Placement) -> Result<Option<Placement>, StartError> {
        let (id, cluster_id) = self.ids(&placement);
        self.env.announcement.set(Status::Starting {
            cluster_id: Some(cluster_id),
        });
        let stage = if self.reserved_id() == Some(id) {
            JoinStage::Reserved
        } else {
            JoinStage::Inherited
        };
        let mut record = JoinRecord::new(&self.config.name, id, stage);
        if let Placement::Initial(members) = &placement {
            record.initial.clone_from(members);
        }
        self.write_record(record)?;
        let (id, cluster_id) = (Hex(id), Hex(cluster_id));
        if matches!(placement, Placement::Initial(_)) {
            tracing::info!("local-member-id" = %id, "cluster-id" = %cluster_id, "forming a new cluster");
        } else {
            tracing::info!("local-member-id" = %id, "cluster-id" = %cluster_id, "joining the cluster");
        }
        Ok(Some(placement))
    }
}
