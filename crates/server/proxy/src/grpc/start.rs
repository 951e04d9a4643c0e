//! Startup of the gRPC proxy.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::namespace::Namespace;
use frontend::grpc::relay::RelayServer;
use go_compat::Url;
use http::HeaderMap;
use member_api::method::Method;
use metrics::Metrics;
use net::{Listener, Security, Threads, Tls};
use tls::{AutoTls, ClientOptions, ClientTls, Protocol, ServerOptions, ServerTls, TlsFiles};
use tokio_util::sync::CancellationToken;

use super::cache::Cache;
use super::calls;
use super::http::{HttpEndpoints, PortHandler};
use super::kv::Kv;
use super::leasing::Leasing;
use super::registry::{self, Registry};
use super::service::Service;
use crate::members::{self, Domain};
use crate::upstream::Upstream;
use crate::watch::WatchService;

/// The validated flags of the gRPC proxy.
pub(super) struct Config {
    pub listen: String,
    pub metrics_url: String,
    pub domain: Domain,
    pub endpoints: Vec<String>,
    pub sync_interval: Duration,
    pub dial_keepalive: Duration,
    pub dial_timeout: Duration,
    pub dial_without_calls: bool,
    pub registry: registry::Settings,
    pub namespace: String,
    pub profiles: bool,
    pub threads: usize,
    pub data_dir: String,
    pub max_send_bytes: usize,
    pub max_receive_bytes: usize,
    pub connections: net::Options,
    pub members_tls: TlsFiles,
    pub clients_tls: TlsFiles,
    /// TLS versions and cipher suites of the listener. An error is reported only if the listener
    /// uses TLS.
    pub protocol: Result<Protocol, String>,
    pub auto_tls: bool,
    pub years: u64,
    pub ordered: bool,
    pub leasing_prefix: String,
    pub logs_calls: bool,
}

/// Maximum size of a client's request, which is grpc-go's default.
const MAX_REQUEST_BYTES: usize = 4 << 20;
/// Delay between attempts of the initial linearizable read.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Serves until the process exits. Error messages are etcd's.
pub(super) fn run(mut config: Config) -> Result<(), String> {
    let max_connections = process::raise_limit().map_err(|error| error.to_string())?;
    config.connections.max_connections = max_connections;
    in_flight::set_budget(process::MemoryBudget::new(0).bytes());
    let security = clients_security(&mut config)?;
    let listener = crate::listen(&config.listen)?;
    let address = &config.listen;
    tracing::info!(address, "listening for gRPC proxy client requests");
    // Shared watchers and the connections for unary calls run on this runtime, whichever thread
    // serves their clients.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    runtime.block_on(serve(config, listener, security))
}

async fn serve(config: Config, listener: Listener, security: Security) -> Result<(), String> {
    let found = members::discover(&config.domain).await?;
    let mut endpoints: Vec<String> = found.into_iter().map(|found| found.endpoint).collect();
    if endpoints.is_empty() {
        endpoints.clone_from(&config.endpoints);
    }
    let mut members = upstream_settings(&config)?;
    members.endpoints.clone_from(&endpoints);
    // Member metrics are fetched over HTTP/1, which needs its own TLS configuration.
    let (tls, default_tls) = members_tls(&config.members_tls)?;
    let upstream = Upstream::new(members).await?;
    let metrics = Arc::new(Metrics::new(api::RELEASE, 0));
    let service = service(&config, &upstream, &metrics);
    if config.ordered {
        wait_for_members(&upstream).await;
    }
    tokio::spawn(Arc::clone(&service.registry).run(Arc::clone(&upstream)));
    let pages = Arc::new(HttpEndpoints {
        proxy: self_client(&config).await?,
        metrics: Arc::clone(&metrics),
        source: endpoints[rand::random_range(0..endpoints.len())].clone(),
        tls,
        default_tls: Some(default_tls),
        profiles: config.profiles,
        upstream,
    });
    if config.profiles {
        tracing::info!(path = frontend::http::PPROF, "gRPC proxy enabled pprof");
    }
    let calls = RelayServer::new(Arc::new(service), Arc::clone(&metrics), MAX_REQUEST_BYTES);
    let threads = Threads::start(config.threads, CancellationToken::new());
    let threads = threads.map_err(|error| error.to_string())?;
    metrics.watch_runtimes(threads.runtimes());
    let port = |listener, security, calls| {
        let handler = PortHandler {
            calls,
            pages: Arc::clone(&pages),
            remote: None,
            lists: Arc::default(),
        };
        let port = net::Port { listener, security };
        let served = threads.serve(port, handler, config.connections);
        served.map_err(|error| error.to_string())
    };
    let metrics_port = metrics_listener(&config, &security)?;
    port(listener, security, Some(calls))?;
    if let Some((listener, security)) = metrics_port {
        port(listener, security, None)?;
        tracing::info!("gRPC proxy server metrics URL serving");
    }
    let address = &config.listen;
    tracing::info!(address, "started gRPC proxy");
    process::notify_ready();
    // The process exits on a signal.
    std::future::pending().await
}

fn service(config: &Config, upstream: &Arc<Upstream>, metrics: &Arc<Metrics>) -> Service {
    let namespace = Namespace::new(&config.namespace);
    let cache = Arc::new(Cache::new(Arc::clone(metrics)));
    let runtime = tokio::runtime::Handle::current();
    let leasing = (!config.leasing_prefix.is_empty()).then(|| {
        let namespace = &config.namespace;
        let prefix = &config.leasing_prefix;
        let leasing = Arc::new(Leasing::new(Arc::clone(upstream), namespace, prefix));
        tokio::spawn(Arc::clone(&leasing).run_sessions());
        leasing
    });
    Service {
        kv: Kv::new(
            Arc::clone(upstream),
            namespace.clone(),
            Arc::clone(&cache),
            config.ordered,
            leasing,
        ),
        watchers: WatchService::new(
            Arc::clone(upstream),
            namespace.clone(),
            Arc::clone(&cache),
            Arc::clone(metrics),
            runtime,
        ),
        cache,
        registry: Arc::new(Registry::new(config.registry.clone(), namespace.clone())),
        namespace,
        upstream: Arc::clone(upstream),
        logs_calls: config.logs_calls,
    }
}

/// Returns the transport security of the listener, generating certificates for `--auto-tls`.
fn clients_security(config: &mut Config) -> Result<Security, String> {
    let files = &mut config.clients_tls;
    let has_files = !files.is_empty() || !files.trusted_ca.is_empty();
    if !has_files && !config.auto_tls {
        return Ok(Security::Plain);
    }
    let protocol = config.protocol.clone()?;
    if !has_files {
        let dir = Path::new(&config.data_dir).join("fixtures").join("proxy");
        let auto_tls = AutoTls {
            dir: &dir,
            hosts: std::slice::from_ref(&config.listen),
            years: config.years,
        };
        let generated =
            tls::self_signed(&disk::RealFs, &auto_tls).map_err(|error| error.to_string())?;
        *files = TlsFiles {
            crl: std::mem::take(&mut files.crl),
            ..generated
        };
    }
    tracing::info!("tls-info" = %files, "gRPC proxy server TLS");
    let server = files
        .require(&config.listen)
        .and_then(|()| protocol.check_http2())
        .and_then(|()| ServerTls::new(files, &protocol, ServerOptions::client()));
    match server {
        Ok(server) => Ok(Security::Tls(Tls {
            server,
            client_cert_auth: false,
        })),
        Err(error) => logging::fatal(
            "failed to create TLS listener",
            &[("error", error.to_string().into())],
        ),
    }
}

/// Returns the client settings for the members. The proxy's certificate must have no common name,
/// or every client would act as that user.
fn upstream_settings(config: &Config) -> Result<client::Config, String> {
    let files = &config.members_tls;
    // A certificate without a key, or the reverse, is rejected when it is loaded.
    if !files.cert.is_empty() && !files.key.is_empty() {
        let name = tls::common_name(&files.cert).map_err(|error| error.to_string())?;
        if !name.is_empty() {
            let cert = &files.cert;
            return Err(format!("cert has non empty Common Name ({name}): {cert}"));
        }
    }
    if files.insecure_skip_verify {
        tracing::warn!(
            "--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of etcd server TLS \
             certificates. This option should be enabled only for testing purposes."
        );
    }
    let mut settings = client_settings(config, files);
    if settings.tls.is_some() {
        tracing::info!("tls-info" = %files, "gRPC proxy client TLS");
    }
    settings.keepalive_time = config.dial_keepalive;
    settings.keepalive_without_calls = config.dial_without_calls;
    settings.sync_interval = config.sync_interval;
    Ok(settings)
}

/// Returns whether any TLS option is set.
fn is_secure(files: &TlsFiles) -> bool {
    !files.is_empty() || !files.trusted_ca.is_empty() || files.insecure_skip_verify
}

/// Returns the settings shared by the clients for the members and for the proxy itself.
fn client_settings(config: &Config, files: &TlsFiles) -> client::Config {
    let mut settings = client::Config::new(Vec::<String>::new());
    settings.tls = is_secure(files).then(|| client::Tls {
        ca_file: files.trusted_ca.clone(),
        cert_file: files.cert.clone(),
        key_file: files.key.clone(),
        server_name: String::new(),
        insecure_skip_verify: files.insecure_skip_verify,
    });
    settings.keepalive_timeout = config.dial_timeout;
    settings.max_send_bytes = config.max_send_bytes;
    settings.max_receive_bytes = config.max_receive_bytes;
    settings
}

/// Returns the HTTP/1 TLS configurations: the configured one, if any, and a default for endpoints
/// whose scheme requires TLS.
fn members_tls(files: &TlsFiles) -> Result<(Option<ClientTls>, ClientTls), String> {
    let load = |files| {
        let options = ClientOptions {
            strict: true,
            ..ClientOptions::default()
        };
        let tls = ClientTls::new(files, &Protocol::default(), options);
        tls.map_err(|error| error.to_string())
    };
    let configured = is_secure(files).then(|| load(files)).transpose()?;
    Ok((configured, load(&TlsFiles::default())?))
}

/// Creates a client of the proxy's advertised address, for `/proxy/health`.
async fn self_client(config: &Config) -> Result<Option<Arc<Upstream>>, String> {
    let address = &config.registry.address;
    if address.is_empty() {
        return Ok(None);
    }
    let mut settings = client_settings(config, &config.clients_tls);
    settings.endpoints.push(address.clone());
    let client = Upstream::new(settings).await?;
    tracing::info!(
        "grpcProxyAdvertiseClientURL" = address,
        "create proxy client"
    );
    Ok(Some(client))
}

fn metrics_listener(
    config: &Config,
    security: &Security,
) -> Result<Option<(Listener, Security)>, String> {
    let text = &config.metrics_url;
    if text.is_empty() {
        return Ok(None);
    }
    let parse_error = |_| format!("cannot parse {}", go_compat::quote(text));
    let url = Url::parse(text).map_err(parse_error)?;
    let security = if url.is_tls() {
        security.clone()
    } else {
        Security::Plain
    };
    let listener = net::listen(&url, &url.host, false)?;
    tracing::info!(address = %url, "gRPC proxy listening for metrics");
    Ok(Some((listener, security)))
}

/// Waits for a successful linearizable read, so that no later response is older.
async fn wait_for_members(upstream: &Upstream) {
    tracing::info!("waiting for linearized read from cluster to recover ordering");
    let request = pb::RangeRequest {
        key: "_".into(),
        keys_only: true,
        ..Default::default()
    };
    loop {
        let no_headers = HeaderMap::new();
        let read =
            calls::call::<pb::RangeResponse>(upstream, Method::Range, &no_headers, &request).await;
        match read {
            Ok(_) => return,
            Err(error) => {
                let error = error.message();
                tracing::warn!(error, "ordering recovery failed, retrying in 1s");
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
