//! Member startup, as in production: [`bootstrap::Bootstrap`] reads the files and
//! [`member::Loaded`] assembles the parts. Only flags, limits and intervals differ, so that a short
//! run reaches them.

use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Duration;

use api::etcdserverpb::Metadata;
use api::raftpb::{Entry, HardState, Snapshot};
use auto_defrag::DefragPolicy;
use auto_join::{Arrival, Started};
use bootstrap::StartError;
use bootstrap::{Boot, Bootstrap, DataDir, Observers, configured_initial_members};
use config::{ClusterState, Config, Outcome};
use consensus::{LogStore, Node, StoreError};
use disk::Fs;
use member::extension::Host;
use member::{Environment, Intervals, Loaded, Runtime, Settings};
use metrics::Metrics;
use peer_transport::Dialer;
use primitives::Rng;
use prost::Message as _;

use super::dialer::StartupPeers;
use super::executor::Executor;
use super::peers::Peers;
use super::probe::Probe;
use super::process::Process;
use crate::garbling::Garbler;
use crate::script::InjectedBug;

/// The backend quota, which is also the size of the database mapping.
const QUOTA_BYTES: i64 = 64 << 20;
/// Entries per digest.
const DIGEST_SPAN: u64 = 8;
/// Maximum number of entries waiting for apply. It also bounds the batches, which have at least one
/// entry each.
pub(super) const MAX_APPLYING_ENTRIES: usize = 12;
/// Upper bound on the in-memory log: four times the catch-up window for followers, plus unwritten
/// entries.
pub(super) const MAX_LOG_BYTES: usize = 4 * CATCHUP_BYTES + 64 * 1024;
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_millis(700);
const CATCHUP_BYTES: usize = 16 * 1024;

/// The flags of one start. They differ between members, and between the starts of one member.
#[derive(Clone, Debug)]
pub struct Flags {
    arguments: Vec<String>,
    /// Seeds for the settings of the member and its extensions.
    random: [u64; 3],
}

impl Flags {
    /// Draws flags that an operator may change at any restart. The world chooses `max_learners`.
    pub fn draw(rng: &mut Rng, max_learners: usize) -> Self {
        /// Request IDs start below this value, so that members often use the same ones.
        const MAX_FIRST_ID: u64 = 40;
        let arguments = vec![
            format!("--max-learners={max_learners}"),
            format!("--snapshot-count={}", rng.pick(&[15, 40, 40, 10_000])),
            format!("--snapshot-catchup-entries={}", rng.pick(&[3, 10, 10, 30])),
            format!("--election-timeout={}", rng.pick(&[100, 100, 130])),
            format!("--pre-vote={}", rng.below(8) > 0),
            format!("--thread-shortcuts={}", rng.below(3) > 0),
            format!("--strict-reconfig-check={}", rng.below(3) == 0),
            format!("--auto-promote-learners={}", rng.below(4) == 0),
            format!("--initial-election-tick-advance={}", rng.below(2) == 0),
            format!("--compaction-batch-limit={}", rng.pick(&[20, 1000])),
            format!("--max-wals={}", rng.pick(&[1, 2, 5])),
        ];
        let random = [rng.bits(), rng.bits() % MAX_FIRST_ID, rng.bits()];
        Self { arguments, random }
    }

    /// Adds a flag, which overrides an earlier one of the same name.
    pub fn add(&mut self, flag: &str) {
        self.arguments.push(flag.to_owned());
    }

    /// Adds `--auto-defrag` with this check interval.
    pub fn add_auto_defrag(&mut self, interval_millis: u64) {
        let interval = format!("--auto-defrag-interval={interval_millis}ms");
        self.arguments
            .extend(["--auto-defrag".to_owned(), interval]);
    }
}

/// The inputs of a start, other than the disk.
pub(super) struct StartParams<'a> {
    /// The value of `--initial-cluster`.
    pub initial_cluster: &'a str,
    pub url: &'a str,
    pub existing: bool,
    pub number: usize,
    /// The member stands in for etcd, which has none of Stele's safeguards.
    pub is_etcd: bool,
    pub dir: &'a std::path::Path,
    pub incarnation: u64,
    pub unix_time: Duration,
    pub flags: &'a Flags,
    pub bug: InjectedBug,
    pub metrics: &'a Arc<Metrics>,
    pub garbler: &'a Arc<Garbler>,
    /// The member's client of the backup store, if it has a backup URL.
    pub backup_store: Option<&'a Arc<backup::store::Memory>>,
}

struct NoObserver;

impl backend::Observer for NoObserver {}

/// Returns WAL options with small segments, so that there are many, and without the preallocation
/// thread.
fn log_options() -> wal::Options {
    wal::Options {
        segment_size: 16 * 1024,
        max_replay_bytes: 2 * CATCHUP_BYTES,
        ..wal::Options::for_tools()
    }
}

pub(super) fn config(start: &StartParams<'_>) -> Result<Config, StartError> {
    let mut args = vec![
        "etcd".to_owned(),
        format!("--name=m{}", start.number),
        format!("--data-dir={}", start.dir.display()),
        format!("--initial-cluster={}", start.initial_cluster),
        format!("--initial-cluster-token={}", super::host::TOKEN),
        format!("--initial-advertise-peer-urls={}", start.url),
        format!("--quota-backend-bytes={QUOTA_BYTES}"),
        // Request IDs repeat here, so only this URL distinguishes the attributes of one incarnation
        // from those of another.
        format!(
            "--advertise-client-urls=http://127.0.0.1:{}",
            1000 + start.incarnation
        ),
        format!("--integrity-report-only={}", start.is_etcd),
        format!("--fast-failover={}", !start.is_etcd),
        "--heartbeat-interval=10".to_owned(),
        "--max-snapshots=2".to_owned(),
        "--memory-budget-bytes=1073741824".to_owned(),
    ];
    args.extend_from_slice(&start.flags.arguments);
    let input = config::Input {
        args: &args,
        variables: &[],
        read_file: &|path| std::fs::read(path),
        version: config::Version {
            release: api::RELEASE,
            commit: "",
            compiler: "",
        },
    };
    let mut config = match config::parse(&input) {
        Outcome::Run(start) => start.config,
        Outcome::Exit(exit) => return Err(failed(format!("{exit:?}"))),
    };
    if start.existing {
        config.initial_cluster_state = ClusterState::Existing;
    }
    // Make the backend commit only on request.
    config.backend.batch_limit = usize::MAX;
    config.backend.batch_interval = Duration::from_hours(1000);
    Ok(config)
}

/// Creates the initial WAL of a member that joins an existing cluster. Its first start resumes from
/// that WAL.
pub(super) fn prepare_to_join(
    fs: &Arc<dyn Fs>,
    dir: &std::path::Path,
    node_id: u64,
    cluster_id: u64,
) -> Result<(), wal::Error> {
    let metadata = Metadata {
        node_id,
        cluster_id,
    };
    let dirs = DataDir::new(dir, None);
    let log = wal::Wal::create(
        Arc::clone(fs),
        &dirs.wal,
        &metadata.encode_to_vec(),
        log_options(),
    )?;
    log.close()
}

fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(error.to_string())
}

/// Starts the process.
pub(super) fn start(
    fs: &Arc<dyn Fs>,
    start: &StartParams<'_>,
    probe: &Arc<Probe>,
    (peers, arrival): (StartupPeers, Option<Arrival>),
) -> Result<Process, StartError> {
    let config = config(start)?;
    let boot = boot(fs, &config, &(Arc::new(peers) as _), arrival.as_ref())?;
    let auto_join = arrival.map(|arrival| arrival.confirm(&boot)).transpose()?;
    let settings = settings(&config, boot.member_id, start.flags);
    let executor = Executor::new(start.unix_time);
    let runtime: Arc<dyn Runtime> = Arc::new(executor.handle.clone());
    let hides_claims = start.bug == InjectedBug::Claims;
    let mut peers = Peers::new(&runtime, start.garbler, hides_claims);
    peers.is_etcd = start.is_etcd;
    let peers = Arc::new(peers);
    let (to_main, events) = channel();
    let env = Environment {
        runtime: Arc::clone(&runtime),
        network: Arc::clone(&peers) as _,
        metrics: Arc::clone(start.metrics),
        events: to_main,
        observer: Some(Arc::clone(probe) as _),
    };
    let shortcuts = settings.raft.shortcuts;
    let mut watching = None;
    let mut raft = None;
    let loaded = Loaded::open(boot, &config, settings, env, &mut |store| {
        probe.opened(store.store());
        let (hub, steps) =
            watch::Hub::without_threads(Arc::clone(store.store()) as _, watch_config(shortcuts));
        store.set_sink(probe.sink(hub.sink()));
        watching = Some(steps);
        Ok(hub)
    })?;
    let extensions = extension_settings(&config, start, auto_join);
    let assemble = |host: &mut Host<'_>| standard_extensions::assemble(host, extensions);
    let (mut started, standard) = loaded.start(assemble, |config, log, mut wiring| {
        if start.bug == InjectedBug::Votes {
            wiring.log = Box::new(VoteLosingLog(wiring.log));
        }
        let (node, steps) =
            Node::without_threads(config, log, wiring, Arc::new(move || runtime.now()))?;
        raft = Some((node.clone(), steps));
        Ok(node)
    })?;
    probe.report(&started.member, true);
    assert_eq!(started.workers.len(), 1, "only one worker is scheduled");
    let (node, raft) = raft.expect("the node has started");
    Ok(Process {
        member: started.member,
        executor,
        node,
        raft,
        writing: Vec::new(),
        apply: started.apply,
        scrubber: started.workers.pop().expect("the scrubber is a worker"),
        standard,
        _extensions: started.extensions,
        watching: watching.expect("the hub has started"),
        peers,
        probe: Arc::clone(probe),
        events,
        outcomes: Arc::default(),
        serves: false,
        scheduled: Vec::new(),
        timer_at: u64::MAX,
    })
}

/// Loads the data directory as the server does.
fn boot(
    fs: &Arc<dyn Fs>,
    config: &Config,
    dialer: &Arc<dyn Dialer>,
    arrival: Option<&Arrival>,
) -> Result<Boot, StartError> {
    let observers = Observers {
        backend: Arc::new(NoObserver),
        wal: Arc::new(wal::NoObserver),
    };
    let bootstrap = Bootstrap {
        fs,
        config,
        log: log_options(),
        dialer,
        observers: &observers,
        initial_members: &|| {
            let recorded = arrival.and_then(Arrival::initial_members);
            recorded.map_or_else(|| configured_initial_members(config), Ok)
        },
    };
    match arrival {
        Some(arrival) => bootstrap.run_with(&arrival.grounds),
        None => bootstrap.run(),
    }
}

/// Returns production's settings, with limits and intervals small enough that a run of a few
/// seconds reaches them.
fn settings(config: &Config, id: u64, flags: &Flags) -> Settings {
    let ms = Duration::from_millis;
    let mut settings = Settings::new(config, id, [flags.random[0], flags.random[1]]);
    settings.limits.request_timeout = REQUEST_TIMEOUT;
    settings.digest_span = DIGEST_SPAN;
    settings.disk_reserve_bytes = 1;
    // Values that do not fit are read from the database.
    settings.store.value_cache_bytes = 1024;
    settings.store.compaction_sleep = Some(Duration::ZERO);
    settings.intervals = Intervals {
        purge: ms(700),
        versions: ms(400),
        promotion: ms(200),
        stable_connection: ms(200),
        leave: ms(100),
        peer_request: ms(150),
        recovery: ms(100),
        repair: ms(150),
    };
    settings.raft = consensus::Config {
        max_size_per_message: 2048,
        max_inflight_messages: 8,
        hold_proposals: ms(700),
        read_resend: ms(50),
        read_timeout: ms(700),
        compact_every: 5,
        catchup_bytes: CATCHUP_BYTES,
        max_unpersisted_bytes: 16 * 1024,
        max_uncommitted_bytes: 2 * CATCHUP_BYTES,
        max_applying_bytes: 4096,
        max_applying_entries: MAX_APPLYING_ENTRIES,
        ..settings.raft
    };
    settings
}

/// Like [`settings`], for the extensions.
fn extension_settings(
    config: &Config,
    start: &StartParams<'_>,
    auto_join: Option<Started>,
) -> standard_extensions::Settings {
    let ms = Duration::from_millis;
    let random = start.flags.random;
    let auth_file = &config.initial_auth_file;
    standard_extensions::Settings {
        integrity: integrity::Settings {
            digests: ms(300),
            scrub_step: ms(200),
            scrub_pass: ms(500),
            ..integrity::Settings::new(random[2])
        },
        // Any free page makes a defragmentation due, so that members compete for the turn.
        defrag: DefragPolicy {
            size_factor: 1.0,
            min_gain_bytes: 1,
            ..DefragPolicy::new(config)
        },
        backup: start
            .backup_store
            .map(|store| crate::backups::environment(store, random)),
        auto_join,
        clients_need_certificate: false,
        seed: (!auth_file.is_empty()).then(|| initial_auth::read(auth_file.as_ref())),
        limits: None,
    }
}

/// Returns watch limits small enough to be reached.
fn watch_config(shortcuts: threads::roles::Shortcuts) -> watch::Config {
    watch::Config {
        shortcuts,
        log: watch::LogLimits {
            revisions: 20,
            bytes: 1 << 20,
        },
        batch_bytes: 1024,
        ..watch::Config::default()
    }
}

/// Injected bug: a log store that does not persist votes.
struct VoteLosingLog(Box<dyn LogStore>);

impl LogStore for VoteLosingLog {
    fn append(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<(), StoreError> {
        let forgotten = hard_state.map(|state| HardState { vote: 0, ..*state });
        self.0.append(forgotten.as_ref(), entries)
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.0.sync()
    }

    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), StoreError> {
        self.0.save_snapshot(snapshot)
    }

    fn release_to(&mut self, index: u64) -> Result<(), StoreError> {
        self.0.release_to(index)
    }

    fn retain(&mut self, retained: wal::Retained) {
        self.0.retain(retained);
    }

    fn reader(&self) -> wal::Reader {
        self.0.reader()
    }

    fn release_received(&mut self, index: u64) -> Result<(), StoreError> {
        self.0.release_received(index)
    }

    fn idle(&mut self) -> Result<(), StoreError> {
        self.0.idle()
    }
}
