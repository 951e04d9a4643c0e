//! The processes of one run, and the proxies in front of them.

use std::cell::{Cell, RefCell};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::time::Duration;

use api::Status;
use api::etcdserverpb::{MemberAddRequest, MemberListRequest, MoveLeaderRequest};
use api::etcdserverpb::{StatusRequest, StatusResponse};
use futures_util::future::join_all;
use rustix::process::Signal;
use tempfile::TempDir;
use testkit::certs::Ca;
use testkit::grpc::Clients;
use testkit::inject::links::Links;
use testkit::ports::Port;
use testkit::{Builder, Server};
use tokio::time::{sleep, timeout};

use super::Lab;
use super::scenario::{FaultKind, Link, Scenario};
use crate::Error;
use crate::pair::Side;

/// The timeout of the runner's own requests. It exceeds the servers' timeout of 7 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member may take to stop, which is the grace period of a pod.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the response if the request succeeds within [`REQUEST_TIMEOUT`].
pub async fn within_timeout<T>(request: impl Future<Output = Result<T, Status>>) -> Option<T> {
    timeout(REQUEST_TIMEOUT, request).await.ok()?.ok()
}

/// Repeats `attempt` until it returns a value.
pub async fn retry<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    loop {
        if let Some(value) = attempt().await {
            return value;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the ID under which the proxies know the member at `index`.
pub fn link_id(index: usize) -> u64 {
    index as u64 + 1
}

/// One member, which may not have started yet.
pub struct Member {
    /// The runner's connection, which has no TLS and no proxy.
    direct: Clients,
    /// The URL that the load and the commands use.
    pub client_url: String,
    peer_url: String,
    /// The ports for the runner and for peers, until the first start.
    ports: Cell<Option<(Port, Port)>>,
    /// The port for the load.
    client_port: Port,
    server: RefCell<Option<Server>>,
    /// The faults of its syncs, as [`testkit::inject::syncs::SyncFaults::combine`] takes them.
    syncs: RefCell<Vec<(&'static str, Option<Duration>)>>,
    /// The number of faults and procedures that keep it down.
    holds: Cell<usize>,
    /// Whether it runs the binary under test.
    pub is_replaced: Cell<bool>,
}

impl Member {
    /// Returns the runner's connection.
    pub fn clients(&self) -> Clients {
        self.direct.clone()
    }

    /// Calls `action` if the member has been started.
    pub fn with<T>(&self, action: impl FnOnce(&mut Server) -> T) -> Option<T> {
        self.server.borrow_mut().as_mut().map(action)
    }

    /// Sets the faults of its syncs. They also apply if it starts only later.
    pub fn set_syncs(&self, faults: Vec<(&'static str, Option<Duration>)>) {
        self.with(|server| server.syncs().combine(&faults));
        self.syncs.replace(faults);
    }

    /// Returns the PID, unless the member is down.
    pub fn pid(&self) -> Option<u32> {
        self.with(|server| server.pid()).flatten()
    }

    /// Returns whether the process has exited although nothing stopped it.
    pub fn has_crashed(&self) -> bool {
        self.holds.get() == 0 && self.with(Server::exited).flatten().is_some()
    }

    /// Returns the member's status, which needs no leader.
    pub async fn status(&self) -> Option<StatusResponse> {
        let response = within_timeout(self.clients().maintenance.status(StatusRequest {})).await;
        Some(response?.into_inner())
    }

    /// Waits until a voter serves a linearizable read, or a learner knows the leader.
    pub async fn ready(&self) {
        retry(async || match self.status().await? {
            status if status.is_learner => (status.leader != 0).then_some(()),
            _ => within_timeout(self.clients().revision()).await.map(drop),
        })
        .await;
    }
}

/// The cluster of one run. Dropping it kills the members and deletes their data.
pub struct Members<'a> {
    /// The programs.
    pub lab: &'a Lab,
    /// The scenario.
    pub scenario: &'a Scenario,
    /// The members, in the scenario's order.
    pub all: Vec<Member>,
    /// The proxies in front of the peer ports, if the scenario shapes or cuts those links.
    pub peer_links: Option<Links>,
    /// The same for the client ports.
    pub client_links: Option<Links>,
    /// The paths of the CA's certificate, and of the certificate and the key that all programs use.
    pub tls: Option<[String; 3]>,
    /// Whether a tunnel is down. A port cannot refuse only one caller, so all peer ports are closed.
    pub is_tunnel_down: Cell<bool>,
    /// The directory of the data and of other large files.
    pub dir: TempDir,
}

impl<'a> Members<'a> {
    /// Reserves the ports and starts the proxies, but no member.
    pub async fn new(lab: &'a Lab, scenario: &'a Scenario, side: Side) -> Result<Self, Error> {
        let dir = TempDir::with_prefix_in("stele-twin-", &lab.data_dir)?;
        // An interrupted search would leave gigabytes in memory.
        testkit::guard::watch_dir(&dir);
        let reserve = |_| [Port::reserve(), Port::reserve(), Port::reserve()];
        let ports: Vec<[Port; 3]> = (0..scenario.all_members()).map(reserve).collect();
        let proxies = async |column: usize, is_needed: bool| {
            let targets: Vec<u16> = ports.iter().map(|ports| ports[column].number()).collect();
            if is_needed {
                Some(Links::start(&targets).await)
            } else {
                None
            }
        };
        let peer_links = proxies(1, needs_peer_proxies(scenario)).await;
        let client_links = proxies(2, needs_client_proxies(scenario)).await;
        let scheme = if scenario.tls { "https" } else { "http" };
        let member = |(index, [direct, peer, client_port]): (usize, [Port; 3])| {
            let url = |links: &Option<Links>, port: &Port| {
                let port = links.as_ref().map_or(port.number(), |it| it.port(index));
                format!("{scheme}://127.0.0.1:{port}")
            };
            Member {
                direct: Clients::new(&format!("http://127.0.0.1:{}", direct.number())),
                client_url: url(&client_links, &client_port),
                peer_url: url(&peer_links, &peer),
                ports: Cell::new(Some((direct, peer))),
                client_port,
                server: RefCell::default(),
                syncs: RefCell::default(),
                holds: Cell::new(0),
                is_replaced: Cell::new(
                    side == Side::Ours && !scenario.etcd_members.contains(&index),
                ),
            }
        };
        let all = ports.into_iter().enumerate().map(member).collect();
        let tls = scenario.tls.then(|| {
            let ca = Ca::new("twin");
            let pair = ca.issue(dir.path(), "twin", "twin");
            [ca.write(dir.path(), "ca.crt"), pair.cert, pair.key]
        });
        Ok(Self {
            lab,
            scenario,
            all,
            peer_links,
            client_links,
            tls,
            is_tunnel_down: Cell::new(false),
            dir,
        })
    }

    /// Starts the initial members, and returns once they serve and member 0 leads.
    pub async fn bootstrap(&self) {
        for index in 0..self.scenario.voters {
            self.spawn(index).await;
        }
        let voters = &self.all[..self.scenario.voters];
        join_all(voters.iter().map(Member::ready)).await;
        if self.scenario.learner {
            self.join(self.scenario.voters).await;
        }
        retry(async || {
            let statuses = join_all(voters.iter().map(Member::status)).await;
            let statuses: Vec<StatusResponse> = statuses.into_iter().collect::<Option<_>>()?;
            let id = |status: &StatusResponse| status.header.as_ref().map_or(0, |it| it.member_id);
            let leader = statuses.iter().position(|it| it.leader == id(it))?;
            let request = MoveLeaderRequest {
                target_id: id(&statuses[0]),
            };
            within_timeout(voters[leader].clients().maintenance.move_leader(request)).await;
            // Setting the cluster version makes apply wait for the database, so it must precede a fault.
            let has_version = |it: &StatusResponse| {
                it.version
                    .starts_with(it.storage_version.trim_end_matches('0'))
            };
            (leader == 0 && statuses.iter().all(has_version)).then_some(())
        })
        .await;
    }

    /// Adds and starts the learner or the last voter, and returns once it is ready.
    pub async fn join(&self, index: usize) {
        const RESTART_DELAY: Duration = Duration::from_millis(500);
        retry(async || self.add(index).await).await;
        self.spawn(index).await;
        let member = &self.all[index];
        // A new member exits if it queries a peer that has not yet applied its addition.
        member.holds.update(|holds| holds + 1);
        while !self.serves(index).await {
            sleep(RESTART_DELAY).await;
            member.with(Server::respawn);
            self.update_proxies().await;
        }
        member.holds.update(|holds| holds - 1);
    }

    /// Like [`Member::ready`], but gives up when the process exits.
    async fn serves(&self, index: usize) -> bool {
        let member = &self.all[index];
        tokio::select! {
            () = member.ready() => true,
            _ = retry(async || member.with(Server::exited).flatten()) => false,
        }
    }

    /// A request that timed out may have added the member, so the member list decides.
    async fn add(&self, index: usize) -> Option<()> {
        let peer_urls = vec![self.all[index].peer_url.clone()];
        let running = self.all.iter().find(|member| member.pid().is_some())?;
        let mut cluster = running.clients().cluster;
        let request = MemberAddRequest {
            peer_urls: peer_urls.clone(),
            is_learner: index < self.scenario.initial_members(),
        };
        within_timeout(cluster.member_add(request)).await;
        let list = within_timeout(cluster.member_list(MemberListRequest::default())).await?;
        let mut members = list.into_inner().members.into_iter();
        members.any(|it| it.peer_urls == peer_urls).then_some(())
    }

    async fn spawn(&self, index: usize) {
        let member = &self.all[index];
        let (direct, peer) = member.ports.take().expect("a member is spawned once");
        let server = self.builder(index, direct.number()).spawn_at(direct, peer);
        server.syncs().combine(&member.syncs.borrow());
        member.server.replace(Some(server));
        self.update_proxies().await;
    }

    fn builder(&self, index: usize, direct_port: u16) -> Builder {
        let scenario = self.scenario;
        let member = &self.all[index];
        let peers = self
            .all
            .iter()
            .take(scenario.voters.max(index + 1))
            .enumerate();
        let peers: Vec<String> = peers
            .map(|(n, it)| format!("m{n}={}", it.peer_url))
            .collect();
        let scheme = if scenario.tls { "https" } else { "http" };
        let election_ms = scenario.election_timeout(index).as_millis();
        let side = if member.is_replaced.get() {
            Side::Ours
        } else {
            Side::Go
        };
        let mut flags = vec![
            format!("--name=m{index}"),
            format!("--initial-cluster={}", peers.join(",")),
            format!("--initial-advertise-peer-urls={}", member.peer_url),
            format!("--advertise-client-urls={}", member.client_url),
            format!(
                "--listen-client-urls=http://127.0.0.1:{direct_port},{scheme}://127.0.0.1:{}",
                member.client_port.number()
            ),
            format!("--election-timeout={election_ms}"),
            format!("--heartbeat-interval={}", (election_ms / 10).min(100)),
            format!(
                "--quota-backend-bytes={}",
                u64::from(scenario.quota_mib) << 20
            ),
            format!("--snapshot-catchup-entries={}", scenario.log_entries),
            // Otherwise the setup would wait 5 s before it may add the learner.
            format!("--strict-reconfig-check={}", !scenario.learner),
        ];
        if index >= scenario.voters {
            flags.push("--initial-cluster-state=existing".to_owned());
        }
        let mut builder = self.lab.binaries.builder(side).syncs();
        if let Some([ca, cert, key]) = &self.tls {
            builder = builder.secure_peers();
            for port in ["", "peer-"] {
                flags.push(format!("--{port}trusted-ca-file={ca}"));
                flags.push(format!("--{port}cert-file={cert}"));
                flags.push(format!("--{port}key-file={key}"));
                flags.push(format!("--{port}client-cert-auth"));
            }
        }
        // etcd ignores the variable, whereas it would reject the flag after a rollback.
        flags
            .into_iter()
            .fold(builder, Builder::arg)
            .data_dir(self.dir.path().join(format!("m{index}")))
            .env(
                "ETCD_MEMORY_BUDGET_BYTES",
                &format!("{}MiB", scenario.memory_mib),
            )
    }

    /// Stops a member with `signal`, and keeps it down until [`Members::release`]. Returns whether it
    /// exited in time, and without a failure of its own.
    pub async fn hold(&self, index: usize, signal: Signal) -> bool {
        const POLL_INTERVAL: Duration = Duration::from_millis(10);
        let member = &self.all[index];
        member.holds.update(|holds| holds + 1);
        if signal == Signal::KILL {
            // Its peers redial at once, and must find the port closed.
            self.set_ports(index, false).await;
        }
        member.with(|server| server.signal(signal));
        let exit = async {
            while member.pid().is_some() && member.with(Server::exited).flatten().is_none() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let has_exited = timeout(STOP_TIMEOUT, exit).await.is_ok();
        let status = member.with(Server::exited).flatten();
        // After a graceful stop, etcd ends itself with the same signal.
        let is_clean = status.is_none_or(|it| it.success() || it.signal() == Some(signal.as_raw()));
        member.with(Server::kill);
        self.update_proxies().await;
        has_exited && is_clean
    }

    /// Reverses [`Members::hold`]. The member starts unless something else keeps it down.
    pub async fn release(&self, index: usize) {
        let member = &self.all[index];
        member.holds.update(|holds| holds - 1);
        if member.holds.get() == 0 {
            let side = if member.is_replaced.get() {
                Side::Ours
            } else {
                Side::Go
            };
            member.with(|server| server.respawn_as(self.lab.binaries.of(side)));
            self.update_proxies().await;
        }
    }

    /// Makes the proxies refuse connections to the members that are down, and recognize those from
    /// the others.
    pub async fn update_proxies(&self) {
        for (index, member) in self.all.iter().enumerate() {
            if let (Some(links), Some(pid)) = (&self.peer_links, member.pid()) {
                links.identify(index, link_id(index));
                links.identify_process(link_id(index), pid);
            }
            self.set_ports(index, member.pid().is_some()).await;
        }
    }

    async fn set_ports(&self, index: usize, is_up: bool) {
        let has_peers = is_up && !self.is_tunnel_down.get();
        for (links, is_open) in [(&self.peer_links, has_peers), (&self.client_links, is_up)] {
            match links {
                Some(links) if is_open => links.open_port(index).await,
                Some(links) => links.close_port(index).await,
                None => {}
            }
        }
    }

    /// Copies the logs into `dir`.
    pub fn save_logs(&self, dir: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(dir)?;
        for (index, member) in self.all.iter().enumerate() {
            // `Server::log` would omit the runs before a restart.
            if let Some(log) = member.with(|server| server.home().join("etcd.log")) {
                std::fs::copy(log, dir.join(format!("m{index}.log")))?;
            }
        }
        Ok(())
    }
}

/// Returns whether a scenario touches the peer links. If not, it saves the CPU of their proxies.
pub fn needs_peer_proxies(scenario: &Scenario) -> bool {
    scenario.peer_links != Link::default()
        || !scenario.pair_links.is_empty()
        || scenario.has_fault(FaultKind::affects_peer_links)
}

/// The same for the client links.
pub fn needs_client_proxies(scenario: &Scenario) -> bool {
    scenario.client_links != Link::default()
        || scenario.has_fault(|kind| matches!(kind, FaultKind::SlowClientLinks(_)))
}
