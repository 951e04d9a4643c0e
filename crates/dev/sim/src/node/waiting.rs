//! A process with `--auto-join` that runs no member: the production [`auto_join::arrive`], or the idling after
//! a removal.

use std::sync::Arc;
use std::time::Duration;

use auto_join::{Announcement, Arrival, Environment, PeerQueries};
use bootstrap::StartError;
use member::{Network, PeerFuture, Runtime};
use peer_transport::routes::{self, RouteRequest, RouteResponse};
use peer_transport::{ClientError, RemoteCluster};
use primitives::Mutex;

use super::executor::Executor;
use super::peers::{Outgoing, Peers};
use super::start::{self, Flags};
use super::{ELECTION_TIMEOUT, Host};
use crate::script::InjectedBug;

/// A process that waits for its place in a cluster, or that idles.
pub struct Waiting {
    /// The status that the process serves.
    pub announcement: Announcement,
    /// The earliest time for which a timer event is scheduled.
    pub timer_at: u64,
    /// `None` for a removed member.
    starting: Option<Starting>,
}

struct Starting {
    flags: Flags,
    executor: Executor,
    peers: Arc<Peers>,
    result: Arc<Mutex<Option<Result<Arrival, StartError>>>>,
}

/// What a waiting process has done.
#[derive(Default)]
pub struct Progress {
    pub outgoing: Vec<Outgoing>,
    /// The time until its next timer.
    pub timer: Option<Duration>,
    /// Its outcome, with the flags of this start.
    pub result: Option<(Result<Arrival, StartError>, Flags)>,
}

struct Queries {
    peers: Arc<Peers>,
    /// Injected bug: the status of a peer that does not respond is made up from these flags.
    assumes_empty: Option<String>,
}

impl Queries {
    fn made_up_status(&self, url: &str) -> Option<RouteResponse> {
        let listed = membership::InitialCluster::parse(self.assumes_empty.as_ref()?).ok()?;
        let (name, _) = listed.iter().find(|(_, urls)| urls[0].to_string() == url)?;
        let id = crate::oracle::hash(url.as_bytes());
        let token = super::host::TOKEN;
        Some(routes::json(format!(
            r#"{{"state":"empty","name":"{name}","id":{id},"initial_cluster":"{listed}","token":"{token}"}}"#
        )))
    }
}

impl PeerQueries for Queries {
    fn request<'a>(
        &'a self,
        url: &'a str,
        request: RouteRequest,
        timeout: Duration,
    ) -> PeerFuture<'a, RouteResponse> {
        Box::pin(async move {
            let response = self.peers.request(url, request, timeout).await;
            response.or_else(|error| self.made_up_status(url).ok_or(error))
        })
    }

    /// All simulated peers have the flag, so none is asked.
    fn cluster<'a>(&'a self, _: &'a [String], _: Duration) -> PeerFuture<'a, RemoteCluster> {
        Box::pin(std::future::ready(Err(ClientError::NoResponse)))
    }
}

impl Waiting {
    /// Returns whether this is a removed member.
    pub fn is_idle(&self) -> bool {
        self.announcement.is_removed()
    }
}

impl Host {
    /// Starts a process with `--auto-join`.
    pub fn start_waiting(&mut self, now: u64, flags: Flags, bug: InjectedBug, seed: u64) {
        self.incarnation += 1;
        self.clocks.start(now);
        self.faults = self.disk.failures();
        let config = start::config(&self.start_params(now, &flags, bug)).expect("valid flags");
        let executor = Executor::new(self.clocks.unix_time(now));
        let runtime: Arc<dyn Runtime> = Arc::new(executor.handle.clone());
        let peers = Arc::new(Peers::new(&runtime, &self.garbler, false));
        let announcement = Announcement::starting();
        let env = Environment {
            fs: Arc::new(self.disk.clone()),
            runtime: Arc::clone(&runtime),
            peers: Arc::new(Queries {
                peers: Arc::clone(&peers),
                assumes_empty: (bug == InjectedBug::Silence).then(|| self.initial_cluster.clone()),
            }),
            announcement: announcement.clone(),
            backup_store: None,
            seed,
            status_timeout: 2 * ELECTION_TIMEOUT,
            request_timeout: start::REQUEST_TIMEOUT,
        };
        let result = Arc::new(Mutex::new(None));
        let slot = Arc::clone(&result);
        runtime.spawn(Box::pin(async move {
            let arrival = auto_join::arrive(config, env, || Ok(())).await;
            *slot.lock() = Some(arrival);
        }));
        self.waiting = Some(Waiting {
            announcement,
            timer_at: u64::MAX,
            starting: Some(Starting {
                flags,
                executor,
                peers,
                result,
            }),
        });
    }

    /// Runs the waiting process at true time `now`.
    pub fn run_waiting(&mut self, now: u64) -> Progress {
        let Some(starting) = self.waiting.as_mut().and_then(|it| it.starting.as_mut()) else {
            return Progress::default();
        };
        let executor = &mut starting.executor;
        executor.set_time(self.clocks.since_start(now), self.clocks.unix_time(now));
        executor.run();
        let result = starting.result.lock().take();
        Progress {
            outgoing: std::mem::take(&mut *starting.peers.outbox.lock()),
            timer: executor
                .next_timer()
                .map(|at| at.saturating_duration_since(executor.handle.now())),
            result: result.map(|result| (result, starting.flags.clone())),
        }
    }

    /// Records the removal of the running member, as the server does before it stops that.
    pub fn mark_removed(&self) {
        // If this fails, the next start asks its peers.
        let name = format!("m{}", self.number);
        let _ = self.dirs.mark_removed(&self.disk, &name, self.id);
    }

    /// Lets the process of a removed member idle.
    pub fn idle(&mut self) {
        self.waiting = Some(Waiting {
            announcement: Announcement::removed(),
            timer_at: u64::MAX,
            starting: None,
        });
    }

    /// Returns the member IDs that the disk holds: that of its WAL, and a reserved one.
    pub fn held_ids(&self) -> Vec<u64> {
        let reserved = self.dirs.local_state(&disk::RealFs).join.map(|it| it.id);
        reserved
            .into_iter()
            .chain(self.stored_ids().map(|(id, _)| id))
            .collect()
    }
}
