//! The running server: a member and its frontends.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::Sender;

use bootstrap::{Boot, Bootstrap, DataDir, Observers};
use config::Config;
use disk::Fs;
use frontend::grpc::{Services, Settings};
use frontend::http::{Endpoints, Filter, Gateway};
use frontend::{ClientHandler, MetricsHandler};
use go_compat::{Hex, Url};
use member::{DiskObserver, Launch, Member, Running, log_serving_status};
use metrics::{Metrics, TlsMetrics};
use net::{Security, SocketFile, Threads};
use process::{Event, StartError};
use tokio_util::sync::CancellationToken;
use transport::Dialer;

use super::initial_members;
use super::ports::{self, ClientPort, MetricsPort, PeerPort, Ports, Traffic};
use super::reload::Reloader;
use super::telemetry::{self, Tracing};

/// The member, its frontend threads, and the resources to release at shutdown.
pub(super) struct Server {
    config: Config,
    running: Running,
    threads: Threads,
    /// Cancelled when the server stops.
    serving: CancellationToken,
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
}

impl Server {
    /// Opens the ports and the data directory, starts the member and serves its peers. `events`
    /// leads to the main thread.
    pub fn start(
        mut config: Config,
        local_address: Option<IpAddr>,
        record: impl FnOnce(&Config, bool) -> logging::Record,
        events: &Sender<Event>,
    ) -> Result<Self, StartError> {
        let fs = disk::for_member(&config.data_dir, config.wal_dir.as_deref());
        let dirs = DataDir::new(&config.data_dir, config.wal_dir.as_deref());
        log_kind(&dirs, dirs.kind(fs.as_ref())?);
        let tls_metrics = TlsMetrics::default();
        let ports = ports::open(fs.as_ref(), &config, local_address, &dirs, &tls_metrics)?;
        let max_connections = process::raise_limit()?;
        telemetry::log(&config);
        let initialized = wal::exists(fs.as_ref(), &dirs.wal);
        if !initialized {
            initial_members::prepare(&mut config)?;
        }
        logging::emit(&record(&config, initialized));

        let observer = DiskObserver::new(events.clone());
        let boot = bootstrap_member(&fs, &config, &ports.dialer, &observer, initialized)?;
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
        let running = launch.run(boot)?;
        log_addresses(&running.member, &config);

        let serving = CancellationToken::new();
        let frontends = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = Threads::start(frontends, serving.clone()).map_err(failed)?;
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
            ..
        } = ports;
        let auth = Arc::clone(running.member.auth_view());
        let mut server = Self {
            config,
            running,
            threads,
            serving,
            metrics,
            endpoints,
            clients,
            unannounced: Vec::new(),
            max_connections,
            files: Vec::new(),
            reloader: Reloader::start(watched, auth).map_err(failed)?,
            tracing,
        };
        server
            .serve_peers_and_metrics(peers, scrapers)
            .map_err(failed)?;
        Ok(server)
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
            let (legacy, calls) = (
                config.legacy_gateway_prefixes,
                config.grpc.max_concurrent_streams,
            );
            Gateway::new(Arc::clone(&services), legacy, calls)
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
            .with_gateway(gateway.clone());
            self.unannounced.push(ServedPort::of(&port, traffic));
            self.threads.serve(port, handler, connection)?;
        }
        Ok(())
    }

    /// Logs that the member is ready and notifies systemd. Scripts and orchestrators wait for this.
    pub fn announce(&mut self) {
        for served in std::mem::take(&mut self.unannounced) {
            tracing::info!("ready to serve client requests");
            log_serving_status();
            served.log();
        }
        process::notify_ready();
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
        let config = self.config;
        log_shutdown(&config, "closing etcd server");
        self.threads.stop(config.request_timeout());
        if let Some((_, running)) = self.tracing {
            running.stop();
        }
        self.reloader.stop();
        self.running.hand_over_leadership();
        for url in &config.listen_peer_urls {
            tracing::info!(address = url.host, "stopping serving peer traffic");
        }
        self.running.stop();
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

/// Builds the member's initial state: restarts, bootstraps or joins.
fn bootstrap_member(
    fs: &Arc<dyn Fs>,
    config: &Config,
    dialer: &Arc<dyn Dialer>,
    observer: &Arc<DiskObserver>,
    initialized: bool,
) -> Result<Boot, StartError> {
    let find_members = || {
        let mut config = config.clone();
        // An interrupted bootstrap has a WAL, so `start` did not resolve the initial cluster.
        if initialized {
            initial_members::prepare(&mut config)?;
        }
        initial_members::members(&config)
    };
    let start = Bootstrap {
        fs,
        config,
        log: wal::Options::default(),
        dialer,
        observers: &Observers {
            backend: observer.clone(),
            wal: observer.clone(),
        },
        initial_members: &find_members,
    };
    start.run()
}

/// Returns the settings of the gRPC services.
fn settings(config: &Config, tracer: Option<Arc<otlp::Tracer>>) -> Settings {
    Settings {
        max_request_bytes: config.max_request_bytes as usize,
        max_txn_ops: config.max_txn_ops as usize,
        election_timeout: config.election_timeout,
        watch_progress_interval: config.watch_progress_notify_interval,
        warning_unary_duration: config.warning_unary_request_duration,
        tracer,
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

fn url_strings(urls: &[Url]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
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
