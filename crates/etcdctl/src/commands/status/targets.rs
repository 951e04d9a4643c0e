//! The login, and the choice of an endpoint for each member.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{self as pb, MemberListRequest, MemberListResponse};
use cli::Failure;
use client::{Config, Endpoint, Error};
use findings::{Contact, Member};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use super::Schedule;
use crate::commands::check::migration::access::{Access, describe, is_denied};
use crate::connect::{self, Log};
use crate::connect_failures::ConnectFailures;
use crate::{Ctl, globals};

/// The most members or endpoints that are asked.
const MAX_MEMBERS: usize = 64;
/// How long further endpoints get to identify themselves, once one has listed the members.
const GRACE: Duration = Duration::from_millis(300);

/// The members to observe.
pub struct Cluster {
    pub access: Access,
    /// Those that can be asked start as [`Contact::Silent`].
    pub members: Vec<Member>,
    /// Why there is no member list. The members are then the given endpoints.
    pub list_error: Option<String>,
    /// Why the requests are anonymous, although a user was given.
    pub login_error: Option<String>,
    pub needs_login: bool,
}

/// Logs in and lists the members, as far as the state of the cluster allows.
pub async fn discover(
    ctl: &Ctl<'_>,
    config: Config,
    schedule: Schedule,
) -> Result<Cluster, Failure> {
    // The findings name every error, so the client's warnings would only repeat them.
    let log = ctl
        .flag(&globals::DEBUG)
        .then(|| Log::new(ctl.call, &ctl.symptoms));
    let failures = Arc::new(ConnectFailures::new(log));
    let deadline = schedule.discovery();
    let needs_login = !config.user.is_empty();
    let mut given = config.endpoints.clone();
    given.truncate(MAX_MEMBERS);
    let login = Access::log_in(config.clone(), Arc::clone(&failures), schedule.timeout);
    let login = timeout_at(deadline, login).await;
    let (access, login_error) = match login.unwrap_or(Err(Error::DeadlineExceeded)) {
        Ok(access) => (access, None),
        Err(error) if matches!(error, Error::Config(_)) || error.is(&api::Error::AuthFailed) => {
            return Err(connect::failure(error));
        }
        Err(error) => {
            let mut anonymous = config;
            anonymous.user.clear();
            anonymous.password.clear();
            let access = Access::log_in(anonymous, failures, schedule.timeout).await;
            (access.map_err(connect::failure)?, Some(describe(&error)))
        }
    };
    // Older releases list the members without a login, which may have used up the time.
    let listed = list_members(&access, &given, deadline.max(Instant::now() + GRACE)).await;
    let (members, list_error) = match listed {
        Ok(lists) => (listed_members(&access, &lists)?, None),
        Err(error) => (given.into_iter().map(unknown_member).collect(), Some(error)),
    };
    Ok(Cluster {
        access,
        members,
        list_error,
        login_error,
        needs_login,
    })
}

/// Returns the member lists of the given endpoints that respond in time; at least one.
async fn list_members(
    access: &Access,
    given: &[String],
    mut deadline: Instant,
) -> Result<Vec<(String, MemberListResponse)>, String> {
    let list = async |endpoint: &String| {
        // A local read, so that a cluster without a quorum can still be described.
        let request = MemberListRequest {
            linearizable: false,
        };
        let client = access.at(endpoint)?;
        let list = access.call(endpoint, client.member_list(request)).await?;
        Ok::<_, Error>((endpoint.clone(), list))
    };
    let mut pending: FuturesUnordered<_> = given.iter().map(list).collect();
    let mut lists = Vec::new();
    let mut cause = "no endpoint has listed them in time".to_owned();
    while let Ok(Some(result)) = timeout_at(deadline, pending.next()).await {
        match result {
            Ok(list) => {
                lists.push(list);
                deadline = deadline.min(Instant::now() + GRACE);
            }
            Err(error) if is_denied(&error) => "their list needs a login".clone_into(&mut cause),
            Err(error) => cause = format!("their list is not served ({})", describe(&error)),
        }
    }
    // A member that is cut off may have an outdated list.
    lists.sort_by_key(|(_, list)| std::cmp::Reverse(list.header.map(|it| it.raft_term)));
    if lists.is_empty() {
        Err(cause)
    } else {
        Ok(lists)
    }
}

fn listed_members(
    access: &Access,
    lists: &[(String, MemberListResponse)],
) -> Result<Vec<Member>, Failure> {
    let header = |list: &MemberListResponse| list.header.unwrap_or_default();
    let (first, list) = &lists[0];
    let is_foreign = |(_, other): &&(String, MemberListResponse)| {
        header(other).cluster_id != header(list).cluster_id
    };
    if let Some((other, _)) = lists.iter().find(is_foreign) {
        let message = format!("{first} and {other} belong to different clusters");
        return Err(Failure::error(logging::redact_userinfo(&message)));
    }
    let members = list.members.iter().take(MAX_MEMBERS).map(|listed| {
        let given = lists
            .iter()
            .find(|(_, list)| header(list).member_id == listed.id);
        let (endpoint, contact) = match given {
            Some((endpoint, _)) => (endpoint.clone(), Contact::Silent),
            None => advertised_endpoint(listed, &access.url(first)),
        };
        Member {
            id: listed.id,
            name: listed.name.clone(),
            is_learner: listed.is_learner,
            peer_urls: listed.peer_urls.clone(),
            endpoint,
            contact,
        }
    });
    let mut members: Vec<_> = members.collect();
    members.sort_by_key(Member::label);
    Ok(members)
}

/// Chooses the client URL that is most like the `working` endpoint.
fn advertised_endpoint(member: &pb::Member, working: &str) -> (String, Contact) {
    if member.name.is_empty() {
        return (String::new(), Contact::Unstarted);
    }
    let uses_tls = |url: &str| Endpoint::parse(url).wants_tls() == Some(true);
    let urls = member.client_urls.iter();
    let urls = urls.filter(|url| !is_local(url) || is_local(working));
    let best = urls.min_by_key(|url| (is_local(url), uses_tls(url) != uses_tls(working)));
    match best {
        Some(url) => (url.clone(), Contact::Silent),
        None => (
            String::new(),
            Contact::NotAsked("no advertised client URL leads there from this host".to_owned()),
        ),
    }
}

/// Returns whether a URL means the host on which it is used.
fn is_local(url: &str) -> bool {
    let name = Endpoint::parse(url).server_name();
    let host = go_compat::split_host_port(&name).map_or(&*name, |(host, _)| host);
    let is_own = |address: IpAddr| address.is_loopback() || address.is_unspecified();
    url.starts_with("unix") || host == "localhost" || host.parse().is_ok_and(is_own)
}

fn unknown_member(endpoint: String) -> Member {
    Member {
        endpoint,
        contact: Contact::Silent,
        ..Member::default()
    }
}
