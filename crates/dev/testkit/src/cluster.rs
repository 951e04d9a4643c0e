//! Test cluster of server processes.

use std::path::Path;
use std::time::{Duration, Instant};

use tonic::{Code, Status};

use crate::Server;
use crate::grpc::{Clients, KvHash};
use crate::inject::links::Links;
use crate::ports::Port;
use crate::server::Builder;
use crate::wait;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout of one request, much longer than the server's own request timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Adds a timeout to a gRPC call, which has none by default. The timeout error names the member and
/// the method.
async fn with_timeout<T>(
    call: impl Future<Output = Result<T, Status>>,
    method: &str,
    index: usize,
) -> Result<T, Status> {
    let Ok(response) = tokio::time::timeout(RESPONSE_TIMEOUT, call).await else {
        let error =
            format!("member {index} did not respond to {method} within {RESPONSE_TIMEOUT:?}");
        println!("{error}");
        return Err(Status::deadline_exceeded(error));
    };
    response
}

/// Reserves a client port and a peer port for each of `count` members.
fn ports(count: usize) -> Vec<(Port, Port)> {
    (0..count)
        .map(|_| (Port::reserve(), Port::reserve()))
        .collect()
}

/// The members of one cluster, which may run different binaries.
#[derive(Debug)]
pub struct Cluster {
    /// The members, in the order they were given.
    pub servers: Vec<Server>,
    /// The entries of `--initial-cluster`.
    members: Vec<String>,
    args: Vec<String>,
    links: Option<Links>,
    /// Whether peer connections use TLS.
    secure: bool,
    /// Adjusts the builder of each member.
    customize: Customize,
}

/// Adjusts the builder of each member.
struct Customize(Box<dyn Fn(Builder) -> Builder + Send + Sync>);

impl std::fmt::Debug for Customize {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Customize").finish_non_exhaustive()
    }
}

impl Cluster {
    /// Bootstraps a cluster with one member per binary, and waits until all of them serve.
    ///
    /// # Panics
    /// If a member fails to start.
    pub fn start<P: AsRef<Path>>(binaries: &[P], args: &[&str]) -> Self {
        Self::start_with(binaries, args, |builder| builder)
    }

    /// Like [`Cluster::start`], but `customize` adjusts the builder of each member.
    ///
    /// # Panics
    /// If a member fails to start.
    pub fn start_with<P: AsRef<Path>>(
        binaries: &[P],
        args: &[&str],
        customize: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> Self {
        Self::bootstrap(
            binaries,
            args,
            ports(binaries.len()),
            false,
            None,
            customize,
        )
    }

    /// Like [`Cluster::start`], but with peer TLS; `args` must name the certificates. Client
    /// connections stay in plaintext.
    ///
    /// # Panics
    /// If a member fails to start.
    pub fn start_secure<P: AsRef<Path>>(binaries: &[P], args: &[&str]) -> Self {
        Self::start_secure_with(binaries, args, |builder| builder)
    }

    /// Like [`Cluster::start_secure`], but `customize` adjusts the builder of each member.
    ///
    /// # Panics
    /// If a member fails to start.
    pub fn start_secure_with<P: AsRef<Path>>(
        binaries: &[P],
        args: &[&str],
        customize: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> Self {
        Self::bootstrap(binaries, args, ports(binaries.len()), true, None, customize)
    }

    /// Like [`Cluster::start`], but all peer traffic passes through the proxies of
    /// [`Cluster::links`].
    ///
    /// # Panics
    /// If a member fails to start.
    pub async fn start_linked<P: AsRef<Path>>(binaries: &[P], args: &[&str]) -> Self {
        Self::start_linked_with(binaries, args, |builder| builder).await
    }

    /// Like [`Cluster::start_linked`], but `customize` adjusts the builder of each member.
    ///
    /// # Panics
    /// If a member fails to start.
    pub async fn start_linked_with<P: AsRef<Path>>(
        binaries: &[P],
        args: &[&str],
        customize: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> Self {
        let ports = ports(binaries.len());
        let targets: Vec<u16> = ports.iter().map(|(_, peer)| peer.number()).collect();
        let links = Links::start(&targets).await;
        // The proxies run on this runtime and starting members dial through them, so waiting must
        // not block it.
        tokio::task::block_in_place(|| {
            Self::bootstrap(binaries, args, ports, false, Some(links), customize)
        })
    }

    fn bootstrap<P: AsRef<Path>>(
        binaries: &[P],
        args: &[&str],
        ports: Vec<(Port, Port)>,
        secure: bool,
        links: Option<Links>,
        customize: impl Fn(Builder) -> Builder + Send + Sync + 'static,
    ) -> Self {
        let scheme = if secure { "https" } else { "http" };
        let advertised = ports.iter().enumerate().map(|(index, (_, peer))| {
            let port = links
                .as_ref()
                .map_or(peer.number(), |links| links.port(index));
            format!("m{}={scheme}://127.0.0.1:{port}", index + 1)
        });
        let mut cluster = Self {
            servers: Vec::new(),
            members: advertised.collect(),
            args: args.iter().map(ToString::to_string).collect(),
            links,
            secure,
            customize: Customize(Box::new(customize)),
        };
        for (index, (binary, (client, peer))) in binaries.iter().zip(ports).enumerate() {
            let server = cluster.spawn(binary.as_ref(), index, client, peer, "new");
            cluster.servers.push(server);
        }
        for server in &mut cluster.servers {
            server
                .wait_ready()
                .unwrap_or_else(|error| panic!("{error}"));
        }
        cluster
    }

    /// Returns the proxies between the members.
    ///
    /// # Panics
    /// If the cluster was not started with [`Cluster::start_linked`].
    pub fn links(&self) -> &Links {
        self.links.as_ref().expect("a cluster with links")
    }

    fn scheme(&self) -> &'static str {
        if self.secure { "https" } else { "http" }
    }

    fn spawn(&self, binary: &Path, index: usize, client: Port, peer: Port, state: &str) -> Server {
        let advertised = self.members[index]
            .split_once('=')
            .map_or("", |(_, url)| url);
        let builder = (self.customize.0)(Server::builder(binary));
        let client_url = format!(
            "{}://127.0.0.1:{}",
            builder.client_scheme(),
            client.number()
        );
        let builder = if self.secure {
            builder.secure_peers()
        } else {
            builder
        };
        builder
            .arg(format!("--name=m{}", index + 1))
            .arg(format!("--initial-cluster={}", self.members.join(",")))
            .arg(format!("--initial-cluster-state={state}"))
            .arg(format!("--initial-advertise-peer-urls={advertised}"))
            .arg(format!("--advertise-client-urls={client_url}"))
            .args(&self.args.iter().map(String::as_str).collect::<Vec<_>>())
            .spawn_at(client, peer)
    }

    /// Adds a member through the member at index `through`, starts it and returns its ID. A voter
    /// is serving on return; a learner may still be catching up.
    ///
    /// # Panics
    /// If the request is rejected or the member fails to start.
    pub async fn join(&mut self, through: usize, binary: &Path, learner: bool) -> u64 {
        let index = self.servers.len();
        let id = self.add(through, binary, learner).await;
        let ready = self.servers[index].wait_ready();
        ready.unwrap_or_else(|error| panic!("{error}"));
        id
    }

    /// Like [`Cluster::join`], but does not wait until the member is ready.
    ///
    /// # Panics
    /// If the request is rejected.
    pub async fn add(&mut self, through: usize, binary: &Path, learner: bool) -> u64 {
        let client = Port::reserve();
        let peer = Port::reserve();
        let url = format!("{}://127.0.0.1:{}", self.scheme(), peer.number());
        let request = api::etcdserverpb::MemberAddRequest {
            peer_urls: vec![url.clone()],
            is_learner: learner,
        };
        let mut clients = Clients::new(&self.servers[through].url());
        let start = Instant::now();
        let id = loop {
            let added = clients.cluster.member_add(request.clone());
            match with_timeout(added, "MemberAdd", through).await {
                Ok(response) => break response.into_inner().member.map_or(0, |member| member.id),
                // The request is rejected until all members have been connected for a while.
                Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let index = self.servers.len();
        self.members.push(format!("m{}={url}", index + 1));
        let server = self.spawn(binary, index, client, peer, "existing");
        self.servers.push(server);
        id
    }

    /// Drops all but the first `count` members, after a recovery has removed the others.
    pub fn truncate(&mut self, count: usize) {
        self.servers.truncate(count);
        self.members.truncate(count);
    }

    /// Returns clients for the running members, in order.
    pub fn clients(&self) -> Vec<Clients> {
        let running = self.servers.iter().filter(|server| server.pid().is_some());
        running.map(|server| Clients::new(&server.url())).collect()
    }

    /// Waits until a running member reports itself as the leader, and returns its index.
    ///
    /// # Panics
    /// On timeout.
    pub async fn leader(&self) -> usize {
        self.leader_except(None).await
    }

    async fn leader_except(&self, paused: Option<usize>) -> usize {
        let start = Instant::now();
        while start.elapsed() < wait::TIMEOUT {
            for (index, server) in self.servers.iter().enumerate() {
                if server.pid().is_none() || paused == Some(index) {
                    continue;
                }
                let mut clients = Clients::new(&server.url());
                let request = api::etcdserverpb::StatusRequest {};
                let status = clients.maintenance.status(request);
                if let Ok(status) = with_timeout(status, "Status", index).await {
                    let status = status.into_inner();
                    let own = status.header.as_ref().map_or(0, |header| header.member_id);
                    if own == status.leader && own != 0 {
                        return index;
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        panic!("no leader within {:?}", wait::TIMEOUT);
    }

    /// Waits until all running members have reached a common revision, and returns their `HashKV`
    /// results for it.
    ///
    /// # Panics
    /// On timeout.
    pub async fn hashes(&self) -> Vec<KvHash> {
        let mut clients = self.clients();
        let start = Instant::now();
        loop {
            let mut hashes: Vec<Result<KvHash, Status>> = Vec::new();
            let last = with_timeout(clients[0].revision(), "Range", 0).await;
            for (index, one) in clients.iter_mut().enumerate() {
                hashes.push(match &last {
                    Ok(revision) => with_timeout(one.hash_kv(*revision), "HashKV", index).await,
                    Err(error) => Err(error.clone()),
                });
            }
            let late = start.elapsed() > wait::TIMEOUT;
            if let Ok(hashes) = hashes.iter().cloned().collect::<Result<Vec<_>, _>>() {
                return hashes;
            }
            assert!(!late, "members do not converge: {hashes:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the ID that the member at `index` reports.
    ///
    /// # Panics
    /// On timeout.
    pub async fn member_id(&self, index: usize) -> u64 {
        let mut clients = Clients::new(&self.servers[index].url());
        let start = Instant::now();
        loop {
            let request = api::etcdserverpb::StatusRequest {};
            match with_timeout(clients.maintenance.status(request), "Status", index).await {
                Ok(status) => {
                    let header = status.into_inner().header;
                    return header.map_or(0, |header| header.member_id);
                }
                Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Transfers leadership to the member at index `to`. A leader of 3.2 or earlier, which lacks
    /// `MoveLeader`, is paused until the others have elected a successor; that needs three members.
    ///
    /// # Panics
    /// On timeout.
    pub async fn move_leader(&self, to: usize) {
        let target_id = self.member_id(to).await;
        let start = Instant::now();
        loop {
            let leader = self.leader().await;
            if leader == to {
                return;
            }
            assert!(
                start.elapsed() < wait::TIMEOUT,
                "member {leader} is still the leader"
            );
            let mut clients = Clients::new(&self.servers[leader].url());
            let request = api::etcdserverpb::MoveLeaderRequest { target_id };
            // The request may fail because leadership changes concurrently.
            let moved = clients.maintenance.move_leader(request);
            let moved = with_timeout(moved, "MoveLeader", leader).await;
            assert!(
                moved.is_ok() || start.elapsed() < wait::TIMEOUT,
                "{moved:?}"
            );
            if moved.is_err_and(|error| error.code() == Code::Unimplemented) {
                self.depose(leader).await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Pauses the leader until another member leads, and waits until it has stepped down.
    async fn depose(&self, leader: usize) {
        self.servers[leader].pause();
        self.leader_except(Some(leader)).await;
        self.servers[leader].resume();
        // A linearizable read succeeds only once the member knows the new leader.
        let mut clients = Clients::new(&self.servers[leader].url());
        let start = Instant::now();
        while let Err(error) = with_timeout(clients.revision(), "Range", leader).await {
            assert!(start.elapsed() < wait::TIMEOUT, "{error}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all running members can read one revision, and asserts that they have the same
    /// keys and values at it. Unlike [`Cluster::assert_same_history`], this works with 3.2 and
    /// earlier, which lack `HashKV`. With authentication enabled, the reads are rejected.
    ///
    /// # Panics
    /// If the members differ, or do not converge in time.
    pub async fn assert_same_keys(&self) {
        let start = Instant::now();
        let listings = loop {
            match self.listings().await {
                Ok(listings) => break listings,
                Err(error) => assert!(start.elapsed() < wait::TIMEOUT, "{error}"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        for (index, listing) in listings.iter().enumerate() {
            assert_eq!(*listing, listings[0], "running members 0 and {index}");
        }
    }

    /// Reads all keys from each running member, at the current revision of the first.
    async fn listings(&self) -> Result<Vec<Vec<api::mvccpb::KeyValue>>, Status> {
        let mut clients = self.clients();
        let request = api::etcdserverpb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision: with_timeout(clients[0].revision(), "Range", 0).await?,
            ..Default::default()
        };
        let mut listings = Vec::new();
        for (index, one) in clients.iter_mut().enumerate() {
            let response = with_timeout(one.kv.range(request.clone()), "Range", index).await?;
            listings.push(
                response
                    .get_ref()
                    .kvs
                    .iter()
                    .map(api::RawKv::to_kv)
                    .collect(),
            );
        }
        Ok(listings)
    }

    /// Asserts that all running members have the same history. This also works under load: hashes
    /// are compared at one revision, once all members have the same compact revision.
    ///
    /// # Panics
    /// If a hash differs, or the members do not converge in time.
    pub async fn assert_same_history(&self) {
        let start = Instant::now();
        loop {
            let hashes = self.hashes().await;
            let first = hashes[0];
            if hashes.iter().all(|hash| *hash == first) {
                return;
            }
            // The hash covers only uncompacted revisions.
            let comparable = hashes.iter().all(|hash| {
                (hash.compact_revision, hash.revision) == (first.compact_revision, first.revision)
            });
            assert!(!comparable, "members differ: {hashes:?}");
            assert!(
                start.elapsed() < wait::TIMEOUT,
                "compactions differ: {hashes:?}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
