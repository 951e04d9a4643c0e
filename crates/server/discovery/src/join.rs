//! v3 discovery (`--discovery-token`): the first members to register with an existing etcd cluster
//! bootstrap the new one.

use std::time::Duration;

use config::DiscoveryConfig;

use crate::JoinError;
use crate::registry::{ReadError, Registry, RegistryState, log};

/// The local member, as it registers with the discovery service.
#[derive(Clone, Debug)]
pub struct Registrant {
    /// The member ID, derived from the peer URLs and the token.
    pub id: u64,
    /// `--name`.
    pub name: String,
    /// `--initial-advertise-peer-urls`.
    pub urls: Vec<String>,
}

impl Registrant {
    /// Returns the value to register: `name=url,name=url2`, sorted.
    fn info(&self) -> String {
        let mut pairs: Vec<String> = self
            .urls
            .iter()
            .map(|url| format!("{}={url}", self.name))
            .collect();
        pairs.sort_unstable();
        pairs.join(",")
    }
}

/// Exponential backoff: 2, 4, … 256 seconds.
struct Backoff(u32);

impl Backoff {
    const MAX_EXPONENT: u32 = 8;

    async fn pause(&mut self, registry: &Registry, reason: &str) {
        self.0 = (self.0 + 1).min(Self::MAX_EXPONENT);
        let pause = Duration::from_secs(1 << self.0);
        log!(
            warn,
            registry,
            reason,
            backoff = %go_compat::GoDuration(pause),
            "retry connecting to discovery service"
        );
        tokio::time::sleep(pause).await;
    }
}

/// Registers with the discovery service and waits until the cluster size is reached. Returns the
/// members in the format of `--initial-cluster`.
///
/// Failed requests to the service are retried indefinitely.
pub async fn join(config: &DiscoveryConfig, local: &Registrant) -> Result<String, JoinError> {
    tracing::info!("Bootstrapping cluster using v3 discovery.");
    let service = crate::service::connect(config).await?;
    let registry = Registry::new(service, config, local);
    let mut cluster = String::new();
    let outcome = discover(&registry, local, &mut cluster).await;
    match &outcome {
        Ok(()) => log!(
            info,
            registry,
            cluster,
            "discovery joined cluster successfully"
        ),
        Err(error) => log!(
            error,
            registry,
            cluster,
            %error,
            "discovery failed to join cluster"
        ),
    }
    outcome.map(|()| cluster)
}

async fn discover(
    registry: &Registry,
    local: &Registrant,
    cluster: &mut String,
) -> Result<(), JoinError> {
    check(registry).await?;
    register(registry, &local.info()).await;
    loop {
        // Another member may have taken the last slot in the meantime.
        let mut known = check(registry).await?;
        wait(registry, &mut known).await;
        if known.peers.len() >= known.size {
            let initial_members = &known.peers[..known.size];
            let infos: Vec<&str> = initial_members
                .iter()
                .map(|peer| peer.info.as_str())
                .collect();
            *cluster = infos.join(",");
            membership::InitialCluster::parse(cluster).map_err(|_| JoinError::InvalidPeerUrl)?;
            return Ok(());
        }
    }
}

/// Reads the registered members. Fails if other members have taken all slots.
async fn check(registry: &Registry) -> Result<RegistryState, JoinError> {
    let mut backoff = Backoff(0);
    loop {
        match registry.read().await {
            Ok(known) => {
                let mut initial_members = known.peers.iter().take(known.size);
                let full = known.peers.len() >= known.size;
                if full && !initial_members.any(|peer| peer.key == registry.own_key()) {
                    return Err(JoinError::Full);
                }
                return Ok(known);
            }
            Err(ReadError::Permanent(error)) => return Err(error),
            Err(ReadError::Transient) => backoff.pause(registry, "cluster status check").await,
        }
    }
}

async fn register(registry: &Registry, info: &str) {
    let mut backoff = Backoff(0);
    while let Err(error) = registry.register(info).await {
        log!(
            warn,
            registry,
            memberKey = registry.own_key(),
            %error,
            "failed to register members itself to the discovery service"
        );
        backoff.pause(registry, "register member itself").await;
    }
    log!(
        info,
        registry,
        memberKey = registry.own_key(),
        memberInfo = info,
        "register member itself successfully"
    );
}

/// Waits for the missing members. Returns early if the watch fails, and the caller must then read
/// the registry again.
async fn wait(registry: &Registry, known: &mut RegistryState) {
    if known.peers.len() >= known.size {
        return;
    }
    log!(
        info,
        registry,
        clusterSize = known.size,
        "found-peers" = known.peers.len(),
        "waiting for peers from discovery service"
    );
    if let Err(error) = watch_registrations(registry, known).await {
        log!(
            warn,
            registry,
            %error,
            "lost discovery service while waiting for peers"
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
        return;
    }
    log!(
        info,
        registry,
        clusterSize = known.size,
        "found-peers" = known.peers.len(),
        "found all needed peers from discovery service"
    );
}

/// Adds newly registered members until there are enough.
async fn watch_registrations(
    registry: &Registry,
    known: &mut RegistryState,
) -> Result<(), client::Error> {
    let mut watch = registry.watch(known.revision).await?;
    while known.peers.len() < known.size {
        let response = watch.next().await?.ok_or(client::Error::Canceled)?;
        for event in response.events {
            // A deletion has no value, so it is not a valid registration.
            let Some(peer) = event.kv.as_ref().and_then(|record| registry.peer(record)) else {
                continue;
            };
            if known.peers.iter().any(|other| other.key == peer.key) {
                log!(
                    warn,
                    registry,
                    memberKey = peer.key,
                    memberInfo = peer.info,
                    "found duplicate peer from discovery service"
                );
                continue;
            }
            registry.log_found(&peer);
            known.peers.push(peer);
        }
    }
    Ok(())
}
