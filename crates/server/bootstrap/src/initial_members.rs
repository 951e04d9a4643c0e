//! Initial members of a new cluster, from the configuration.

use config::Config;
use membership::{InitialCluster, Member};
use resolve::same_urls;

use crate::StartError;
use crate::checks::failed;

/// Returns the members listed in `--initial-cluster`, validated as far as possible without
/// contacting them.
pub fn configured_initial_members(config: &Config) -> Result<Vec<Member>, StartError> {
    let cluster = InitialCluster::parse(&config.initial_cluster).map_err(failed)?;
    let name = &config.name;
    let urls = &config.advertise_peer_urls;
    cluster
        .verify_bootstrap(name, urls, config.discovery.is_used(), &mut same_urls())
        .map_err(failed)?;
    cluster
        .members(&config.initial_cluster_token)
        .map_err(failed)
}

/// Returns `--initial-cluster` of a member that joins an existing cluster, validated as far as
/// possible without contacting that cluster.
pub fn configured_cluster_to_join(config: &Config) -> Result<InitialCluster, StartError> {
    let cluster = InitialCluster::parse(&config.initial_cluster).map_err(failed)?;
    cluster
        .verify_join(&config.name, &config.advertise_peer_urls, &mut same_urls())
        .map_err(failed)?;
    if config.discovery.is_used() {
        let error = "discovery URL should not be set when joining existing initial cluster";
        return Err(failed(error));
    }
    Ok(cluster)
}
