//! From a member's state to its running threads, and back.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::Sender;
use std::sync::{Arc, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bootstrap::Boot;
use cluster::Membership;
use config::{Config, Feature};
use consensus::{Events, Node, WalStore, Wiring};
use metrics::Metrics;
use peer::{Dialer, PeerRuntime};
use process::{Event, StartError, server_version};
use wal::snap::Snapshotter;

use super::applier::Applier;
use super::background::{Background, Files, Signals};
use super::bridge::{Bridge, BridgeReads};
use super::corruption::{Asked, Asker};
use super::last_words::LastWords;
use super::leadership::Leadership;
use super::observers::PeerObserver;
use super::patrol::Patrol;
use super::proposer::Proposer;
use super::snapshots::Snapshots;
use super::state::State;
use super::turns::{self, ToApplier};
use super::{Bulk, ForPeers, FromPeers, IdGenerator, Limits, Member, Peers, Reads};

/// A running member.
pub struct Running {
    /// What its frontends ask.
    pub member: Arc<Member>,
    peers: PeerRuntime,
    signals: Arc<Signals>,
    applier: JoinHandle<()>,
    background: JoinHandle<()>,
    patrol: Patrol,
}

/// A failure without a message of its own.
pub(super) fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(error.to_string())
}

/// What a member is started with beside its state.
pub struct Launch<'a> {
    /// What was configured.
    pub config: &'a Config,
    /// Makes connections to members.
    pub dialer: &'a Arc<dyn Dialer>,
    /// What is counted.
    pub metrics: &'a Arc<Metrics>,
    /// To the main thread.
    pub events: &'a Sender<Event>,
}

impl Launch<'_> {
    /// Starts the threads of a member.
    pub fn run(&self, boot: Boot) -> Result<Running, StartError> {
        let (config, unix) = (self.config, since_1970());
        let (id, cluster_id) = (boot.member_id, boot.cluster_id);
        let limits = Limits::new(config);
        let state = State::open(
            id,
            &boot.backend,
            boot.db,
            boot.membership,
            config,
            self.metrics,
        )?;
        let runtime = PeerRuntime::start(PeerRuntime::default_threads()).map_err(failed)?;
        let peers = self.peers(&runtime, id, cluster_id);
        let from_peers = self.connect(&peers, &state.membership, &boot.snapshotter, &boot.peers);
        let gates = &config.feature_gates;
        if boot.initialized && gates.is_enabled(Feature::InitialCorruptCheck) {
            let asker = asker(id, cluster_id, &peers, &limits);
            check_data(&runtime, &asker, &state.store, &boot.peers)?;
        }
        log_start(id, cluster_id, &state.membership);

        let signals = Arc::new(Signals::default());
        let bridge = Bridge::new(Arc::clone(&signals), self.events.clone());
        let (to_applier, apply_thread) = turns::apply_thread();
        let log = WalStore::new(boot.wal, boot.snapshotter.clone());
        let wiring = wire(log, &peers, to_applier, &bridge);
        let (applied, told_of_v2) = (boot.start.applied, boot.start.last_index());
        let (conf_state, last_snapshot) =
            (boot.start.conf_state.clone(), boot.start.snapshot.index);
        let node = Node::start(raft_config(id, config, unix), boot.start, wiring);
        let node = node.map_err(failed)?;
        from_peers.start(&node);
        self.hasten_election(&node, boot.alone, &peers, &runtime);

        let ids = IdGenerator::new(id, random_number()?);
        let epoch = Instant::now();
        let member = Arc::new(Member {
            id,
            cluster_id,
            limits,
            proposer: Proposer::new(&node, ids, limits, self.metrics, epoch, boot.beside_old),
            node,
            store: state.store,
            backend: boot.backend,
            lessor: state.lessor,
            membership: state.membership,
            alarms: state.alarms,
            digests: Arc::clone(state.machine.digests()),
            last_words: LastWords::default(),
            dirs: boot.dirs,
            quota: state.quota,
            hub: state.hub,
            bulk: Bulk::start().map_err(failed)?,
            auth: state.auth,
            passwords: state.passwords,
            peers,
            reads: Reads::default(),
            metrics: Arc::clone(self.metrics),
            epoch,
            applied: AtomicU64::new(applied),
            stopping: AtomicBool::new(false),
            serving: Arc::default(),
            leader_changes: AtomicU64::new(0),
            leadership: Leadership::default(),
        });
        bridge.connect(&member);

        let applier = Applier {
            machine: state.machine,
            member: Arc::clone(&member),
            signals: Arc::clone(&signals),
            snapshots: Snapshots::new(config.snapshot_interval(), last_snapshot, boot.snapshot_at),
            snapshotter: boot.snapshotter,
            conf_state,
            events: self.events.clone(),
            counted: mvcc::Work::default(),
            told_of_v2,
            ended: false,
        };
        Ok(Running {
            applier: apply_thread.start(applier).map_err(failed)?,
            background: self.background(&member, &signals).spawn().map_err(failed)?,
            patrol: Patrol::start(&member).map_err(failed)?,
            member,
            peers: runtime,
            signals,
        })
    }

    /// What is done beside requests.
    fn background(&self, member: &Arc<Member>, signals: &Arc<Signals>) -> Background {
        Background {
            member: Arc::clone(member),
            signals: Arc::clone(signals),
            config: self.config.clone(),
            files: Files {
                snap: member.dirs.snap.clone(),
                wal: member.dirs.wal.clone(),
                max_snapshots: self.config.max_snapshots as usize,
                max_wals: self.config.max_wals as usize,
            },
            events: self.events.clone(),
        }
    }

    /// The ways to the other members; nobody is known yet.
    fn peers(&self, runtime: &PeerRuntime, id: u64, cluster_id: u64) -> Peers {
        let urls = self.config.advertise_peer_urls.iter();
        let urls = urls.map(ToString::to_string).collect();
        let mut config = peer::Config::new(id, cluster_id, server_version(), urls);
        config.dial_timeout = self.config.dial_timeout();
        config.read_timeout = self.config.raft_read_timeout;
        config.write_timeout = self.config.raft_write_timeout;
        let observer = Arc::new(PeerObserver(Arc::clone(self.metrics)));
        let dialer = Arc::clone(self.dialer);
        Peers {
            client: peer::PeerClient::new(runtime, Arc::clone(&dialer), config.dial_timeout),
            transport: peer::Transport::new(runtime, config, dialer, observer),
        }
    }

    /// Connects the transport to the member and to the others. Before anything that takes long: the leader is then heard
    /// of as soon as there is a node.
    fn connect(
        &self,
        peers: &Peers,
        membership: &Arc<RwLock<Membership>>,
        snapshotter: &Snapshotter,
        members: &[cluster::Member],
    ) -> Arc<FromPeers> {
        let from_peers = FromPeers::new(membership, snapshotter, self.events);
        let sink = Arc::clone(&from_peers) as Arc<dyn peer::Sink>;
        peers.transport.connect(sink);
        for member in members {
            peers.transport.add_peer(member.id, &member.peer_urls);
        }
        from_peers
    }

    /// Does not let a member wait for the first election longer than others need it to.
    fn hasten_election(&self, node: &Node, alone: bool, peers: &Peers, runtime: &PeerRuntime) {
        let elections = Elections::new(self.config);
        if alone {
            elections.elect_itself(node);
        } else if self.config.initial_election_tick_advance {
            tracing::info!(
                "election-ticks" = elections.ticks,
                "starting initial election tick advance"
            );
            let ahead = elections.fast_forward(node.clone(), peers.transport.clone());
            runtime.handle().spawn(ahead);
        }
    }
}

/// Tells the cluster's version as the files have it, so this comes before consensus can decide another.
fn log_start(id: u64, cluster_id: u64, membership: &RwLock<Membership>) {
    let membership = membership.read().unwrap_or_else(PoisonError::into_inner);
    match membership.version() {
        None => tracing::info!(
            "local-member-id" = %gotext::Hex(id),
            "local-server-version" = %server_version(),
            "cluster-version" = "to_be_decided",
            "starting etcd server"
        ),
        Some(version) => tracing::info!(
            "local-member-id" = %gotext::Hex(id),
            "local-server-version" = %server_version(),
            "cluster-id" = %gotext::Hex(cluster_id),
            "cluster-version" = %version,
            "starting etcd server"
        ),
    }
}

fn random_number() -> Result<u64, StartError> {
    let mut bytes = [0; 8];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| failed("no random numbers"))?;
    Ok(u64::from_ne_bytes(bytes))
}

/// What the consensus threads work on and report to.
fn wire(log: WalStore, peers: &Peers, to_applier: ToApplier, bridge: &Arc<Bridge>) -> Wiring {
    Wiring {
        log: Box::new(log),
        transport: Box::new(peers.transport.clone()),
        apply: Box::new(to_applier),
        reads: Box::new(BridgeReads(Arc::clone(bridge))),
        events: Arc::clone(bridge) as Arc<dyn Events>,
    }
}

fn since_1970() -> Duration {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default()
}

fn asker(id: u64, cluster_id: u64, peers: &Peers, limits: &Limits) -> Asker {
    Asker {
        id,
        cluster_id,
        client: peers.client.clone(),
        timeout: limits.request_timeout,
    }
}

/// A member whose data are not those of the others must not take part.
fn check_data(
    runtime: &PeerRuntime,
    asker: &Asker,
    store: &Arc<mvcc::Store>,
    members: &[cluster::Member],
) -> Result<(), StartError> {
    let others = members
        .iter()
        .filter(|member| member.id != asker.id)
        .map(|member| Asked {
            id: member.id,
            urls: member.peer_urls.clone(),
        })
        .collect();
    let checked = asker.check_initially(Arc::clone(store), others);
    runtime.block_on(checked).map_err(|error| {
        tracing::error!(error, "checkInitialHashKV failed");
        StartError::Failed(error)
    })
}

/// How time passes for elections.
#[derive(Clone, Copy)]
struct Elections {
    /// Heartbeats in an election timeout.
    ticks: u32,
    heartbeat: Duration,
    timeout: Duration,
}

impl Elections {
    fn new(config: &Config) -> Self {
        Self {
            ticks: config.election_ticks() as u32,
            heartbeat: config.heartbeat_interval,
            timeout: config.election_timeout,
        }
    }

    /// The only voter need not wait for anybody.
    fn elect_itself(self, node: &Node) {
        tracing::info!(
            "local-member-id" = %gotext::Hex(node.status().id),
            "forward-ticks" = self.ticks - 1,
            "forward-duration" = %gotext::GoDuration(self.heartbeat * (self.ticks - 1)),
            "election-ticks" = self.ticks,
            "election-timeout" = %gotext::GoDuration(self.timeout),
            "started as single-node; fast-forwarding election ticks"
        );
        // A node that stopped meanwhile has said why.
        let _ = node.campaign();
    }

    /// Lets most of the first election timeout pass as soon as two other members can be reached: a leader among them
    /// would be heard of at once.
    async fn fast_forward(self, node: Node, transport: peer::Transport) {
        const LOOK: Duration = Duration::from_millis(50);
        const LOOKS: usize = 100;
        for _ in 0..LOOKS {
            tokio::time::sleep(LOOK).await;
            let active = transport.active_peers();
            if active > 1 {
                let ticks = self.ticks.saturating_sub(2);
                tracing::info!(
                    "local-member-id" = %gotext::Hex(node.status().id),
                    "forward-ticks" = ticks,
                    "forward-duration" = %gotext::GoDuration(self.heartbeat * ticks),
                    "election-ticks" = self.ticks,
                    "election-timeout" = %gotext::GoDuration(self.timeout),
                    "active-remote-members" = active,
                    "initialized peer connections; fast-forwarding election ticks"
                );
                // A node that stopped meanwhile has said why.
                let _ = node.advance_election_ticks(ticks);
                return;
            }
        }
    }
}

fn raft_config(id: u64, config: &Config, unix: Duration) -> consensus::Config {
    let mut raft = consensus::Config::new(id);
    raft.tick = config.heartbeat_interval;
    raft.election_ticks = config.election_ticks() as u32;
    raft.pre_vote = config.pre_vote;
    raft.hold_proposals = config.request_timeout();
    raft.read_timeout = config.request_timeout();
    raft.catchup_entries = config.catchup_entries();
    // As in etcd, a disk snapshot compacts the log in memory, too.
    raft.compact_every = raft.compact_every.min(config.snapshot_interval()).max(1);
    raft.seed = unix.as_nanos() as u64 ^ id;
    raft
}

/// How long transfers under way may hold up a stop.
const PEER_STOP: Duration = Duration::from_secs(1);

impl Running {
    /// Serves other members on this listener from now on.
    pub fn serve_peers(
        &self,
        listener: peer::Listener,
        acceptor: Arc<dyn peer::Acceptor>,
    ) -> std::io::Result<()> {
        let transport = &self.member.peers.transport;
        let server = transport.server(Arc::new(ForPeers(Arc::clone(&self.member))));
        // It ends with the transport.
        transport.listen(listener, acceptor, &server)?;
        Ok(())
    }

    /// Hands leadership on before a stop, as far as there is anybody to take it.
    pub fn hand_over_leadership(&self) {
        self.peers.block_on(self.member.hand_over_leadership());
    }

    /// Stops the threads and closes the files; nothing acknowledged is lost. Frontends must be gone.
    pub fn stop(self) {
        self.member.begin_stop();
        self.signals.stop.notify_one();
        self.member.hub.shutdown();
        self.member.node.stop();
        self.member.peers.transport.stop();
        self.peers.stop(PEER_STOP);
        // The channel to the applier closes with the node; it finishes what it has.
        let _ = self.applier.join();
        let _ = self.background.join();
        self.patrol.stop();
        if let Err(error) = self.member.backend.close() {
            tracing::error!(%error, "failed to close the database");
        }
    }
}
