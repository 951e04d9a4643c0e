//! Listener setup: opens all ports of a member and configures their TLS (docs/reference/tls.md).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bootstrap::DataDir;
use bootstrap::StartError;
use config::{Config, TlsConfig};
use disk::Fs;
use go_compat::Url;
use metrics::TlsMetrics;
use net::{Listener, Port, Security, SocketFile, Tls, address};
use peer_transport::Dialer;
use tls::{AutoTls, ClientOptions, Protocol, ServerOptions, ServerTls, TlsFiles};

use super::addresses::url_strings;
use super::peer_tls::{TlsAcceptor, expected_domain, tls_dialer};

pub(super) fn files(config: &TlsConfig) -> TlsFiles {
    TlsFiles {
        cert: config.cert_file.clone(),
        key: config.key_file.clone(),
        client_cert: config.client_cert_file.clone(),
        client_key: config.client_key_file.clone(),
        trusted_ca: config.trusted_ca_file.clone(),
        client_cert_auth: config.client_cert_auth,
        crl: config.crl_file.clone(),
        allowed_cn: config.allowed_cn.clone(),
        allowed_hostname: config.allowed_hostname.clone(),
        skip_client_san_verification: config.skip_client_san_verification,
        insecure_skip_verify: false,
    }
}

/// All open ports, and the dialer for peers.
pub(super) struct Ports {
    pub peers: Vec<PeerPort>,
    pub peer_files: TlsFiles,
    pub dialer: Arc<dyn Dialer>,
    pub clients: Vec<ClientPort>,
    pub metrics: Vec<MetricsPort>,
    pub client_files: TlsFiles,
    pub protocol: Protocol,
    /// TLS configurations whose files are polled for changes.
    pub watched: Vec<ServerTls>,
    /// The bound port of each listen URL with port 0: peers, clients, HTTP clients, then metrics.
    pub chosen: Vec<u16>,
}

impl Ports {
    /// Lets clients connect. As with etcd, they get no response until the member serves them.
    pub fn listen_for_clients(&self) -> Result<(), StartError> {
        let mut listeners = self.clients.iter().map(|client| &client.port.listener);
        listeners
            .try_for_each(Listener::listen)
            .map_err(StartError::Failed)
    }
}

/// A listener for peers.
pub(super) struct PeerPort {
    pub name: String,
    pub listener: peer_transport::Listener,
    pub acceptor: Arc<dyn peer_transport::Acceptor>,
    /// The file of a Unix socket, which is removed when this is dropped.
    pub file: Option<SocketFile>,
}

/// A listener for clients.
pub(super) struct ClientPort {
    pub port: Port,
    pub traffic: Traffic,
}

/// A listener for metrics and health checks.
pub(super) struct MetricsPort {
    pub url: String,
    pub port: Port,
}

/// What a client listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Traffic {
    Both,
    Grpc,
    Http,
}

impl Traffic {
    pub fn name(self) -> &'static str {
        match self {
            Self::Both => "grpc+http",
            Self::Grpc => "grpc",
            Self::Http => "http",
        }
    }
}

/// Opens all ports and reads all certificates, before any of the member's data is touched. Peer
/// ports come first, as in etcd. Client ports refuse connections until [`Ports::listen_for_clients`].
pub(super) fn open(
    fs: &dyn Fs,
    config: &Config,
    local_address: Option<IpAddr>,
    dirs: &DataDir,
    metrics: &TlsMetrics,
) -> Result<Ports, StartError> {
    if config.socket_reuse_address || config.socket_reuse_port {
        tracing::info!(
            "reuse-address" = config.socket_reuse_address,
            "reuse-port" = config.socket_reuse_port,
            "configuring socket options"
        );
    }
    open_with(fs, config, local_address, dirs, metrics, &mut net::bind)
}

/// Binds the listen address of a URL, like [`net::bind`].
pub(super) type Bind<'a> = &'a mut dyn FnMut(&Url, &str, bool) -> Result<Listener, String>;

/// Like [`open`], but takes its sockets from `bind`.
pub(super) fn open_with<'a>(
    fs: &'a dyn Fs,
    config: &'a Config,
    local_address: Option<IpAddr>,
    dirs: &'a DataDir,
    metrics: &'a TlsMetrics,
    bind: Bind<'a>,
) -> Result<Ports, StartError> {
    let mut opener = PortOpener {
        fs,
        config,
        local_address,
        dirs,
        metrics,
        bind,
        watched: Vec::new(),
        chosen: Vec::new(),
        protocol: Protocol::default(),
    };
    let (peers, peer_files, dialer) = opener.peers()?;
    let client_files = opener.client_files()?;
    let clients = opener.clients(&client_files)?;
    let metrics = opener.metrics(&client_files)?;
    Ok(Ports {
        peers,
        peer_files,
        dialer,
        clients,
        metrics,
        client_files,
        protocol: opener.protocol,
        watched: opener.watched,
        chosen: opener.chosen,
    })
}

/// The peer listeners, their TLS files, and the dialer that uses the same files.
type PeerSide = (Vec<PeerPort>, TlsFiles, Arc<dyn Dialer>);

struct PortOpener<'a> {
    fs: &'a dyn Fs,
    config: &'a Config,
    /// The source address for peer connections, if one is required.
    local_address: Option<IpAddr>,
    dirs: &'a DataDir,
    metrics: &'a TlsMetrics,
    bind: Bind<'a>,
    watched: Vec<ServerTls>,
    chosen: Vec<u16>,
    protocol: Protocol,
}

impl PortOpener<'_> {
    fn peers(&mut self) -> Result<PeerSide, StartError> {
        let config = self.config;
        tracing::info!(
            "listen-peer-urls" = %logging::Json(url_strings(&config.listen_peer_urls)),
            "configuring peer listeners"
        );
        self.protocol = Protocol::new(
            &config.tls_min_version,
            &config.tls_max_version,
            &config.cipher_suites,
        )
        .map_err(|error| StartError::Failed(error.to_string()))?;
        let files = self.configured_or_self_signed(
            &config.peer_tls,
            &config.listen_peer_urls,
            "peer",
            "failed to get peer self-signed certs",
        )?;
        if !files.is_empty() {
            tracing::info!(
                "tls-info" = %files,
                "cipher-suites" = %logging::Json(&config.cipher_suites),
                "starting with peer TLS"
            );
        }
        let ports = self.peer_ports(&files).map_err(|error| {
            tracing::error!(error, "creating peer listener failed");
            StartError::Failed(error)
        })?;
        let client = ClientOptions {
            server_name: expected_domain(config),
            observer: Arc::new(self.metrics.of("dial")),
            ..ClientOptions::default()
        };
        let dialer = tls_dialer(&files, &self.protocol, client, self.local_address)
            .map_err(|error| StartError::Failed(error.to_string()))?;
        Ok((ports, files, dialer))
    }

    fn peer_ports(&mut self, files: &TlsFiles) -> Result<Vec<PeerPort>, String> {
        let mut tls = None;
        let mut ports = Vec::new();
        for url in &self.config.listen_peer_urls {
            if url.scheme == "http" {
                let url = url.to_string();
                if !files.is_empty() {
                    tracing::warn!(
                        "peer-url" = url,
                        "scheme is HTTP while key and cert files are present; ignoring key and cert files"
                    );
                }
                if files.client_cert_auth {
                    tracing::warn!(
                        "peer-url" = url,
                        "scheme is HTTP while --peer-client-cert-auth is enabled; ignoring client cert auth for this \
                         URL"
                    );
                }
            }
            let name = address(url, false);
            let listener = self.listen(url, &name)?;
            let acceptor: Arc<dyn peer_transport::Acceptor> = if url.is_tls() {
                files.require(&name).map_err(|error| error.to_string())?;
                let server = match &tls {
                    Some(tls) => ServerTls::clone(tls),
                    None => self
                        .server(files, ServerOptions::peer(), "peer")
                        .map_err(|error| error.to_string())?,
                };
                tls = Some(server.clone());
                Arc::new(TlsAcceptor(server))
            } else {
                Arc::new(peer_transport::PlainAcceptor)
            };
            let name = listener.to_string();
            let (listener, file) = match listener {
                Listener::Tcp(listener) => (peer_transport::Listener::Tcp(listener), None),
                Listener::Unix(socket) => {
                    let (listener, file) = socket.into_parts();
                    (peer_transport::Listener::Unix(listener), Some(file))
                }
            };
            ports.push(PeerPort {
                name,
                listener,
                acceptor,
                file,
            });
        }
        Ok(ports)
    }

    /// Returns the TLS files for the client and metrics ports.
    fn client_files(&self) -> Result<TlsFiles, StartError> {
        let config = self.config;
        tracing::info!(
            "listen-client-urls" = %logging::Json(url_strings(&config.listen_client_urls)),
            "configuring client listeners"
        );
        self.configured_or_self_signed(
            &config.client_tls,
            &config.listen_client_urls,
            "client",
            "failed to get client self-signed certs",
        )
    }

    fn clients(&mut self, files: &TlsFiles) -> Result<Vec<ClientPort>, StartError> {
        let config = self.config;
        let split = !config.listen_client_http_urls.is_empty();
        let traffic = if split { Traffic::Grpc } else { Traffic::Both };
        let urls: Vec<(&Url, Traffic)> = config
            .listen_client_urls
            .iter()
            .map(|url| (url, traffic))
            .chain(
                config
                    .listen_client_http_urls
                    .iter()
                    .map(|url| (url, Traffic::Http)),
            )
            .collect();
        for (url, _) in &urls {
            check_client_url(url, files)?;
        }
        let mut tls = None;
        if urls.iter().any(|(url, _)| url.is_tls()) {
            let serves_http = urls
                .iter()
                .any(|(url, to)| url.is_tls() && *to != Traffic::Grpc);
            // etcd detects these errors only when it starts serving the port, after the member has
            // joined its cluster.
            let server = self
                .server(files, ServerOptions::client(), "client")
                .and_then(|server| {
                    if serves_http {
                        self.protocol.check_http2()?;
                    }
                    Ok(server)
                })
                .map_err(|error| StartError::Fatal {
                    message: "listener failed",
                    error: error.to_string(),
                })?;
            tls = Some(Tls {
                server,
                client_cert_auth: files.client_cert_auth,
            });
        }
        process::connection_limit()?;
        let mut ports = Vec::new();
        for entry in group_by_address(&urls)? {
            let listener = self
                .bind(entry.url, &entry.address)
                .map_err(StartError::Failed)?;
            let security = match &tls {
                Some(tls) if entry.plain && entry.tls => Security::Both(tls.clone()),
                Some(tls) if entry.tls => Security::Tls(tls.clone()),
                _ => Security::Plain,
            };
            let port = Port { listener, security };
            let traffic = entry.traffic;
            ports.push(ClientPort { port, traffic });
        }
        Ok(ports)
    }

    fn metrics(&mut self, files: &TlsFiles) -> Result<Vec<MetricsPort>, StartError> {
        let mut tls: Option<Tls> = None;
        let mut ports = Vec::new();
        for url in &self.config.listen_metrics_urls {
            if url.is_tls() && files.is_empty() {
                return Err(StartError::Failed(
                    "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
                        .to_owned(),
                ));
            }
            let name = address(url, false);
            let listener = self.listen(url, &name).map_err(StartError::Failed)?;
            let mut security = Security::Plain;
            if url.is_tls() {
                let server = match &tls {
                    Some(tls) => tls.server.clone(),
                    None => self
                        .server(files, ServerOptions::metrics(), "metrics")
                        .map_err(|error| StartError::Failed(error.to_string()))?,
                };
                let known = tls.insert(Tls {
                    server,
                    client_cert_auth: false,
                });
                security = Security::Tls(known.clone());
            }
            ports.push(MetricsPort {
                url: url.to_string(),
                port: Port { listener, security },
            });
        }
        Ok(ports)
    }

    fn listen(&mut self, url: &Url, address: &str) -> Result<Listener, String> {
        let listener = self.bind(url, address)?;
        listener.listen()?;
        Ok(listener)
    }

    fn bind(&mut self, url: &Url, address: &str) -> Result<Listener, String> {
        // With SO_REUSEPORT, the kernel may choose a port that another server is listening on.
        let reuse_port = self.config.socket_reuse_port && !url.has_port_zero();
        let listener = (self.bind)(url, address, reuse_port)?;
        if let Listener::Tcp(socket) = &listener
            && url.has_port_zero()
        {
            let bound = socket.local_addr().map_err(|error| error.to_string())?;
            self.chosen.push(bound.port());
        }
        Ok(listener)
    }

    fn server(
        &mut self,
        files: &TlsFiles,
        options: ServerOptions,
        port: &'static str,
    ) -> Result<ServerTls, tls::Error> {
        let options = options.with_observer(Arc::new(self.metrics.of(port)));
        let server = ServerTls::new(files, &self.protocol, options)?;
        self.watched.push(server.clone());
        Ok(server)
    }

    /// Returns the configured TLS files, or self-signed ones with `--auto-tls` or
    /// `--peer-auto-tls`.
    fn configured_or_self_signed(
        &self,
        tls: &TlsConfig,
        urls: &[Url],
        kind: &str,
        error_message: &'static str,
    ) -> Result<TlsFiles, StartError> {
        let files = files(tls);
        if !tls.auto_tls {
            return Ok(files);
        }
        if !files.is_empty() {
            tracing::warn!("ignoring {kind} auto TLS since certs given");
            return Ok(files);
        }
        let hosts: Vec<String> = urls.iter().map(|url| url.host.clone()).collect();
        let auto_tls = AutoTls {
            dir: &self.dirs.fixtures().join(kind),
            hosts: &hosts,
            years: self.config.self_signed_cert_validity_years,
        };
        tls::self_signed(self.fs, &auto_tls).map_err(|error| StartError::Fatal {
            message: error_message,
            error: error.to_string(),
        })
    }
}

fn check_client_url(url: &Url, files: &TlsFiles) -> Result<(), StartError> {
    let text = url.to_string();
    if url.is_tls() {
        return if files.is_empty() {
            Err(StartError::Failed(format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {text} with HTTPS scheme"
            )))
        } else {
            Ok(())
        };
    }
    if !files.is_empty() {
        tracing::warn!(
            "client-url" = text,
            "scheme is http or unix while key and cert files are present; ignoring key and cert files"
        );
    }
    if files.client_cert_auth {
        tracing::warn!(
            "client-url" = text,
            "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL"
        );
    }
    Ok(())
}

/// A client listen address. URLs with the same address share one listener.
struct ListenAddress<'a> {
    url: &'a Url,
    address: String,
    plain: bool,
    tls: bool,
    traffic: Traffic,
}

/// Groups URLs by address, keeping their order. Each URL with port 0 gets its own listener.
fn group_by_address<'a>(urls: &[(&'a Url, Traffic)]) -> Result<Vec<ListenAddress<'a>>, StartError> {
    let mut known: BTreeMap<String, usize> = BTreeMap::new();
    let mut addresses: Vec<ListenAddress<'a>> = Vec::new();
    for &(url, traffic) in urls {
        let address = address(url, true);
        if url.has_port_zero() {
            known.remove(&address);
        }
        let at = *known.entry(address.clone()).or_insert_with(|| {
            addresses.push(ListenAddress {
                url,
                address,
                plain: false,
                tls: false,
                traffic,
            });
            addresses.len() - 1
        });
        let entry = &mut addresses[at];
        if entry.traffic != traffic {
            return Err(StartError::Failed(format!(
                "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
            )));
        }
        entry.tls |= url.is_tls();
        entry.plain |= !url.is_tls();
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_with_one_address_share_a_listener() {
        let urls: Vec<Url> = ["http://h:1", "https://h:1", "https://h:2", "unix://a/b"]
            .iter()
            .map(|text| Url::parse(text).unwrap())
            .collect();
        let both: Vec<(&Url, Traffic)> = urls.iter().map(|url| (url, Traffic::Both)).collect();
        let addresses = group_by_address(&both).unwrap();
        let seen: Vec<(&str, bool, bool)> = addresses
            .iter()
            .map(|entry| (entry.address.as_str(), entry.plain, entry.tls))
            .collect();
        assert_eq!(
            seen,
            [
                ("h:1", true, true),
                ("h:2", false, true),
                ("a/b", true, false)
            ]
        );
    }

    #[test]
    fn grpc_and_http_cannot_be_split_on_one_port() {
        let url = Url::parse("https://h:1").unwrap();
        let urls = [(&url, Traffic::Grpc), (&url, Traffic::Http)];
        assert_eq!(
            group_by_address(&urls).err().unwrap().to_string(),
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url https://h:1"
        );
    }
}
