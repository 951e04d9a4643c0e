//! Member assembly from the bootstrapped files. Production ([`crate::os`]) and the simulator
//! share this code, and differ only in the [`Environment`] they pass and in how they drive the
//! loops.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use apply::StateMachine;
use bootstrap::Boot;
use bootstrap::StartError;
use config::{Config, Feature};
use consensus::{Events, Node, WalStore, Wiring};
use go_compat::{GoDuration, Hex};
use membership::{Membership, Version};
use metrics::Metrics;
use primitives::{Mutex, RwLock};

use crate::Event;
use crate::applying::applier::{Applier, ApplyObserver};
use crate::applying::consensus_hooks::{ConsensusHooks, ReadIndexHook};
use crate::applying::scheduling::{self, ApplyThread};
use crate::applying::state::{State, Stored};
use crate::compat::{self, Baseline};
use crate::corruption::Corruption;
use crate::corruption::hash_check::HashClient;
use crate::corruption::markers::Markers;
use crate::extension::{Extension, Host, Worker};
use crate::files::Files;
use crate::leadership::Leadership;
use crate::leases::Leases;
use crate::log::{Log, LogParts};
use crate::member::Pools;
use crate::network::RaftTransport;
use crate::propose::refused::RefusedWrites;
use crate::rpc::inspect::Inspections;
use crate::serving::Serving;
use crate::snapshot::receive::SnapshotReceiver;
use crate::snapshot::save::Snapshots;
use crate::space::Space;
use crate::tasks::background::{self, Signals};
use crate::write_gate::WriteGate;
use crate::{DiskReadPool, LargeRangePool, Member, Network, PeerSink, Runtime, Settings};

/// Wraps an error in a generic startup failure.
pub(crate) fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(error.to_string())
}

/// The external dependencies of a member.
pub struct Environment {
    /// Time, tasks and threads.
    pub runtime: Arc<dyn Runtime>,
    /// Connections to the other members.
    pub network: Arc<dyn Network>,
    /// The member's metrics.
    pub metrics: Arc<Metrics>,
    /// Channel to the thread that supervises the server.
    pub events: Sender<Event>,
    /// Observes every applied entry. Only the simulator sets one.
    pub observer: Option<Arc<dyn ApplyObserver>>,
}

/// Starts the watch hub of a store and makes it the store's event sink.
pub type StartHub<'a> = &'a mut dyn FnMut(&mvcc::Maintenance) -> io::Result<watch::Hub>;

/// A member whose state is in memory and whose peers can connect, but which does not take part in
/// Raft yet.
pub struct Loaded<'a> {
    parts: MemberParts<'a>,
    raft: RaftParts,
    peers: Vec<membership::Member>,
    initialized: bool,
}

/// The parts that become the [`Member`].
struct MemberParts<'a> {
    config: &'a Config,
    settings: Settings,
    env: Environment,
    state: State,
    files: Files,
    oldest_release: Version,
    /// Whether the cluster version rises at once, because the cluster has no other member and no
    /// downgrade is in progress.
    upgrades_at_once: bool,
}

/// The parts that the start of Raft consumes.
struct RaftParts {
    wal: wal::Wal,
    snapshotter: wal::snap::Snapshotter,
    start: consensus::Start,
    snapshot_at: Option<u64>,
    markers: Markers,
    peer_sink: Arc<PeerSink>,
    is_sole_voter: bool,
}

/// A running Raft node, and what the member keeps from the log that the node has taken over.
struct RunningRaft {
    node: Node,
    signals: Arc<Signals>,
    serving: Arc<Serving>,
    corruption: Corruption,
    applied: u64,
    wal_min_free_bytes: u64,
}

/// A member that takes part in Raft, and the loops that its owner must run.
pub struct Started {
    /// The member.
    pub member: Arc<Member>,
    /// Applies committed entries.
    pub apply: ApplyThread,
    /// The extensions. The member calls them only for as long as its owner keeps them.
    pub extensions: Vec<Arc<dyn Extension>>,
    /// The blocking work of the extensions.
    pub workers: Vec<Box<dyn Worker>>,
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
        let markers = Markers::read(&boot.dirs, boot.fs.as_ref(), index).map_err(failed)?;
        if !settings.limits.report_only {
            settings.store.known_corrupt = markers.corrupt.clone().unwrap_or_default();
        }
        if !compat::has_pre_vote(boot.oldest_release) && !boot.is_sole_voter {
            settings.raft.pre_vote = false;
        }
        let upgrades_at_once = boot.is_sole_voter
            && boot.peers.len() == 1
            && !boot.membership.downgrade().is_enabled();
        let stored = Stored {
            backend: boot.backend,
            db: boot.db,
            membership: boot.membership,
            deferred_scan: boot.deferred_scan,
        };
        let mut state = State::open(stored, config, &settings, &env.metrics, start_hub)?;
        state.machine.set_early_alarms(boot.early_alarms);
        let receiver = SnapshotReceiver::new(&boot.fs, &boot.dirs, &boot.snapshotter);
        // Connect before any slow step, so that the leader's messages arrive as soon as Raft
        // starts.
        let report_only = settings.limits.report_only;
        let peer_sink = PeerSink::new(&state.membership, receiver, report_only, &env.events);
        env.network
            .connect(Arc::clone(&peer_sink) as Arc<dyn peer_transport::Sink>);
        for member in &boot.peers {
            env.network.add_peer(member.id, &member.peer_urls);
        }
        Ok(Self {
            parts: MemberParts {
                config,
                settings,
                env,
                state,
                files: Files {
                    fs: boot.fs,
                    dirs: boot.dirs,
                },
                oldest_release: boot.oldest_release,
                upgrades_at_once,
            },
            raft: RaftParts {
                wal: boot.wal,
                snapshotter: boot.snapshotter,
                start: boot.start,
                snapshot_at: boot.snapshot_at,
                markers,
                peer_sink,
                is_sole_voter: boot.is_sole_voter,
            },
            peers: boot.peers,
            initialized: boot.initialized,
        })
    }

    /// Runs the `InitialCorruptCheck` feature: fails if this member's data differs from a peer's.
    pub(crate) async fn initial_corruption_check(&self) -> Result<(), StartError> {
        let parts = &self.parts;
        let gates = &parts.config.feature_gates;
        if !self.initialized || !gates.is_enabled(Feature::InitialCorruptCheck) {
            return Ok(());
        }
        let client = HashClient {
            id: parts.settings.raft.id,
            runtime: &*parts.env.runtime,
            network: &*parts.env.network,
            timeout: parts.settings.limits.request_timeout,
        };
        let checked = client.initial_check(&parts.state.store, &self.peers);
        checked.await.map_err(|error| {
            tracing::error!(error, "checkInitialHashKV failed");
            StartError::Failed(error)
        })
    }

    /// Starts Raft with `start_node`, adds the extensions with `assemble`, and spawns the background
    /// tasks. Returns the result of `assemble` too.
    pub fn start<T>(
        self,
        assemble: impl FnOnce(&mut Host<'_>) -> T,
        start_node: impl FnOnce(
            consensus::Config,
            consensus::Start,
            Wiring,
        ) -> Result<Node, consensus::Error>,
    ) -> Result<(Started, T), StartError> {
        let mut parts = self.parts;
        let raft = self.raft;
        let config = parts.config;
        let oldest_release = parts.oldest_release;
        let identity = log_start(&parts.state.membership);
        let snapshotter = raft.snapshotter.clone();
        let conf_state = raft.start.conf_state.clone();
        let mut snapshots = Snapshots::new(
            config.snapshot_interval(),
            raft.start.snapshot.index,
            raft.snapshot_at,
        );
        if parts.state.membership.read().downgrade().is_enabled() {
            // A crash may have prevented the snapshot that the lower storage version waits for.
            snapshots.force();
        }
        let (running, hooks, apply) = parts.start_raft(raft, start_node)?;

        let observer = parts.env.observer.take();
        let (member, mut machine) = parts.into_member(&identity, running)?;
        hooks.connect(&member);
        compat::log_closing_rollback(&member, oldest_release);

        let mut host = Host::new(&member, &mut machine);
        let assembled = assemble(&mut host);
        host.connect();
        let extensions = host.extensions;
        let workers = host.workers;
        background::start(&member, config);
        apply.install(Applier::new(
            machine,
            &member,
            snapshots,
            snapshotter,
            conf_state,
            observer,
        ));
        let started = Started {
            member,
            apply,
            extensions,
            workers,
        };
        Ok((started, assembled))
    }
}

impl MemberParts<'_> {
    /// Starts the Raft node. Also returns its hooks and its apply thread, which both still lack the
    /// member.
    fn start_raft(
        &self,
        raft: RaftParts,
        start_node: impl FnOnce(
            consensus::Config,
            consensus::Start,
            Wiring,
        ) -> Result<Node, consensus::Error>,
    ) -> Result<(RunningRaft, Arc<ConsensusHooks>, ApplyThread), StartError> {
        let settings = &self.settings;
        let env = &self.env;
        let signals = Arc::new(Signals::default());
        let hooks = ConsensusHooks::new(Arc::clone(&signals), env.events.clone());
        let (to_applier, apply) = scheduling::apply_thread(settings.raft.shortcuts);
        let applied = raft.start.applied;
        let wal_min_free_bytes = raft.wal.min_free_bytes();
        let wiring = Wiring {
            log: Box::new(WalStore::new(raft.wal, raft.snapshotter)),
            transport: Box::new(RaftTransport(Arc::clone(&env.network))),
            apply: Box::new(to_applier),
            reads: Box::new(ReadIndexHook(Arc::clone(&hooks))),
            events: Arc::clone(&hooks) as Arc<dyn Events>,
        };
        let serving = Arc::<Serving>::default();
        let corruption = Corruption::new(
            raft.markers,
            &raft.start,
            settings.limits.report_only,
            &self.state.maintenance,
            &serving,
            &env.metrics,
        );
        let node = start_node(settings.raft.clone(), raft.start, wiring).map_err(failed)?;
        raft.peer_sink.start(&node);
        speed_up_first_election(self.config, &node, raft.is_sole_voter, env);
        let running = RunningRaft {
            node,
            signals,
            serving,
            corruption,
            applied,
            wal_min_free_bytes,
        };
        Ok((running, hooks, apply))
    }

    /// Builds the member. Also returns the state machine, which belongs to the applier.
    fn into_member(
        self,
        identity: &membership::Settings,
        raft: RunningRaft,
    ) -> Result<(Arc<Member>, StateMachine), StartError> {
        let epoch = self.env.runtime.now();
        let space = self.measure_space(raft.wal_min_free_bytes);
        let log = Arc::new(Log::new(LogParts {
            node: raft.node,
            applied: raft.applied,
            baseline: self.baseline(identity.server_version),
            serving: Arc::clone(&raft.serving),
            settings: &self.settings,
            env: &self.env,
            epoch,
        }));
        let env = self.env;
        let state = self.state;
        let leases = Leases::new(
            state.lessor,
            Arc::clone(&log),
            Arc::clone(&env.runtime),
            epoch,
            self.settings.limits.election_timeout,
        );
        let member = Arc::new(Member {
            id: identity.local_id,
            cluster_id: identity.cluster_id,
            limits: self.settings.limits,
            release: identity.server_version,
            intervals: self.settings.intervals,
            log,
            backend: Arc::clone(&state.backend),
            store: state.store,
            maintenance: state.maintenance,
            leases,
            membership: state.membership,
            alarms: state.alarms,
            corruption: raft.corruption,
            space,
            hub: state.hub,
            auth: state.auth,
            pools: start_pools(state.passwords)?,
            extensions: state.extensions,
            runtime: env.runtime,
            network: env.network,
            files: self.files,
            events: env.events,
            signals: raft.signals,
            metrics: env.metrics,
            epoch,
            serving: raft.serving,
            leadership: Leadership::default(),
            refused_writes: RefusedWrites::default(),
        });
        Ok((member, state.machine))
    }

    /// Returns the accounting of quota and disk space, with a first reading of the disk.
    fn measure_space(&self, wal_min_free_bytes: u64) -> Arc<Space> {
        let space = Arc::new(Space {
            quota: self.state.quota,
            gate: WriteGate::default(),
            disk_reserve_bytes: self.settings.disk_reserve_bytes,
            wal_min_free_bytes,
            defrags: Mutex::new(0),
            disk_reading: Mutex::default(),
            backend: Arc::clone(&self.state.backend),
            files: self.files.clone(),
            metrics: Arc::clone(&self.env.metrics),
            extensions: Arc::clone(&self.state.extensions),
        });
        space.read_disk();
        space
    }

    fn baseline(&self, release: Version) -> Baseline {
        let oldest = self.oldest_release;
        let initial = if self.upgrades_at_once {
            release
        } else {
            oldest
        };
        Baseline::new(initial, oldest, release)
    }
}

fn start_pools(passwords: auth::PasswordPool) -> Result<Pools, StartError> {
    Ok(Pools {
        disk_reads: DiskReadPool::default(),
        large_ranges: LargeRangePool::for_scans().map_err(failed)?,
        large_pages: LargeRangePool::for_pages().map_err(failed)?,
        passwords,
        inspections: Inspections::default(),
    })
}

/// Logs the stored cluster version, before Raft can change it. Returns the member's identity.
fn log_start(membership: &RwLock<Membership>) -> membership::Settings {
    let membership = membership.read();
    let id = membership.settings().local_id;
    let cluster_id = membership.cluster_id();
    match membership.version() {
        None => tracing::info!(
            "local-member-id" = %Hex(id),
            "local-server-version" = %membership.settings().server_version,
            "cluster-version" = "to_be_decided",
            "starting etcd server"
        ),
        Some(version) => tracing::info!(
            "local-member-id" = %Hex(id),
            "local-server-version" = %membership.settings().server_version,
            "cluster-id" = %Hex(cluster_id),
            "cluster-version" = %version,
            "starting etcd server"
        ),
    }
    membership.settings()
}

/// Shortens the wait for the first election as far as that is safe.
fn speed_up_first_election(config: &Config, node: &Node, is_sole_voter: bool, env: &Environment) {
    let timing = ElectionTiming {
        ticks: config.election_ticks() as u32,
        heartbeat: config.heartbeat_interval,
        timeout: config.election_timeout,
    };
    if is_sole_voter {
        timing.campaign_now(node);
    } else if config.initial_election_tick_advance {
        tracing::info!(
            "election-ticks" = timing.ticks,
            "starting initial election tick advance"
        );
        let runtime = Arc::clone(&env.runtime);
        let network = Arc::clone(&env.network);
        let task = timing.fast_forward(node.clone(), runtime, network);
        env.runtime.spawn(Box::pin(task));
    }
}

#[derive(Clone, Copy)]
struct ElectionTiming {
    /// Heartbeat intervals per election timeout.
    ticks: u32,
    heartbeat: Duration,
    timeout: Duration,
}

impl ElectionTiming {
    /// Campaigns immediately, because a sole voter has no leader to wait for.
    fn campaign_now(self, node: &Node) {
        tracing::info!(
            "local-member-id" = %Hex(node.status().id),
            "forward-ticks" = self.ticks - 1,
            "forward-duration" = %GoDuration(self.heartbeat * (self.ticks - 1)),
            "election-ticks" = self.ticks,
            "election-timeout" = %GoDuration(self.timeout),
            "started as single-node; fast-forwarding election ticks"
        );
        // A stopped node has already reported its error.
        let _ = node.campaign();
    }

    /// Skips most of the first election timeout as soon as two peers are reachable. If one of them
    /// is the leader, its heartbeat arrives within the remaining ticks.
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
                // A stopped node has already reported its error.
                let _ = node.advance_election_ticks(ticks);
                return;
            }
        }
    }
}
