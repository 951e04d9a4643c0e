//! Sites: the servers that rows run on, restored from the snapshot of the data set.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use api::etcdserverpb::{AuthEnableRequest, MemberAddRequest, StatusRequest};
use api::stelepb::BackupNowRequest;
use serde::Deserialize;
use tempfile::TempDir;
use testkit::ports::Port;
use testkit::proxy::{self, Proxy};
use testkit::{Builder, Server, wait};

use super::fixture::Fixture;
use super::rows::{Access, Row};
use super::worker::{Job, Outcome};
use crate::mutual_tls::Endpoint;
use crate::pair::{Binaries, Side};
use crate::{Error, process};

/// How much a site's heap may exceed twice its initial size before the site is replaced, in bytes.
const HEAP_SLACK_BYTES: u64 = 32 << 20;
/// Timeout for a member to start, which may include receiving the data set.
const START_TIMEOUT: Duration = Duration::from_mins(5);

/// The servers that a case needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// One member.
    #[default]
    Member,
    /// One member with authentication, whatever the access.
    Auth,
    /// One member. Stele also has continuous backups and the console.
    Extended,
    /// One member, and a learner that has caught up.
    Learner,
    /// Three members. Requests go to the leader.
    Cluster,
    /// No server.
    Files,
}

/// What decides whether two rows can share a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Setup {
    kind: Kind,
    has_tls: bool,
    has_auth: bool,
}

impl Setup {
    pub fn of(row: &Row<'_>) -> Self {
        Self {
            kind: row.case.site,
            has_tls: row.access == Access::Tls,
            has_auth: row.access == Access::Auth || row.case.site == Kind::Auth,
        }
    }
}

/// The current site of each side.
pub struct Sites<'a> {
    binaries: &'a Binaries,
    pub fixture: &'a Fixture,
    current: [Option<Site<'a>>; 2],
}

impl<'a> Sites<'a> {
    pub fn new(binaries: &'a Binaries, fixture: &'a Fixture) -> Self {
        Self {
            binaries,
            fixture,
            current: [None, None],
        }
    }

    /// Measures a row once. The site is kept for the next one, unless its state is in doubt, or its
    /// heap has grown enough to pass for that row's.
    pub fn measure(&mut self, row: &Row<'_>, side: Side, repeats: u32) -> Result<Outcome, Error> {
        let setup = Setup::of(row);
        let slot = &mut self.current[side as usize];
        // What spoils a site, such as a defragmentation, also depends on its whole history.
        let is_fit = |site: &Site<'_>| site.setup == setup && !row.case.spoils;
        let site = match slot.take().filter(is_fit) {
            Some(site) => site,
            None => Site::start(self.binaries, self.fixture, side, setup)?,
        };
        let outcome = site.measure(row, repeats)?;
        let is_intact = match outcome {
            Outcome::Measured(_) => !row.case.spoils,
            Outcome::NoSuchFormat | Outcome::Failed(_) => !row.case.writes(),
        };
        if is_intact && site.heap()? <= 2 * site.initial_heap + HEAP_SLACK_BYTES {
            *slot = Some(site);
        }
        Ok(outcome)
    }
}

struct Site<'a> {
    binaries: &'a Binaries,
    fixture: &'a Fixture,
    side: Side,
    setup: Setup,
    /// The leader is the first.
    members: Vec<Server>,
    initial_heap: u64,
    dir: TempDir,
}

impl<'a> Site<'a> {
    fn start(
        binaries: &'a Binaries,
        fixture: &'a Fixture,
        side: Side,
        setup: Setup,
    ) -> Result<Self, Error> {
        let mut site = Self {
            binaries,
            fixture,
            side,
            setup,
            members: Vec::new(),
            initial_heap: 0,
            dir: tempfile::tempdir()?,
        };
        testkit::guard::watch_dir(&site.dir);
        if setup.kind != Kind::Files {
            site.restore_members()?;
            fixture.runtime.block_on(site.prepare())?;
        }
        site.initial_heap = site.heap()?;
        Ok(site)
    }

    fn restore_members(&mut self) -> Result<(), Error> {
        let count = if self.setup.kind == Kind::Cluster {
            3
        } else {
            1
        };
        let peers: Vec<Port> = (0..count).map(|_| Port::reserve()).collect();
        let entry = |(index, peer)| format!("m{index}={}", peer_url(peer));
        let cluster: Vec<String> = peers.iter().enumerate().map(entry).collect();
        let etcdutl = self.binaries.of(self.side).with_file_name("etcdutl");
        for (index, peer) in peers.into_iter().enumerate() {
            let flags = self.member_flags(index, &peer, &cluster.join(","));
            let mut restore = Command::new(&etcdutl);
            restore.args(["snapshot", "restore"]);
            let output = restore.arg(self.fixture.snapshot()).args(&flags).output()?;
            if !output.status.success() {
                return Err(Error::Wide(String::from_utf8_lossy(&output.stderr).into()));
            }
            self.spawn(&flags, peer);
        }
        Ok(self.members.iter_mut().try_for_each(Server::wait_ready)?)
    }

    /// Returns the flags that both the restore and the server need.
    fn member_flags(&self, index: usize, peer: &Port, cluster: &str) -> Vec<String> {
        vec![
            format!("--name=m{index}"),
            format!("--data-dir={}/m{index}", self.dir.path().display()),
            format!("--initial-cluster={cluster}"),
            format!("--initial-advertise-peer-urls={}", peer_url(peer)),
        ]
    }

    fn spawn(&mut self, flags: &[String], peer: Port) {
        let client = Port::reserve();
        let mut builder = self.binaries.builder(self.side).metrics_port();
        let mut flags = flags.to_vec();
        let mut scheme = "http";
        if self.setup.has_tls {
            scheme = "https";
            builder = builder.secure_clients();
            flags.extend(self.fixture.tls.server_flags(""));
        }
        if self.has_backups() {
            flags.push(format!("--backup-url={}", self.backup_url()));
            flags.push("--backup-encryption-recipient=none".to_owned());
            flags.push("--enable-console".to_owned());
        }
        let url = format!("{scheme}://127.0.0.1:{}", client.number());
        flags.push(format!("--advertise-client-urls={url}"));
        let builder = flags.into_iter().fold(builder, Builder::arg);
        let member = builder.start_timeout(START_TIMEOUT).spawn_at(client, peer);
        self.members.push(member);
    }

    fn has_backups(&self) -> bool {
        self.setup.kind == Kind::Extended && self.side == Side::Ours
    }

    fn backup_url(&self) -> String {
        format!("file://{}", self.dir.path().display())
    }

    async fn client(&self, index: usize) -> Result<client::Client, Error> {
        let tls = self.setup.has_tls.then_some(&self.fixture.tls);
        let client = Endpoint::of(&self.members[index], tls).client().await?;
        Ok(client.with_timeout(START_TIMEOUT))
    }

    /// Brings the running members into the state of the setup.
    async fn prepare(&mut self) -> Result<(), Error> {
        for index in 0..self.members.len() {
            let status = self.client(index).await?.status(StatusRequest {}).await?;
            if status
                .header
                .is_some_and(|it| it.member_id == status.leader)
            {
                self.members.swap(0, index);
            }
        }
        let leader = self.client(0).await?;
        if self.setup.kind == Kind::Learner {
            self.add_learner(&leader).await?;
        }
        if self.has_backups() {
            leader.backup_now(BackupNowRequest { full: false }).await?;
        }
        if self.setup.has_auth {
            leader.auth_enable(AuthEnableRequest {}).await?;
        }
        Ok(())
    }

    async fn add_learner(&mut self, leader: &client::Client) -> Result<(), Error> {
        let peer = Port::reserve();
        let request = MemberAddRequest {
            peer_urls: vec![peer_url(&peer)],
            is_learner: true,
        };
        leader.member_add(request).await?;
        let first = self.members[0].peer_endpoint();
        let cluster = format!("m0=http://{first},m1={}", peer_url(&peer));
        let mut flags = self.member_flags(1, &peer, &cluster);
        flags.push("--initial-cluster-state=existing".to_owned());
        self.spawn(&flags, peer);
        // A member is ready once it has applied its own attributes, so it has caught up.
        Ok(self.members[1].wait_ready()?)
    }

    fn heap(&self) -> Result<u64, Error> {
        let heap = |member: &Server| Ok(process::sample(member.pid())?.anonymous);
        self.members.iter().map(heap).sum()
    }

    fn measure(&self, row: &Row<'_>, repeats: u32) -> Result<Outcome, Error> {
        let mut job = self.fixture.job(self.binaries, self.side);
        job.set_row(row, self.side, repeats);
        let Some(leader) = self.members.first() else {
            return job.submit();
        };
        self.describe(&mut job, leader);
        // A member that is added twice with one URL within a second gets the ID of a removed member.
        let unused = Port::reserve();
        job.variables.insert("PEER".to_owned(), peer_url(&unused));
        let proxy = start_proxy(self.binaries.of(self.side), row.access, leader);
        job.server.proxy = proxy.as_ref().map(Proxy::endpoint);
        job.pids.extend(proxy.as_ref().map(Proxy::pid));
        job.submit()
    }

    /// Tells a job how to reach the members.
    fn describe(&self, job: &mut Job, leader: &Server) {
        job.pids = self.members.iter().filter_map(Server::pid).collect();
        job.server.address = Some(leader.endpoint());
        job.server.tls = self.setup.has_tls.then(|| self.fixture.tls.client_files());
        job.server.has_auth = self.setup.has_auth;
        let urls: Vec<String> = self.members.iter().map(Server::url).collect();
        let variables = [
            ("URL", leader.url()),
            ("ENDPOINTS", urls.join(",")),
            ("METRICS", format!("http://{}", leader.metrics_endpoint())),
            ("BACKUP", self.backup_url()),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value));
        job.variables.extend(variables);
    }
}

fn peer_url(port: &Port) -> String {
    format!("http://127.0.0.1:{}", port.number())
}

/// Starts the proxy of an access, if it has one. Each measurement gets its own, with an empty cache.
fn start_proxy(binary: &Path, access: Access, member: &Server) -> Option<Proxy> {
    let kind = match access {
        Access::GrpcProxy => proxy::Kind::Grpc,
        Access::Gateway => proxy::Kind::Gateway,
        _ => return None,
    };
    let proxy = Proxy::start(binary, kind, &[member.endpoint()], &[]);
    // If the port stays closed, the job reports it.
    wait::until(wait::TIMEOUT, || {
        std::net::TcpStream::connect(proxy.endpoint()).ok()
    });
    Some(proxy)
}
