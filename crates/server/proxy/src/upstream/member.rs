//! One member: its responsiveness and its pool of connections for streams.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Encoded};
use member_api::method::Method;
use primitives::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Streams that share a connection. The client's connection window is 32 stream windows, so even if all other streams
/// of a connection are stalled, the remaining one has a full window.
const MAX_STREAMS_PER_CONNECTION: usize = 30;
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Consecutive probes that only the spare connection must pass to replace the others. They outlast a
/// retransmission, and the time in which stranded calls are failed.
const MIN_SPARE_RESPONSES: u32 = 3;
/// Age at which a spare connection that does not respond is dialed again, because it may be dead too.
const MAX_SPARE_AGE: Duration = Duration::from_secs(20);

/// A member of the cluster.
pub(super) struct Member {
    pub endpoint: String,
    /// Sends the probes.
    client: Client,
    spare: Mutex<Option<Spare>>,
    responsive: watch::Sender<bool>,
    /// Number of consecutive probes that it has failed while another member has passed.
    failed_probes: AtomicU32,
    /// Each stream holds a reference to its connection, so the reference count is the load. Methods do not mix: a
    /// connection that fails under a flood of watch events must not abort a snapshot.
    pool: Mutex<Vec<(Method, Arc<Client>)>>,
}

impl Member {
    pub fn new(cluster: &Client, endpoint: &str) -> Result<Self, client::Error> {
        Ok(Self::with_client(cluster.at(endpoint)?, endpoint))
    }

    fn with_client(client: Client, endpoint: &str) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            client,
            spare: Mutex::default(),
            failed_probes: AtomicU32::new(0),
            responsive: watch::Sender::new(true),
            pool: Mutex::default(),
        }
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

    /// Returns the result of a health check, or `None` after a timeout. A member without a leader, or a stuck
    /// one, fails it with `no leader`.
    pub async fn probe(&self) -> Option<Result<(), client::Error>> {
        let spare = self.spare.lock().take();
        let check_spare = async { spare?.check().await };
        match tokio::join!(check_health(&self.client), check_spare) {
            (Probe::Finished(result), _) => Some(result),
            // The client redials by itself.
            (Probe::NotConnected, _) => None,
            (Probe::Silent, spare) => {
                let dial = || self.client.at(&self.endpoint).ok().map(Spare::new);
                *self.spare.lock() = spare.or_else(dial);
                None
            }
        }
    }

    /// Returns this member with new connections, if the probes have shown that the current ones are dead.
    pub fn reconnected(&self) -> Option<Self> {
        let is_proven = |spare: &mut Spare| spare.responses >= MIN_SPARE_RESPONSES;
        let spare = self.spare.lock().take_if(is_proven)?;
        let member = Self::with_client(spare.client, &self.endpoint);
        member.set_responsive(self.is_responsive());
        Some(member)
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

/// A second connection for probes, which exists while the first one is silent. A frozen member or a full link
/// delays both, but a member that has moved to a new address responds on this one.
struct Spare {
    client: Client,
    created: Instant,
    /// Number of consecutive probes that got a response.
    responses: u32,
}

impl Spare {
    fn new(client: Client) -> Self {
        Self {
            client,
            created: Instant::now(),
            responses: 0,
        }
    }

    /// Probes the connection, and returns it unless it has expired.
    async fn check(mut self) -> Option<Self> {
        self.responses = match check_health(&self.client).await {
            Probe::Finished(_) => self.responses + 1,
            Probe::NotConnected | Probe::Silent => 0,
        };
        (self.responses > 0 || self.created.elapsed() < MAX_SPARE_AGE).then_some(self)
    }
}

/// The outcome of a health check on one connection.
enum Probe {
    Finished(Result<(), client::Error>),
    NotConnected,
    /// The request was sent, but timed out.
    Silent,
}

async fn check_health(client: &Client) -> Probe {
    let mut unfinished = Probe::NotConnected;
    let call = async {
        let path = super::path(Method::HealthCheck);
        // As a unary call, it would be retried after `no leader`.
        let (requests, mut responses) = client.with_leader().relay_both(path).await?.split();
        unfinished = Probe::Silent;
        // The response side reports a failure.
        let _ = requests.send(&Encoded(Bytes::new())).await;
        drop(requests);
        while responses.message().await?.is_some() {}
        Ok(())
    };
    let result = timeout(PROBE_TIMEOUT, call).await;
    result.map_or(unfinished, Probe::Finished)
}
