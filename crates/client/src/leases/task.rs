//! Lease renewal task behind a [`crate::LeaseKeeper`].
//!
//! All renewals share one stream. When that stream is silent for a fraction of the TTL, the task
//! hedges: it sends the pending renewals on an additional stream and keeps whichever responds
//! first. A frozen member thus costs no lease, and a slow cluster still gets to respond.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::pin::Pin;
use std::time::Duration;

use api::etcdserverpb::LeaseKeepAliveResponse;
use futures_util::future::select_all;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::leases::stream::{LeaseStream, Renewal};
use crate::{Client, Error, Reconnect};

/// Lower bound of the silence after which the task hedges; a sixth of the TTL is used if longer.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(250);
/// Upper bound of the silence after which the task hedges.
const MAX_HEDGE_DELAY: Duration = Duration::from_secs(2);
/// Silence after which the task hedges the first renewal of a lease with an unknown TTL.
const FIRST_HEDGE_DELAY: Duration = Duration::from_millis(500);
/// Streams that may be open at once, hedges included.
const MAX_STREAMS: usize = 3;
/// Delay before a new stream after an error that a retry is unlikely to fix.
const REJECTED_BACKOFF: Duration = Duration::from_millis(500);
/// Interval at which a lease with a pending renewal is checked for remaining holders.
const HOLDER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longer TTLs are clamped to this, so that time arithmetic cannot overflow.
const MAX_TTL: Duration = Duration::from_secs(u32::MAX as u64);

/// A request to renew a lease until all receivers of its state are dropped.
#[derive(Debug)]
pub(crate) struct KeepRequest {
    pub id: i64,
    /// The grant, if the caller made it.
    pub term: Option<Term>,
    /// See [`crate::LeaseKeeper::renewals`].
    pub grace: Option<Duration>,
    pub sender: watch::Sender<State>,
}

/// A period during which a lease cannot expire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Term {
    /// When the request was sent. The server starts its own timer later than this.
    start: Instant,
    ttl: Duration,
}

impl Term {
    pub(crate) fn new(start: Instant, ttl_seconds: i64) -> Self {
        let ttl = Duration::from_secs(u64::try_from(ttl_seconds).unwrap_or(0)).min(MAX_TTL);
        Self { start, ttl }
    }

    pub(crate) fn renew_at(self) -> Instant {
        self.start + self.ttl / 3
    }

    fn end(self) -> Instant {
        self.start + self.ttl
    }
}

/// The renewal state of a lease.
#[derive(Clone, Debug)]
pub(crate) enum State {
    Waiting,
    Kept(LeaseKeepAliveResponse),
    Gone,
    Failed(Error),
}

struct Entry {
    holders: Vec<watch::Sender<State>>,
    due: Instant,
    /// `None` until the first response.
    term: Option<Term>,
    grace: Option<Duration>,
}

impl Entry {
    /// When the lease counts as expired if no member responds.
    fn deadline(&self) -> Option<Instant> {
        let grace = self.grace.unwrap_or_default().min(MAX_TTL);
        self.term.map(|term| term.end() + grace)
    }

    fn hedge_delay(&self) -> Duration {
        self.term.map_or(FIRST_HEDGE_DELAY, |term| {
            (term.ttl / 6).clamp(MIN_HEDGE_DELAY, MAX_HEDGE_DELAY)
        })
    }
}

type Opening = Pin<Box<dyn Future<Output = Result<LeaseStream, Error>> + Send>>;

pub(crate) struct RenewalTask {
    client: Client,
    commands: mpsc::UnboundedReceiver<KeepRequest>,
    entries: HashMap<i64, Entry>,
    due: BTreeSet<(Instant, i64)>,
    /// Leases that wait for a response. Each has a request on every open stream.
    pending: HashSet<i64>,
    /// Oldest first.
    streams: Vec<LeaseStream>,
    opening: Option<Opening>,
    /// Delay before the next stream is opened.
    backoff: Duration,
    reconnect: Reconnect,
    /// The last response, new stream or start of a wait, whichever came last.
    silent_since: Instant,
    /// The shortest hedge delay among the pending leases.
    hedge_delay: Duration,
}

impl RenewalTask {
    pub(crate) fn new(client: &Client, commands: mpsc::UnboundedReceiver<KeepRequest>) -> Self {
        // A member without a leader cannot renew, but another member may have one.
        let client = client.without_deadline().resilient();
        Self {
            reconnect: Reconnect::new(&client),
            client,
            commands,
            entries: HashMap::new(),
            due: BTreeSet::new(),
            pending: HashSet::new(),
            streams: Vec::new(),
            opening: None,
            backoff: Duration::ZERO,
            silent_since: Instant::now(),
            hedge_delay: MAX_HEDGE_DELAY,
        }
    }

    pub(crate) async fn run(mut self) {
        let mut is_closed = false;
        while !(is_closed && self.entries.is_empty()) {
            let is_waiting = !self.pending.is_empty() && self.opening.is_none();
            if is_waiting && self.streams.is_empty() {
                self.open();
                continue;
            }
            let hedge_at = is_waiting.then(|| self.silent_since + self.hedge_delay);
            let due = self.due.first().map(|(at, _)| *at);
            tokio::select! {
                command = self.commands.recv(), if !is_closed => match command {
                    Some(keep) => self.add(keep),
                    None => is_closed = true,
                },
                () = until(due) => self.renew_due(),
                () = until(hedge_at) => self.hedge(),
                opened = opened(&mut self.opening) => self.on_opened(opened),
                (index, result) = receive(&mut self.streams) => self.on_received(index, result),
            }
        }
    }

    fn add(&mut self, keep: KeepRequest) {
        let due = keep.term.map_or_else(Instant::now, Term::renew_at);
        let entry = self.entries.entry(keep.id).or_insert(Entry {
            holders: Vec::new(),
            due,
            term: keep.term,
            grace: keep.grace,
        });
        entry.holders.push(keep.sender);
        // The strictest holder decides, because it may guard a lock.
        entry.grace = entry.grace.min(keep.grace);
        let earlier = entry.due.min(due);
        self.schedule(keep.id, earlier);
    }

    fn schedule(&mut self, id: i64, due: Instant) {
        if let Some(entry) = self.entries.get_mut(&id) {
            self.due.remove(&(entry.due, id));
            entry.due = due;
            self.due.insert((due, id));
        }
    }

    /// Requests the renewals that are due, and drops leases that have expired or have no holder.
    fn renew_due(&mut self) {
        let now = Instant::now();
        while let Some(&(due, id)) = self.due.first()
            && due <= now
        {
            self.due.pop_first();
            let Some(entry) = self.entries.get_mut(&id) else {
                continue;
            };
            entry.holders.retain(|holder| !holder.is_closed());
            let deadline = entry.deadline();
            let hedge_delay = entry.hedge_delay();
            if entry.holders.is_empty() || deadline.is_some_and(|deadline| deadline <= now) {
                self.finish(id, &State::Gone);
                continue;
            }
            if self.pending.is_empty() {
                self.silent_since = now;
                self.hedge_delay = hedge_delay;
            }
            self.hedge_delay = self.hedge_delay.min(hedge_delay);
            self.pending.insert(id);
            for stream in &mut self.streams {
                stream.renew(id);
            }
            let check = now + HOLDER_CHECK_INTERVAL;
            self.schedule(id, deadline.map_or(check, |deadline| deadline.min(check)));
        }
    }

    fn open(&mut self) {
        let client = self.client.clone();
        let backoff = std::mem::take(&mut self.backoff);
        self.opening = Some(Box::pin(async move {
            sleep(backoff).await;
            LeaseStream::open(&client).await
        }));
    }

    fn hedge(&mut self) {
        if let Some(newest) = self.streams.last() {
            newest.mark_suspect();
        }
        self.open();
    }

    fn on_opened(&mut self, opened: Result<LeaseStream, Error>) {
        self.opening = None;
        let mut stream = match opened {
            Ok(stream) => stream,
            Err(error) => return self.on_error(&error),
        };
        for id in &self.pending {
            stream.renew(*id);
        }
        if self.streams.len() == MAX_STREAMS {
            // The oldest stream stays: if all members are slow, it responds first.
            self.streams.remove(1);
        }
        self.streams.push(stream);
        self.silent_since = Instant::now();
    }

    fn on_received(&mut self, index: usize, result: Result<Renewal, Error>) {
        match result {
            Ok(renewal) => {
                self.streams.swap(0, index);
                self.streams.truncate(1);
                self.opening = None;
                self.backoff = Duration::ZERO;
                self.reconnect.succeeded();
                self.silent_since = Instant::now();
                self.on_renewal(renewal);
            }
            Err(error) => {
                self.streams.remove(index);
                self.on_error(&error);
            }
        }
    }

    fn on_renewal(&mut self, (response, requested): Renewal) {
        let id = response.id;
        if response.ttl <= 0 {
            return self.finish(id, &State::Gone);
        }
        self.pending.remove(&id);
        let Some(entry) = self.entries.get_mut(&id) else {
            return;
        };
        let term = Term::new(requested, response.ttl);
        // A response that took longer than the TTL does not prove that the lease still exists.
        if term.end() > Instant::now() {
            entry.term = Some(term);
            for holder in &entry.holders {
                holder.send_replace(State::Kept(response));
            }
        }
        self.schedule(id, term.renew_at());
    }

    /// Sets the backoff. After a final error, only leases with a holder that relies on their
    /// remaining term are retried.
    fn on_error(&mut self, error: &Error) {
        if let Some(delay) = self.reconnect.delay(error) {
            self.backoff = delay;
            return;
        }
        self.backoff = REJECTED_BACKOFF;
        let failed: Vec<i64> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.term.is_none() || entry.grace.is_some())
            .map(|(id, _)| *id)
            .collect();
        for id in failed {
            self.finish(id, &State::Failed(error.clone()));
        }
    }

    /// Stops renewing a lease and notifies its holders.
    fn finish(&mut self, id: i64, state: &State) {
        self.pending.remove(&id);
        if let Some(entry) = self.entries.remove(&id) {
            self.due.remove(&(entry.due, id));
            for holder in &entry.holders {
                holder.send_replace(state.clone());
            }
        }
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

async fn opened(opening: &mut Option<Opening>) -> Result<LeaseStream, Error> {
    match opening {
        Some(opening) => opening.await,
        None => std::future::pending().await,
    }
}

/// The next response or error of any stream, with the index of that stream.
async fn receive(streams: &mut [LeaseStream]) -> (usize, Result<Renewal, Error>) {
    match streams {
        [] => std::future::pending().await,
        [only] => (0, only.next().await),
        several => {
            let next = several.iter_mut().map(|stream| Box::pin(stream.next()));
            let (result, index, _) = select_all(next.collect::<Vec<_>>()).await;
            (index, result)
        }
    }
}
