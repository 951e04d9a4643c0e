//! Shutdown notices. A member that shuts down on corruption notifies its peers, and they report it until it is removed or
//! back. An alarm would not do, because every member rejects writes while a CORRUPT alarm is raised.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use go_compat::Hex;
use locks::{Mutex, MutexGuard};
use service::ShutdownNotice;
use transport::ClientError;

use crate::Member;
use crate::peers::Peer;

/// Delay between attempts to notify an unreachable peer.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A member may stay connected, or reconnect, for this long after its notice. A later connection means that it is back.
const LINGER_TIME: Duration = Duration::from_secs(10);

/// The notices of other members.
#[derive(Debug, Default)]
pub(super) struct Notices(Mutex<Received>);

/// Each member's notice, and when it arrived.
type Received = BTreeMap<u64, (Instant, ShutdownNotice)>;

impl Notices {
    fn lock(&self) -> MutexGuard<'_, Received> {
        self.0.lock()
    }
}

impl Member {
    /// Notifies the reachable peers that this member is shutting down. Returns within a bounded
    /// time.
    pub(super) async fn notify_peers_of_shutdown(&self, reason: &str) {
        let (peers, timeout) = (self.reachable_peers(), self.intervals.peer_request);
        let notify = async |peer: &Peer| {
            while let Err(error) = self
                .network
                .notify_of_shutdown(&peer.urls, reason, timeout)
                .await
            {
                tracing::debug!("remote-peer-id" = %Hex(peer.id), %error, "a member was not told");
                // etcd responds that it does not know the route.
                if !matches!(error, ClientError::Io(_)) {
                    break;
                }
                self.runtime.sleep(RETRY_INTERVAL).await;
            }
        };
        let notified = futures_util::future::join_all(peers.iter().map(notify));
        self.runtime.timeout(timeout, notified).await;
    }

    /// Records that member `id` is shutting down because its data is corrupt.
    pub(crate) fn on_shutdown_notice(&self, id: u64, reason: String) {
        if id == self.id || self.membership().member(id).is_none() {
            return;
        }
        let mut all = self.integrity.notices.lock();
        let Entry::Vacant(first) = all.entry(id) else {
            return;
        };
        tracing::error!(
            "member-id" = %Hex(id),
            reason,
            "a member has given its data up; remove it and add it again with an empty directory"
        );
        let since = self.runtime.unix_time();
        first.insert((self.runtime.now(), ShutdownNotice { id, since, reason }));
    }

    /// Returns the notices of members that have neither been removed nor come back.
    pub(crate) fn shutdown_notices(&self) -> Vec<ShutdownNotice> {
        let mut all = self.integrity.notices.lock();
        let membership = self.membership();
        all.retain(|id, (received, _)| {
            let since = self.network.active_since(*id);
            membership.member(*id).is_some()
                && since.is_none_or(|since| since <= *received + LINGER_TIME)
        });
        all.values().map(|(_, notice)| notice.clone()).collect()
    }
}
