//! Modest client: ordinary requests that must succeed whatever other clients do.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::{Target, new_runtime, setup};
use crate::grpc::{Clients, WatchStream, watch_key};
use crate::raw::http;

/// Timeout of one operation; generous because the machine may be busy.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two small operations of the same kind.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// Pause between two large puts.
const LONG_PAUSE: Duration = Duration::from_millis(500);
const LARGE_PUT_BYTES: usize = 1 << 20;
const KEY: &str = "modest";
const LEASE_ID: i64 = 1;
const LEASE_TTL_SECONDS: i64 = 60;

type Failure = Box<dyn Error>;

/// A client on its own thread, so that the clients of a load do not delay it. It never retries.
#[derive(Debug)]
pub(super) struct ModestClient {
    stop: CancellationToken,
    thread: JoinHandle<(Vec<String>, Duration)>,
}

impl ModestClient {
    pub(super) fn start(target: &Target) -> Self {
        let stop = CancellationToken::new();
        let session = Session {
            target: target.clone(),
            stop: stop.clone(),
            errors: RefCell::default(),
            slowest: Cell::default(),
        };
        let thread = std::thread::spawn(move || {
            new_runtime().block_on(session.run());
            (session.errors.take(), session.slowest.get())
        });
        Self { stop, thread }
    }

    /// Returns the errors, and the duration of the slowest operation.
    pub(super) fn stop(self) -> (Vec<String>, Duration) {
        self.stop.cancel();
        self.thread.join().expect("the client does not panic")
    }
}

struct Session {
    target: Target,
    stop: CancellationToken,
    errors: RefCell<Vec<String>>,
    slowest: Cell<Duration>,
}

impl Session {
    /// Repeats each kind of operation independently. The gRPC calls share one connection.
    async fn run(&self) {
        let clients = self.target.clients();
        let large = setup::put("large", LARGE_PUT_BYTES);
        let large_put = async || Ok(clients.kv.clone().put(large.clone()).await.map(drop)?);
        let mut watch = None;
        let put_and_get = async || put_watch_and_get(clients.clone(), &mut watch).await;
        let mut is_granted = false;
        let renewal = async || renew(clients.clone(), &mut is_granted).await;
        let json_put = async || {
            let body = r#"{"key":"anNvbg==","value":"dg=="}"#;
            self.http("POST", "/v3/kv/put", body).await
        };
        let json_get = async || {
            let body = r#"{"key":"anNvbg=="}"#;
            self.http("POST", "/v3/kv/range", body).await
        };
        let health = async || self.http("GET", "/health", "").await;
        tokio::join!(
            self.repeat("put, watch and get", SHORT_PAUSE, put_and_get),
            self.repeat("large put", LONG_PAUSE, large_put),
            self.repeat("lease renewal", SHORT_PAUSE, renewal),
            self.repeat("JSON put", SHORT_PAUSE, json_put),
            self.repeat("JSON get", SHORT_PAUSE, json_get),
            self.repeat("health check", SHORT_PAUSE, health),
        );
        // The loads' clients have left, so a login must not wait for their password checks.
        if self.target.token.is_some() {
            let mut clients = clients.clone();
            let login = async {
                Ok(setup::log_in(&mut clients, setup::NEW_USER)
                    .await
                    .map(drop)?)
            };
            self.record("login", login).await;
        }
    }

    /// Runs `operation` until the client is stopped, and once more after that.
    async fn repeat(
        &self,
        name: &str,
        pause: Duration,
        mut operation: impl AsyncFnMut() -> Result<(), Failure>,
    ) {
        while !self.stop.is_cancelled() {
            self.record(name, operation()).await;
            tokio::time::sleep(pause).await;
        }
        self.record(name, operation()).await;
    }

    async fn record(&self, name: &str, operation: impl Future<Output = Result<(), Failure>>) {
        let start = Instant::now();
        let result = tokio::time::timeout(OPERATION_TIMEOUT, operation).await;
        self.slowest.set(self.slowest.get().max(start.elapsed()));
        if let Err(error) = result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            self.errors.borrow_mut().push(format!("{name}: {error}"));
        }
    }

    async fn http(&self, method: &str, path: &str, body: &str) -> Result<(), Failure> {
        let request = http::request(method, path, &self.target.authorization(), body.as_bytes());
        let mut socket = TcpStream::connect(&self.target.endpoint).await?;
        socket.write_all(&request).await?;
        let mut received = Vec::new();
        socket.read_to_end(&mut received).await?;
        let response = http::parse(&received, true);
        match response.status {
            200 => Ok(()),
            status => Err(format!("HTTP status {status}: {}", response.text().trim()).into()),
        }
    }
}

/// Puts a key, waits for its event, and reads it. After a failure, `watch` is empty and the next
/// call opens a new stream.
async fn put_watch_and_get(
    mut clients: Clients,
    watch: &mut Option<WatchStream>,
) -> Result<(), Failure> {
    let mut stream = match watch.take() {
        Some(stream) => stream,
        None => {
            let mut stream = WatchStream::open(&clients, watch_key(KEY, 0)).await?;
            stream.next(OPERATION_TIMEOUT).await?;
            stream
        }
    };
    let revision = clients.put(KEY, "value").await?;
    // An earlier put that timed out may still have an event.
    let mut seen = 0;
    while seen < revision {
        let response = stream.next(OPERATION_TIMEOUT).await?.ok_or("no event")?;
        let kv = response.events.last().and_then(|event| event.kv.as_ref());
        seen = kv.ok_or("a response without events")?.mod_revision();
    }
    let (kv, _) = clients.get(KEY, 0).await?;
    if kv.is_none_or(|kv| kv.mod_revision < revision) {
        return Err("the read does not show the put".into());
    }
    *watch = Some(stream);
    Ok(())
}

async fn renew(mut clients: Clients, is_granted: &mut bool) -> Result<(), Failure> {
    if !*is_granted {
        clients.grant(LEASE_ID, LEASE_TTL_SECONDS).await?;
        *is_granted = true;
    }
    let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id: LEASE_ID });
    let mut responses = clients.lease.lease_keep_alive(request).await?.into_inner();
    match responses.message().await? {
        Some(response) if response.ttl > 0 => Ok(()),
        _ => Err("the lease was not renewed".into()),
    }
}
