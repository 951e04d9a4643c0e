//! The search of a member with an empty directory for its place in a cluster. `decision` decides
//! each round.

use bootstrap::{Placement, StartError};
use data_dir::peer::{Objection, Status, Vacancy, View};
use data_dir::{JoinRecord, JoinStage, LogSurvey};
use go_compat::Hex;
use membership::{InitialCluster, Member};

use crate::admission::SILENT_ELECTIONS;
use crate::decision::{Obstacle, Response, Round, Step};
use crate::inquiry::working_url;
use crate::objection::Objections;
use crate::protocol::{JOIN_ROUTE, JoinRequest, encode, rejection};
use crate::role::Role;
use crate::startup::{Startup, failed};
use crate::wait_log::log_idle;

impl Startup {
    /// Waits until the member has a place in a cluster, or until a restore has given it data.
    pub async fn find_place(&mut self) -> Result<(), StartError> {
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
        // Once this process has asked to join, a removal is meant for it, not for an earlier one.
        let mut previous = None;
        let mut has_asked_to_join = false;
        loop {
            if self.await_restore().await {
                return self.survey();
            }
            let responses = self.ask_listed(&listed, position, objection.take()).await;
            let round = Round {
                responses: &responses,
                position,
                id: self.reserved_id(),
            };
            objection = if round.shows_cluster() {
                Some(objections.saw_cluster())
            } else {
                let fs = self.env.fs.as_ref();
                let runtime = self.env.runtime.as_ref();
                objections.current(&self.config, fs, &self.dirs, runtime)
            };
            self.announce(objection.clone());
            // One round is no snapshot, so a member starts only on what two in a row have shown.
            match (previous.take(), round.decide()) {
                (Some(first), Step::Start(second)) if self.ids(&first) == self.ids(&second) => {
                    return self.take_place(second, &round);
                }
                (_, Step::Start(placement)) => previous = Some(placement),
                (
                    _,
                    Step::Request {
                        position,
                        cluster_id,
                    },
                ) => {
                    has_asked_to_join = true;
                    let outcome = self.request_admission(&round, position, cluster_id).await;
                    self.wait(&Obstacle::new(outcome, &responses)).await;
                }
                (_, Step::Leave) if has_asked_to_join => {
                    self.env.announcement.set(Status::Removed);
                    log_idle();
                    std::future::pending::<()>().await;
                }
                (_, Step::Reserve | Step::Leave) => self.reserve(Role::Voter).await?,
                (_, Step::Adopt(role)) => self.reserve(role).await?,
                (_, Step::Wait(obstacle)) => self.wait(&obstacle).await,
            }
        }
    }

    /// Waits while a restore is writing the directory. Returns whether the directory then has data.
    async fn await_restore(&mut self) -> bool {
        let mut was_complete = false;
        while !self.dirs.survey(&self.env.fs).is_empty {
            let cluster_id = None;
            self.env.announcement.set(Status::Starting { cluster_id });
            let fs = self.env.fs.as_ref();
            // Stele's restore publishes the WAL first, and etcd's the database.
            let reason = match (self.dirs.has_log(fs), self.dirs.has_database(fs)) {
                (true, true) if was_complete => return true,
                (true, true) => {
                    // etcd's restore continues to write to both, and does not mark its completion.
                    self.env.runtime.sleep(self.config.election_timeout).await;
                    was_complete = true;
                    continue;
                }
                (true, false) => "a restore has written the WAL, but not yet the database",
                (false, _) => "a restore has written the database, but not yet the WAL",
            };
            was_complete = false;
            let mut obstacle = Obstacle::new(reason, &[]);
            obstacle.hint =
                Some("if the restore has failed, move `member` out of the data directory");
            self.wait(&obstacle).await;
        }
        false
    }

    async fn wait(&mut self, obstacle: &Obstacle) {
        self.log.record(obstacle, self.env.runtime.now());
        self.env.runtime.sleep(self.pause()).await;
    }

    fn reserved_id(&self) -> Option<u64> {
        let record = self.grounds.survey.state.join.as_ref()?;
        (record.stage == JoinStage::Reserved && record.name == self.config.name)
            .then_some(record.id)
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
    async fn ask_listed(
        &self,
        listed: &[Member],
        position: usize,
        objection: Option<Objection>,
    ) -> Vec<Response> {
        let status = Ok(self.announce(objection));
        let mut others = listed.to_vec();
        let listed = others.remove(position);
        let is_enough = |response: &Response| response.view().is_some_and(View::can_admit);
        let times = (self.env.status_timeout, self.pause());
        let mut responses = self.ask_all(&others, times, is_enough).await;
        responses.insert(position, Response { listed, status });
        responses
    }

    /// Sends a join request, and describes the outcome. The next round shows whether the member was admitted.
    async fn request_admission(
        &self,
        round: &Round<'_>,
        position: usize,
        cluster_id: u64,
    ) -> String {
        let own = &round.responses[round.position].listed;
        let peer = &round.responses[position].listed;
        let request = JoinRequest {
            cluster_id,
            id: round.id.unwrap_or_default(),
            name: own.name.clone(),
            peer_urls: own.peer_urls.clone(),
            has_caught_up: false,
        };
        let timeout =
            SILENT_ELECTIONS * self.config.election_timeout + 3 * self.env.request_timeout;
        let peers = self.env.peers.as_ref();
        let response = match working_url(peers, &peer.peer_urls, self.env.status_timeout).await {
            Ok(url) => {
                let request = JOIN_ROUTE.request(encode(&request));
                peers.request(url, request, timeout).await
            }
            Err(error) => Err(error),
        };
        let outcome = match response {
            Ok(response) => rejection(&response).unwrap_or_else(|| "admitted".to_owned()),
            Err(error) => error.to_string(),
        };
        format!("asked {} to join: {outcome}", peer.name)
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

    /// Announces the start, and records what a restart needs to finish it.
    fn take_place(&mut self, placement: Placement, round: &Round<'_>) -> Result<(), StartError> {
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
        let written = self
            .dirs
            .write_forks(self.env.fs.as_ref(), round.forks_of(id));
        written.map_err(|error| failed("record the forks of the cluster", &error))?;
        let id = Hex(id);
        let cluster_id = Hex(cluster_id);
        if matches!(placement, Placement::Initial(_)) {
            tracing::info!("local-member-id" = %id, "cluster-id" = %cluster_id, "forming a new cluster");
        } else {
            tracing::info!("local-member-id" = %id, "cluster-id" = %cluster_id, "joining the cluster");
        }
        self.grounds.survey.log = LogSurvey::New { has_run: false };
        self.grounds.placement = Some(placement);
        Ok(())
    }
}
