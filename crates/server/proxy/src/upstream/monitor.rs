//! Background tasks that maintain the list of members: liveness probes and endpoint sync.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb as pb;
use futures_util::future::join_all;
use tokio::time::sleep;

use super::Upstream;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive `no leader` responses that take a member out of rotation while another has a leader. They
/// outlast the time for which an isolated leader still reports itself.
const MAX_LEADERLESS_PROBES: u32 = 3;
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

impl Upstream {
    /// Takes frozen, cut-off and stuck members out of rotation. Their connections stay open, so only a probe can detect them.
    pub(super) async fn probe_members(self: Arc<Self>) {
        loop {
            sleep(PROBE_INTERVAL).await;
            let members = self.members().clone();
            if members.len() < 2 {
                self.has_serving_member.store(false, Ordering::Relaxed);
                continue;
            }
            let results = join_all(members.iter().map(|member| member.probe())).await;
            // If no member responds, moving streams gains nothing, and the fault may be the proxy's own.
            let all_failed = results.iter().all(Option::is_none);
            let any_serves = results.iter().any(|result| matches!(result, Some(Ok(()))));
            self.has_serving_member.store(any_serves, Ordering::Relaxed);
            let mut lost = false;
            for (member, result) in members.iter().zip(results) {
                let lacks_leader =
                    matches!(&result, Some(Err(error)) if error.is(&api::Error::NoLeader));
                let is_cut_off =
                    member.count_probe(lacks_leader && any_serves) >= MAX_LEADERLESS_PROBES;
                let responsive = result.is_some() && !is_cut_off || all_failed;
                let endpoint = &member.endpoint;
                match (member.set_responsive(responsive), responsive) {
                    (true, true) => tracing::info!(endpoint, "member is back in rotation"),
                    (true, false) if is_cut_off => tracing::warn!(endpoint, "member cannot serve"),
                    (true, false) => {
                        tracing::warn!(endpoint, "member is unresponsive");
                        lost = true;
                    }
                    (false, _) => {}
                }
            }
            self.replace_dead_connections();
            self.update_balancer();
            if lost {
                self.member_lost.notify_waiters();
            }
        }
    }

    /// Abandons all connections to each member that responds only on a new one. TCP would take up to 15 minutes
    /// to close them.
    fn replace_dead_connections(&self) {
        for member in self.members().iter_mut() {
            let Some(reconnected) = member.reconnected() else {
                continue;
            };
            let old = std::mem::replace(member, Arc::new(reconnected));
            tracing::info!(endpoint = old.endpoint, "replaced dead connections");
            // If all members fell silent together, streams and unary calls still use these connections.
            old.set_responsive(false);
            let endpoints = self.client.endpoints();
            let others = endpoints.iter().filter(|other| **other != old.endpoint);
            self.client.set_endpoints(others.cloned().collect());
            self.client.set_endpoints(endpoints);
        }
    }

    /// Refreshes the endpoints from the member list (`--endpoints-auto-sync-interval`).
    pub(super) async fn sync_members(self: Arc<Self>, interval: Duration) {
        loop {
            sleep(interval).await;
            if let Err(error) = self.sync_once().await {
                tracing::info!(%error, "Auto sync endpoints failed.");
            }
        }
    }

    async fn sync_once(&self) -> Result<(), client::Error> {
        let client = self.client.with_timeout(SYNC_TIMEOUT);
        let request = pb::MemberListRequest { linearizable: true };
        let members = client.member_list(request).await?.members;
        let endpoints: Vec<String> = members
            .into_iter()
            .filter(|member| !member.name.is_empty() && !member.is_learner)
            .flat_map(|member| member.client_urls)
            .collect();
        let unchanged = self.members().iter().map(|m| &m.endpoint).eq(&endpoints);
        if !unchanged && !endpoints.is_empty() {
            self.set_members(&endpoints)?;
            tracing::info!(endpoints = %logging::Json(endpoints), "set etcd endpoints by autoSync");
        }
        Ok(())
    }
}
