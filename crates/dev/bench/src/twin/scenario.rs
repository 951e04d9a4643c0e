//! A scenario: the cluster, its conditions, its load and its faults.
//!
//! Members are numbered from 0, and member 0 leads when the load begins. The learner follows the
//! voters, and a member that joins comes last. Times are seconds since the load began.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use testkit::inject::links::Shape;

/// The election timeout of a member that has none of its own, in milliseconds.
const DEFAULT_ELECTION_MS: u32 = 1000;

/// Everything that the two runs of a comparison have in common.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Scenario {
    /// The name in reports. The default is the position in its file.
    pub name: String,
    /// The duration of the load.
    pub seconds: u32,
    /// The number of voters.
    pub voters: usize,
    /// Whether there is a learner.
    pub learner: bool,
    /// The members that run etcd in both runs.
    pub etcd_members: BTreeSet<usize>,
    /// Whether peers and clients use mutual TLS.
    pub tls: bool,
    /// The time that is added to each sync, by member.
    pub sync_ms: BTreeMap<usize, u32>,
    /// The election timeouts that differ from the default, by member.
    pub election_ms: BTreeMap<usize, u32>,
    /// The links between members. A member's bandwidth is shared by all that it receives.
    pub peer_links: Link,
    /// The pairs of members that have a link of their own.
    pub pair_links: Vec<([usize; 2], Link)>,
    /// The links between the clients and each member.
    pub client_links: Link,
    /// `--quota-backend-bytes`.
    pub quota_mib: u32,
    /// Stele's `--memory-budget-bytes`.
    pub memory_mib: u32,
    /// `--snapshot-catchup-entries`. A member that falls further behind needs a snapshot.
    pub log_entries: u32,
    /// The members that the clients know. If it is empty, they know all voters.
    pub endpoints: Vec<usize>,
    /// The keys that exist before the load begins.
    pub preload: Preload,
    /// The rate of puts of 2 KB to new keys. Linearizable reads have half of this rate.
    pub puts_per_s: f64,
    /// The rate of lists of all preloaded keys.
    pub lists_per_s: f64,
    /// Further writers.
    pub writers: Vec<Writer>,
    /// The clients that keep leases alive.
    pub leases: Vec<Holders>,
    /// The watchers.
    pub watchers: Vec<Watchers>,
    /// Periodic runs of `etcdctl compaction`.
    pub compaction: Option<Compaction>,
    /// Single runs of `etcdctl`.
    pub commands: Vec<Command>,
    /// The faults, which may overlap.
    pub faults: Vec<Fault>,
    /// Whether all members restart as etcd after the load, one at a time.
    pub rollback: bool,
}

impl Default for Scenario {
    fn default() -> Self {
        Self {
            name: String::new(),
            seconds: 40,
            voters: 3,
            learner: false,
            etcd_members: BTreeSet::new(),
            tls: false,
            sync_ms: BTreeMap::new(),
            election_ms: BTreeMap::new(),
            peer_links: Link::default(),
            pair_links: Vec::new(),
            client_links: Link::default(),
            quota_mib: 2048,
            memory_mib: 1024,
            log_entries: 5000,
            endpoints: Vec::new(),
            preload: Preload::default(),
            puts_per_s: 10.0,
            lists_per_s: 0.0,
            writers: Vec::new(),
            leases: vec![Holders {
                count: 6,
                ttl_s: 10,
                clients: 6,
                member: None,
                in_loop: false,
            }],
            watchers: Vec::new(),
            compaction: None,
            commands: Vec::new(),
            faults: Vec::new(),
            rollback: false,
        }
    }
}

/// The shape of a link. The default is that of loopback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Link {
    /// The time that is added to a round trip.
    #[serde(skip_serializing_if = "is_default")]
    pub round_trip_ms: u32,
    /// The bandwidth in Mbit/s, or 0 for no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub mbit: u32,
}

impl From<Link> for Shape {
    fn from(link: Link) -> Self {
        Self {
            bytes_per_second: u64::from(link.mbit) * 125_000,
            round_trip: millis(link.round_trip_ms),
        }
    }
}

/// Keys that are written once, before the load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Preload {
    /// The number of keys.
    pub keys: u32,
    /// The size of each value.
    pub bytes: u32,
    /// Unless it is 0, each key is written between two records of this size. The first is soon
    /// overwritten, so a compaction deletes it and rewrites its neighbors.
    #[serde(default, skip_serializing_if = "is_default")]
    pub neighbor_bytes: u32,
}

/// Puts at a fixed rate.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Writer {
    /// The average rate.
    pub per_s: f64,
    /// The size of a value.
    pub bytes: u32,
    /// Unless it is 0, the size changes geometrically during the run, and ends at this one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_bytes: u32,
    /// The number of keys that are overwritten in turn, or 0 if each put has a new key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keys: u32,
    /// The number of puts that are sent at once, if it is more than one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub burst: u32,
}

impl Writer {
    /// Returns the highest rate, in bytes per second.
    pub fn peak_rate(&self) -> f64 {
        self.per_s * f64::from(self.bytes.max(self.last_bytes))
    }
}

/// Leases that are kept alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Holders {
    /// The number of leases, over all clients.
    pub count: u32,
    /// Their TTL.
    pub ttl_s: u32,
    /// The number of clients, each with one stream.
    pub clients: u32,
    /// The member at which the streams begin. By default, they are spread over the endpoints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub member: Option<usize>,
    /// Whether each client renews its leases one after another with `KeepAliveOnce`, and has no
    /// stream. If it is given a `member`, it uses no other.
    #[serde(default, skip_serializing_if = "is_default")]
    pub in_loop: bool,
}

/// Watchers, each with a stream of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Watchers {
    /// What they watch.
    pub kind: Watched,
    /// Their number.
    pub count: u32,
    /// Unless it is 0, they are *late*: each repeatedly begins at a revision of this age, at any
    /// endpoint, and ends when it has caught up.
    #[serde(default, skip_serializing_if = "is_default")]
    pub behind_s: u32,
    /// The member at which the others begin. By default, they are spread over the endpoints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub member: Option<usize>,
}

/// The keys of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Watched {
    /// A key that the load does not change.
    Quiet,
    /// All keys that the load writes.
    Busy,
}

/// Periodic compactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Compaction {
    /// The time between two of them.
    pub every_s: u32,
    /// Whether each keeps the history since the previous one, as an API server does.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keeps_history: bool,
}

/// One run of `etcdctl`, with its default timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// What it does.
    pub kind: Maintenance,
    /// Its endpoint.
    pub member: usize,
    /// When it starts.
    pub at_s: u32,
}

/// A subcommand of `etcdctl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Maintenance {
    /// `defrag`.
    Defrag,
    /// `snapshot save`.
    Snapshot,
}

/// A fault, or a procedure that disturbs the cluster as a fault does.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// What happens.
    pub kind: FaultKind,
    /// The members that it happens to.
    #[serde(default, skip_serializing_if = "is_default")]
    pub members: Vec<usize>,
    /// When it begins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at_s: u32,
    /// How long it lasts. By default, it lasts until the load has ended.
    #[serde(default, skip_serializing_if = "is_default")]
    pub for_s: Option<f64>,
}

/// What happens to a member. Its clients can still reach it, unless it is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// It gets SIGKILL, and starts again when the fault ends.
    Crash,
    /// It gets SIGSTOP.
    Pause,
    /// It runs for 10 ms of every 100 ms.
    ThrottledCpu,
    /// All its peer connections stall.
    Isolated,
    /// The connections that its peers open stall. Their streams carry its messages.
    CannotSend,
    /// The connections that it opens stall. Their streams carry its peers' messages.
    CannotReceive,
    /// Like `CannotSend`, but each connection stalls only at its first full packet.
    CannotSendLarge,
    /// Like `CannotReceive`, but each connection stalls only at its first full packet.
    CannotReceiveLarge,
    /// The connections among the members of the fault stall.
    Separated,
    /// The tunnel that carries its peer connections is down: they break, and new ones are refused.
    TunnelDown,
    /// The syncs of its WAL do not return.
    HungWal,
    /// The syncs of its database do not return.
    HungDatabase,
    /// Each sync of its WAL takes this many milliseconds.
    SlowWal(u32),
    /// Each of its syncs takes this many milliseconds.
    SlowDisk(u32),
    /// This shape replaces that of `peer_links`.
    SlowPeerLinks(Link),
    /// This shape replaces that of `client_links`.
    SlowClientLinks(Link),
    /// The members restart gracefully, one at a time. This has no duration.
    RollingRestart,
    /// Another voter is added and started. This has no duration.
    Join,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Converts a scenario's milliseconds.
pub fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

/// Converts a scenario's seconds.
pub fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

impl Scenario {
    /// Returns the name of its logs and its finding, which has the ASCII letters and digits of its name.
    pub fn file_name(&self) -> String {
        let words = self.name.split(|c: char| !c.is_ascii_alphanumeric());
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        words.join("-")
    }

    /// Returns the number of members when the load begins.
    pub fn initial_members(&self) -> usize {
        self.voters + usize::from(self.learner)
    }

    /// Returns the number of members, with the one that joins.
    pub fn all_members(&self) -> usize {
        self.initial_members() + usize::from(self.has_fault(|kind| kind == FaultKind::Join))
    }

    /// Returns whether the kind of any fault is `wanted`.
    pub fn has_fault(&self, wanted: impl Fn(FaultKind) -> bool) -> bool {
        self.faults.iter().any(|fault| wanted(fault.kind))
    }

    /// Returns when the first fault begins.
    pub fn first_fault_s(&self) -> Option<f64> {
        let times = self.faults.iter().map(|fault| fault.at_s);
        times.min().map(f64::from)
    }

    /// Returns the members that the clients know.
    pub fn known_members(&self) -> Vec<usize> {
        if self.endpoints.is_empty() {
            return (0..self.voters).collect();
        }
        self.endpoints.clone()
    }

    /// Returns a member's election timeout.
    pub fn election_timeout(&self, member: usize) -> Duration {
        millis(
            *self
                .election_ms
                .get(&member)
                .unwrap_or(&DEFAULT_ELECTION_MS),
        )
    }

    /// Returns the longest election timeout of any voter.
    pub fn longest_election_timeout(&self) -> Duration {
        let timeouts = (0..self.voters).map(|voter| self.election_timeout(voter));
        timeouts.max().unwrap_or_default()
    }

    /// Returns the rate of puts, reads and lists.
    pub fn requests_per_s(&self) -> f64 {
        let bulk: f64 = self.writers.iter().map(|writer| writer.per_s).sum();
        1.5 * self.puts_per_s + self.lists_per_s + bulk
    }

    /// Returns the size of all preloaded values.
    pub fn preloaded_bytes(&self) -> f64 {
        f64::from(self.preload.keys) * f64::from(self.preload.bytes)
    }

    /// Returns why the scenario cannot run, if it cannot.
    pub fn problem(&self) -> Option<&'static str> {
        let streams = self.leases.iter().map(|it| it.member);
        let streams = streams.chain(self.watchers.iter().map(|it| it.member));
        let targets = streams.flatten().chain(self.endpoints.iter().copied());
        let mut targets = targets.chain(self.commands.iter().map(|it| it.member));
        let victims = self.faults.iter().flat_map(|fault| &fault.members);
        let paired = self.pair_links.iter().flat_map(|(pair, _)| pair);
        let settings = self.sync_ms.keys().chain(self.election_ms.keys());
        let mut named = victims
            .chain(paired)
            .chain(settings)
            .chain(&self.etcd_members);
        let rates = self.writers.iter().map(|writer| writer.per_s);
        let lists = Some(self.lists_per_s).filter(|rate| *rate != 0.0);
        let is_rate = |rate: f64| rate > 0.0 && rate <= 1e5;
        let checks = [
            ((1..=7).contains(&self.voters), "it needs 1 to 7 voters"),
            (self.seconds > 0, "its load has no duration"),
            (
                self.quota_mib > 0 && self.election_ms.values().all(|ms| *ms > 0),
                "its quota or an election timeout is 0",
            ),
            (
                self.commands.iter().all(|it| it.at_s < self.seconds),
                "a command does not lie within the load",
            ),
            (
                targets.all(|member| member < self.voters),
                "clients can use only the initial voters",
            ),
            (
                named.all(|member| *member < self.all_members()),
                "it names a member that does not exist",
            ),
            (
                (0..self.all_members()).any(|member| !self.etcd_members.contains(&member)),
                "no member runs Stele",
            ),
            (
                rates.chain([self.puts_per_s]).chain(lists).all(is_rate),
                "a rate is not between 0 and 100,000",
            ),
            (
                self.leases
                    .iter()
                    .all(|it| (1..=it.count).contains(&it.clients)),
                "each lease holder needs at least one lease",
            ),
            (
                self.compaction.is_none_or(|it| it.every_s > 0),
                "compactions need an interval",
            ),
            (
                self.faults.iter().all(|fault| fault.fits(self.seconds)),
                "a fault does not lie within the load",
            ),
            (
                self.faults.iter().all(Fault::has_members),
                "a fault lacks its members",
            ),
            (
                self.faults
                    .iter()
                    .filter(|it| it.kind == FaultKind::Join)
                    .count()
                    <= 1,
                "only one member can join",
            ),
        ];
        checks
            .into_iter()
            .find(|check| !check.0)
            .map(|check| check.1)
    }
}

impl Fault {
    fn fits(&self, seconds: u32) -> bool {
        let left = f64::from(seconds) - f64::from(self.at_s);
        left > 0.0 && self.for_s.is_none_or(|time| time > 0.0 && time <= left)
    }

    fn has_members(&self) -> bool {
        let needed = match self.kind {
            FaultKind::SlowPeerLinks(_) | FaultKind::SlowClientLinks(_) | FaultKind::Join => 0,
            FaultKind::Separated => 2,
            _ => 1,
        };
        self.members.len() >= needed
    }
}
