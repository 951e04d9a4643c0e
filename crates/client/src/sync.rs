//! Endpoint synchronization with the member list.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::MemberListRequest;

use crate::options::Options;
use crate::{Client, Error};

/// Timeout for one automatic update.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    /// Replaces the endpoints with the client URLs of all started voting members.
    pub async fn sync(&self) -> Result<(), Error> {
        let request = MemberListRequest { linearizable: true };
        let members = self.member_list(request).await?.members;
        let endpoints = members
            .into_iter()
            .filter(|member| !member.name.is_empty() && !member.is_learner)
            .flat_map(|member| member.client_urls)
            .collect();
        self.set_endpoints(endpoints);
        Ok(())
    }

    /// Spawns a task that calls [`Client::sync`] periodically until the last clone is dropped.
    pub(crate) fn spawn_auto_sync(&self) {
        let interval = self.shared.config.sync_interval;
        if interval.is_zero() {
            return;
        }
        let shared = Arc::downgrade(&self.shared);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(interval).await;
                let Some(shared) = shared.upgrade() else {
                    return;
                };
                let options = Options {
                    timeout: Some(SYNC_TIMEOUT),
                    ..Default::default()
                };
                if let Err(error) = (Client { shared, options }).sync().await {
                    tracing::info!(target: "client::sync", %error, "Auto sync endpoints failed.");
                }
            }
        });
    }
}
