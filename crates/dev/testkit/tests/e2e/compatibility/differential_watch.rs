//! Differential test of the header revisions of watch responses.
//!
//! Some clients, such as Node's `etcd3`, resume a watch after the header revision of the last
//! response. They must skip no event that they would get from etcd. Both servers get the same seeded
//! history, which is then watched from several revisions. `STELE_LONG=1` runs more seeds.

use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use primitives::Rng;
use testkit::grpc::{Clients, WatchStream, event_revisions, is_full_batch, watch_prefix};
use testkit::interop::{self, Version};
use testkit::proxy::{Kind, Proxy};
use testkit::{Server, need, own, wait};
use tokio::task::{JoinSet, block_in_place};

const WATCHED: &str = "watched/";
const KEY: &str = "watched/key";
const OTHER_KEY: &str = "other";
/// Number of concurrent puts.
const WRITERS: usize = 50;

/// Equal puts. Their order does not matter, so they are sent concurrently.
#[derive(Clone, Copy)]
struct Puts {
    key: &'static str,
    count: usize,
    bytes: usize,
}

impl Puts {
    const fn new(key: &'static str, count: usize, bytes: usize) -> Self {
        Self { key, count, bytes }
    }

    async fn send(self, clients: &Clients) {
        let mut writers = JoinSet::new();
        for first in 0..WRITERS.min(self.count) {
            let mut clients = clients.clone();
            let value = "v".repeat(self.bytes);
            writers.spawn(async move {
                for _ in (first..self.count).step_by(WRITERS) {
                    clients.put(self.key, &value).await.unwrap();
                }
            });
        }
        writers.join_all().await;
    }
}

/// Returns many and large puts of both keys in a random order, with watched puts between them.
fn history(seed: u64) -> Vec<Puts> {
    let mut rng = Rng::new(seed);
    let mut left = vec![
        Puts::new(KEY, 1001 + rng.below(100), 1),
        Puts::new(KEY, 3, 200_000 + rng.below(100_000)),
        Puts::new(OTHER_KEY, 1001 + rng.below(100), 1),
        Puts::new(OTHER_KEY, 3, 200_000 + rng.below(100_000)),
    ];
    let mut history = vec![Puts::new(KEY, 1, 1)];
    while !left.is_empty() {
        history.push(left.swap_remove(rng.below(left.len())));
        history.push(Puts::new(KEY, 1 + rng.below(3), 1));
    }
    history
}

fn header(response: &WatchResponse) -> i64 {
    response.header.unwrap().revision
}

fn last_event(response: &WatchResponse) -> i64 {
    *event_revisions(response).last().unwrap()
}

async fn next(stream: &mut WatchStream) -> WatchResponse {
    let response = stream.next(wait::TIMEOUT).await.unwrap();
    response.expect("a response on the watch stream")
}

/// Creates a watcher in a store at revision `current`.
async fn open(clients: &Clients, request: WatchCreateRequest, current: i64) -> WatchStream {
    let mut stream = WatchStream::open(clients, request).await.unwrap();
    let created = next(&mut stream).await;
    assert_eq!((created.created, header(&created)), (true, current));
    stream
}

/// Returns the responses up to the event of revision `last`.
async fn read_until(stream: &mut WatchStream, last: i64) -> Vec<WatchResponse> {
    let mut responses = vec![next(stream).await];
    while responses.last().map(last_event) < Some(last) {
        responses.push(next(stream).await);
    }
    responses
}

/// Returns the revisions that a client gets if it takes one response at a time, and then resumes
/// after its header.
async fn long_poll(clients: &Clients, mut request: WatchCreateRequest, current: i64) -> Vec<i64> {
    let mut revisions = Vec::new();
    while request.start_revision <= current {
        let response = next(&mut open(clients, request.clone(), current).await).await;
        revisions.extend(event_revisions(&response));
        request.start_revision = header(&response) + 1;
    }
    revisions
}

/// What one server gives the clients of one watch.
struct Observed {
    /// The responses of an uninterrupted stream.
    responses: Vec<WatchResponse>,
    /// The result of [`long_poll`].
    polled: Vec<i64>,
}

impl Observed {
    /// Watches a store whose latest revision, `current`, matches the request.
    async fn new(clients: &Clients, request: &WatchCreateRequest, current: i64) -> Self {
        let mut stream = open(clients, request.clone(), current).await;
        Self {
            responses: read_until(&mut stream, current).await,
            polled: long_poll(clients, request.clone(), current).await,
        }
    }

    fn revisions(&self) -> Vec<i64> {
        self.responses.iter().flat_map(event_revisions).collect()
    }

    /// Returns the last event's revision and the header revision of each response.
    fn ends(&self) -> Vec<(i64, i64)> {
        let end = |response| (last_event(response), header(response));
        self.responses.iter().map(end).collect()
    }

    fn assert_skips_no_more_than(&self, etcd: &Self, case: &str) {
        assert_eq!(self.revisions(), etcd.revisions(), "{case}");
        let skipped = etcd.polled.iter().filter(|it| !self.polled.contains(it));
        assert_eq!(skipped.count(), 0, "{case}: resuming skips events");
        let ours = self.ends();
        let theirs = etcd.ends();
        for (response, &(last, header)) in self.responses.iter().zip(&ours) {
            let is_as_in_etcd = theirs.contains(&(last, header));
            assert!(
                header == last || (is_as_in_etcd && is_full_batch(response)),
                "{case}: responses end at {ours:?}, and etcd's at {theirs:?}"
            );
        }
    }
}

/// Returns a watch from the start of each step of a history. The last step is too short to matter.
fn watches(history: &[Puts], seed: u64) -> Vec<WatchCreateRequest> {
    let mut rng = Rng::new(seed);
    let mut start = 2;
    let mut watches = Vec::new();
    for puts in &history[..history.len() - 1] {
        let mut request = watch_prefix(WATCHED, start);
        if rng.chance(25) {
            request.filters.push(FilterType::Nodelete.into());
        }
        watches.push(request);
        start += i64::try_from(puts.count).unwrap();
    }
    watches
}

fn start_proxy(server: &Server) -> Proxy {
    block_in_place(|| Proxy::start(&own::etcd(), Kind::Grpc, &[server.endpoint()], &[]))
}

async fn compare(seed: u64) {
    let real = need!(interop::etcd(Version::V37));
    let (mut server, etcd) = block_in_place(|| (Server::fresh(own::etcd()), Server::fresh(real)));
    let ours = Clients::new(&server.url());
    let mut theirs = Clients::new(&etcd.url());
    let history = history(seed);
    for puts in &history {
        tokio::join!(puts.send(&ours), puts.send(&theirs));
    }
    let current = theirs.revision().await.unwrap();
    let mut expected = Vec::new();
    for request in watches(&history, seed) {
        let observed = Observed::new(&theirs, &request, current).await;
        expected.push((request, observed));
    }
    let check = async |clients: Clients, source: &str| {
        for (request, etcd) in &expected {
            let observed = Observed::new(&clients, request, current).await;
            let case = format!("seed {seed}, {source}, from {}", request.start_revision);
            observed.assert_skips_no_more_than(etcd, &case);
        }
    };
    check(ours, "event log").await;
    block_in_place(|| {
        server.stop();
        server.restart().unwrap();
    });
    check(Clients::new(&server.url()), "store").await;
    // etcd's own proxy does not always pass on the member's header of `created`.
    if !own::is_real() {
        let proxy = start_proxy(&server);
        check(proxy.clients(), "proxy").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_that_resumes_from_headers_skips_no_more_than_with_etcd() {
    let is_long = std::env::var_os("STELE_LONG").is_some();
    for seed in 1..=if is_long { 30 } else { 1 } {
        compare(seed).await;
    }
}

/// etcd's own tests expect the store's revision in each response of such a catch-up.
#[tokio::test(flavor = "multi_thread")]
async fn full_batches_of_small_events_have_the_current_revision() {
    let server = Server::fresh(own::etcd());
    let clients = Clients::new(&server.url());
    Puts::new(KEY, 2100, 10).send(&clients).await;
    let observed = Observed::new(&clients, &watch_prefix(WATCHED, 1), 2101).await;
    assert_eq!(observed.ends(), [(1001, 2101), (2001, 2101), (2101, 2101)]);
}

/// The client stays connected, so at a member it would get each revision with its own header. The
/// proxy instead resumes the watcher, which then catches up in full batches.
#[tokio::test(flavor = "multi_thread")]
async fn headers_are_not_ahead_of_events_after_the_proxy_has_resumed_a_watcher() {
    if own::is_real() {
        return;
    }
    let mut server = Server::fresh(own::etcd());
    let proxy = start_proxy(&server);
    let mut stream = open(&proxy.clients(), watch_prefix(WATCHED, 0), 1).await;
    proxy.pause();
    block_in_place(|| {
        server.kill();
        server.restart().unwrap();
    });
    let clients = Clients::new(&server.url());
    Puts::new(KEY, 1100, 1).send(&clients).await;
    proxy.resume();
    let mut revisions = Vec::new();
    for response in read_until(&mut stream, 1101).await {
        assert_eq!(header(&response), last_event(&response));
        revisions.extend(event_revisions(&response));
    }
    assert_eq!(revisions, (2..=1101).collect::<Vec<_>>());
}

/// etcd serves a stream for its whole grace period, and so completes a catch-up.
#[tokio::test(flavor = "multi_thread")]
async fn graceful_stop_ends_no_stream_while_its_header_is_ahead_of_its_events() {
    // The grace period grows with the election timeout.
    let builder = Server::builder(own::etcd()).arg("--election-timeout=10000");
    let server = builder.start().unwrap();
    let mut clients = Clients::new(&server.url());
    Puts::new(KEY, 1100, 200).send(&clients).await;
    let current = clients.revision().await.unwrap();
    // The first batch exceeds this window, so the catch-up cannot finish before the stop.
    let slow = Clients::with_window(&server.url(), 65_535);
    let mut stream = open(&slow, watch_prefix(WATCHED, 2), current).await;
    server.signal(rustix::process::Signal::TERM);
    server.wait_for_log("closing etcd server");
    let mut resumes_after = current;
    let mut received = 1;
    let end = loop {
        match stream.next(wait::TIMEOUT).await {
            Ok(response) => {
                let response = response.expect("the stream ends with a status");
                resumes_after = header(&response);
                received = last_event(&response);
            }
            Err(status) => break status,
        }
    };
    assert_eq!(resumes_after, received);
    assert_eq!(end.code(), tonic::Code::Unavailable);
}
