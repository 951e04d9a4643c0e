//! The Kubernetes profile on the light load generator of [`crate::wire`].
//!
//! It sends the same requests as `interop/kubeload`, whose Go client needs more CPU than the
//! servers at large sizes. One thread acts as three API servers, each with one connection per kind
//! of object.

mod api_server;
mod maintenance;
mod objects;
mod schedule;

use std::iter::Peekable;
use std::time::{Duration, Instant};

use testkit::Server;
use tokio::runtime::Runtime;

use self::api_server::ApiServer;
use self::objects::KINDS;
pub use self::objects::{Objects, live_bytes, write_rate};
use self::schedule::{Request, Schedule};
use crate::Error;
use crate::kubeload::Outcome;
use crate::mutual_tls::Endpoint;
use crate::usage::Usage;
use crate::wire::{self, Connection};

const API_SERVERS: usize = 3;
/// The number of unfinished requests at which further ones wait, which counts towards their latency.
const MAX_UNFINISHED: usize = 512;
/// A run fails if its requests fall this far behind their schedule.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time under load before the measured period.
const WARM_UP: Duration = Duration::from_secs(2);
/// The longest wait for input, so that progress requests are repeated in time.
const MAX_WAIT: Duration = Duration::from_millis(10);
/// The size of one read from a connection.
const BUFFER_BYTES: usize = 256 << 10;

/// The latencies of a run, each from the time at which its request was due.
struct Latencies {
    start: Instant,
    writes: Vec<Duration>,
    reads: Vec<Duration>,
    events: Vec<Duration>,
}

impl Latencies {
    fn add_write(&mut self, due: Duration) {
        self.writes.push(self.start.elapsed().saturating_sub(due));
    }

    fn add_read(&mut self, due: Duration) {
        self.reads.push(self.start.elapsed().saturating_sub(due));
    }

    fn add_event(&mut self, due: Duration) {
        self.events.push(self.start.elapsed().saturating_sub(due));
    }
}

/// Returns a quantile in milliseconds.
pub fn quantile(samples: &mut [Duration], share: f64) -> Option<f64> {
    let at = (share * samples.len().checked_sub(1)? as f64) as usize;
    Some(samples.select_nth_unstable(at).1.as_secs_f64() * 1000.0)
}

/// The API servers of a cluster. Index `kind * API_SERVERS + server` selects one of their connections.
struct Generator<'a> {
    objects: &'a mut Objects,
    connections: Vec<Connection>,
    servers: Vec<ApiServer>,
}

impl<'a> Generator<'a> {
    fn connect(members: &[Endpoint], objects: &'a mut Objects) -> Result<Self, Error> {
        let revision = objects.revisions.iter().flatten().copied().max();
        let mut connections = Vec::new();
        let mut servers = Vec::new();
        for at in 0..KINDS.len() * API_SERVERS {
            let mut connection = members[at % API_SERVERS % members.len()].open()?;
            let kind = at / API_SERVERS;
            servers.push(ApiServer::new(&mut connection, kind, revision.unwrap_or(0)));
            connections.push(connection);
        }
        Ok(Self {
            objects,
            connections,
            servers,
        })
    }

    fn unfinished(&self) -> usize {
        self.servers.iter().map(ApiServer::unfinished).sum()
    }

    /// Sends the requests of a period, and waits for all responses and events.
    fn run(&mut self, start: Instant, length: Duration) -> Result<Latencies, Error> {
        let schedule = Schedule::new(self.objects.nodes);
        self.follow(schedule.take_while(|(due, _)| *due < length), start, length)
    }

    /// Like [`Self::run`], for the requests of `schedule`.
    fn follow(
        &mut self,
        schedule: impl Iterator<Item = (Duration, Request)>,
        start: Instant,
        length: Duration,
    ) -> Result<Latencies, Error> {
        let mut latencies = Latencies {
            start,
            writes: Vec::new(),
            reads: Vec::new(),
            events: Vec::new(),
        };
        let mut schedule = schedule.peekable();
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut events = Vec::new();
        loop {
            let next = self.send_due(&mut schedule, start.elapsed())?;
            let has_all_events = latencies.events.len() >= API_SERVERS * latencies.writes.len();
            if next.is_none() && self.unfinished() == 0 && has_all_events {
                return Ok(latencies);
            }
            if start.elapsed() > next.unwrap_or(length) + REQUEST_TIMEOUT {
                return Err(Error::TimedOut("a request or an event"));
            }
            let next = next.filter(|_| self.unfinished() < MAX_UNFINISHED);
            let wait = next.map_or(MAX_WAIT, |due| due.saturating_sub(start.elapsed()));
            for at in wire::ready_within(&self.connections, wait.min(MAX_WAIT))? {
                let connection = &mut self.connections[at];
                let server = &mut self.servers[at];
                connection.receive(&mut buffer, &mut events)?;
                for (stream, event, _) in events.drain(..) {
                    server.handle(connection, (stream, event), self.objects, &mut latencies)?;
                }
            }
        }
    }

    /// Sends the requests that are due, and returns when the next one is.
    fn send_due(
        &mut self,
        schedule: &mut Peekable<impl Iterator<Item = (Duration, Request)>>,
        now: Duration,
    ) -> Result<Option<Duration>, Error> {
        for _ in self.unfinished()..MAX_UNFINISHED {
            match schedule.next_if(|(due, _)| *due <= now) {
                Some((due, Request::Write(kind))) => {
                    let at = kind * API_SERVERS + fastrand::usize(..API_SERVERS);
                    self.servers[at].write(&mut self.connections[at], self.objects, due);
                }
                Some((due, Request::Read)) => {
                    let at = fastrand::usize(..self.servers.len());
                    self.servers[at].read(&mut self.connections[at], due);
                }
                None => break,
            }
        }
        for (server, connection) in self.servers.iter_mut().zip(&mut self.connections) {
            server.repeat_progress_request(connection);
            connection.flush()?;
        }
        Ok(schedule.peek().map(|(due, _)| *due))
    }

    /// Runs the measured period, with the compactions and the list on their own threads.
    fn measure(&mut self, endpoint: &Endpoint, length: Duration) -> Result<Outcome, Error> {
        let start = Instant::now();
        let nodes = self.objects.nodes;
        std::thread::scope(|scope| {
            let compactions = scope.spawn(|| maintenance::compact(endpoint, start, length));
            let list = scope.spawn(|| maintenance::list(endpoint, nodes, start, length));
            let mut latencies = self.run(start, length)?;
            let seconds = start.elapsed().as_secs_f64();
            compactions.join().expect("the compactions do not panic")?;
            let list_time = list.join().expect("the list does not panic")?;
            let mut write = |share| quantile(&mut latencies.writes, share).unwrap_or_default();
            let [p50, p99, p999] = [0.5, 0.99, 0.999].map(&mut write);
            Ok(Outcome {
                writes: latencies.writes.len() as u64,
                seconds,
                p50,
                p99,
                p999,
                event_p99: quantile(&mut latencies.events, 0.99).unwrap_or_default(),
                read_p50: quantile(&mut latencies.reads, 0.5),
                read_p99: quantile(&mut latencies.reads, 0.99),
                list_seconds: Some(list_time.as_secs_f64()),
                usage: Usage::default(),
            })
        })
    }
}

/// Creates a cluster of `nodes` on members without TLS, and then measures its load for `length`.
pub fn run(members: &[Server], nodes: u32, length: Duration) -> Result<Outcome, Error> {
    let endpoints: Vec<_> = members.iter().map(|it| Endpoint::of(it, None)).collect();
    let mut objects = Objects::new();
    grow(&endpoints, &mut objects, nodes)?;
    let mut generator = Generator::connect(&endpoints, &mut objects)?;
    generator.run(Instant::now(), WARM_UP)?;
    let (outcome, usage) = Usage::during(members, || generator.measure(&endpoints[0], length))?;
    Ok(Outcome { usage, ..outcome })
}

/// Sends the profile's mixture of writes and reads for `length`, as fast as the members respond.
/// Returns the number of writes.
pub fn saturate(
    endpoints: &[Endpoint],
    objects: &mut Objects,
    length: Duration,
) -> Result<usize, Error> {
    let schedule = Schedule::new(objects.nodes);
    let mut generator = Generator::connect(endpoints, objects)?;
    let start = Instant::now();
    let overdue = schedule
        .take_while(|_| start.elapsed() < length)
        .map(|(_, request)| (start.elapsed().saturating_sub(MAX_WAIT), request));
    Ok(generator.follow(overdue, start, length)?.writes.len())
}

/// Grows the cluster in `objects` to `nodes`, and waits until all members have the new objects.
pub fn grow(endpoints: &[Endpoint], objects: &mut Objects, nodes: u32) -> Result<(), Error> {
    Runtime::new()?.block_on(async {
        objects.grow(&endpoints[0].client().await?, nodes).await?;
        for endpoint in endpoints {
            let deadline = Instant::now() + testkit::wait::TIMEOUT;
            let client = endpoint.client().await?.with_deadline(deadline);
            client.range(client::get("a")).await?;
        }
        Ok(())
    })
}
