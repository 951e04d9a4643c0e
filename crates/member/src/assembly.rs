//! Assembles a member from its bootstrapped files. Production ([`crate::Launch`]) and the simulator share this code, and
//! differ only in the [`Environment`] they pass and in who runs the loops.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::Sender;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use bootstrap::Boot;
use cluster::Membership;
use config::{Config, Feature};
use consensus::{Events, Node, WalStore, Wiring};
use gotext::{GoDuration, Hex};
use metrics::Metrics;
use process::{Event, StartError, server_version};

use super::applier::{Applier, ApplyObserver};
use super::background::{self, Signals};
use super::bridge::{Bridge, BridgeReads};
use super::integrity::{HashClient, Integrity, Markers, Scrubber};
use super::leadership::Leadership;
use super::network::RaftTransport;
use super::proposer::Proposer;
use super::receiving::Receiver;
use super::snapshots::Snapshots;
use super::state::State;
use super::turns::{self, ApplyThread};
use super::{Bulk, FromPeers, IdGenerator, Member, Network, Reads, Runtime, Settings};

/// A failure without a message of its own.
pub(super) fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(error.to_string())
}

/// What a member runs on.
pub struct Environment {
    /// Time, tasks and threads.
    pub runtime: Arc<dyn Runtime>,
    /// The other members.
    pub network: Arc<dyn Network>,
    /// What is counted.
    pub metrics: Arc<Metrics>,
    /// To the process's main thread.
    pub events: Sender<Event>,
    /// Sees every applied entry; only the simulator has one.
    pub observer: Option<Arc<dyn ApplyObserver>>,
}

/// Starts the watch hub of a store and makes it the store's event sink.
pub type StartHub<'a> = &'a mut dyn FnMut(&Arc<mvcc::Store>) -> io::Result<watch::Hub>;

/// A member whose state is in memory and whose peers can connect, but which does not take part in raft yet.
pub struct Loaded<'a> {
    config: &'a Config,
    settings: Settings,
    env: Environment,
    state: State,
    markers: Markers,
    from_peers: Arc<FromPeers>,
    log: Log,
}

/// The parts of [`Boot`] that are needed once raft starts.
struct Log {
    fs: Arc<dyn disk::Fs>,
    dirs: bootstrap::DataDir,
    wal: wal::Wal,
    snapshotter: wal::snap::Snapshotter,
    start: consensus::Start,
    peers: Vec<cluster::Member>,
    snapshot_at: Option<u64>,
    initialized: bool,
    beside_old: bool,
    alone: bool,
}

/// A member that takes part in raft, and the loops that its owner must run.
pub struct Started {
    /// The member.
    pub member: Arc<Member>,
    /// Applies committed entries.
    pub apply: ApplyThread,
    /// Verifies checksums.
    pub scrubber: Scrubber,
}

impl<'a> Loaded<'a> {
    /// Loads the state machine and connects to the peers.
    pub fn open(
        boot: Boot,
        config: &'a Config,
        mut settings: Settings,
        env: Environment,
        start_hub: StartHub<'_>,
    ) -> Result<Self, StartError> {
        let index = boot.backend.position().map_or(0, |position| position.index);
        let markers = Markers::read(&boot.dirs, boot.fs.as_ref(), index);
        if !settings.limits.report_only {
            settings.store.known_corrupt = markers.corrupt.clone().unwrap_or_default();
        }
        let stored = (boot.backend, boot.db, boot.membership);
        let state = State::open(stored, config, &settings, &env.metrics, start_hub)?;
        let receiver = Receiver::new(&boot.fs, &boot.dirs, &boot.snapshotter);
        // Before anything that takes long, so that the leader is heard as soon as raft starts.
        let from_peers = FromPeers::new(&state.membership, receiver, &env.events);
        env.network
            .connect(Arc::clone(&from_peers) as Arc<dyn peer::Sink>);
        for member in &boot.peers {
            env.network.add_peer(member.id, &member.peer_urls);
        }
        let log = Log {
            fs: boot.fs,
            dirs: boot.dirs,
            wal: boot.wal,
            snapshotter: boot.snapshotter,
            start: boot.start,
            peers: boot.peers,
            snapshot_at: boot.snapshot_at,
            initialized: boot.initialized,
            beside_old: boot.beside_old,
            alone: boot.alone,
        };
        Ok(Self {
            config,
            settings,
            env,
            state,
            markers,
            from_peers,
            log,
        })
    }

    /// Feature `InitialCorruptCheck`: fails if this member's data differs from a peer's.
    pub(super) async fn check_initially(&self) -> Result<(), StartError> {
        let gates = &self.config.feature_gates;
        if !self.log.initialized || !gates.is_enabled(Feature::InitialCorruptCheck) {
            return Ok(());
        }
        let client = HashClient {
            id: self.settings.raft.id,
            runtime: &*self.env.runtime,
            network: &*self.env.network,
            timeout: self.settings.limits.request_timeout,
        };
        let checked = client.check_initially(&self.state.store, &self.log.peers);
        checked.await.map_err(|error| {
            tracing::error!(error, "checkInitialHashKV failed");
            StartError::Failed(error)
        })
    }

    /// Starts raft with `start_node`, and spawns the background tasks.
    pub fn start(
        self,
        start_node: impl FnOnce(
            consensus::Config,
            consensus::Start,
            Wiring,
        ) -> Result<Node, consensus::Error>,
    ) -> Result<Started, StartError> {
        let (config, settings, env, state, log) =
            (self.config, self.settings, self.env, self.state, self.log);
        let (id, cluster_id) = log_start(&state.membership);
        let signals = Arc::new(Signals::default());
        let bridge = Bridge::new(Arc::clone(&signals), env.events.clone());
        let (to_applier, apply) = turns::apply_thread();
        let wiring = Wiring {
            log: Box::new(WalStore::new(log.wal, log.snapshotter.clone())),
            transport: Box::new(RaftTransport(Arc::clone(&env.network))),
            apply: Box::new(to_applier),
            reads: Box::new(BridgeReads(Arc::clone(&bridge))),
            events: Arc::clone(&bridge) as Arc<dyn Events>,
        };
        let (applied, conf_state) = (log.start.applied, log.start.conf_state.clone());
        let snapshots = Snapshots::new(
            config.snapshot_interval(),
            log.start.snapshot.index,
            log.snapshot_at,
        );
        let integrity = Integrity::new(self.markers, &log.start, &state.store);
        let node = start_node(settings.raft.clone(), log.start, wiring).map_err(failed)?;
        self.from_peers.start(&node);
        hasten_election(config, &node, log.alone, &env);

        let (ids, epoch) = (
            IdGenerator::new(id, settings.first_request_id),
            env.runtime.now(),
        );
        let member = Arc::new(Member {
            id,
            cluster_id,
            limits: settings.limits,
            intervals: settings.intervals,
            proposer: Proposer::new(&node, ids, settings.limits, &env, epoch, log.beside_old),
            node,
            backend: state.store.backend(),
            store: state.store,
            lessor: state.lessor,
            membership: state.membership,
            alarms: state.alarms,
            digests: Arc::clone(state.machine.digests()),
            integrity,
            dirs: log.dirs,
            quota: state.quota,
            hub: state.hub,
            bulk: Bulk::start().map_err(failed)?,
            auth: state.auth,
            passwords: state.passwords,
            runtime: env.runtime,
            network: env.network,
            fs: log.fs,
            events: env.events,
            signals,
            reads: Reads::default(),
            metrics: env.metrics,
            epoch,
            applied: AtomicU64::new(applied),
            stopping: AtomicBool::new(false),
            serving: Arc::default(),
            leader_changes: AtomicU64::new(0),
            leadership: Leadership::default(),
        });
        bridge.connect(&member);
        background::start(&member, config);
        let files = (snapshots, log.snapshotter);
        apply.install(Applier::new(
            state.machine,
            &member,
            files,
            conf_state,
            env.observer,
        ));
        let scrubber = Scrubber::new(&member, settings.scrub_offset);
        Ok(Started {
            member,
            apply,
            scrubber,
        })
    }
}

/// Logs the cluster version in the files, before raft can decide another one. Returns the ids of member and cluster.
fn log_start(membership: &RwLock<Membership>) -> (u64, u64) {
    let membership = membership.read().unwrap_or_else(PoisonError::into_inner);
    let (id, cluster_id) = (membership.settings().local_id, membership.cluster_id());
    match membership.version() {
        None => tracing::info!(
            "local-member-id" = %Hex(id),
            "local-server-version" = %server_version(),
            "cluster-version" = "to_be_decided",
            "starting etcd server"
        ),
        Some(version) => tracing::info!(
            "local-member-id" = %Hex(id),
            "local-server-version" = %server_version(),
            "cluster-id" = %Hex(cluster_id),
            "cluster-version" = %version,
            "starting etcd server"
        ),
    }
    (id, cluster_id)
}

/// Shortens the wait for the first election as far as that is safe.
fn hasten_election(config: &Config, node: &Node, alone: bool, env: &Environment) {
    let elections = Elections {
        ticks: config.election_ticks() as u32,
        heartbeat: config.heartbeat_interval,
        timeout: config.election_timeout,
    };
    if alone {
        elections.elect_itself(node);
    } else if config.initial_election_tick_advance {
        tracing::info!(
            "election-ticks" = elections.ticks,
            "starting initial election tick advance"
        );
        let (runtime, network) = (Arc::clone(&env.runtime), Arc::clone(&env.network));
        let task = elections.fast_forward(node.clone(), runtime, network);
        env.runtime.spawn(Box::pin(task));
    }
}

/// The timing of elections.
#[derive(Clone, Copy)]
struct Elections {
    /// Heartbeats in an election timeout.
    ticks: u32,
    heartbeat: Duration,
    timeout: Duration,
}

impl Elections {
    /// The only voter does not need to wait.
    fn elect_itself(self, node: &Node) {
        tracing::info!(
            "local-member-id" = %Hex(node.status().id),
            "forward-ticks" = self.ticks - 1,
            "forward-duration" = %GoDuration(self.heartbeat * (self.ticks - 1)),
            "election-ticks" = self.ticks,
            "election-timeout" = %GoDuration(self.timeout),
            "started as single-node; fast-forwarding election ticks"
        );
        // A node that has stopped has reported why.
        let _ = node.campaign();
    }

    /// Skips most of the first election timeout as soon as two peers are reachable: a leader among them would be heard at once.
    async fn fast_forward(self, node: Node, runtime: Arc<dyn Runtime>, network: Arc<dyn Network>) {
        const POLL_INTERVAL: Duration = Duration::from_millis(50);
        const MAX_POLLS: usize = 100;
        for _ in 0..MAX_POLLS {
            runtime.sleep(POLL_INTERVAL).await;
            let active = network.active_peers();
            if active > 1 {
                let ticks = self.ticks.saturating_sub(2);
                tracing::info!(
                    "local-member-id" = %Hex(node.status().id),
                    "forward-ticks" = ticks,
                    "forward-duration" = %GoDuration(self.heartbeat * ticks),
                    "election-ticks" = self.ticks,
                    "election-timeout" = %GoDuration(self.timeout),
                    "active-remote-members" = active,
                    "initialized peer connections; fast-forwarding election ticks"
                );
                // A node that has stopped has reported why.
                let _ = node.advance_election_ticks(ticks);
                return;
            }
        }
    }
}
