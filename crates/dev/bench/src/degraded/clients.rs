//! The load of a degraded run: puts, reads and lease renewals in an open loop, and bulk traffic.

use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use api::Status;
use api::etcdserverpb::{LeaseKeepAliveRequest, PutRequest};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use testkit::grpc::Clients;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::cells::Fault;
use super::members::{INITIAL, Members};
use crate::database;

/// The timeout of every request. It exceeds the servers' own timeout of 7 s: a shorter one would
/// fail most of etcd's requests on the slowest disks, and leave nothing to compare with.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two puts, and between two reads.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
const VALUE_BYTES: usize = 256;

/// The TTL of all leases.
pub const LEASE_TTL_SECONDS: i64 = 10;
/// Time between two batches of renewals on a stream, as in etcd's Go client.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of batches that the leases of a client are divided into: each is renewed every 3 s.
const RENEWAL_BATCHES: usize = 6;

/// Size of a large value.
pub const LARGE_BYTES: usize = 500_000;
/// The prefix of the preloaded large values.
pub const LARGE_PREFIX: &str = "large/";
/// Number of lists in flight, all on one connection.
const CONCURRENT_LISTS: usize = 2;
/// Large puts come in bursts that average 4 MB/s and fill a peer link for 0.8 s each.
const PUTS_PER_BURST: usize = 16;
const BURST_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the response if the request succeeds within [`REQUEST_TIMEOUT`].
pub async fn within_timeout<T>(request: impl Future<Output = Result<T, Status>>) -> Option<T> {
    timeout(REQUEST_TIMEOUT, request).await.ok()?.ok()
}

/// Repeats `attempt` until it returns a value.
pub async fn retry<T, F: Future<Output = Option<T>>>(attempt: impl Fn() -> F) -> T {
    loop {
        if let Some(value) = attempt().await {
            return value;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the number of leases that each of the three clients renews. A proxy or an API server
/// renews many on the connection that also carries its lists.
pub fn leases_per_client(fault: Fault) -> usize {
    let per_batch = if matches!(fault, Fault::ClientLinks(_)) {
        16
    } else {
        2
    };
    per_batch * RENEWAL_BATCHES
}

/// The load of one run. Each method sends requests from `start` to `end` and waits for the last
/// responses.
pub struct Load<'a> {
    /// The cluster.
    pub members: &'a Members,
    /// When the first request is due.
    pub start: Instant,
    /// No request is due at or after this time.
    pub end: Instant,
}

fn percent(part: usize, total: usize) -> f64 {
    100.0 * part as f64 / total.max(1) as f64
}

async fn put(mut clients: Clients, put: PutRequest) -> Result<(), Status> {
    clients.kv.put(put).await.map(drop)
}

impl Load<'_> {
    /// Returns the times from `start` to `end`, `interval` apart.
    fn schedule(&self, interval: Duration) -> impl Iterator<Item = Instant> {
        std::iter::successors(Some(self.start), move |due| Some(*due + interval))
            .take_while(|due| *due < self.end)
    }

    /// Sends a request at each of `times`, to the members in turn, and returns how many were served
    /// and how many were sent.
    async fn open_loop<T, F: Future<Output = Result<T, Status>>>(
        &self,
        times: impl Iterator<Item = Instant>,
        request: impl Fn(Clients, usize) -> F,
    ) -> (usize, usize) {
        let request = &request;
        let calls = times.enumerate().map(|(number, due)| async move {
            sleep_until(due).await;
            let call = request(self.members.connection(number), number);
            within_timeout(call).await.is_some()
        });
        let served = join_all(calls).await;
        (
            served.iter().filter(|served| **served).count(),
            served.len(),
        )
    }

    /// Sends small puts, and returns the percentage served.
    pub async fn puts(&self) -> f64 {
        let request = |clients, number| {
            let value = database::value(number as u64, VALUE_BYTES);
            put(clients, client::put(database::key("small/", number), value))
        };
        let (served, sent) = self
            .open_loop(self.schedule(REQUEST_INTERVAL), request)
            .await;
        percent(served, sent)
    }

    /// Sends linearizable reads, and returns the percentage served.
    pub async fn reads(&self) -> f64 {
        let request = |mut clients: Clients, _| async move { clients.revision().await };
        let (served, sent) = self
            .open_loop(self.schedule(REQUEST_INTERVAL), request)
            .await;
        percent(served, sent)
    }

    /// Renews the leases with IDs from 1, and returns the percentage of renewals served.
    pub async fn renewals(&self) -> f64 {
        let count = leases_per_client(self.members.fault);
        let batch_len = count / RENEWAL_BATCHES;
        let clients = (0..INITIAL).map(|client| {
            let mut ids = (1..=count)
                .map(move |n| (client * count + n) as i64)
                .cycle();
            let times = self.schedule(RENEWAL_INTERVAL);
            let batches = times.map(|due| (due, ids.by_ref().take(batch_len).collect()));
            self.renew(client, batches.collect())
        });
        let served = join_all(clients).await.into_iter().sum();
        percent(
            served,
            INITIAL * batch_len * self.schedule(RENEWAL_INTERVAL).count(),
        )
    }

    /// Sends one client's batches, on a new stream after each failure. Returns the number served.
    async fn renew(&self, client: usize, mut batches: VecDeque<(Instant, Vec<i64>)>) -> usize {
        let mut served = 0;
        while let Some((due, _)) = batches.front() {
            sleep_until(*due).await;
            let stream =
                renew_on_stream(self.members.connection(client), &mut batches, &mut served);
            if timeout_at(self.end + REQUEST_TIMEOUT, stream)
                .await
                .is_err()
            {
                break;
            }
        }
        served
    }

    /// Sends the bulk traffic of a link fault, and returns the MB/s that were served.
    pub async fn bulk(&self) -> Option<f64> {
        let values = match self.members.fault {
            Fault::PeerLinks(_) => self.large_puts().await,
            Fault::ClientLinks(_) => {
                let lists = join_all((0..CONCURRENT_LISTS).map(|_| self.lists())).await;
                lists.into_iter().sum()
            }
            Fault::Syncs(..) | Fault::Cpu(_) => return None,
        };
        Some((values * LARGE_BYTES) as f64 / 1e6 / (self.end - self.start).as_secs_f64())
    }

    /// Sends bursts of large puts, and returns the number served.
    async fn large_puts(&self) -> usize {
        let value = database::value(0, LARGE_BYTES);
        let times = self
            .schedule(BURST_INTERVAL)
            .flat_map(|due| [due; PUTS_PER_BURST]);
        let request = |clients, _| put(clients, client::put("bulk", value.clone()));
        self.open_loop(times, request).await.0
    }

    /// Reads lists in a closed loop on the connection of the first renewing client, and returns the
    /// number of values received.
    async fn lists(&self) -> usize {
        let mut values = 0;
        let list = || async {
            let mut clients = self.members.connection(0);
            within_timeout(clients.kv.range(client::get_prefix(LARGE_PREFIX))).await
        };
        while let Ok(response) = timeout_at(self.end, retry(list)).await {
            values += response.get_ref().kvs.len();
        }
        values
    }
}

/// Sends each batch of renewals when it is due, until all have a response or the stream fails.
async fn renew_on_stream(
    mut clients: Clients,
    batches: &mut VecDeque<(Instant, Vec<i64>)>,
    served: &mut usize,
) {
    let capacity = batches.iter().map(|(_, ids)| ids.len()).sum();
    let (requests, mut queue) = mpsc::channel(capacity);
    // etcd sends its response headers with the first response, so the call must not be awaited first.
    let call = clients
        .lease
        .lease_keep_alive(stream::poll_fn(move |cx| queue.poll_recv(cx)));
    let responses = stream::once(async { Ok::<_, Status>(call.await?.into_inner()) });
    let mut responses = pin!(responses.try_flatten());
    let mut pending: HashMap<i64, VecDeque<Instant>> = HashMap::new();
    while !batches.is_empty() || pending.values().any(|times| !times.is_empty()) {
        while let Some((due, ids)) = batches.pop_front_if(|(due, _)| *due <= Instant::now()) {
            for id in ids {
                pending.entry(id).or_default().push_back(due);
                // A closed stream also ends the responses.
                let _ = requests.try_send(LeaseKeepAliveRequest { id });
            }
        }
        let next = batches
            .front()
            .map_or(Instant::now() + REQUEST_TIMEOUT, |(due, _)| *due);
        match timeout_at(next, responses.next()).await {
            Ok(Some(Ok(response))) => {
                let due = pending.get_mut(&response.id).and_then(VecDeque::pop_front);
                let is_in_time = due.is_some_and(|due| due.elapsed() <= REQUEST_TIMEOUT);
                *served += usize::from(is_in_time && response.ttl > 0);
            }
            Ok(_) => return,
            Err(_) => {}
        }
    }
}
