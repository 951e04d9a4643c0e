//! A running server: the member, and what is served in front of it.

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
use gotext::{Hex, Url};
use member::{DiskObserver, Launch, Member, Running, log_serving_status};
use metrics::{Metrics, TlsMetrics};
use net::{Security, SocketFile, Threads};
use peer::Dialer;
use process::{Event, StartError};
use tokio_util::sync::CancellationToken;

use super::founders;
use super::observe::{self, Tracing};
use super::ports::{self, ClientPort, MetricsPort, PeerPort, Ports, Traffic};
use super::reload::Reloader;

/// The member, the threads that serve it, and what has to be told and closed at the end.
pub(super) struct Server {
    config: Config,
    running: Running,
    threads: Threads,
    /// Cancelled when the server stops.
    serving: CancellationToken,
    metrics: Arc<Metrics>,
    endpoints: Arc<Endpoints<Member>>,
    /// Client ports, until they are served.
    clients: Vec<ClientPort>,
    /// Those that are served, until the member is ready.
    unannounced: Vec<Place>,
    /// How many connections each of them may have.
    connections: usize,
    /// Files of peer ports; they are removed with this.
    files: Vec<SocketFile>,
    reloader: Reloader,
    tracing: Option<Tracing>,
}

impl Server {
    /// Opens the ports, then the files, starts the member and serves its peers. `events` go to the main thread.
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
        let connections = process::raise_limit()?;
        observe::log(&config);
        let initialized = wal::exists(fs.as_ref(), &dirs.wal);
        if !initialized {
            founders::prepare(&mut config)?;
        }
        logging::emit(&record(&config, initialized));

        let observer = DiskObserver::new(events.clone());
        let boot = read_files(&fs, &config, &ports.dialer, &observer, initialized)?;
        let metrics = observe::metrics(&config, boot.member_id);
        observer.set(&metrics);
        metrics.register_tls(&tls_metrics);
        let tracing = observe::start_tracing(&config, &metrics)?;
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
            observe::debug_options(&config),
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
            connections,
            files: Vec::new(),
            reloader: Reloader::start(watched, auth).map_err(failed)?,
            tracing,
        };
        server.serve_others(peers, scrapers).map_err(failed)?;
        Ok(server)
    }

    /// Peers and scrapers are served at once.
    fn serve_others(&mut self, peers: Vec<PeerPort>, scrapers: Vec<MetricsPort>) -> io::Result<()> {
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

    /// Clients are served once the cluster knows the member, or no leader can be found. Does nothing the second time.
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
                max_connections: self.connections,
                limit_tls_pings: traffic == Traffic::Grpc,
                ..connection_options(config)
            };
            let handler = ClientHandler::new(
                (traffic != Traffic::Http).then(|| Arc::clone(&services)),
                (traffic != Traffic::Grpc).then(|| Arc::clone(&self.endpoints)),
                Filter::new(config.cors.clone(), config.host_whitelist.clone(), false),
            )
            .with_gateway(gateway.clone());
            self.unannounced.push(Place::of(&port, traffic));
            self.threads.serve(port, handler, connection)?;
        }
        Ok(())
    }

    /// The member is ready: scripts, orchestrators and systemd wait for this.
    pub fn announce(&mut self) {
        for place in std::mem::take(&mut self.unannounced) {
            tracing::info!("ready to serve client requests");
            log_serving_status();
            place.log();
        }
        process::notify_ready();
    }

    /// Clients are served though the member is not ready.
    pub fn log_leaderless(&self) {
        tracing::warn!(
            "election-timeout" = %gotext::GoDuration(self.config.election_timeout),
            "found no leader; serving clients with what needs none"
        );
    }

    /// The cluster has removed this member.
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

    /// Answers what is under way and closes everything; nothing acknowledged is lost.
    pub fn stop(self) {
        let config = self.config;
        log_end(&config, "closing etcd server");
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
        log_end(&config, "closed etcd server");
    }
}

fn failed(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(error.to_string())
}

/// From the files of the member, or from those who found its cluster, to its state.
fn read_files(
    fs: &Arc<dyn Fs>,
    config: &Config,
    dialer: &Arc<dyn Dialer>,
    observer: &Arc<DiskObserver>,
    initialized: bool,
) -> Result<Boot, StartError> {
    let founders = || {
        let mut config = config.clone();
        // A log without entries is founded again, and nothing was prepared for that.
        if initialized {
            founders::prepare(&mut config)?;
        }
        founders::members(&config)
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
        founders: &founders,
    };
    start.run()
}

/// What the gRPC services need to know.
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

/// How connections of clients and scrapers are treated.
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

/// Whether this is a new member, in etcd's two different wordings.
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

fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}

fn log_addresses(member: &Member, config: &Config) {
    tracing::info!(
        "local-member-id" = %Hex(member.id),
        "initial-advertise-peer-urls" = %logging::Json(texts(&config.advertise_peer_urls)),
        "listen-peer-urls" = %logging::Json(texts(&config.listen_peer_urls)),
        "advertise-client-urls" = %logging::Json(texts(&config.advertise_client_urls)),
        "listen-client-urls" = %logging::Json(texts(&config.listen_client_urls)),
        "listen-metrics-urls" = %logging::Json(texts(&config.listen_metrics_urls)),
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

fn log_end(config: &Config, message: &'static str) {
    tracing::info!(
        name = config.name,
        "data-dir" = %config.data_dir.display(),
        "advertise-peer-urls" = %logging::Json(texts(&config.advertise_peer_urls)),
        "advertise-client-urls" = %logging::Json(texts(&config.advertise_client_urls)),
        "{message}"
    );
}

/// Where clients are served, and what is spoken there.
struct Place {
    address: String,
    traffic: &'static str,
    plain: bool,
    tls: bool,
}

impl Place {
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
