//! Port 0 in listen and advertised URLs (docs/reference/embedding.md).

use bootstrap::Boot;
use config::{ClusterState, Config, Origin};
use go_compat::{Url, join_host_port};
use membership::InitialCluster;
use process::StartError;

use super::addresses::dialable;

const PEER_FLAG: &str = "initial-advertise-peer-urls";
const CLIENT_FLAG: &str = "advertise-client-urls";

/// Returns `config` with the bound ports in place of port 0. `chosen` has the port of each such
/// listen URL, in the order in which the listeners are opened.
pub(super) fn resolve(config: &Config, chosen: &[u16]) -> Result<Config, StartError> {
    let mut bound = config.clone();
    let listeners = (bound.listen_peer_urls.iter_mut())
        .chain(&mut bound.listen_client_urls)
        .chain(&mut bound.listen_client_http_urls)
        .chain(&mut bound.listen_metrics_urls);
    for (url, port) in listeners.filter(|url| url.has_port_zero()).zip(chosen) {
        url.host = join_host_port(url.hostname(), &port.to_string());
    }
    let follows =
        |flag, listen: &[Url]| config.origin(flag) == Origin::Default && all_have_port_zero(listen);
    bound.advertise_peer_urls = advertised(
        PEER_FLAG,
        &config.advertise_peer_urls,
        &bound.listen_peer_urls,
        follows(PEER_FLAG, &config.listen_peer_urls),
    )?;
    bound.advertise_client_urls = advertised(
        CLIENT_FLAG,
        &config.advertise_client_urls,
        &bound.listen_client_urls,
        follows(CLIENT_FLAG, &config.listen_client_urls),
    )?;
    bound.update_peer_urls = bound.advertise_peer_urls != config.advertise_peer_urls;
    Ok(bound)
}

/// Gives each advertised URL with port 0 the port of a listener with its scheme, preferably one on
/// its host. If the URLs are a default that `follows` the listeners, returns the listeners' URLs.
fn advertised(
    flag: &str,
    urls: &[Url],
    listeners: &[Url],
    follows: bool,
) -> Result<Vec<Url>, StartError> {
    if follows && !urls.iter().any(Url::has_port_zero) {
        return Ok(listeners.iter().map(dialable).collect());
    }
    let with_port = |url: &Url| {
        let mut url = url.clone();
        if url.has_port_zero() {
            let same_scheme = listeners.iter().filter(|other| other.scheme == url.scheme);
            let listener = same_scheme.min_by_key(|other| other.hostname() != url.hostname());
            let listener = listener.ok_or_else(|| {
                StartError::Failed(format!(
                    "--{flag} has {url} with port 0, but no listen URL has the scheme {}",
                    url.scheme
                ))
            })?;
            url.host = join_host_port(url.hostname(), listener.port());
        }
        Ok(url)
    };
    urls.iter().map(with_port).collect()
}

/// Rejects a new member with a peer port 0 that is to have peers, which could not know the port.
pub(super) fn check_new_member(config: &Config) -> Result<(), StartError> {
    // A malformed list is reported by the bootstrap.
    let cluster = InitialCluster::parse(&config.initial_cluster).unwrap_or_default();
    let has_peers = cluster.len() > 1
        || config.initial_cluster_state == ClusterState::Existing
        || config.discovery.is_used()
        || !config.discovery_srv.is_empty();
    let mut listed = cluster.iter().flat_map(|(_, urls)| urls);
    if has_peers && (has_peer_port_zero(config) || listed.any(Url::has_port_zero)) {
        return Err(unknown_port_error(
            "this member is configured to have peers",
        ));
    }
    Ok(())
}

/// Rejects a restart with a peer port 0 in a cluster that has other members.
pub(super) fn check_restart(config: &Config, boot: &Boot) -> Result<(), StartError> {
    let has_peers = boot.peers.len() > 1 || !boot.is_sole_voter;
    if boot.initialized && has_peers && !config.force_new_cluster && has_peer_port_zero(config) {
        return Err(unknown_port_error(
            "the data directory belongs to a cluster with other members",
        ));
    }
    Ok(())
}

fn has_peer_port_zero(config: &Config) -> bool {
    all_have_port_zero(&config.listen_peer_urls)
        || config.advertise_peer_urls.iter().any(Url::has_port_zero)
}

fn all_have_port_zero(urls: &[Url]) -> bool {
    !urls.is_empty() && urls.iter().all(Url::has_port_zero)
}

fn unknown_port_error(cause: &str) -> StartError {
    StartError::Fatal {
        message: "port 0 in peer URLs works only in a single-member cluster",
        error: format!(
            "{cause}, and members must know each other's ports in advance; set fixed ports in \
             --listen-peer-urls, --initial-advertise-peer-urls and --initial-cluster"
        ),
    }
}
