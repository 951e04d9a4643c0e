//! A cluster in one process, for tests.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use client::Client;
use futures_util::future::{join_all, select_all};
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use crate::builder::create_temp_dir;
use crate::{Builder, Error, Leadership, Server};

/// Members on free loopback ports, with their data in a temporary directory. A stopped member keeps
/// its ports and its data, so that it can be restarted. Dropping the cluster stops all members, as
/// dropping a [`Server`] does, and removes the directory.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut cluster = stele::Cluster::start(3).await?;
/// let old = cluster.leader().await.expect("a member is running");
/// cluster.members()[old].shutdown().await;
/// assert_ne!(cluster.leader().await, Some(old));
/// cluster.restart(old).await?.ready().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "dropping the cluster stops its members"]
pub struct Cluster {
    /// Declared first, so that the members stop before their ports and directory are released.
    members: Vec<Server>,
    builders: Vec<Builder>,
    _ports: Vec<ReservedPort>,
    _dir: TempDir,
}

impl Cluster {
    /// Starts `size` members with the options of [`Builder::test`], and waits until all are ready.
    /// [`Builder::start_cluster`] takes other options.
    pub async fn start(size: usize) -> Result<Self, Error> {
        Self::start_with(Builder::test(), size).await
    }

    pub(crate) async fn start_with(template: Builder, size: usize) -> Result<Self, Error> {
        if size == 0 {
            return Err(Error::Config("a cluster needs at least one member".into()));
        }
        let dir = create_temp_dir()?;
        let ports: io::Result<Vec<_>> = (0..2 * size).map(|_| ReservedPort::new()).collect();
        let ports = ports.map_err(Error::start)?;
        let mut cluster = Self {
            members: Vec::new(),
            builders: member_builders(&template, &ports, &dir),
            _ports: ports,
            _dir: dir,
        };
        // One at a time: a new member queries its peers, and would wait for one that has bound its
        // port but does not serve it yet.
        for index in 0..size {
            let mut builder = cluster.builders[index].clone();
            builder.options.campaign = index == size - 1;
            cluster.members.push(builder.start().await?);
        }
        for member in &cluster.members {
            member.ready().await?;
        }
        Ok(cluster)
    }

    /// Returns the members, including stopped ones. They are named `m0`, `m1` and so on.
    pub fn members(&self) -> &[Server] {
        &self.members
    }

    /// Returns a client for all members, which fails over between them.
    pub async fn client(&self) -> Result<Client, client::Error> {
        let members = self.members.iter();
        let endpoints = members.flat_map(|member| &member.addresses().endpoints);
        Client::new(client::Config::new(endpoints)).await
    }

    /// Waits until one of the running members leads and no member follows another, and returns its
    /// index. Without a quorum, this waits until one forms. Returns `None` if all have stopped.
    pub async fn leader(&self) -> Option<usize> {
        let members = self.members.iter().map(Server::watch_leadership);
        let mut running: Vec<_> = members.enumerate().collect();
        while !running.is_empty() {
            let views = running
                .iter_mut()
                .map(|(index, watch)| (*index, watch.current()));
            if let Some(index) = agreed_leader(&views.collect::<Vec<_>>()) {
                return Some(index);
            }
            let changes = running
                .iter_mut()
                .map(|(_, watch)| Box::pin(watch.changed()));
            let (change, at, _) = select_all(changes).await;
            if change.is_none() {
                running.remove(at);
            }
        }
        None
    }

    /// Starts member `index` again, on its ports and its data, after shutting it down if it is
    /// running. Like [`Builder::start`], this does not wait until the member is ready.
    ///
    /// # Panics
    /// If there is no such member.
    pub async fn restart(&mut self, index: usize) -> Result<&Server, Error> {
        self.members[index].shutdown().await;
        self.members[index] = self.builders[index].clone().start().await?;
        Ok(&self.members[index])
    }

    /// Stops all members and removes their data, without blocking the caller's thread while they
    /// stop.
    pub async fn shutdown(self) {
        // There is no member left to transfer leadership to.
        join_all(self.members.iter().map(Server::abort)).await;
    }
}

/// Returns the configuration of each member. `ports` has a client and a peer port for each.
fn member_builders(template: &Builder, ports: &[ReservedPort], dir: &TempDir) -> Vec<Builder> {
    let (pairs, _) = ports.as_chunks();
    let members = || (0..).map(|index| format!("m{index}")).zip(pairs);
    let peers: Vec<String> = members()
        .map(|(name, [_, peer]): (_, &[ReservedPort; 2])| format!("{name}={}", peer.url))
        .collect();
    members()
        .map(|(name, [client, peer])| {
            template
                .clone()
                .data_dir(dir.path().join(&name))
                .set("name", name)
                .client_urls(&client.url)
                .peer_urls(&peer.url)
                .set("initial-cluster", peers.join(","))
        })
        .collect()
}

/// Returns the member that leads, unless another one has a different leader or a later term.
fn agreed_leader(views: &[(usize, Leadership)]) -> Option<usize> {
    let (index, own) = views.iter().find(|(_, view)| view.is_leader)?;
    let agrees = |view: &Leadership| {
        view.leader == own.leader || view.leader.is_none() && view.term <= own.term
    };
    views.iter().all(|(_, view)| agrees(view)).then_some(*index)
}

/// A loopback port that the kernel does not choose for any other socket while this value lives.
///
/// The socket is bound but does not listen. A member can therefore listen on the same port, and
/// connections are refused while the member is stopped.
#[derive(Debug)]
struct ReservedPort {
    url: String,
    _socket: Socket,
}

impl ReservedPort {
    fn new() -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
        let address = socket.local_addr()?.as_socket();
        let address = address.ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(Self {
            url: format!("http://{address}"),
            _socket: socket,
        })
    }
}
