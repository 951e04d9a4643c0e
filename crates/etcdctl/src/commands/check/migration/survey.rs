//! Discovery of the members, and the read-only requests that establish the facts about them.

use std::time::Duration;

use api::etcdserverpb::downgrade_request::DowngradeAction;
use api::etcdserverpb::{self as pb, StatusResponse};
use client::Endpoint;
use futures_util::future::join_all;

use super::access::{Access, Connection, describe, is_denied};
use super::certificates::Inspector;
use super::facts::{
    Acceptance, Build, Certificate, Cluster, History, Member, Quota, Release, Server, State, V2,
};
use super::peer_hash::PeerHasher;
use super::{history, v2};
use crate::commands::check::http;

/// The largest member list that is accepted. All members are queried concurrently.
const MAX_MEMBERS: usize = 64;
/// How many of a member's client or peer URLs are tried.
pub const MAX_URLS_PER_MEMBER: usize = 8;

/// A responding member with its connection.
pub struct Target<'a> {
    pub member: &'a Member,
    pub server: &'a Server,
    pub connection: &'a Connection,
    pub peer_urls: &'a [String],
}

/// Surveys the cluster behind the given endpoints. Fails if its members cannot be listed.
pub async fn cluster(
    access: &Access,
    inspector: &Inspector,
    hasher: &PeerHasher,
    hash_timeout: Duration,
) -> Result<Cluster, String> {
    let (given, dead_endpoints) = connect_all(access, &access.endpoints()).await;
    let Some((id, _)) = given.first().map(Connection::ids) else {
        return Err(dead_endpoints.join("; "));
    };
    if let Some(other) = given.iter().find(|other| other.ids().0 != id) {
        let first = &given[0].endpoint;
        let other = &other.endpoint;
        return Err(format!("{first} and {other} belong to different clusters"));
    }
    let listed = list_members(&given).await?;
    let surveys = listed.iter().map(|one| member(access, id, one, &given));
    let (members, connections): (Vec<_>, Vec<_>) = join_all(surveys).await.into_iter().unzip();
    let targets = members.iter().zip(&connections).zip(&listed);
    let targets: Vec<Target<'_>> = targets
        .filter_map(|((member, connection), listed)| {
            Some(Target {
                member,
                server: member.server()?,
                connection: connection.as_ref()?,
                peer_urls: &listed.peer_urls,
            })
        })
        .collect();
    let (alarms, downgrade) = tokio::join!(alarms(&targets), downgrade(&targets));
    let inspections = listed.iter().zip(&members);
    let inspections = inspections.map(|(listed, one)| certificates(access, inspector, listed, one));
    let mut certificates = join_all(inspections).await.concat();
    certificates.extend(inspector.own_files());
    let history = history::compare(&members, &targets, hasher, hash_timeout).await;
    let learners = match history {
        Ok(History::Single | History::Equal { .. }) => {
            history::compare_learners(&targets, hasher, hash_timeout).await
        }
        _ => Vec::new(),
    };
    Ok(Cluster {
        id,
        members,
        dead_endpoints,
        alarms,
        downgrade,
        history,
        learners,
        certificates,
    })
}

/// Connects to all endpoints at once. Returns the connections and the errors.
async fn connect_all(access: &Access, endpoints: &[String]) -> (Vec<Connection>, Vec<String>) {
    let attempts = join_all(endpoints.iter().map(|endpoint| access.connect(endpoint))).await;
    let mut connections = Vec::new();
    let mut errors = Vec::new();
    for (endpoint, attempt) in endpoints.iter().zip(attempts) {
        match attempt {
            Ok(connection) => connections.push(connection),
            Err(error) => errors.push(format!("{endpoint}: {}", describe(&error))),
        }
    }
    (connections, errors)
}

/// Returns the member list, sorted by name, from the first endpoint that serves it.
async fn list_members(given: &[Connection]) -> Result<Vec<pb::Member>, String> {
    let mut errors = Vec::new();
    for Connection {
        client, endpoint, ..
    } in given
    {
        // A local read, so that a cluster without quorum can still be described.
        let request = pb::MemberListRequest {
            linearizable: false,
        };
        let error = match client.member_list(request).await {
            Ok(mut list) if (1..=MAX_MEMBERS).contains(&list.members.len()) => {
                list.members.sort_by(|a, b| a.name.cmp(&b.name));
                return Ok(list.members);
            }
            Ok(list) => format!("the list has {} members", list.members.len()),
            Err(error) => describe(&error),
        };
        errors.push(format!("{endpoint}: {error}"));
    }
    Err(format!("cannot list the members: {}", errors.join("; ")))
}

async fn member(
    access: &Access,
    cluster_id: u64,
    listed: &pb::Member,
    given: &[Connection],
) -> (Member, Option<Connection>) {
    let mut member = Member {
        id: listed.id,
        name: listed.name.clone(),
        is_learner: listed.is_learner,
        state: State::Unstarted,
    };
    if listed.name.is_empty() {
        member.name = format!("{:x}", listed.id);
        return (member, None);
    }
    let surveyed = async {
        let connection = locate(access, cluster_id, listed, given).await?;
        Ok((server(access, &connection).await?, connection))
    };
    match surveyed.await {
        Ok((server, connection)) => {
            member.state = State::Running(Box::new(server));
            (member, Some(connection))
        }
        Err(error) => {
            member.state = State::Unreachable(error);
            (member, None)
        }
    }
}

/// Returns a connection that reaches exactly this member. A given endpoint is preferred, because
/// advertised URLs such as `localhost:2379` often lead elsewhere from this host.
async fn locate(
    access: &Access,
    cluster_id: u64,
    member: &pb::Member,
    given: &[Connection],
) -> Result<Connection, String> {
    let is_member = |connection: &&Connection| connection.ids() == (cluster_id, member.id);
    if let Some(connection) = given.iter().find(is_member) {
        return Ok(connection.clone());
    }
    let urls = &member.client_urls[..member.client_urls.len().min(MAX_URLS_PER_MEMBER)];
    if urls.is_empty() {
        return Err("it advertises no client URL".to_owned());
    }
    let (connections, mut errors) = connect_all(access, urls).await;
    if let Some(connection) = connections.iter().find(is_member) {
        return Ok(connection.clone());
    }
    let strangers = connections.iter().map(|connection| &connection.endpoint);
    errors.extend(strangers.map(|url| format!("{url}: another member responds there")));
    Err(errors.join("; "))
}

async fn server(access: &Access, connection: &Connection) -> Result<Server, String> {
    let endpoint = &connection.endpoint;
    let status = &connection.status;
    let release = Release::parse(&status.version);
    let release = release.ok_or_else(|| format!("{endpoint}: it reports no valid version"))?;
    let (read, cluster_version, metrics) = tokio::join!(
        read(connection),
        cluster_version(access, connection),
        access.get(endpoint, "/metrics"),
    );
    // Without metrics, a Stele member counts as etcd, for which the checks are stricter.
    let metrics = metrics.map_or_default(|response| response.body);
    let is_stele = metrics.contains("\netcd_server_go_version{server_go_version=\"rust");
    let v2 = if is_stele || release >= Release::WITHOUT_V2 {
        Ok(V2::Absent)
    } else {
        v2::inspect(access, endpoint).await
    };
    Ok(Server {
        endpoint: endpoint.clone(),
        version: status.version.clone(),
        release,
        is_stele,
        build: Build::from_metrics(&metrics),
        leader: status.leader,
        read,
        cluster_version,
        db_bytes: u64::try_from(status.db_size).unwrap_or(0),
        quota: quota(status, &metrics),
        v2,
    })
}

async fn certificates(
    access: &Access,
    inspector: &Inspector,
    listed: &pb::Member,
    member: &Member,
) -> Vec<Certificate> {
    let Some(server) = member.server() else {
        return Vec::new();
    };
    // The endpoint is known to work from this host, but an advertised URL may be the one with TLS.
    let endpoint = access.url(&server.endpoint);
    let client_urls = if Endpoint::parse(&endpoint).wants_tls() == Some(true) {
        std::slice::from_ref(&endpoint)
    } else {
        &listed.client_urls
    };
    let (mut all, client) = tokio::join!(
        inspector.peer_urls(&listed.peer_urls, server),
        inspector.client_urls(client_urls),
    );
    if let Some(mut certificate) = client {
        if certificate.acceptance == Acceptance::Accepted
            && server.has_optional_client_certificates()
            && access.admits_anonymous(&certificate.location).await
        {
            certificate.acceptance = Acceptance::MayRequireClients;
        }
        all.push(certificate);
    }
    all
}

/// A linearizable read proves that the member reaches a quorum and has caught up.
async fn read(connection: &Connection) -> Result<(), String> {
    let request = pb::RangeRequest {
        serializable: connection.status.is_learner,
        ..history::probe()
    };
    match connection.client.range(request).await {
        // Permissions are checked after the quorum has responded.
        Err(error) if !is_denied(&error) => Err(describe(&error)),
        _ => Ok(()),
    }
}

async fn cluster_version(access: &Access, connection: &Connection) -> Result<Release, String> {
    match access.get_json(&connection.endpoint, "/version").await {
        Ok(versions) => versions["etcdcluster"]
            .as_str()
            .and_then(Release::parse)
            .ok_or_else(|| "the cluster version is not decided yet".to_owned()),
        // With `--listen-client-http-urls`, the client URL serves only gRPC. Since 3.6, the storage
        // version follows the cluster version.
        Err(error) => Release::parse(&connection.status.storage_version).ok_or(error),
    }
}

/// The status has the quota since 3.6. Before that, only the metrics of later patch releases do.
fn quota(status: &StatusResponse, metrics: &str) -> Quota {
    let from_metrics = || http::metric(metrics, "etcd_server_quota_backend_bytes");
    let bytes = match status.db_size_quota {
        0 => from_metrics().map_or(0, |bytes| bytes as i64),
        bytes => bytes,
    };
    match u64::try_from(bytes) {
        Ok(0) => Quota::NotReported,
        Ok(bytes) => Quota::Bytes(bytes),
        Err(_) => Quota::Disabled,
    }
}

/// Returns a voting member that reaches a quorum and runs at least `release`.
fn healthy_voter<'a>(targets: &'a [Target<'_>], release: Release) -> Option<&'a Target<'a>> {
    targets.iter().find(|Target { member, server, .. }| {
        !member.is_learner && server.read.is_ok() && server.release >= release
    })
}

/// Collects the errors in the members' status. The `Alarm` call goes through the Raft log, so it is
/// used only if no member lists the alarms there.
async fn alarms(targets: &[Target<'_>]) -> Result<Vec<String>, String> {
    let statuses = targets.iter().map(|target| &target.connection.status);
    let errors = statuses.flat_map(|status| &status.errors);
    let mut alarms: Vec<String> = errors.map(|error| error.trim().to_owned()).collect();
    alarms.retain(|error| error != api::Error::NoLeader.text());
    if alarms.is_empty() && healthy_voter(targets, Release::ALARMS_IN_STATUS).is_none() {
        let target = healthy_voter(targets, Release(3, 0)).ok_or("no member is healthy")?;
        let listed = target.connection.client.alarm(pb::AlarmRequest::default());
        let listed = listed.await.map_err(|error| describe(&error))?;
        alarms.extend(listed.alarms.iter().map(|alarm| {
            let id = alarm.member_id;
            let kind = alarm.alarm().as_str_name();
            format!("memberID:{id} alarm:{kind}")
        }));
    }
    alarms.sort();
    alarms.dedup();
    Ok(alarms)
}

async fn downgrade(targets: &[Target<'_>]) -> Result<Option<String>, String> {
    let statuses = targets.iter().map(|target| &target.connection.status);
    let infos: Vec<_> = statuses.filter_map(|s| s.downgrade_info.as_ref()).collect();
    if !infos.is_empty() {
        let enabled = infos.iter().find(|info| info.enabled);
        return Ok(enabled.map(|info| info.target_version.clone()));
    }
    let can_downgrade = |target: &Target<'_>| target.server.release >= Release::DOWNGRADE;
    if !targets.iter().any(can_downgrade) {
        return Ok(None);
    }
    // 3.5 reveals a downgrade only by refusing to validate another one. Validation changes nothing.
    let target = healthy_voter(targets, Release::DOWNGRADE).ok_or("no member is healthy")?;
    let Release(major, minor) = target.server.cluster_version.clone()?;
    let request = pb::DowngradeRequest {
        action: DowngradeAction::Validate as i32,
        version: Release(major, minor.saturating_sub(1)).to_string(),
    };
    match target.connection.client.downgrade(request).await {
        Ok(_) => Ok(None),
        Err(error) if error.is(&api::Error::NotCapable) => Ok(None),
        Err(error) if error.is(&api::Error::DowngradeInProcess) => {
            Ok(Some("the previous release".to_owned()))
        }
        Err(error) => Err(describe(&error)),
    }
}
