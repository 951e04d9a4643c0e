//! Initial members of a new cluster, from the configuration, DNS SRV records or a discovery service
//! (docs/operating/discovery.md).

use bootstrap::StartError;
use bootstrap::configured_initial_members;
use config::{ClusterState, Config};
use discovery::{Dns, Registrant, srv};
use go_compat::os_error;
use membership::{InitialCluster, Member};
use tokio_util::sync::CancellationToken;

fn failed(error: impl std::fmt::Display) -> StartError {
    let error = error.to_string();
    tracing::error!(error, "bootstrap failed");
    StartError::Failed(error)
}

fn setup_error(error: impl std::fmt::Display) -> StartError {
    StartError::Failed(format!("error setting up initial cluster: {error}"))
}

/// Resolves `--initial-cluster` and `--initial-cluster-token` for a start without a WAL. DNS
/// discovery queries the SRV records. With a discovery service, the initial cluster is only this
/// member, and the token is the discovery token.
pub(super) fn prepare(config: &mut Config, abort: &CancellationToken) -> Result<(), StartError> {
    if config.discovery.is_used() {
        let mut own = InitialCluster::default();
        own.insert(&config.name, config.advertise_peer_urls.clone());
        config.initial_cluster = own.to_string();
        config
            .initial_cluster_token
            .clone_from(&config.discovery.token);
        return Ok(());
    }
    let by_dns = !config.discovery_srv.is_empty();
    let text = if by_dns {
        query_dns(config, abort).map_err(setup_error)?
    } else {
        config.initial_cluster.clone()
    };
    let cluster = InitialCluster::parse(&text).map_err(setup_error)?;
    if by_dns && cluster.get(&config.name).is_none() {
        let name = go_compat::quote(&config.name);
        return Err(setup_error(format!(
            "cannot find local etcd member {name} in SRV records"
        )));
    }
    config.initial_cluster = cluster.to_string();
    Ok(())
}

/// Returns the members of a new cluster. `config` must have been passed to [`prepare`].
pub(super) fn members(
    config: &Config,
    abort: &CancellationToken,
) -> Result<Vec<Member>, StartError> {
    let listed = configured_initial_members(config)?;
    match listed.first() {
        Some(own) if config.discovery.is_used() => discover(own, config, abort),
        _ => Ok(listed),
    }
}

/// Fails unless a member without a WAL could ask for its place in a cluster. Only DNS is queried.
pub(super) fn check(config: &Config) -> Result<(), StartError> {
    let never = CancellationToken::new();
    let mut config = config.clone();
    prepare(&mut config, &never)?;
    if !config.auto_join && config.initial_cluster_state == ClusterState::Existing {
        return bootstrap::configured_cluster_to_join(&config).map(drop);
    }
    configured_initial_members(&config)?;
    if config.discovery.is_used() {
        let checked = block_on(discovery::check_files(&config.discovery), &never);
        checked.map_err(failed)?.map_err(failed)?;
    }
    Ok(())
}

fn query_dns(config: &Config, abort: &CancellationToken) -> Result<String, String> {
    let query = srv::Query {
        domain: &config.discovery_srv,
        service_name: &config.discovery_srv_name,
        own_name: &config.name,
        own_urls: &config.advertise_peer_urls,
    };
    let dns = Dns::system();
    block_on(srv::initial_members(&dns, query), abort).map_err(|error| os_error(&error))?
}

/// Registers with the discovery service and waits for the other members.
fn discover(
    own: &Member,
    config: &Config,
    abort: &CancellationToken,
) -> Result<Vec<Member>, StartError> {
    let applicant = Registrant {
        id: own.id,
        name: config.name.clone(),
        urls: own.peer_urls.clone(),
    };
    let found = block_on(discovery::join(&config.discovery, &applicant), abort).map_err(failed)?;
    let text = found.map_err(|error| {
        let error = format!("failed to join discovery cluster ({error})");
        tracing::error!(error, "bootstrap failed");
        StartError::Discovery {
            token: config.discovery.token.clone(),
            endpoints: config.discovery.endpoints.clone(),
            error,
        }
    })?;
    let cluster = InitialCluster::parse(&text).map_err(failed)?;
    if cluster.has_duplicates() {
        return Err(failed(format!(
            "discovery cluster {cluster} has duplicate url"
        )));
    }
    let members = cluster
        .members(&config.initial_cluster_token)
        .map_err(failed)?;
    // etcd merges two members with the same name, and crashes.
    if members.iter().any(|member| member.id == own.id) {
        Ok(members)
    } else {
        Err(failed(format!(
            "discovery cluster {cluster} has two members named {}",
            go_compat::quote(&config.name)
        )))
    }
}

/// Runs a query, which may wait for other members forever, unless the start is aborted.
fn block_on<T>(future: impl Future<Output = T>, abort: &CancellationToken) -> std::io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let output = runtime.block_on(abort.run_until_cancelled(future));
    output.ok_or_else(|| std::io::Error::other("the start was aborted"))
}
