//! The cluster of one degraded run, with its fault and its event.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::time::Duration;

use api::etcdserverpb::{MemberAddRequest, MemberListRequest, StatusRequest};
use rustix::process::Signal;
use testkit::grpc::Clients;
use testkit::inject::links::Links;
use testkit::ports::Port;
use testkit::{Builder, Server};
use tokio::time::sleep;

use super::cells::{CPU_PERIOD, CPU_QUOTA, Fault};
use super::clients::{retry, within_timeout};
use crate::Error;

/// Number of initial members, and the index and role of the joining one.
pub const INITIAL: usize = 3;

/// The clients' flow-control window: the size to which gRPC for Go grows it on a full link.
const WINDOW_BYTES: u32 = 16 << 20;

/// Three members, and the ports for a fourth.
pub struct Members {
    /// The fault, which is inactive until [`Members::begin_fault`].
    pub fault: Fault,
    builder: Builder,
    servers: RefCell<Vec<Server>>,
    joiner_ports: Cell<Option<(Port, Port)>>,
    peer_urls: Vec<String>,
    /// The proxies in front of the peer ports or the client ports, for a link fault.
    links: Option<Links>,
    /// One connection per member, the joining one included, that bypasses the proxies.
    pub direct: Vec<Clients>,
    /// The connections of the load, one per initial member.
    connections: Vec<Clients>,
    /// The index of the member that led when the fault began.
    leader: Cell<usize>,
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

impl Members {
    /// Starts the initial members, without waiting for them.
    pub async fn spawn(builder: Builder, fault: Fault) -> Self {
        let reserve = |_| (Port::reserve(), Port::reserve());
        let mut ports: Vec<(Port, Port)> = (0..=INITIAL).map(reserve).collect();
        let numbers = ports
            .iter()
            .map(|(client, peer)| (client.number(), peer.number()));
        let (mut clients, mut peers): (Vec<u16>, Vec<u16>) = numbers.unzip();
        let connect = |port: &u16| Clients::with_window(&url(*port), WINDOW_BYTES);
        let direct = clients.iter().map(connect).collect();
        let links = match fault {
            Fault::PeerLinks(_) => Some(interpose(&mut peers).await),
            Fault::ClientLinks(_) => Some(interpose(&mut clients).await),
            Fault::Syncs(..) | Fault::Cpu(_) => None,
        };
        let members = Self {
            fault,
            builder,
            servers: RefCell::default(),
            joiner_ports: Cell::new(ports.pop()),
            peer_urls: peers.into_iter().map(url).collect(),
            links,
            direct,
            connections: clients[..INITIAL].iter().map(connect).collect(),
            leader: Cell::new(0),
        };
        for ports in ports {
            members.spawn_next(ports, Duration::ZERO);
        }
        members
    }

    fn spawn_next(&self, (client, peer): (Port, Port), sync_delay: Duration) {
        let mut servers = self.servers.borrow_mut();
        let index = servers.len();
        let urls = self.peer_urls.iter().take(INITIAL.max(index + 1));
        let cluster: Vec<String> = urls
            .enumerate()
            .map(|(i, url)| format!("m{i}={url}"))
            .collect();
        let state = if index < INITIAL { "new" } else { "existing" };
        let builder = self
            .builder
            .clone()
            .slow_syncs(sync_delay)
            .arg(format!("--name=m{index}"))
            .arg(format!("--initial-cluster={}", cluster.join(",")))
            .arg(format!("--initial-cluster-state={state}"))
            .arg(format!(
                "--initial-advertise-peer-urls={}",
                self.peer_urls[index]
            ))
            .arg(format!("--advertise-client-urls={}", url(client.number())));
        servers.push(builder.spawn_at(client, peer));
    }

    /// Returns the index of the member with a role; see [`super::cells::Victims`].
    fn index_of(&self, role: usize) -> usize {
        if role < INITIAL {
            (self.leader.get() + role) % INITIAL
        } else {
            role
        }
    }

    /// Returns the indexes of the initial members that were not killed, in the order of their roles.
    pub fn survivors(&self) -> Vec<usize> {
        let servers = self.servers.borrow();
        let indexes = (0..INITIAL).map(|role| self.index_of(role));
        indexes
            .filter(|index| servers[*index].pid().is_some())
            .collect()
    }

    /// Returns the connection for a numbered request or client. Like a gRPC balancer, it skips a
    /// killed member but not a slow one.
    pub fn connection(&self, number: usize) -> Clients {
        let survivors = self.survivors();
        self.connections[survivors[number % survivors.len()]].clone()
    }

    /// Finds the leader and activates the fault, except for [`Members::throttle_cpu`].
    pub async fn begin_fault(&self) -> Result<(), Error> {
        for index in 0..INITIAL {
            let mut clients = self.direct[index].clone();
            let status = clients
                .maintenance
                .status(StatusRequest {})
                .await?
                .into_inner();
            let id = status.header.map_or(0, |header| header.member_id);
            self.identify(index, id);
            if status.leader == id {
                self.leader.set(index);
            }
        }
        match (self.fault, &self.links) {
            (Fault::Syncs(delay, on), _) => {
                self.for_each(on.roles, |server| server.syncs().delay_all(delay));
            }
            (Fault::PeerLinks(shape) | Fault::ClientLinks(shape), Some(links)) => {
                links.set_shape(shape);
            }
            _ => {}
        }
        Ok(())
    }

    fn identify(&self, index: usize, id: u64) {
        if let Some(links) = &self.links {
            links.identify(index, id);
        }
    }

    fn for_each(&self, roles: &[usize], action: impl Fn(&Server)) {
        let servers = self.servers.borrow();
        let victims = roles
            .iter()
            .filter_map(|role| servers.get(self.index_of(*role)));
        victims.for_each(action);
    }

    /// Stops and resumes the victims of a CPU fault. Never returns.
    pub async fn throttle_cpu(&self) {
        let Fault::Cpu(on) = self.fault else {
            return std::future::pending().await;
        };
        loop {
            self.for_each(on.roles, |server| server.signal(Signal::STOP));
            sleep(CPU_PERIOD.saturating_sub(CPU_QUOTA)).await;
            self.for_each(on.roles, Server::resume);
            sleep(CPU_QUOTA).await;
        }
    }

    /// Kills the member that led when the fault began. Killing the current leader instead would
    /// leave the two servers with different sets of slow members.
    pub fn kill_leader(&self) {
        self.servers.borrow_mut()[self.leader.get()].kill();
    }

    /// Adds and starts a fourth voter, and returns once it has served a linearizable read.
    pub async fn join(&self) {
        self.identify(INITIAL, retry(|| self.add_member()).await);
        let sync_delay = match self.fault {
            Fault::Syncs(delay, on) if on.roles.contains(&INITIAL) => delay,
            _ => Duration::ZERO,
        };
        let ports = self.joiner_ports.take().expect("only one member joins");
        self.spawn_next(ports, sync_delay);
        retry(|| async {
            self.restart_exited_joiner().await;
            within_timeout(self.direct[INITIAL].clone().revision()).await
        })
        .await;
    }

    /// Returns the new member's ID if it is in the cluster. A request that timed out may have added
    /// it, so the member list decides.
    async fn add_member(&self) -> Option<u64> {
        let peer_urls = vec![self.peer_urls[INITIAL].clone()];
        let mut cluster = self.direct[self.leader.get()].cluster.clone();
        let request = MemberAddRequest {
            peer_urls: peer_urls.clone(),
            is_learner: false,
        };
        within_timeout(cluster.member_add(request)).await;
        let list = within_timeout(cluster.member_list(MemberListRequest::default())).await?;
        let mut members = list.into_inner().members.into_iter();
        Some(members.find(|member| member.peer_urls == peer_urls)?.id)
    }

    /// Acts as a service manager: a new member exits if it queries a peer that has not yet applied
    /// its addition.
    async fn restart_exited_joiner(&self) {
        const RESTART_DELAY: Duration = Duration::from_millis(500);
        let status = self.servers.borrow_mut()[INITIAL].exited();
        if status.is_some() {
            sleep(RESTART_DELAY).await;
            self.servers.borrow_mut()[INITIAL].respawn();
        }
    }

    /// Returns whether an initial member has exited without being killed.
    pub fn has_crashed(&self) -> bool {
        let mut servers = self.servers.borrow_mut();
        servers[..INITIAL]
            .iter_mut()
            .any(|server| server.exited().is_some())
    }

    /// Copies the logs into `dir`, named by the members' roles.
    pub fn save_logs(&self, dir: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(dir)?;
        let servers = self.servers.borrow();
        for (role, name) in ["leader", "follower1", "follower2", "joiner"]
            .iter()
            .enumerate()
        {
            if let Some(server) = servers.get(self.index_of(role)) {
                // `Server::log` would omit the runs before a restart.
                let log = server.home().join("etcd.log");
                std::fs::copy(log, dir.join(format!("{name}.log")))?;
            }
        }
        Ok(())
    }
}

/// Starts a proxy for each port, and replaces the ports with those of the proxies.
async fn interpose(ports: &mut [u16]) -> Links {
    let links = Links::start(ports).await;
    for (index, port) in ports.iter_mut().enumerate() {
        *port = links.port(index);
    }
    links
}
