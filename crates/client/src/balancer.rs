//! Which member a call goes to.
//!
//! Every endpoint has a slot with at most one connection, which a task keeps up. The first call of a client needs one
//! connection only, so the others are made when that one takes long or when there are more calls.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::connection::{Connection, Connector};
use crate::endpoint::Endpoint;
use crate::liveness::{self, Liveness};
use crate::{Event, Observer};

/// How long the first endpoint has the field for itself.
const HEAD_START: Duration = Duration::from_millis(50);
/// Pauses between attempts to connect to one endpoint, from the start of one to the start of the next.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
const GROWTH: f64 = 1.6;
const JITTER: f64 = 0.2;

/// Interval at which a request on a stalled member checks for another member.
const FAILOVER_POLL: Duration = Duration::from_millis(100);

/// How a connection is chosen. Either way, a suspect connection is the last resort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    RoundRobin,
    /// The connection that received bytes last, which is the least likely to be frozen.
    LastActive,
}

/// Spreads calls over the endpoints that are connected.
pub(crate) struct Balancer {
    connector: Connector,
    slots: RwLock<Vec<Slot>>,
    turn: AtomicUsize,
    calls: AtomicUsize,
    board: Arc<Board>,
    /// Where the connections live, whoever makes calls over them.
    runtime: Handle,
}

/// What the tasks tell those who wait.
struct Board {
    observer: Arc<dyn Observer>,
    changed: Notify,
    last_error: Mutex<Option<String>>,
}

struct Slot {
    endpoint: Endpoint,
    started: std::sync::atomic::AtomicBool,
    connection: Arc<Mutex<Option<Connection>>>,
    gone: CancellationToken,
}

impl Balancer {
    /// Connects when it is asked for a connection. Needs a runtime, which has to outlive the calls.
    pub(crate) fn new(
        connector: Connector,
        endpoints: &[String],
        observer: Arc<dyn Observer>,
    ) -> Self {
        let balancer = Self {
            connector,
            slots: RwLock::default(),
            turn: AtomicUsize::new(match endpoints.len() {
                0 | 1 => 0,
                count => rand::random_range(0..count),
            }),
            calls: AtomicUsize::new(0),
            board: Arc::new(Board {
                observer,
                changed: Notify::new(),
                last_error: Mutex::default(),
            }),
            runtime: Handle::current(),
        };
        balancer.set_endpoints(endpoints);
        balancer
    }

    /// Replaces the endpoints; connections to those that stay are kept. Calls over others go on.
    pub(crate) fn set_endpoints(&self, endpoints: &[String]) {
        let mut slots = self.slots.write().unwrap_or_else(PoisonError::into_inner);
        let mut old = std::mem::take(&mut *slots);
        for text in endpoints {
            let kept = old.iter().position(|slot| slot.endpoint.text == *text);
            slots.push(kept.map_or_else(|| Slot::new(text), |at| old.swap_remove(at)));
        }
        drop(slots);
        self.board.changed.notify_waiters();
    }

    /// A connection, or the last error when the time is over.
    pub(crate) async fn pick(
        &self,
        choice: Choice,
        deadline: Option<Instant>,
    ) -> Result<Connection, String> {
        let first_call = self.calls.fetch_add(1, Ordering::Relaxed) == 0;
        if !first_call {
            self.connect_all();
        }
        if let Some(connection) = self.ready(choice) {
            return Ok(connection);
        }
        let late = async {
            match deadline {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            connection = self.wait(first_call) => Ok(connection),
            () = late => {
                let error = self.board.last_error.lock().unwrap_or_else(PoisonError::into_inner);
                Err(match &*error {
                    Some(error) => format!("latest balancer error: {error}"),
                    None => "context deadline exceeded while waiting for connections to become ready".to_owned(),
                })
            }
        }
    }

    async fn wait(&self, first_call: bool) -> Connection {
        if first_call {
            self.start(1);
            let changed = self.board.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(connection) = self.ready(Choice::RoundRobin) {
                return connection;
            }
            // Whether it was that one's failure or time: the others' turn has come.
            let _ = tokio::time::timeout(HEAD_START, changed).await;
        }
        loop {
            let changed = self.board.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(connection) = self.ready(Choice::RoundRobin) {
                return connection;
            }
            self.connect_all();
            changed.await;
        }
    }

    /// An open connection, if there is one.
    fn ready(&self, choice: Choice) -> Option<Connection> {
        let slots = self.slots.read().unwrap_or_else(PoisonError::into_inner);
        let step = usize::from(choice == Choice::RoundRobin);
        let turn = self.turn.fetch_add(step, Ordering::Relaxed);
        let mut open = (0..slots.len())
            .filter_map(|offset| slots[turn.wrapping_add(offset) % slots.len()].open_connection());
        let is_trusted = |connection: &Connection| !connection.liveness.is_suspect();
        match choice {
            Choice::RoundRobin => open.clone().find(is_trusted).or_else(|| open.next()),
            Choice::LastActive => open
                .max_by_key(|connection| (is_trusted(connection), connection.liveness.last_read())),
        }
    }

    pub(crate) fn endpoint_count(&self) -> usize {
        let slots = self.slots.read();
        slots.unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Waits until a connection has stalled and another one can take over.
    pub(crate) async fn failover_due(&self, liveness: &Liveness) {
        let mut stalled = liveness.subscribe();
        loop {
            // The sender is part of `liveness`, so the channel cannot close.
            let _ = stalled.wait_for(|stalled| *stalled).await;
            self.connect_all();
            let best = self.ready(Choice::LastActive);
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

    /// Has as many endpoints connected, at least.
    fn start(&self, count: usize) {
        let slots = self.slots.read().unwrap_or_else(PoisonError::into_inner);
        let turn = self.turn.load(Ordering::Relaxed);
        for offset in 0..slots.len().min(count) {
            let slot = &slots[turn.wrapping_add(offset) % slots.len()];
            if !slot.started.swap(true, Ordering::Relaxed) {
                let (connector, board) = (self.connector.clone(), Arc::clone(&self.board));
                let (endpoint, gone) = (slot.endpoint.clone(), slot.gone.clone());
                let place = Arc::clone(&slot.connection);
                self.runtime
                    .spawn(keep_connected(connector, endpoint, place, board, gone));
            }
        }
    }
}

impl Slot {
    fn open_connection(&self) -> Option<Connection> {
        let connection = self.connection.lock();
        let connection = connection.unwrap_or_else(PoisonError::into_inner).clone();
        connection.filter(|connection| !connection.is_closed())
    }

    fn new(text: &str) -> Self {
        Self {
            endpoint: Endpoint::parse(text),
            started: false.into(),
            connection: Arc::default(),
            gone: CancellationToken::new(),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.gone.cancel();
    }
}

/// Connects whenever there is no connection, until the slot is gone. Calls that go on then are seen to their end.
async fn keep_connected(
    connector: Connector,
    endpoint: Endpoint,
    place: Arc<Mutex<Option<Connection>>>,
    board: Arc<Board>,
    gone: CancellationToken,
) {
    let set = |connection: Option<Connection>| {
        *place.lock().unwrap_or_else(PoisonError::into_inner) = connection;
    };
    let mut pause = FIRST_PAUSE;
    loop {
        let began = Instant::now();
        let connected = tokio::select! {
            biased;
            () = gone.cancelled() => return,
            connected = connector.connect(&endpoint) => connected,
        };
        match connected {
            Ok((connection, mut driver)) => {
                board.observer.observe(&Event::Connected {
                    endpoint: &endpoint.text,
                    peer: &connection.peer,
                });
                set(Some(connection.clone()));
                board.changed.notify_waiters();
                let is_removed = tokio::select! {
                    () = &mut driver => false,
                    () = gone.cancelled() => true,
                    never = liveness::monitor(connection) => match never {},
                };
                set(None);
                if is_removed {
                    return driver.await;
                }
                board.observer.observe(&Event::Disconnected {
                    endpoint: &endpoint.text,
                });
                if began.elapsed() >= FIRST_PAUSE {
                    pause = FIRST_PAUSE;
                    continue;
                }
            }
            Err(error) => {
                board.observer.observe(&Event::ConnectFailed {
                    endpoint: &endpoint.text,
                    error: &error,
                });
                let error = format!("connection error: desc = {}", gotext::quote(&error));
                let mut last = board
                    .last_error
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner);
                *last = Some(error);
            }
        }
        board.changed.notify_waiters();
        let jitter = rand::random_range(1.0 - JITTER..1.0 + JITTER);
        let rest = pause.mul_f64(jitter).saturating_sub(began.elapsed());
        tokio::select! {
            () = gone.cancelled() => return,
            () = sleep(rest) => {}
        }
        pause = pause.mul_f64(GROWTH).min(LONGEST_PAUSE);
    }
}
