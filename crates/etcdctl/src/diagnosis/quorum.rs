//! A quick survey of which members respond and have a leader.
//!
//! It asks the given endpoints, and only if one of them has no leader, the other members that they
//! list. It sends no password or token: a login needs a quorum, and a member without a leader says
//! so before it checks permissions.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{Member, MemberListRequest, MemberListResponse, StatusRequest};
use client::{Client, Code, Config, Error};
use futures_util::future::join_all;

use super::{address, printable};
use crate::connect_failures::ConnectFailures;

/// How long an endpoint has to respond. All endpoints are asked at once.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The most endpoints, members, and client URLs of one member that are asked.
const MAX_PROBES: usize = 16;

/// What is found at an endpoint, from the most to the least informative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    HasLeader,
    NoLeader,
    Refuses,
    Unusable,
    Silent,
    /// The URL leads to another member from this host, as `localhost` does.
    Elsewhere,
    Unstarted,
}

impl State {
    fn responds(self) -> bool {
        matches!(self, Self::HasLeader | Self::NoLeader)
    }

    fn describe(self) -> &'static str {
        match self {
            Self::HasLeader => "has a leader",
            Self::NoLeader => "responds without a leader",
            Self::Refuses => "refuses connections",
            Self::Unusable => "cannot be queried from here",
            Self::Silent => "does not respond",
            Self::Elsewhere => "advertises a URL that leads elsewhere from here",
            Self::Unstarted => "has never started",
        }
    }
}

/// The responses of one endpoint.
struct Probe {
    endpoint: String,
    state: State,
    /// Absent for a learner, and if the list needs a login.
    list: Option<MemberListResponse>,
}

impl Probe {
    fn member_id(&self) -> Option<u64> {
        Some(self.list.as_ref()?.header?.member_id)
    }
}

/// A member or an endpoint in the report.
struct Row {
    label: String,
    state: State,
    is_voter: bool,
}

/// A client without a login, which makes one attempt per call.
struct Prober {
    client: Client,
    failures: Arc<ConnectFailures>,
}

impl Prober {
    async fn new(config: &Config) -> Option<Self> {
        let failures = Arc::new(ConnectFailures::new(None));
        let mut anonymous = Config::new(&config.endpoints);
        anonymous.tls.clone_from(&config.tls);
        anonymous.max_attempts = 1;
        anonymous.observer = failures.clone();
        let client = Client::new(anonymous)
            .await
            .ok()?
            .with_timeout(PROBE_TIMEOUT);
        Some(Self { client, failures })
    }

    async fn probe(&self, endpoint: &str) -> Probe {
        let mut state = State::Unusable;
        let mut list = None;
        if let Ok(client) = self.client.at(endpoint) {
            let endpoints = [endpoint.to_owned()];
            let strict = client.with_leader();
            let local = MemberListRequest {
                linearizable: false,
            };
            let (status, listed) = tokio::join!(
                self.failures
                    .abort(&endpoints, strict.status(StatusRequest {})),
                self.failures.abort(&endpoints, client.member_list(local)),
            );
            state = state_of(status.map(|status| status.leader));
            list = listed.ok();
        }
        let endpoint = endpoint.to_owned();
        Probe {
            endpoint,
            state,
            list,
        }
    }

    async fn probe_all(&self, endpoints: &[String]) -> Vec<Probe> {
        let endpoints = endpoints.iter().take(MAX_PROBES);
        join_all(endpoints.map(|endpoint| self.probe(endpoint))).await
    }

    /// Describes a member from the given endpoint that is known to reach it, or else from its URLs.
    async fn row(&self, member: &Member, given: &[Probe]) -> Row {
        let is_member = |probe: &&Probe| match probe.member_id() {
            Some(id) => id == member.id,
            None => member
                .client_urls
                .iter()
                .any(|url| address(url) == address(&probe.endpoint)),
        };
        let judge = |probe: &Probe| match probe.member_id() {
            Some(id) if id != member.id => (State::Elsewhere, address(&probe.endpoint)),
            _ => (probe.state, address(&probe.endpoint)),
        };
        let found = match given.iter().find(is_member) {
            Some(probe) => Some(judge(probe)),
            None => self
                .probe_all(&member.client_urls)
                .await
                .iter()
                .map(judge)
                .min(),
        };
        let (state, label) = match found {
            Some((state, at)) => (state, format!("{} ({at})", printable(&member.name))),
            None => (State::Unstarted, format!("{:x}", member.id)),
        };
        Row {
            label,
            state,
            is_voter: !member.is_learner,
        }
    }
}

/// Interprets the leader's ID in the response to a request that requires a leader.
fn state_of(leader: Result<u64, Error>) -> State {
    match leader {
        Ok(0) => State::NoLeader,
        Ok(_) => State::HasLeader,
        Err(error) if error.is(&api::Error::NoLeader) => State::NoLeader,
        Err(error)
            if error.is(&api::Error::UserEmpty) || error.is(&api::Error::PermissionDenied) =>
        {
            State::HasLeader
        }
        Err(error) if error.code() == Code::DeadlineExceeded => State::Silent,
        Err(error) if error.to_string().contains("connection refused") => State::Refuses,
        Err(_) => State::Unusable,
    }
}

/// Describes the cluster, if one of the given endpoints responds without a leader.
pub async fn explain(config: &Config) -> Option<Vec<String>> {
    let prober = Prober::new(config).await?;
    let given = prober.probe_all(&config.endpoints).await;
    given.iter().find(|probe| probe.state == State::NoLeader)?;
    let list = given.iter().find_map(|probe| probe.list.as_ref());
    let Some(list) = list.filter(|list| (1..=MAX_PROBES).contains(&list.members.len())) else {
        return Some(report(&endpoint_rows(&given)));
    };
    let mut rows = join_all(list.members.iter().map(|one| prober.row(one, &given))).await;
    rows.sort_by(|a, b| a.label.cmp(&b.label));
    Some(report(&rows))
}

/// Lists the state of each given endpoint, if there are several and none of them responds.
pub async fn list_unavailable(config: &Config) -> Option<Vec<String>> {
    if !(2..=MAX_PROBES).contains(&config.endpoints.len()) {
        return None;
    }
    let given = Prober::new(config)
        .await?
        .probe_all(&config.endpoints)
        .await;
    if given.iter().any(|probe| probe.state.responds()) {
        return None;
    }
    Some(vec![
        "Cluster: none of the given endpoints responds.".to_owned(),
        states(&endpoint_rows(&given)),
    ])
}

/// Returns the rows for endpoints whose members are not known.
fn endpoint_rows(probes: &[Probe]) -> Vec<Row> {
    let row = |probe: &Probe| Row {
        label: address(&probe.endpoint),
        state: probe.state,
        is_voter: false,
    };
    probes.iter().map(row).collect()
}

fn states(rows: &[Row]) -> String {
    let states = rows
        .iter()
        .map(|row| format!("{} {}", row.label, row.state.describe()));
    format!("Members: {}.", states.collect::<Vec<_>>().join("; "))
}

/// Returns the summary, the states and the next step. Without a member list, no row is a voter.
fn report(rows: &[Row]) -> Vec<String> {
    let voters = rows.iter().filter(|row| row.is_voter);
    let responding = voters.clone().filter(|row| row.state.responds()).count();
    let voters = voters.count();
    let leaderless = "no member that responds has a leader.";
    let needed = voters / 2 + 1;
    let counts = format!("{responding} of {voters} voters responded, and a quorum needs {needed}.");
    let restart = "start or reconnect the missing voters. If they are lost for good, see \
                   docs/recovering/quorum.md.";
    let (summary, next) = if rows.iter().any(|row| row.state == State::HasLeader) {
        (
            "not every member has a leader.".to_owned(),
            "use the endpoints that have a leader, and check the peer connections of the others.",
        )
    } else if voters == 0 {
        let limit =
            "Only the given endpoints were asked, because they do not show the member list.";
        (format!("{leaderless} {limit}"), restart)
    } else if responding < needed {
        (format!("{leaderless} {counts}"), restart)
    } else {
        (
            format!("{leaderless} {counts}"),
            "try again, in case an election is under way. Then check the logs and the peer connections.",
        )
    };
    vec![
        format!("Cluster: {summary}"),
        states(rows),
        format!("Next: {next}"),
    ]
}
