//! Shutdown notices. A member that shuts down on corruption notifies its peers, and they report it until it is removed or
//! back. An alarm would not do, because every member rejects writes while a CORRUPT alarm is raised.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use go_compat::Hex;
use member::extension::Peer;
use member_api::ShutdownNotice;
use peer_transport::ClientError;

use crate::Integrity;

/// Delay between attempts to notify an unreachable peer.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A member may stay connected, or reconnect, for this long after its notice. A later connection means that it is back.
const LINGER_TIME: Duration = Duration::from_secs(10);

/// Each member's notice, and when it arrived.
pub(super) type Notices = BTreeMap<u64, (Instant, ShutdownNotice)>;

impl Integrity {
    /// Notifies the reachable peers that this member is shutting down. Returns within a bounded
    /// time.
    pub(super) async fn notify_peers_of_shutdown(&self, reason: &str) {
        let peers = self.peers.reachable();
        let timeout = self.member.intervals.peer_request;
        let notify = async |peer: &Peer| {
            while let Err(error) = self.send_notice(peer, reason).await {
                tracing::debug!("remote-peer-id" = %Hex(peer.id), %error, "a member was not told");
                // etcd responds that it does not know the route.
                if !matches!(error, ClientError::Io(_)) {
                    break;
                }
                self.member.runtime.sleep(RETRY_INTERVAL).await;
            }
        };
        let notified = futures_util::future::join_all(peers.iter().map(notify));
        self.member.runtime.timeout(timeout, notified).await;
    }

    /// Records that member `id` is shutting down because its data is corrupt.
    pub(crate) fn on_shutdown_notice(&self, id: u64, reason: String) {
        if id == self.member.id || self.member.membership().member(id).is_none() {
            return;
        }
        let mut all = self.notices.lock();
        let Entry::Vacant(first) = all.entry(id) else {
            return;
        };
        tracing::error!(
            "member-id" = %Hex(id),
            reason,
            "a member has given its data up; remove it and add it again with an empty directory"
        );
        let since = self.member.runtime.unix_time();
        first.insert((
            self.member.runtime.now(),
            ShutdownNotice { id, since, reason },
        ));
    }

    /// Returns the notices of members that have neither been removed nor come back.
    pub(crate) fn current_notices(&self) -> Vec<ShutdownNotice> {
        let mut all = self.notices.lock();
        let membership = self.member.membership();
        all.retain(|id, (received, _)| {
            let since = self.peers.active_since(*id);
            membership.member(*id).is_some()
                && since.is_none_or(|since| since <= *received + LINGER_TIME)
        });
        all.values().map(|(_, notice)| notice.clone()).collect()
    }
}
