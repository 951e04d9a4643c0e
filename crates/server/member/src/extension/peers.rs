//! The handle for requests to other members.

use std::sync::Arc;
use std::time::{Duration, Instant};

use peer_transport::routes::{RouteRequest, RouteResponse};
use peer_transport::{ClientError, Versions};

use super::Peer;
use crate::Member;

/// Requests to other members, apart from Raft messages.
#[derive(Clone)]
pub struct Peers(pub(super) Arc<Member>);

impl Peers {
    /// Returns all members except this one.
    pub fn all(&self) -> Vec<Peer> {
        self.0.others()
    }

    /// Returns the peers with a working Raft connection.
    pub fn reachable(&self) -> Vec<Peer> {
        let mut peers = self.all();
        peers.retain(|peer| self.active_since(peer.id).is_some());
        peers
    }

    /// Returns the time since which a member has been continuously reachable.
    pub fn active_since(&self, id: u64) -> Option<Instant> {
        self.0.network.active_since(id)
    }

    /// Fetches a member's release and versions.
    pub async fn versions(
        &self,
        urls: &[String],
        timeout: Duration,
    ) -> Result<Versions, ClientError> {
        self.0.network.versions(urls, timeout).await
    }

    /// Fetches a member's view of the membership.
    pub async fn members(
        &self,
        urls: &[String],
        timeout: Duration,
    ) -> Result<Vec<membership::Member>, ClientError> {
        self.0.network.members(urls, timeout).await
    }

    /// Succeeds once a member has applied everything that was committed before the request.
    pub async fn confirm_caught_up(
        &self,
        urls: &[String],
        timeout: Duration,
    ) -> Result<(), ClientError> {
        // The response follows a linearizable read, in etcd too.
        self.0
            .network
            .downgrade_enabled(urls, timeout)
            .await
            .map(drop)
    }

    /// Sends `request` to one of `urls` after the other, until `parse` accepts the response from
    /// that URL. The timeout applies to each.
    pub async fn request<T>(
        &self,
        urls: &[String],
        request: RouteRequest,
        timeout: Duration,
        parse: impl Fn(&str, RouteResponse) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut result = Err(ClientError::NoResponse);
        for url in urls {
            let response = self.0.network.request(url, request.clone(), timeout).await;
            result = response.and_then(|response| parse(url, response));
            if result.is_ok() {
                break;
            }
        }
        result
    }
}
