//! The top lists of the cluster, added up from those of its members.

use std::cmp::Reverse;
use std::time::Duration;

use api::stelepb::{SlowRequest, TopRequest, TopResponse, Traffic};
use futures_util::future::{FutureExt as _, join_all};
use member_api::{Caller, Frontend, Requirement};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::lists::watcher;
use crate::Console;
use crate::statuses::name_of;
use crate::wire::{Response, base64};

/// The length of each list in each order.
const LIST_LEN: usize = 10;
/// The length of a member's lists. A client that spreads its requests may lead on none of them.
const MEMBER_LIST_LEN: u32 = 100;
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Top {
    window_seconds: u32,
    /// Whether to leave out the other members.
    is_local: bool,
}

impl<F: Frontend> Console<F> {
    pub(super) async fn top(&self, caller: &Caller, request: Top) -> Response {
        let read = || self.top_lists(request).map(Ok);
        Ok(self.member.read_as(caller, Requirement::Root, read).await?)
    }

    async fn top_lists(&self, request: Top) -> Value {
        let view = &self.sources.view;
        let mut members: Vec<_> = view.membership().members().cloned().collect();
        members.retain(|member| member.id == view.id || member.is_started() && !request.is_local);
        let request = TopRequest {
            window_seconds: request.window_seconds,
            limit: MEMBER_LIST_LEN,
        };
        let results = join_all(members.iter().map(|member| self.lists_of(member, request))).await;
        let mut tops = Vec::new();
        let mut missing = Vec::new();
        for (member, result) in members.iter().zip(results) {
            match result {
                Ok(top) => tops.push((name_of(member), top)),
                Err(reason) => missing.push(json!({ "name": name_of(member), "reason": reason })),
            }
        }
        let mut report = report(&tops);
        report["missing"] = missing.into();
        report
    }

    /// Returns a member's lists, or why they are missing.
    async fn lists_of(
        &self,
        member: &membership::Member,
        request: TopRequest,
    ) -> Result<TopResponse, &'static str> {
        let reporter = &self.sources.reporter;
        if member.id == self.sources.view.id {
            return reporter.top(request).await.map_err(|_| "is stopping");
        }
        let top = reporter.fetch_top(&member.peer_urls, request, PEER_TIMEOUT);
        let top = top.await.map_err(|_| "does not respond")?;
        let top = top.ok_or("runs etcd or an older Stele")?;
        // The lists may be newer than this member's permissions. Without a leader, it has to use those.
        let view = &self.sources.view;
        if view.leader() != 0 && timeout(PEER_TIMEOUT, view.catch_up()).await.is_err() {
            return Err("is not shown until this member has caught up with its leader");
        }
        Ok(top)
    }
}

fn report(tops: &[(String, TopResponse)]) -> Value {
    let merged = api::top::merge(&tops.iter().map(|(_, top)| top).collect::<Vec<_>>());
    let total = merged.total.unwrap_or_default();
    let mut members = Vec::new();
    let mut watchers = Vec::new();
    let mut requests = Vec::new();
    for (name, top) in tops {
        members.push(Traffic {
            name: name.clone().into(),
            ..top.total.clone().unwrap_or_default()
        });
        watchers.extend(top.slow_watchers.iter().map(|slow| (name, slow)));
        requests.extend(top.slow_requests.iter().map(|slow| (name, slow)));
    }
    watchers.sort_by_key(|(_, slow)| Reverse(slow.lag));
    requests.sort_by_key(|(_, slow)| slow.age_millis);
    let watchers = watchers.iter().take(LIST_LEN).map(|(member, slow)| {
        let mut row = watcher(slow);
        row["member"] = member.as_str().into();
        row
    });
    let requests = requests.iter().take(LIST_LEN);
    json!({
        "window_millis": merged.window_millis,
        "total": traffic(&total),
        "members": busiest(members, &total),
        "prefixes": busiest(merged.prefixes, &total),
        "users": busiest(merged.users, &total),
        "clients": busiest(merged.clients, &total),
        "connections": busiest(merged.connections, &total),
        "methods": busiest(merged.methods, &total),
        "slow_watchers": watchers.collect::<Value>(),
        "slow_requests": requests.map(|(member, slow)| slow_request(member, slow)).collect::<Value>(),
    })
}

/// Returns the rows that lead by time or by bytes, ordered by load.
fn busiest(mut rows: Vec<Traffic>, total: &Traffic) -> Value {
    rows.sort_by_key(|row| Reverse(row.nanoseconds));
    let mut by_bytes: Vec<_> = rows.into_iter().enumerate().collect();
    by_bytes.sort_by_key(|(_, row)| Reverse(api::top::bytes(row)));
    let ranked = by_bytes.into_iter().enumerate();
    let kept = ranked.filter(|(by_bytes, (by_time, _))| *by_bytes.min(by_time) < LIST_LEN);
    let mut rows: Vec<_> = kept.map(|(_, (_, row))| row).collect();
    rows.sort_by(|a, b| api::top::load(b, total).total_cmp(&api::top::load(a, total)));
    rows.iter().map(traffic).collect()
}

fn traffic(traffic: &Traffic) -> Value {
    json!({
        "name": base64(&traffic.name),
        "requests": traffic.requests,
        "nanoseconds": traffic.nanoseconds,
        "bytes": api::top::bytes(traffic),
    })
}

fn slow_request(member: &str, request: &SlowRequest) -> Value {
    json!({
        "member": member,
        "age_millis": request.age_millis,
        "method": request.method,
        "key": base64(&request.key),
        "client": request.client,
        "user": request.user,
        "nanoseconds": request.nanoseconds,
        "queue": request.queue_nanoseconds,
        "raft": request.raft_nanoseconds,
        "sync": request.sync_nanoseconds,
        "apply": request.apply_nanoseconds,
    })
}
