//! One member: its responsiveness and its pool of connections for streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use client::{Client, Encoded};
use member_api::method::Method;
use primitives::Mutex;
use tokio::sync::watch;

/// Streams that share a connection. The client's connection window is 32 stream windows, so even if all other streams
/// of a connection are stalled, the remaining one has a full window.
const MAX_STREAMS_PER_CONNECTION: usize = 30;

/// A member of the cluster.
pub(super) struct Member {
    pub endpoint: String,
    /// Sends the probes.
    client: Client,
    responsive: watch::Sender<bool>,
    /// Number of consecutive probes that it has failed while another member has passed.
    failed_probes: AtomicU32,
    /// Each stream holds a reference to its connection, so the reference count is the load. Methods do not mix: a
    /// connection that fails under a flood of watch events must not abort a snapshot.
    pool: Mutex<Vec<(Method, Arc<Client>)>>,
}

impl Member {
    pub fn new(cluster: &Client, endpoint: &str) -> Result<Self, client::Error> {
        Ok(Self {
            endpoint: endpoint.to_owned(),
            client: cluster.at(endpoint)?,
            failed_probes: AtomicU32::new(0),
            responsive: watch::Sender::new(true),
            pool: Mutex::default(),
        })
    }

    /// Returns a connection with room for another stream. The stream must hold it for as long as it
    /// is open.
    pub fn connection(&self, method: Method) -> Result<Arc<Client>, client::Error> {
        let mut pool = self.pool.lock();
        let streams = |connection: &Arc<Client>| Arc::strong_count(connection) - 1;
        let free = pool.iter().find(|(used_for, connection)| {
            *used_for == method && streams(connection) < MAX_STREAMS_PER_CONNECTION
        });
        let connection = match free {
            Some((_, connection)) => Arc::clone(connection),
            None => {
                let connection = Arc::new(self.client.at(&self.endpoint)?);
                pool.push((method, Arc::clone(&connection)));
                connection
            }
        };
        pool.retain(|(used_for, other)| *used_for != method || streams(other) > 0);
        Ok(connection)
    }

    /// Returns when the member has responded to a health check. A member without a leader, or a stuck one,
    /// fails it with `no leader`.
    pub async fn probe(&self) -> Result<(), client::Error> {
        let path = super::path(Method::HealthCheck);
        // As a unary call, it would be retried after that error.
        let (requests, mut responses) = self.client.with_leader().relay_both(path).await?.split();
        // The response side reports a failure.
        let _ = requests.send(&Encoded(Bytes::new())).await;
        drop(requests);
        while responses.message().await?.is_some() {}
        Ok(())
    }

    /// Records whether a probe has found the member cut off. Returns how many in a row have.
    pub fn count_probe(&self, is_cut_off: bool) -> u32 {
        let before = self.failed_probes.load(Ordering::Relaxed);
        let count = if is_cut_off {
            before.saturating_add(1)
        } else {
            0
        };
        self.failed_probes.store(count, Ordering::Relaxed);
        count
    }

    pub fn is_responsive(&self) -> bool {
        *self.responsive.borrow()
    }

    /// Sets the member's responsiveness and returns whether it changed.
    pub fn set_responsive(&self, responsive: bool) -> bool {
        self.responsive
            .send_if_modified(|current| std::mem::replace(current, responsive) != responsive)
    }

    /// Returns when the member is marked unresponsive.
    pub async fn unresponsive(&self) {
        let mut responsive = self.responsive.subscribe();
        // The sender lives in `self`, so this cannot fail.
        let _ = responsive.wait_for(|responsive| !responsive).await;
    }
}
