//! The running server: a member and its frontends.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bootstrap::StartError;
use bootstrap::{Boot, Bootstrap, DataDir, Observers};
use config::Config;
use console::Console;
use disk::Fs;
use frontend::grpc::{Services, Settings};
use frontend::http::{Dialect, Endpoints, Filter, Gateway, Mount};
use frontend::{ClientHandler, MetricsHandler};
use go_compat::Hex;
use member::Event;
use member::{DiskObserver, Launch, Member, Running, log_serving_status};
use metrics::{Metrics, TlsMetrics};
use net::{Security, SocketFile, Threads};
use process::MemoryBudget;
use tokio_util::sync::CancellationToken;
use transport::Dialer;

use super::addresses::url_strings;
use super::local_address::local_address;
use super::ports::{self, ClientPort, MetricsPort, PeerPort, Ports, Traffic};
use super::ready_file::ReadyFile;
use super::reload::Reloader;
use super::telemetry::{self, Tracing};
use super::{Addresses, Options, initial_members, peer_tls, port_zero};

/// Lower bound of `--watch-progress-notify-interval`, as in etcd.
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The member, its frontend threads, and the resources to release at shutdown.
pub struct RunningServer {
    config: Config,
    running: Running,
    threads: Threads,
    /// Cancelled when the server stops.
    serving: CancellationToken,
    /// Cancelled when the server must not wait for clients or peers any more.
    abort: CancellationToken,
    metrics: Arc<Metrics>,
    endpoints: Arc<Endpoints<Member>>,
    /// Client ports that are not served yet.
    clients: Vec<ClientPort>,
    /// Client ports that are served, but are not logged until the member is ready.
    unannounced: Vec<ServedPort>,
    /// Maximum number of connections per client port.
    max_connections: usize,
    /// Unix socket files of peer ports, which are removed on drop.
    files: Vec<SocketFile>,
    reloader: Reloader,
    tracing: Option<Tracing>,
    ready_file: Option<ReadyFile>,
    /// Whether the kernel chose any of the ports.
    has_chosen_ports: bool,
}

impl RunningServer {
    /// Opens the ports and the data directory, starts the member and serves its peers. The caller
    /// handles the `events`. Canceling `abort` ends a wait for discovery, closes the client
    /// connections, and makes [`RunningServer::stop`] skip the leadership transfer. The caller must cancel
    /// it if this fails.
    pub fn start(
        mut configured: Config,
        options: &Options,
        events: &Sender<Event>,
        abort: &CancellationToken,
    ) -> Result<Self, StartError> {
        let local_address = check(&configured)?;
        let (data_dir, wal_dir) = (&configured.data_dir, configured.wal_dir.as_deref());
        let (fs, dirs) = (
            disk::for_member(data_dir, wal_dir),
            DataDir::new(data_dir, wal_dir),
        );
        log_kind(&dirs, dirs.kind(fs.as_ref())?);
        // Reject malformed backup flags before a new member is bootstrapped.
        member::BackupEnvironment::from_config(&configured)?;
        let tls_metrics = TlsMetrics::default();
        let ports = ports::open(fs.as_ref(), &configured, local_address, &dirs, &tls_metrics)?;
        let max_connections = process::connection_limit()?;
        telemetry::log(&configured);
        let initialized = wal::exists(fs.as_ref(), &dirs.wal);
        if !initialized {
            port_zero::check_new_member(&configured)?;
            initial_members::prepare(&mut configured, abort)?;
        }
        let mut config = port_zero::resolve(&configured, &ports.chosen);
        log_configuration(&config, options, initialized, local_address);

        // The IDs derive from the URLs as configured, with port 0, so that a restart can complete
        // an interrupted bootstrap. The member writes the bound ports to its record later.
        let observer = DiskObserver::new(events.clone());
        let bootstrap = MemberBootstrap {
            config: &configured,
            options,
            initialized,
            abort,
        };
        let boot = bootstrap.run(&fs, &ports.dialer, &observer)?;
        port_zero::keep_shared_peer_urls(&mut config, &configured, &boot);
        // Only now is it certain that the file is not that of a running member.
        let ready_file = ReadyFile::prepare(&configured.ready_file)?;
        let metrics = telemetry::metrics(&config, &boot);
        observer.set(&metrics);
        metrics.register_tls(&tls_metrics);
        let tracing = telemetry::start_tracing(&config, &metrics)?;
        let launch = Launch {
            config: &config,
            dialer: &ports.dialer,
            metrics: &metrics,
            events,
        };
        in_flight::set_budget(MemoryBudget::new(config.memory_budget_bytes).bytes());
        let running = launch.run(boot)?;
        log_addresses(&running.member, &config);
        log_open_overview(&running.member, &config);
        peer_tls::warn_if_rejected(&ports.peer_files, &config, &running.member);

        let serving = CancellationToken::new();
        let frontends = options.client_threads.map_or_else(cores, usize::from);
        let threads =
            Threads::start_abortable(frontends, serving.clone(), abort).map_err(failed)?;
        metrics.watch_runtimes(threads.runtimes());
        let endpoints = Endpoints::with_debug(
            Arc::clone(&running.member),
            Arc::clone(&metrics),
            config.request_timeout(),
            telemetry::debug_options(&config),
        );
        log_tls(&config, &ports);
        let Ports {
            peers,
            clients,
            metrics: scrapers,
            watched,
            chosen,
            ..
        } = ports;
        let auth = Arc::clone(running.member.auth_view());
        let mut server = Self {
            config,
            running,
            threads,
            serving,
            abort: abort.clone(),
            metrics,
            endpoints,
            clients,
            unannounced: Vec::new(),
            max_connections,
            files: Vec::new(),
            reloader: Reloader::start(watched, auth).map_err(failed)?,
            tracing,
            ready_file,
            has_chosen_ports: !chosen.is_empty(),
        };
        server
            .serve_peers_and_metrics(peers, scrapers)
            .map_err(failed)?;
        if options.campaign {
            server.member().campaign_until_elected();
        }
        Ok(server)
    }

    /// Returns the member.
    pub fn member(&self) -> &Arc<Member> {
        &self.running.member
    }

    /// Returns the configuration, with the bound ports in place of port 0.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the URLs that the server listens on and advertises.
    pub fn addresses(&self) -> Addresses {
        Addresses::of(&self.config)
    }

    /// Starts serving the peer and metrics ports, which do not wait for readiness.
    fn serve_peers_and_metrics(
        &mut self,
        peers: Vec<PeerPort>,
        scrapers: Vec<MetricsPort>,
    ) -> io::Result<()> {
        for port in peers {
            tracing::info!(address = port.name, "serving peer traffic");
            tracing::info!(address = port.name, "cmux::serve");
            self.running.serve_peers(port.listener, port.acceptor)?;
            self.files.extend(port.file);
        }
        for MetricsPort { url, port } in scrapers {
            tracing::info!(address = url, "serving metrics");
            let handler = MetricsHandler::new(Arc::clone(&self.endpoints));
            let options = connection_options(&self.config);
            self.threads.serve(port, handler, options)?;
        }
        Ok(())
    }

    /// Starts serving clients, once the member has published itself or has found no leader. Later
    /// calls do nothing.
    pub fn serve_clients(&mut self) -> io::Result<()> {
        if self.clients.is_empty() {
            return Ok(());
        }
        let config = &self.config;
        let tracer = self.tracing.as_ref().map(|(tracer, _)| Arc::clone(tracer));
        let services = Services::new(
            Arc::clone(&self.running.member),
            settings(config, tracer),
            Arc::clone(&self.metrics),
            self.serving.clone(),
        );
        let gateway = config.enable_grpc_gateway.then(|| {
            let release = self.running.member.membership().settings().server_version;
            let dialect = Dialect {
                minor_release: release.minor,
                legacy_prefixes: config.legacy_gateway_prefixes,
            };
            let calls = config.grpc.max_concurrent_streams;
            Gateway::new(Arc::clone(&services), dialect, calls)
        });
        let console = config.enable_console.then(|| -> Arc<dyn Mount> {
            let (member, activity) = (Arc::clone(self.member()), Arc::clone(services.activity()));
            Console::start(member, activity, console_options(config))
        });
        for ClientPort { port, traffic } in std::mem::take(&mut self.clients) {
            let connection = net::Options {
                max_connections: self.max_connections,
                limit_tls_pings: traffic == Traffic::Grpc,
                ..connection_options(config)
            };
            let handler = ClientHandler::new(
                (traffic != Traffic::Http).then(|| Arc::clone(&services)),
                (traffic != Traffic::Grpc).then(|| Arc::clone(&self.endpoints)),
                Filter::new(config.cors.clone(), config.host_whitelist.clone(), false),
            )
            .with_gateway(gateway.clone())
            .with_mount(console.clone());
            self.unannounced.push(ServedPort::of(&port, traffic));
            self.threads.serve(port, handler, connection)?;
        }
        Ok(())
    }

    /// Logs that the member is ready and writes the ready file. Scripts wait for either.
    pub fn announce(&mut self) -> Result<(), StartError> {
        for served in std::mem::take(&mut self.unannounced) {
            tracing::info!("ready to serve client requests");
            log_serving_status();
            served.log();
        }
        let addresses = self.addresses();
        if self.has_chosen_ports || self.ready_file.is_some() {
            log_bound(&addresses);
        }
        match &mut self.ready_file {
            Some(file) => file.write(&self.config.name, &self.running.member, &addresses),
            None => Ok(()),
        }
    }

    /// Logs that clients are served although the member is not ready.
    pub fn log_leaderless(&self) {
        tracing::warn!(
            "election-timeout" = %go_compat::GoDuration(self.config.election_timeout),
            "found no leader; serving clients with what needs none"
        );
    }

    /// Logs that this member was removed from the cluster.
    pub fn log_removed(&self) {
        tracing::warn!(
            error = "the member has been permanently removed from the cluster",
            "server error"
        );
        tracing::warn!(
            "data-dir" = %self.config.data_dir.display(),
            "data-dir used by this member must be removed"
        );
    }

    /// Finishes the requests in flight and closes everything, without losing acknowledged writes.
    pub fn stop(self) {
        self.close(Running::stop);
    }

    /// Closes everything at once, after a fatal error or a panic.
    pub fn stop_after_failure(self) {
        self.abort.cancel();
        self.close(Running::stop_after_failure);
    }

    fn close(self, stop_member: fn(Running)) {
        let config = self.config;
        log_shutdown(&config, "closing etcd server");
        drop(self.ready_file);
        self.threads.stop(config.request_timeout());
        if let Some((_, running)) = self.tracing {
            running.stop();
        }
        self.reloader.stop();
        self.running.hand_over_leadership(self.abort.cancelled());
        for url in &config.listen_peer_urls {
            tracing::info!(address = url.host, "stopping serving peer traffic");
        }
        stop_member(self.running);
        for url in &config.listen_peer_urls {
            tracing::info!(address = url.host, "stopped serving peer traffic");
        }
        drop(self.files);
        log_shutdown(&config, "closed etcd server");
    }
}

fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(error.to_string())
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Runs the configuration checks that are not part of flag parsing. Returns the source address for
/// peer connections, if one is required.
fn check(config: &Config) -> Result<Option<IpAddr>, StartError> {
    membership::select_release(&config.act_as_release).map_err(failed)?;
    config.auto_compaction().map_err(failed)?;
    let address = local_address(config);
    if config.data_dir_is_default {
        tracing::warn!(
            "data-dir" = %config.data_dir.display(),
            "'data-dir' was empty; using default"
        );
    }
    Ok(address)
}

/// The inputs that decide how a member bootstraps.
struct MemberBootstrap<'a> {
    config: &'a Config,
    options: &'a Options,
    /// Whether a WAL exists.
    initialized: bool,
    abort: &'a CancellationToken,
}

impl MemberBootstrap<'_> {
    /// Builds the member's initial state: restarts, bootstraps or joins.
    fn run(
        &self,
        fs: &Arc<dyn Fs>,
        dialer: &Arc<dyn Dialer>,
        observer: &Arc<DiskObserver>,
    ) -> Result<Boot, StartError> {
        let find_members = || {
            let mut config = self.config.clone();
            // An interrupted bootstrap has a WAL, so `start` did not resolve the initial cluster.
            if self.initialized {
                initial_members::prepare(&mut config, self.abort)?;
            }
            initial_members::members(&config, self.abort)
        };
        let mut log = wal::Options::default();
        log.segment_size = self.options.wal_segment_bytes.unwrap_or(log.segment_size);
        let start = Bootstrap {
            fs,
            config: self.config,
            log,
            dialer,
            observers: &Observers {
                backend: observer.clone(),
                wal: observer.clone(),
            },
            initial_members: &find_members,
        };
        start.run()
    }
}

/// Returns the settings of the gRPC services.
fn settings(config: &Config, tracer: Option<Arc<otlp::Tracer>>) -> Settings {
    Settings {
        // The length prefix of a gRPC message has 32 bits.
        max_request_bytes: config.max_request_bytes.min(u32::MAX.into()) as usize,
        max_txn_ops: config.max_txn_ops as usize,
        election_timeout: config.election_timeout,
        watch_progress_interval: config
            .watch_progress_notify_interval
            .max(MIN_PROGRESS_INTERVAL),
        warning_unary_duration: config.warning_unary_request_duration,
        tracer,
    }
}

fn console_options(config: &Config) -> console::Options {
    let urls = config.advertise_client_urls.iter();
    let advertised = urls.map(|url| url.hostname().to_owned());
    console::Options {
        allows_edits: config.enable_console_edit,
        hosts: advertised.chain(config.host_whitelist.clone()).collect(),
    }
}

/// Returns the connection options for client and metrics ports.
fn connection_options(config: &Config) -> net::Options {
    let keepalive = config.grpc.keepalive.unwrap_or_default();
    net::Options {
        max_concurrent_streams: config.grpc.max_concurrent_streams,
        keepalive_min_time: config.grpc.keepalive_min_time,
        keepalive_interval: keepalive.0,
        keepalive_timeout: keepalive.1,
        ..net::Options::default()
    }
}

/// Logs whether this is a new member, with etcd's two messages.
fn log_kind(dirs: &DataDir, kind: &str) {
    let data_dir = dirs.root.display().to_string();
    if kind == "empty" {
        tracing::info!(
            "data-dir" = data_dir,
            "dir-type" = kind,
            "Initialize and start etcd server"
        );
    } else {
        tracing::info!(
            "data-dir" = data_dir,
            "dir-type" = kind,
            "server has already been initialized"
        );
    }
}

fn log_configuration(config: &Config, options: &Options, initialized: bool, from: Option<IpAddr>) {
    let from = from.map_or_else(String::new, |address| address.to_string());
    let cpus = (cores(), cores());
    logging::emit(&config.startup_record(&options.version, initialized, &from, cpus));
}

fn log_bound(addresses: &Addresses) {
    tracing::info!(
        endpoints = %logging::Json(&addresses.endpoints),
        "listen-client-http-urls" = %logging::Json(&addresses.listen_client_http_urls),
        "listen-peer-urls" = %logging::Json(&addresses.listen_peer_urls),
        "listen-metrics-urls" = %logging::Json(&addresses.listen_metrics_urls),
        "ready on the bound addresses"
    );
}

fn log_addresses(member: &Member, config: &Config) {
    tracing::info!(
        "local-member-id" = %Hex(member.id),
        "initial-advertise-peer-urls" = %logging::Json(url_strings(&config.advertise_peer_urls)),
        "listen-peer-urls" = %logging::Json(url_strings(&config.listen_peer_urls)),
        "advertise-client-urls" = %logging::Json(url_strings(&config.advertise_client_urls)),
        "listen-client-urls" = %logging::Json(url_strings(&config.listen_client_urls)),
        "listen-metrics-urls" = %logging::Json(url_strings(&config.listen_metrics_urls)),
        "now serving peer/client/metrics"
    );
}

fn log_open_overview(member: &Member, config: &Config) {
    if member.has_open_overview() {
        tracing::warn!(
            "act-as-release" = config.act_as_release,
            hint = "as in that release, also with authentication enabled; all other requests are \
                    checked as in 3.7",
            "serving member list, status, alarm list and lease list without a login"
        );
    }
}

fn log_tls(config: &Config, ports: &Ports) {
    if let Some(info) = &ports.client_info {
        tracing::info!(
            "tls-info" = info,
            "cipher-suites" = %logging::Json(&config.cipher_suites),
            "starting with client TLS"
        );
    }
}

fn log_shutdown(config: &Config, message: &'static str) {
    tracing::info!(
        name = config.name,
        "data-dir" = %config.data_dir.display(),
        "advertise-peer-urls" = %logging::Json(url_strings(&config.advertise_peer_urls)),
        "advertise-client-urls" = %logging::Json(url_strings(&config.advertise_client_urls)),
        "{message}"
    );
}

/// The address and protocols of a client port, for the log.
struct ServedPort {
    address: String,
    traffic: &'static str,
    plain: bool,
    tls: bool,
}

impl ServedPort {
    fn of(port: &net::Port, traffic: Traffic) -> Self {
        Self {
            address: port.listener.to_string(),
            traffic: traffic.name(),
            plain: !matches!(port.security, Security::Tls(_)),
            tls: !matches!(port.security, Security::Plain),
        }
    }

    fn log(&self) {
        let (traffic, address) = (self.traffic, &self.address);
        if self.plain {
            tracing::info!(
                traffic,
                address,
                "serving client traffic insecurely; this is strongly discouraged!"
            );
        }
        if self.tls {
            tracing::info!(traffic, address, "serving client traffic securely");
        }
    }
}
