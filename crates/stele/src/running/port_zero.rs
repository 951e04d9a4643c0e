//! Port 0 in listen and advertised URLs (docs/reference/embedding.md).

use bootstrap::Boot;
use bootstrap::StartError;
use config::{ClusterState, Config, Origin};
use go_compat::{Url, join_host_port};
use membership::InitialCluster;

use super::addresses::dialable;

const PEER_FLAG: &str = "initial-advertise-peer-urls";
const CLIENT_FLAG: &str = "advertise-client-urls";
const SINGLE_MEMBER_ONLY: &str = "port 0 in peer URLs works only in a single-member cluster";
const ADVICE: &str = "members must know each other's ports in advance; set fixed ports in \
    --listen-peer-urls, --initial-advertise-peer-urls and --initial-cluster";

/// Returns `config` with the bound ports in place of port 0. `chosen` has the port of each such
/// listen URL, in the order in which the listeners are opened.
pub(super) fn resolve(config: &Config, chosen: &[u16]) -> Config {
    let mut bound = config.clone();
    let listeners = bound
        .listen_peer_urls
        .iter_mut()
        .chain(&mut bound.listen_client_urls)
        .chain(&mut bound.listen_client_http_urls)
        .chain(&mut bound.listen_metrics_urls);
    for (url, port) in listeners.filter(|url| url.has_port_zero()).zip(chosen) {
        url.host = join_host_port(url.hostname(), &port.to_string());
    }
    let follows =
        |flag, listen: &[Url]| config.origin(flag) == Origin::Default && all_have_port_zero(listen);
    bound.advertise_peer_urls = advertised(
        &config.advertise_peer_urls,
        &bound.listen_peer_urls,
        follows(PEER_FLAG, &config.listen_peer_urls),
    );
    bound.advertise_client_urls = advertised(
        &config.advertise_client_urls,
        &bound.listen_client_urls,
        follows(CLIENT_FLAG, &config.listen_client_urls),
    );
    bound.update_peer_urls = bound.advertise_peer_urls != config.advertise_peer_urls;
    bound
}

/// Gives each advertised URL with port 0 the port of a listener with its scheme, preferably one on
/// its host. Without such a listener the URL stays as it is, as in etcd. If the URLs are a default
/// that `follows` the listeners, returns the listeners' URLs.
fn advertised(urls: &[Url], listeners: &[Url], follows: bool) -> Vec<Url> {
    if follows && !urls.iter().any(Url::has_port_zero) {
        return listeners.iter().map(dialable).collect();
    }
    let with_port = |url: &Url| {
        let mut url = url.clone();
        let same_scheme = listeners.iter().filter(|other| other.scheme == url.scheme);
        if url.has_port_zero()
            && let Some(listener) =
                same_scheme.min_by_key(|other| other.hostname() != url.hostname())
        {
            url.host = join_host_port(url.hostname(), listener.port());
        }
        url
    };
    urls.iter().map(with_port).collect()
}

/// Rejects a new member that needs other members, but could neither reach one nor be reached. One
/// direction is enough: a member also receives over the streams that it has dialled.
pub(super) fn check_new_member(config: &Config) -> Result<(), StartError> {
    // A malformed list is reported by the bootstrap.
    let cluster = InitialCluster::parse(&config.initial_cluster).unwrap_or_default();
    let joins = cluster.len() == 1 && config.initial_cluster_state == ClusterState::Existing;
    let mut others = cluster.iter().filter(|(name, _)| **name != *config.name);
    if (cluster.len() > 1 || joins)
        && has_peer_port_zero(config)
        && others.all(|(_, urls)| all_have_port_zero(urls))
    {
        return Err(StartError::Fatal {
            message: SINGLE_MEMBER_ONLY,
            error: format!("no other member has a fixed peer port, and {ADVICE}"),
        });
    }
    Ok(())
}

/// Leaves the peer URLs of a member with peers as they are `configured`, and warns about port 0.
/// The record of such a member is shared, and only the operator may change it.
pub(super) fn keep_shared_peer_urls(bound: &mut Config, configured: &Config, boot: &Boot) {
    let has_peers = boot.peers.len() > 1 || boot.initialized && !boot.is_sole_voter;
    if has_peers && !boot.is_forced && has_peer_port_zero(configured) {
        tracing::warn!(error = ADVICE, "{SINGLE_MEMBER_ONLY}");
        bound
            .advertise_peer_urls
            .clone_from(&configured.advertise_peer_urls);
        bound.update_peer_urls = false;
    }
}

fn has_peer_port_zero(config: &Config) -> bool {
    all_have_port_zero(&config.listen_peer_urls)
        || config.advertise_peer_urls.iter().any(Url::has_port_zero)
}

fn all_have_port_zero(urls: &[Url]) -> bool {
    !urls.is_empty() && urls.iter().all(Url::has_port_zero)
}
