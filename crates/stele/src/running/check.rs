//! `--check-config`: the checks of a start, for a member that may be running.
//!
//! This calls the start's own functions wherever they change nothing. In place of the others, it
//! binds ports that the kernel chooses, and tests the permissions of the files to be written.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;

use backup::store::Location;
use bootstrap::{DataDir, StartError};
use config::{ClusterState, Config, TlsConfig};
use disk::RealFs;
use go_compat::{Url, join_host_port, os_error, parse_host_port};
use metrics::TlsMetrics;
use net::Listener;
use tls::AutoTls;
use tls::inspect::{Authorities, Chain};

use super::prepare::{self, failed};
use super::ready_file::ReadyFile;
use super::server::audit_failed;
use super::{initial_members, peer_tls, port_zero, ports, seed};

/// By default, Linux lets only privileged processes bind the ports below this one.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// Fails if a start would fail on the configuration or on a file that it names. Also fails if the
/// member would start but refuse its clients or write no backups because of such a file.
pub fn check_config(configured: &Config) -> Result<(), StartError> {
    let mut config = configured.clone();
    super::advertise_default_host(&mut config);
    let config = &config;
    prepare::require_volumes(config)?;
    if let Some(log) = &config.audit {
        audit::Output::check(log).map_err(|error| audit_failed(log, &error))?;
    }
    prepare::check(config)?;
    let dirs = DataDir::new(&config.data_dir, config.wal_dir.as_deref());
    dirs.kind(&RealFs)?;
    let extensions = standard_extensions::Settings::from_config(config)?;
    check_ports(config, &dirs)?;
    let is_new = !dirs.has_log(&RealFs);
    let may_form = is_new && config.initial_cluster_state != ClusterState::Existing;
    match seed::read(config)? {
        Some(reading) if may_form => seed::require_now(&reading)?,
        Some(reading) => seed::check(&reading),
        None => {}
    }
    if may_form {
        extensions.check_new_cluster()?;
    }
    if let Some(backup) = &extensions.backup {
        backup.check_keys()?;
        warn_if_unwritable(&backup.url);
    }
    if is_new {
        port_zero::check_new_member(config)?;
        initial_members::check(config)?;
    }
    for (name, dir) in [
        ("data", &dirs.root),
        ("snapshot", &dirs.snap),
        ("WAL", &dirs.wal),
    ] {
        let checked = disk::check_creatable_dir(dir);
        checked.map_err(|error| failed(inaccessible(name, dir, &error)))?;
    }
    ReadyFile::check(&config.ready_file)?;
    member::token_provider(config).map(drop)
}

fn inaccessible(name: &str, dir: &Path, error: &io::Error) -> String {
    let cause = os_error(error);
    format!("cannot access {name} directory: {}: {cause}", dir.display())
}

/// Warns about a backup directory that cannot be written. A member waits for its volume.
fn warn_if_unwritable(url: &str) {
    if let Some(dir) = Location::parse(url).ok().and_then(Location::into_directory)
        && let Err(error) = disk::check_writable_dir(&dir)
    {
        let error = inaccessible("backup", &dir, &error);
        tracing::warn!(error, "no backups can be written yet");
    }
}

/// Sets up all listeners with their TLS files, on other ports.
fn check_ports(configured: &Config, dirs: &DataDir) -> Result<(), StartError> {
    let mut config = configured.clone();
    let years = config.self_signed_cert_validity_years;
    let fixtures = dirs.fixtures();
    let peer_urls = config.listen_peer_urls.iter_mut();
    skip_generation(
        &mut config.peer_tls,
        peer_urls,
        &fixtures.join("peer"),
        years,
    )?;
    let client_urls = config.listen_client_urls.iter_mut();
    let client_urls = client_urls
        .chain(&mut config.listen_client_http_urls)
        .chain(&mut config.listen_metrics_urls);
    skip_generation(
        &mut config.client_tls,
        client_urls,
        &fixtures.join("client"),
        years,
    )?;

    let mut claimed = Vec::new();
    let mut bind = |url: &Url, address: &str, is_shared: bool| {
        bind_elsewhere(url, address, is_shared, &mut claimed)
    };
    let metrics = TlsMetrics::default();
    let ports = ports::open_with(&RealFs, &config, None, dirs, &metrics, &mut bind)?;
    for tls in &ports.watched {
        tls.check_revocation_list()
            .map_err(|error| StartError::Fatal {
                message: "the revocation list cannot be used",
                error: error.to_string(),
            })?;
    }
    peer_tls::warn_if_rejected(&ports.peer_files, &config, None);
    // Peers expect the names in the member list, which the flags need not match.
    check_tls_files(&config.peer_tls, &config.listen_peer_urls, &[])?;
    let listened = [
        &config.listen_client_urls[..],
        &config.listen_client_http_urls,
    ]
    .concat();
    check_tls_files(&config.client_tls, &listened, &config.advertise_client_urls)
}

/// Fails on the files with which a start succeeds, but the handshakes on `listened` would fail.
fn check_tls_files(
    tls: &TlsConfig,
    listened: &[Url],
    advertised: &[Url],
) -> Result<(), StartError> {
    if tls.cert_file.is_empty() || !listened.iter().any(Url::is_tls) {
        return Ok(());
    }
    let unusable = |message, file: &str, error: String| StartError::Fatal {
        message,
        error: format!("{file}: {error}"),
    };
    let (cert, ca) = (&tls.cert_file, &tls.trusted_ca_file);
    if !ca.is_empty() && Authorities::from_file(ca).unwrap_or_default().is_empty() {
        let error = "it has no certificate in PEM format".to_owned();
        return Err(unusable("the trusted CA file is empty", ca, error));
    }
    check_certificate(cert, advertised)
        .map_err(|error| unusable("the certificate would be rejected", cert, error))
}

/// Checks the validity period, the usage and the names of a server's certificate.
fn check_certificate(file: &str, advertised: &[Url]) -> Result<(), String> {
    let chain = Chain::from_file(file).map_err(|error| error.to_string())?;
    // Only the clients know which CAs they trust, so the certificate vouches for itself.
    let itself = Authorities::from_file(file).map_err(|error| error.to_string())?;
    let verified = chain.verify_server(&itself);
    verified.map_err(|error| error.to_string())?;
    let is_wildcard = |host: &str| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    let urls = advertised.iter().filter(|url| url.scheme == "https");
    let mut hosts = urls.map(Url::hostname).filter(|host| !is_wildcard(host));
    hosts.try_for_each(|host| chain.check_host(host))
}

/// If a start would generate a certificate in `dir`, checks its parameters, and turns TLS off for
/// these `urls` so that nothing is written.
fn skip_generation<'a>(
    tls: &mut TlsConfig,
    urls: impl Iterator<Item = &'a mut Url>,
    dir: &Path,
    years: u64,
) -> Result<(), StartError> {
    let urls: Vec<&mut Url> = urls.collect();
    let hosts: Vec<String> = urls.iter().map(|url| url.host.clone()).collect();
    let auto_tls = AutoTls {
        dir,
        hosts: &hosts,
        years,
    };
    if !tls.auto_tls || !ports::files(tls).is_empty() || auto_tls.exists(&RealFs) {
        return Ok(());
    }
    auto_tls.check().map_err(failed)?;
    *tls = TlsConfig::default();
    for url in urls {
        url.scheme = url.scheme.trim_end_matches('s').to_owned();
    }
    Ok(())
}

/// Binds a free port on the host of `address`, which shows that the host has that address. `claimed`
/// has the addresses of the member's other listeners.
fn bind_elsewhere(
    url: &Url,
    address: &str,
    is_shared: bool,
    claimed: &mut Vec<SocketAddr>,
) -> Result<Listener, String> {
    if url.is_unix() {
        let dir = disk::parent(Path::new(address));
        let checked = disk::check_writable_dir(&dir);
        checked.map_err(|e| format!("listen unix {address}: bind: {}", os_error(&e)))?;
        let substitute = std::net::TcpListener::bind("127.0.0.1:0");
        return substitute.map(Listener::Tcp).map_err(|e| os_error(&e));
    }
    let (host, port) = parse_host_port(address).map_err(|e| format!("listen tcp: {e}"))?;
    let listener = net::bind(url, &join_host_port(host, "0"), false);
    let listener = listener.map_err(|error| error.replace(":0: ", &format!(":{port}: ")))?;
    // The same privilege applies to the UDP port of that number, which no member uses.
    if (1..FIRST_UNPRIVILEGED_PORT).contains(&port)
        && let Err(error) = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))
        && error.kind() == io::ErrorKind::PermissionDenied
    {
        return Err(format!("listen tcp {address}: bind: {}", os_error(&error)));
    }
    if let Listener::Tcp(socket) = &listener
        && port != 0
        && !is_shared
    {
        let ip = socket.local_addr().map_err(|e| os_error(&e))?.ip();
        let overlaps = |other: &SocketAddr| {
            let is_wildcard = ip.is_unspecified() || other.ip().is_unspecified();
            other.port() == port && (other.ip() == ip || is_wildcard)
        };
        if claimed.iter().any(overlaps) {
            return Err(format!(
                "listen tcp {address}: bind: address already in use"
            ));
        }
        claimed.push(SocketAddr::new(ip, port));
    }
    Ok(listener)
}
