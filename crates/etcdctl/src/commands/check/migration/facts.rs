//! What the survey learns about a cluster. An `Err` says why a fact could not be established.

use std::fmt;

/// The major and minor number of an etcd release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(pub u32, pub u32);

impl Release {
    /// The oldest release that can share a cluster with Stele, also with authentication.
    pub const ROLLING: Self = Self(3, 1);
    /// The oldest release that `--act-as-release` accepts.
    pub const ROLLBACK: Self = Self(3, 2);
    /// The first release with `--enable-v2`.
    pub const V2_OPTIONAL: Self = Self(3, 2);
    /// The first release with `HashKV`.
    pub const HASH_KV: Self = Self(3, 3);
    /// The first release whose status lists the alarms.
    pub const ALARMS_IN_STATUS: Self = Self(3, 4);
    /// The first release in which a trusted CA file makes client certificates mandatory.
    pub const CA_REQUIRES_CLIENTS: Self = Self(3, 4);
    /// The first release that lists the members only after a login, in its newest patch.
    pub const LOGIN_FOR_LISTS: Self = Self(3, 5);
    /// The first release without the `error` field in JSON errors.
    pub const NEW_JSON_ERRORS: Self = Self(3, 6);
    /// The first release with `Downgrade`.
    pub const DOWNGRADE: Self = Self(3, 5);
    /// The first release that refuses to start with v2 keys.
    pub const WITHOUT_V2: Self = Self(3, 6);
    /// The release that Stele implements.
    pub const OWN: Self = Self(3, 7);

    /// Parses a version such as `3.5.37` or `3.8.0-alpha.0`.
    pub fn parse(version: &str) -> Option<Self> {
        let mut numbers = version.split('.').map(str::parse);
        Some(Self(numbers.next()?.ok()?, numbers.next()?.ok()?))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

#[derive(Clone, Debug)]
pub struct Cluster {
    pub id: u64,
    /// All members of the member list, sorted by name.
    pub members: Vec<Member>,
    /// The endpoints given by the user that did not respond, each with its error.
    pub dead_endpoints: Vec<String>,
    /// Active alarms, and other errors that members report in their status.
    pub alarms: Result<Vec<String>, String>,
    /// The target version of a downgrade in progress.
    pub downgrade: Result<Option<String>, String>,
    pub history: Result<History, String>,
    /// For each running learner, its name and how its data compares with a voting member's.
    pub learners: Vec<(String, Result<History, String>)>,
    pub certificates: Vec<Certificate>,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub id: u64,
    /// The name, or the ID of a member that has not started.
    pub name: String,
    pub is_learner: bool,
    pub state: State,
}

#[derive(Clone, Debug)]
pub enum State {
    /// The member was added but has never run.
    Unstarted,
    /// The member did not respond; holds the error.
    Unreachable(String),
    Running(Box<Server>),
}

/// A member that responds.
#[derive(Clone, Debug)]
pub struct Server {
    pub endpoint: String,
    pub version: String,
    pub release: Release,
    pub is_stele: bool,
    /// The build of a Stele member, unless it is too old to report one.
    pub build: Option<Build>,
    /// The ID of the leader that this member knows; 0 if there is none.
    pub leader: u64,
    /// The outcome of a read, which is linearizable unless the member is a learner.
    pub read: Result<(), String>,
    pub cluster_version: Result<Release, String>,
    pub db_bytes: u64,
    pub quota: Quota,
    pub v2: Result<V2, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    Bytes(u64),
    Disabled,
    NotReported,
}

/// A certificate that the cluster uses.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// What `location` is, such as `peer URL`.
    pub kind: &'static str,
    /// The URL at which it is presented, or its file.
    pub location: String,
    pub acceptance: Acceptance,
    /// Why etcd 3.7 rejects it, if it is of a kind that only Stele accepts.
    pub rejected_by_etcd: Option<&'static str>,
}

/// A build of Stele.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Build {
    pub version: String,
    pub commit: String,
}

impl Build {
    /// Returns the build of this tool.
    pub fn own() -> Self {
        Self {
            version: build_info::VERSION.to_owned(),
            commit: build_info::COMMIT.to_owned(),
        }
    }

    /// Reads a member's build from its metrics.
    pub fn from_metrics(metrics: &str) -> Option<Self> {
        let labels = metrics
            .lines()
            .find_map(|line| line.strip_prefix("stele_build_info{"))?;
        let label = |name: &str| {
            let value = labels
                .split(',')
                .find_map(|label| label.strip_prefix(name))?;
            Some(value.strip_prefix("=\"")?.split('"').next()?.to_owned())
        };
        Some(Self {
            version: label("version")?,
            commit: label("commit")?,
        })
    }
}

impl std::fmt::Display for Build {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Stele {} (commit {:.40})", self.version, self.commit)
    }
}

/// What Stele would do with a certificate. The strings are the reasons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Acceptance {
    Accepted,
    /// The certificate is acceptable, but that of its CA was not available.
    UnknownCa,
    /// Stele would reject a client certificate like this one.
    Doubtful(String),
    /// The port admits clients without a certificate, which Stele does not if it has a CA file.
    MayRequireClients,
    /// The certificate could not be fetched.
    Unseen(String),
    /// A Stele member would start with it, but no other could connect.
    RejectedByPeers(String),
    /// A Stele member would not start with it.
    Rejected(String),
}

/// What a member shows of the v2 store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum V2 {
    /// The server would not have started with v2 keys.
    Absent,
    /// The v2 API is switched off, but the store may hold keys.
    Off,
    Served {
        /// The number of keys seen, which omits hidden ones and those beyond the response limit.
        keys: usize,
        /// Whether v2 authentication is enabled, or v2 users exist.
        has_auth: bool,
    },
}

/// The outcome of comparing the data of several members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum History {
    /// There is only one voting member.
    Single,
    Equal {
        revision: i64,
        /// The number of members that have `HashKV`.
        hashed: usize,
        /// The number of members that were compared.
        compared: usize,
    },
    /// The members differ; holds the evidence.
    Diverged(String),
}

impl Server {
    /// Whether a trusted CA file alone does not make this server request client certificates.
    pub fn has_optional_client_certificates(&self) -> bool {
        !self.is_stele && self.release < Release::CA_REQUIRES_CLIENTS
    }

    /// Returns the third number of the version.
    pub fn patch(&self) -> Option<u32> {
        self.version.split(['.', '-', '+']).nth(2)?.parse().ok()
    }
}

impl Member {
    pub fn server(&self) -> Option<&Server> {
        match &self.state {
            State::Running(server) => Some(server),
            _ => None,
        }
    }
}

impl Cluster {
    /// Iterates over the members that respond.
    pub fn servers(&self) -> impl Iterator<Item = (&Member, &Server)> {
        let members = self.members.iter();
        members.filter_map(|member| Some((member, member.server()?)))
    }

    /// Returns the names of the responding members that satisfy `predicate`, or `None`.
    pub fn names(&self, predicate: impl Fn(&Server) -> bool) -> Option<String> {
        let matching = self.servers().filter(|(_, server)| predicate(server));
        let names: Vec<&str> = matching.map(|(member, _)| &*member.name).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Returns the names of the Stele members that do not hold the cluster version at `version`,
    /// although they could.
    pub fn not_acting_as(&self, version: Release) -> Option<String> {
        let can_act = version >= Release::ROLLBACK;
        self.names(|server| can_act && server.is_stele && server.release > version)
    }

    /// Returns the leader, if all responding members name the same one.
    pub fn leader(&self) -> Option<&Member> {
        let mut leaders = self.servers().map(|(_, server)| server.leader);
        let id = leaders
            .next()
            .filter(|first| leaders.all(|id| id == *first))?;
        self.members.iter().find(|member| member.id == id)
    }

    pub fn voters(&self) -> usize {
        self.members.iter().filter(|m| !m.is_learner).count()
    }

    /// Returns the cluster version, if all responding members report the same one.
    pub fn version(&self) -> Result<Release, String> {
        let mut found = None;
        for (member, server) in self.servers() {
            let version = server.cluster_version.clone();
            let version = version.map_err(|error| format!("{}: {error}", member.name))?;
            if *found.get_or_insert(version) != version {
                return Err("the members report different cluster versions".to_owned());
            }
        }
        found.ok_or_else(|| "no member responds".to_owned())
    }
}
