//! The client ports: the gRPC services, the JSON gateway and the console.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use audit::AuditLog;
use config::{Config, TlsConfig};
use console::{CertificateFiles, Console, Reporter, Sources};
use frontend::ClientHandler;
use frontend::grpc::{Services, Settings};
use frontend::http::{Dialect, Endpoints, Filter, Gateway, Mount};
use member::extension::Host;
use member::{Member, log_serving_status};
use metrics::Metrics;
use net::{Security, Threads};
use standard_extensions::Standard;
use tokio_util::sync::CancellationToken;

use super::ports::{ClientPort, Traffic};

/// Lower bound of `--watch-progress-notify-interval`, as in etcd.
const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The parts of the server that its client ports use.
pub(super) struct Shared<'a> {
    pub config: &'a Config,
    pub member: &'a Arc<Member>,
    pub threads: &'a Threads,
    pub endpoints: &'a Arc<Endpoints<Member>>,
    pub metrics: &'a Arc<Metrics>,
    pub tracer: Option<&'a Arc<otlp::Tracer>>,
    /// Cancelled when the server stops.
    pub serving: &'a CancellationToken,
}

/// The client ports of a server.
pub(super) struct Clients {
    /// Ports that are not served yet.
    waiting: Vec<ClientPort>,
    /// Ports that are served, but not logged yet.
    unannounced: Vec<ServedPort>,
    sources: Sources,
}

impl Clients {
    pub fn new(waiting: Vec<ClientPort>, sources: Sources) -> Self {
        Self {
            waiting,
            unannounced: Vec::new(),
            sources,
        }
    }

    /// Starts serving the ports.
    pub fn serve(&mut self, server: &Shared<'_>) -> io::Result<()> {
        let config = server.config;
        self.sources.reporter.report_on(server.member);
        let activity = self.sources.reporter.activity();
        let settings = Settings {
            tracer: server.tracer.cloned(),
            activity: Some(Arc::clone(activity) as _),
            audit: self.sources.audit.clone(),
            backup: Some(Arc::clone(&self.sources.backups)),
            ..settings(config)
        };
        let services = Services::new(
            Arc::clone(server.member),
            settings,
            Arc::clone(server.metrics),
            server.serving.clone(),
        );
        let gateway = config.enable_grpc_gateway.then(|| {
            let release = server.member.membership().settings().server_version;
            let dialect = Dialect {
                minor_release: release.minor,
                legacy_prefixes: config.legacy_gateway_prefixes,
            };
            let calls = config.grpc.max_concurrent_streams;
            Gateway::new(Arc::clone(&services), dialect, calls)
        });
        let console = config.enable_console.then(|| -> Arc<dyn Mount> {
            let member = Arc::clone(server.member);
            let sources = self.sources.clone();
            Console::start(member, sources, console_options(config))
        });
        // By now the threads and the WAL have opened their descriptors.
        let max_connections = process::connection_limit().map_err(io::Error::other)?;
        for ClientPort { port, traffic } in std::mem::take(&mut self.waiting) {
            let connection = net::Options {
                max_connections,
                limit_tls_pings: traffic == Traffic::Grpc,
                ..connection_options(config)
            };
            let handler = ClientHandler::new(
                (traffic != Traffic::Http).then(|| Arc::clone(&services)),
                (traffic != Traffic::Grpc).then(|| Arc::clone(server.endpoints)),
                Filter::new(config.cors.clone(), config.host_whitelist.clone(), false),
            )
            .with_gateway(gateway.clone())
            .with_mount(console.clone());
            port.listener.listen().map_err(io::Error::other)?;
            self.unannounced.push(ServedPort::of(&port, traffic));
            server.threads.serve(port, handler, connection)?;
        }
        Ok(())
    }

    /// Logs the ports that are served, once.
    pub fn announce(&mut self) {
        for served in std::mem::take(&mut self.unannounced) {
            tracing::info!("ready to serve client requests");
            log_serving_status();
            served.log();
        }
    }
}

/// Adds the extension that reports to consoles, and returns what the client ports read.
pub(super) fn sources(
    host: &mut Host<'_>,
    standard: Standard,
    audit: Option<Arc<AuditLog>>,
    config: &Config,
) -> Sources {
    let files = |tls: &TlsConfig| CertificateFiles {
        certificate: tls.cert_file.clone(),
        client_certificate: tls.client_cert_file.clone(),
        trusted_ca: tls.trusted_ca_file.clone(),
    };
    let reporter = Reporter::new(
        host.view(),
        host.inspector(),
        host.peers(),
        files(&config.client_tls),
        files(&config.peer_tls),
    );
    Sources {
        view: host.view(),
        inspector: host.inspector(),
        peers: host.peers(),
        space: standard.defrag,
        limits: standard.limits,
        audit: audit.map(|log| log as _),
        backups: standard.backups,
        reporter: host.add(reporter),
    }
}

/// Returns the settings of the gRPC services that come from flags.
fn settings(config: &Config) -> Settings {
    Settings {
        // The length prefix of a gRPC message has 32 bits.
        max_request_bytes: config.max_request_bytes.min(u32::MAX.into()) as usize,
        max_txn_ops: config.max_txn_ops as usize,
        election_timeout: config.election_timeout,
        watch_progress_interval: config
            .watch_progress_notify_interval
            .max(MIN_PROGRESS_INTERVAL),
        warning_unary_duration: config.warning_unary_request_duration,
        tracer: None,
        activity: None,
        audit: None,
        backup: None,
    }
}

fn console_options(config: &Config) -> console::Options {
    let urls = config.advertise_client_urls.iter();
    let advertised = urls.map(|url| url.hostname().to_owned());
    console::Options {
        version: build_info::VERSION,
        commit: build_info::COMMIT,
        allows_edits: config.enable_console_edit,
        requires_certificates: config.client_tls.client_cert_auth
            || !config.client_tls.trusted_ca_file.is_empty(),
        hosts: advertised.chain(config.host_whitelist.clone()).collect(),
    }
}

/// Returns the connection options for client and metrics ports.
pub(super) fn connection_options(config: &Config) -> net::Options {
    let keepalive = config.grpc.keepalive.unwrap_or_default();
    net::Options {
        max_concurrent_streams: config.grpc.max_concurrent_streams,
        keepalive_min_time: config.grpc.keepalive_min_time,
        keepalive_interval: keepalive.0,
        keepalive_timeout: keepalive.1,
        ..net::Options::default()
    }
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
        let traffic = self.traffic;
        let address = &self.address;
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
