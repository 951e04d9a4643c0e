//! A member on the operating system's threads, clocks and sockets.

mod network;
mod runtime;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use bootstrap::Boot;
use bootstrap::StartError;
use config::Config;
use metrics::Metrics;
use peer_transport::{Dialer, PeerRuntime};
use process::MemoryBudget;
use threads::roles::Shortcuts;

use self::network::SocketNetwork;
pub use self::runtime::OsRuntime;
use crate::assembly::failed;
use crate::extension::{Extension, Host, Worker};
use crate::observers::PeerObserver;
use crate::tasks::large_range_pool;
use crate::{Environment, Event, Loaded, Member, Settings, Started};

/// How long transfers in flight may delay a stop.
const PEER_STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A member with its threads and peer connections. Dropping it stops the threads and closes the
/// files, without losing acknowledged writes.
pub struct ThreadedMember {
    /// The member, shared with its frontends.
    pub member: Arc<Member>,
    peers: PeerRuntime,
    transport: peer_transport::Transport,
    threads: Vec<JoinHandle<()>>,
    extensions: Vec<Arc<dyn Extension>>,
    /// Never used for sending: the thread of a worker exits when its sender is dropped.
    stop_workers: Vec<Sender<Infallible>>,
    has_failed: bool,
}

/// Stops the Raft node of a member whose start fails. The node and the transport refer to each
/// other, so dropping their handles would not stop it.
struct NodeGuard(Option<consensus::Node>);

impl Drop for NodeGuard {
    fn drop(&mut self) {
        if let Some(node) = &self.0 {
            node.stop();
        }
    }
}

/// The inputs for starting a member, apart from its stored state.
pub struct Inputs<'a> {
    /// The server configuration.
    pub config: &'a Config,
    /// Opens connections to peers.
    pub dialer: &'a Arc<dyn Dialer>,
    /// The member's metrics.
    pub metrics: &'a Arc<Metrics>,
    /// Channel to the thread that supervises the server.
    pub events: &'a Sender<Event>,
}

impl Inputs<'_> {
    fn sockets(&self, runtime: &PeerRuntime, boot: &Boot, shortcuts: Shortcuts) -> SocketNetwork {
        let id = boot.member_id;
        let cluster_id = boot.cluster_id;
        let urls = self.config.advertise_peer_urls.iter();
        let urls = urls.map(ToString::to_string).collect();
        let mut config = peer_transport::Config::new(id, cluster_id, boot.release(), urls);
        config.shortcuts = shortcuts;
        config.dial_timeout = self.config.dial_timeout();
        config.read_timeout = self.config.raft_read_timeout;
        config.write_timeout = self.config.raft_write_timeout;
        let observer = Arc::new(PeerObserver(Arc::clone(self.metrics)));
        let dialer = Arc::clone(self.dialer);
        SocketNetwork {
            cluster_id,
            client: peer_transport::PeerClient::new(
                runtime,
                Arc::clone(&dialer),
                config.dial_timeout,
            )
            .for_cluster(cluster_id),
            transport: peer_transport::Transport::new(runtime, config, dialer, observer),
        }
    }
}

/// Returns 64 random bits from the operating system.
pub fn random_number() -> Result<u64, StartError> {
    let mut bytes = [0; 8];
    // Not from aws-lc: unless it is built with this workspace's settings, its first use spends up to
    // 100 ms on collecting entropy.
    getrandom::fill(&mut bytes).map_err(|_| failed("failed to generate random bytes"))?;
    Ok(u64::from_ne_bytes(bytes))
}

fn log_memory_budget(memory: MemoryBudget) {
    tracing::info!(
        "memory-budget-bytes" = memory.bytes(),
        "memory-budget" = go_compat::human_bytes(memory.bytes()),
        "memory-limit-bytes" = memory.limit(),
        "sized caches and buffers"
    );
}

fn start_hub(
    store: &mvcc::Maintenance,
    memory: MemoryBudget,
    shortcuts: Shortcuts,
) -> io::Result<watch::Hub> {
    let mut config = watch::Config {
        shortcuts,
        responses: in_flight::InFlight::responses(),
        ..watch::Config::default()
    };
    config.log.bytes = memory.event_log();
    let history = Arc::clone(store.store()) as Arc<dyn watch::History>;
    let hub = watch::Hub::start(history, config)?;
    store.set_sink(hub.sink());
    Ok(hub)
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, StartError> {
    threads::spawn(name, run).map_err(failed)
}

fn work(mut worker: Box<dyn Worker>, stop: &Receiver<Infallible>) {
    large_range_pool::lower_thread_priority();
    while stop.recv_timeout(worker.pause()) == Err(RecvTimeoutError::Timeout) {
        worker.step();
    }
}

impl ThreadedMember {
    /// Starts the threads of a member. `assemble` adds its extensions, and its result is returned too.
    pub fn start<T>(
        inputs: &Inputs<'_>,
        boot: Boot,
        assemble: impl FnOnce(&mut Host<'_>) -> T,
    ) -> Result<(Self, T), StartError> {
        let random = [random_number()?, random_number()?];
        let settings = Settings::new(inputs.config, boot.member_id, random);
        // Background tasks have a runtime of their own, so that they do not compete with clients for a frontend.
        let background = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .map_err(failed)?;
        let cores = process::cores(inputs.config.max_cores);
        let peers = PeerRuntime::start(PeerRuntime::threads_for(cores)).map_err(failed)?;
        let shortcuts = settings.raft.shortcuts;
        let sockets = inputs.sockets(&peers, &boot, shortcuts);
        let transport = sockets.transport.clone();
        let env = Environment {
            runtime: Arc::new(OsRuntime(background.handle().clone())),
            network: Arc::new(sockets),
            metrics: Arc::clone(inputs.metrics),
            events: inputs.events.clone(),
            observer: None,
        };
        let memory = settings.memory;
        log_memory_budget(memory);
        let start_hub = &mut |store: &_| start_hub(store, memory, shortcuts);
        let loaded = Loaded::open(boot, inputs.config, settings, env, start_hub)?;
        let checked = peers.block_on(loaded.initial_corruption_check());
        checked.inspect_err(|_| peers.stop(PEER_STOP_TIMEOUT))?;
        let mut guard = NodeGuard(None);
        let (started, assembled) = loaded.start(assemble, |config, start, wiring| {
            let node = consensus::Node::start(config, start, wiring)?;
            Ok(guard.0.insert(node).clone())
        })?;
        guard.0 = None;

        let threaded = Self::spawn_threads(started, background, peers, transport)?;
        Ok((threaded, assembled))
    }

    fn spawn_threads(
        started: Started,
        background: tokio::runtime::Runtime,
        peers: PeerRuntime,
        transport: peer_transport::Transport,
    ) -> Result<Self, StartError> {
        let signals = Arc::clone(&started.member.signals);
        let mut threaded = Self {
            member: started.member,
            peers,
            transport,
            threads: Vec::new(),
            extensions: started.extensions,
            stop_workers: Vec::new(),
            has_failed: false,
        };
        // Report a panic before the applier is dropped, which may wait for the member to stop.
        let apply = move || _ = threads::catch(|| started.apply.run());
        let run_tasks = move || background.block_on(signals.stop.notified());
        threaded.threads.push(spawn("apply", apply)?);
        threaded.threads.push(spawn("background", run_tasks)?);
        for worker in started.workers {
            let (stop, stopped) = channel();
            threaded.stop_workers.push(stop);
            let thread = spawn(worker.name(), move || work(worker, &stopped))?;
            threaded.threads.push(thread);
        }
        Ok(threaded)
    }

    /// Starts serving peers on this listener.
    pub fn serve_peers(
        &self,
        listener: peer_transport::Listener,
        acceptor: Arc<dyn peer_transport::Acceptor>,
    ) -> io::Result<()> {
        let server = self.transport.server(self.member.peer_api());
        // The listener closes when the transport stops.
        self.transport.listen(listener, acceptor, &server)?;
        Ok(())
    }

    /// Transfers leadership before a stop, if another member can take it. Gives up once `abort`
    /// completes.
    pub fn hand_over_leadership(&self, abort: impl Future<Output = ()>) {
        self.peers.block_on(async {
            tokio::select! {
                biased;
                () = abort => {}
                () = self.member.hand_over_leadership() => {}
            }
        });
    }

    /// Stops the threads and closes the files, without losing acknowledged writes. The frontends
    /// must have stopped already.
    pub fn stop(self) {
        for extension in &self.extensions {
            self.peers.block_on(extension.finish());
        }
        drop(self);
    }

    /// Like [`ThreadedMember::stop`], after a fatal error or a panic.
    pub fn stop_after_failure(mut self) {
        self.has_failed = true;
    }
}

impl Drop for ThreadedMember {
    fn drop(&mut self) {
        self.member.stop();
        // A thread may also have panicked during a graceful shutdown.
        self.has_failed |= threads::has_panicked();
        if self.has_failed {
            // Close the database early: an entry may be half applied, and a compaction could wait
            // forever for its commit. Only complete entries are committed, and the WAL has the
            // rest. The first error has been reported already.
            let _ = self.member.backend.close();
        }
        self.transport.stop();
        self.peers.stop(PEER_STOP_TIMEOUT);
        self.stop_workers.clear();
        // Stopping the node closes the apply thread's channel; the thread finishes its queued
        // batches.
        for thread in self.threads.drain(..) {
            // A thread that panicked has already reported it.
            let _ = thread.join();
        }
        if !self.has_failed
            && let Err(error) = self.member.close()
        {
            tracing::error!(%error, "failed to close the database");
        }
    }
}
