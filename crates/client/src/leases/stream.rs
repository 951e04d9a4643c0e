//! One keep-alive stream and the renewals that are in flight on it.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use api::Code;
use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::time::Instant;

use crate::rpc::LEASE_KEEP_ALIVE;
use crate::{Client, Error, Messages, Requests, Status};

/// A response and the time of its request. The lease lives for at least its TTL from that time.
pub(crate) type Renewal = (LeaseKeepAliveResponse, Instant);

pub(crate) struct LeaseStream {
    requests: Requests<LeaseKeepAliveRequest>,
    responses: Messages<LeaseKeepAliveResponse>,
    /// At most one request per lease, because `in_flight` covers it.
    outbox: VecDeque<LeaseKeepAliveRequest>,
    in_flight: HashMap<i64, Instant>,
}

impl LeaseStream {
    /// Opens a stream with the current token: a login can take longer than a lease has left.
    pub(crate) async fn open(client: &Client) -> Result<Self, Error> {
        client.replace_invalid_token().await?;
        let stream = client.open_duplex(LEASE_KEEP_ALIVE, None).await?;
        // A standby connection saves the handshake when this member stalls.
        client.shared.balancer.connect_all();
        let (requests, responses) = stream.split();
        Ok(Self {
            requests,
            responses,
            outbox: VecDeque::new(),
            in_flight: HashMap::new(),
        })
    }

    /// Queues a renewal unless one is in flight for this lease.
    pub(crate) fn renew(&mut self, id: i64) {
        if let Entry::Vacant(entry) = self.in_flight.entry(id) {
            entry.insert(Instant::now());
            self.outbox.push_back(LeaseKeepAliveRequest { id });
        }
    }

    pub(crate) fn mark_suspect(&self) {
        self.responses.mark_suspect();
    }

    /// Sends queued renewals and returns the next response. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Renewal, Error> {
        loop {
            let response = tokio::select! {
                response = self.responses.message() => response?,
                () = self.requests.send_first(&mut self.outbox), if !self.outbox.is_empty() => continue,
            };
            let closed = || Status::new(Code::Unavailable, "the member closed the stream");
            let response = response.ok_or_else(closed)?;
            if let Some(requested) = self.in_flight.remove(&response.id) {
                return Ok((response, requested));
            }
        }
    }
}
