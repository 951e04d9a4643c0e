//! Load balancer: picks the connection for each call.
//!
//! Every endpoint has a slot with at most one connection, maintained by a task. A client's first
//! call needs only one connection, so the others are opened only if that one is slow or when more
//! calls follow.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use primitives::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::endpoint::Endpoint;
use crate::retry::with_jitter;
use crate::transport::connection::{Connection, Connector};
use crate::transport::liveness::Liveness;
use crate::{Event, Observer};

/// Time that the first endpoint gets before the others are dialed as well.
const HEAD_START: Duration = Duration::from_millis(50);
/// Initial reconnect backoff for an endpoint, measured from the start of one attempt to the start
/// of the next.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
const BACKOFF_MULTIPLIER: f64 = 1.6;
const BACKOFF_JITTER: f64 = 0.2;

/// Interval at which a request on a stalled member checks for another member.
const FAILOVER_POLL: Duration = Duration::from_millis(100);

/// How a connection is chosen. Either way, a suspect connection is the last resort, and a member that
/// has refused a call is passed over for one that has responded since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PickStrategy {
    RoundRobin,
    /// The connection that received bytes last, which is the least likely to be frozen.
    LastActive,
}

/// Distributes calls over the connected endpoints.
pub(crate) struct Balancer {
    connector: Connector,
    slots: RwLock<Vec<Slot>>,
    cursor: AtomicUsize,
    calls: AtomicUsize,
    events: Arc<ConnectionEvents>,
    /// The runtime that runs the connection tasks, regardless of where calls are made.
    runtime: Handle,
}

/// State that the connection tasks share with callers waiting for a connection.
struct ConnectionEvents {
    observer: Arc<dyn Observer>,
    changed: Notify,
    last_error: Mutex<Option<String>>,
}

struct Slot {
    endpoint: Endpoint,
    started: std::sync::atomic::AtomicBool,
    connection: Arc<Mutex<Option<Arc<Connection>>>>,
    removed: CancellationToken,
}

impl Balancer {
    /// Creates a balancer that connects lazily. Must be called on a runtime that outlives all
    /// calls.
    pub(crate) fn new(
        connector: Connector,
        endpoints: &[String],
        observer: Arc<dyn Observer>,
    ) -> Self {
        let balancer = Self {
            connector,
            slots: RwLock::default(),
            cursor: AtomicUsize::new(match endpoints.len() {
                0 | 1 => 0,
                count => fastrand::usize(0..count),
            }),
            calls: AtomicUsize::new(0),
            events: Arc::new(ConnectionEvents {
                observer,
                changed: Notify::new(),
                last_error: Mutex::default(),
            }),
            runtime: Handle::current(),
        };
        balancer.set_endpoints(endpoints);
        balancer
    }

    /// Replaces the endpoints. Connections to retained endpoints are kept, and in-flight calls to
    /// removed ones complete.
    pub(crate) fn set_endpoints(&self, endpoints: &[String]) {
        let mut slots = self.slots.write();
        let mut old = std::mem::take(&mut *slots);
        for text in endpoints {
            let kept = old.iter().position(|slot| slot.endpoint.text == *text);
            slots.push(kept.map_or_else(|| Slot::new(text), |at| old.swap_remove(at)));
        }
        drop(slots);
        self.events.changed.notify_waiters();
    }

    /// Waits for a connection. At the deadline, returns the last connection error.
    pub(crate) async fn pick(
        &self,
        strategy: PickStrategy,
        deadline: Option<Instant>,
    ) -> Result<Arc<Connection>, String> {
        let first_call = self.calls.fetch_add(1, Ordering::Relaxed) == 0;
        if !first_call {
            self.connect_all();
        }
        if let Some(connection) = self.ready(strategy) {
            return Ok(connection);
        }
        let timeout = async {
            match deadline {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            connection = self.wait(first_call) => Ok(connection),
            () = timeout => {
                let error = self.events.last_error.lock();
                Err(match &*error {
                    Some(error) => format!("latest balancer error: {error}"),
                    None => "context deadline exceeded while waiting for connections to become ready".to_owned(),
                })
            }
        }
    }

    async fn wait(&self, first_call: bool) -> Arc<Connection> {
        if first_call {
            self.start(1);
            let changed = self.events.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(connection) = self.ready(PickStrategy::RoundRobin) {
                return connection;
            }
            // Dial the other endpoints as soon as the first one fails or its head start ends.
            let _ = tokio::time::timeout(HEAD_START, changed).await;
        }
        loop {
            let changed = self.events.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(connection) = self.ready(PickStrategy::RoundRobin) {
                return connection;
            }
            self.connect_all();
            changed.await;
        }
    }

    /// Returns an open connection, if there is one.
    fn ready(&self, strategy: PickStrategy) -> Option<Arc<Connection>> {
        let slots = self.slots.read();
        let step = usize::from(strategy == PickStrategy::RoundRobin);
        let cursor = self.cursor.fetch_add(step, Ordering::Relaxed);
        let mut open = (0..slots.len()).filter_map(|offset| {
            slots[cursor.wrapping_add(offset) % slots.len()].open_connection()
        });
        let is_trusted = |connection: &Arc<Connection>| !connection.liveness.is_suspect();
        let picked = match strategy {
            PickStrategy::RoundRobin => open
                .clone()
                .find(is_trusted)
                .or_else(|| open.clone().next()),
            PickStrategy::LastActive => open
                .clone()
                .max_by_key(|connection| (is_trusted(connection), connection.liveness.last_read())),
        }?;
        let Some(refused) = picked.liveness.recent_refusal() else {
            return Some(picked);
        };
        // During an election, the only member that refuses nothing may be the frozen leader.
        let has_served_since = |other: &Arc<Connection>| {
            is_trusted(other)
                && other.liveness.recent_refusal().is_none()
                && other.liveness.last_read() > refused
        };
        open.find(has_served_since).or(Some(picked))
    }

    pub(crate) fn endpoint_count(&self) -> usize {
        let slots = self.slots.read();
        slots.len()
    }

    /// Returns the runtime that runs the connection tasks.
    pub(crate) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Waits until a connection has stalled and another one can take over.
    pub(crate) async fn failover_due(&self, liveness: &Liveness) {
        let mut stalled = liveness.subscribe();
        loop {
            // The sender is part of `liveness`, so the channel cannot close.
            let _ = stalled.wait_for(|stalled| *stalled).await;
            self.connect_all();
            let best = self.ready(PickStrategy::LastActive);
            if best.is_some_and(|best| !best.liveness.is_suspect()) && *stalled.borrow() {
                return;
            }
            sleep(FAILOVER_POLL).await;
        }
    }

    /// Starts connecting to every endpoint.
    pub(crate) fn connect_all(&self) {
        self.start(usize::MAX);
    }

    /// Ensures that at least `count` endpoints have a connection task.
    fn start(&self, count: usize) {
        let slots = self.slots.read();
        let cursor = self.cursor.load(Ordering::Relaxed);
        for offset in 0..slots.len().min(count) {
            let slot = &slots[cursor.wrapping_add(offset) % slots.len()];
            if !slot.started.swap(true, Ordering::Relaxed) {
                let connector = self.connector.clone();
                let events = Arc::clone(&self.events);
                let endpoint = slot.endpoint.clone();
                let removed = slot.removed.clone();
                let shared_connection = Arc::clone(&slot.connection);
                self.runtime.spawn(keep_connected(
                    connector,
                    endpoint,
                    shared_connection,
                    events,
                    removed,
                ));
            }
        }
    }
}

impl Slot {
    fn open_connection(&self) -> Option<Arc<Connection>> {
        let connection = self.connection.lock().clone();
        connection.filter(|connection| !connection.is_closed())
    }

    fn new(text: &str) -> Self {
        Self {
            endpoint: Endpoint::parse(text),
            started: false.into(),
            connection: Arc::default(),
            removed: CancellationToken::new(),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.removed.cancel();
    }
}

/// Keeps an endpoint connected until its slot is removed. In-flight calls then still complete.
async fn keep_connected(
    connector: Connector,
    endpoint: Endpoint,
    shared_connection: Arc<Mutex<Option<Arc<Connection>>>>,
    events: Arc<ConnectionEvents>,
    removed: CancellationToken,
) {
    let set = |connection: Option<Arc<Connection>>| {
        *shared_connection.lock() = connection;
    };
    let mut backoff = MIN_BACKOFF;
    loop {
        let started = Instant::now();
        let connected = tokio::select! {
            biased;
            () = removed.cancelled() => return,
            connected = connector.connect(&endpoint) => connected,
        };
        match connected {
            Ok((connection, driver)) => {
                let mut driver = std::pin::pin!(driver);
                events.observer.observe(&Event::Connected {
                    endpoint: &endpoint.text,
                    peer: &connection.peer,
                });
                set(Some(connection));
                events.changed.notify_waiters();
                let is_removed = tokio::select! {
                    () = &mut driver => false,
                    () = removed.cancelled() => true,
                };
                set(None);
                if is_removed {
                    return driver.await;
                }
                events.observer.observe(&Event::Disconnected {
                    endpoint: &endpoint.text,
                });
                if started.elapsed() >= MIN_BACKOFF {
                    backoff = MIN_BACKOFF;
                    continue;
                }
            }
            Err(error) => {
                events.observer.observe(&Event::ConnectFailed {
                    endpoint: &endpoint.text,
                    error: &error,
                });
                let error = format!("connection error: desc = {}", go_compat::quote(&error));
                let mut last = events.last_error.lock();
                *last = Some(error);
            }
        }
        events.changed.notify_waiters();
        let delay = with_jitter(backoff, BACKOFF_JITTER).saturating_sub(started.elapsed());
        tokio::select! {
            () = removed.cancelled() => return,
            () = sleep(delay) => {}
        }
        backoff = backoff.mul_f64(BACKOFF_MULTIPLIER).min(MAX_BACKOFF);
    }
}
