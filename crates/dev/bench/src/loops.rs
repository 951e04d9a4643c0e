//! Single-threaded closed loops over the minimal HTTP/2 connections of [`crate::wire`].

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::Error;
use crate::upstream::Summary;
use crate::wire::{Connection, Event, call_error, ready};

const READ_BUFFER_BYTES: usize = 256 * 1024;

/// The requests and concurrency of a closed loop.
pub struct Load<'a> {
    /// The method path, `/package.Service/Method`.
    pub method: &'static str,
    /// Encodes the next request message.
    pub message: &'a mut dyn FnMut(&mut Vec<u8>),
    /// Number of connections.
    pub connections: usize,
    /// Number of concurrent calls per connection.
    pub calls: usize,
    /// Whether calls stay open, with each response triggering the next request on the same stream.
    pub streams: bool,
}

/// Counts of started and completed requests.
struct Tally {
    total: u64,
    begun: u64,
    done: u64,
    /// Latencies in microseconds.
    latency: Histogram<u64>,
}

impl Tally {
    fn new(total: u64) -> Result<Self, Error> {
        let latency = Histogram::new_with_bounds(1, 120_000_000, 3)
            .map_err(|error| std::io::Error::other(error.to_string()))?;
        Ok(Self {
            total,
            begun: 0,
            done: 0,
            latency,
        })
    }

    fn begin(&mut self) -> bool {
        let more = self.begun < self.total;
        self.begun += u64::from(more);
        more
    }

    fn complete(&mut self, latency: Duration) {
        self.done += 1;
        self.latency
            .saturating_record((latency.as_micros() as u64).max(1));
    }

    fn summary(&self, rate: f64) -> Summary {
        let at = |percentile| {
            Some(Duration::from_micros(
                self.latency.value_at_percentile(percentile),
            ))
        };
        Summary {
            rate,
            p50: at(50.0),
            p99: at(99.0),
            p999: at(99.9),
        }
    }
}

/// Sends `total` requests in a closed loop. Connections are assigned to the endpoints round-robin.
pub fn run(endpoints: &[String], load: &mut Load<'_>, total: u64) -> Result<Summary, Error> {
    let mut connections = connect(endpoints, load.connections)?;
    let mut tally = Tally::new(total)?;
    let start = Instant::now();
    for connection in &mut connections {
        for _ in 0..load.calls {
            if tally.begin() {
                let stream = connection.begin(load.method);
                connection.send(stream, !load.streams, load.message);
            }
        }
        connection.flush()?;
    }
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    let mut events = Vec::new();
    while tally.done < total {
        for at in ready(&connections)? {
            let connection = &mut connections[at];
            connection.receive(&mut buffer, &mut events)?;
            for (stream, event, latency) in events.drain(..) {
                handle_event(connection, load, &mut tally, stream, event, latency)?;
            }
            connection.flush()?;
        }
    }
    Ok(tally.summary(total as f64 / start.elapsed().as_secs_f64()))
}

/// Records a response and sends the next request.
fn handle_event(
    connection: &mut Connection,
    load: &mut Load<'_>,
    tally: &mut Tally,
    stream: u32,
    event: Event,
    latency: Duration,
) -> Result<(), Error> {
    match (event, load.streams) {
        (Event::Message, false) => return Ok(()),
        (
            Event::End {
                has_response: false,
            },
            _,
        )
        | (Event::End { .. }, true) => {
            return Err(call_error("a call finished without a response"));
        }
        _ => tally.complete(latency),
    }
    if tally.begin() {
        let next = if load.streams {
            stream
        } else {
            connection.begin(load.method)
        };
        connection.send(next, !load.streams, load.message);
    }
    Ok(())
}

/// The watchers and messages of a fan-out run.
pub struct FanOut<'a> {
    /// Number of watcher connections.
    pub connections: usize,
    /// Number of watchers per connection, each on its own stream.
    pub watchers: usize,
    /// Encodes the watch creation request.
    pub create: &'a mut dyn FnMut(&mut Vec<u8>),
    /// Encodes the next put of the watched key.
    pub put: &'a mut dyn FnMut(&mut Vec<u8>),
}

/// Sends one put at a time, waiting until all watchers have received it, until `total` events have
/// been delivered. The rate counts events. Latency is the time from a put until the last watcher
/// has it.
pub fn fan_out(
    endpoints: &[String],
    config: &mut FanOut<'_>,
    total: u64,
) -> Result<Summary, Error> {
    let mut connections = connect(endpoints, config.connections + 1)?;
    for connection in &mut connections[1..] {
        for _ in 0..config.watchers {
            let stream = connection.begin("/etcdserverpb.Watch/Watch");
            connection.send(stream, false, config.create);
        }
        connection.flush()?;
    }
    let watchers = (config.connections * config.watchers) as u64;
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    // Wait for the `created` responses.
    await_messages(&mut connections, &mut buffer, watchers)?;
    let mut tally = Tally::new(total)?;
    let start = Instant::now();
    while tally.done < total.div_ceil(watchers) {
        let put = Instant::now();
        let stream = connections[0].begin("/etcdserverpb.KV/Put");
        connections[0].send(stream, true, config.put);
        connections[0].flush()?;
        await_messages(&mut connections, &mut buffer, watchers + 1)?;
        tally.complete(put.elapsed());
    }
    let events = tally.done * watchers;
    Ok(tally.summary(events as f64 / start.elapsed().as_secs_f64()))
}

/// Reads until `count` messages have arrived.
fn await_messages(
    connections: &mut [Connection],
    buffer: &mut [u8],
    mut count: u64,
) -> Result<(), Error> {
    let mut events = Vec::new();
    while count > 0 {
        for at in ready(connections)? {
            connections[at].receive(buffer, &mut events)?;
            connections[at].flush()?;
        }
        for (_, event, _) in events.drain(..) {
            match event {
                Event::Message => count = count.saturating_sub(1),
                Event::End { has_response: true } => {}
                Event::End {
                    has_response: false,
                } => return Err(call_error("the server rejected a call")),
            }
        }
    }
    Ok(())
}

fn connect(endpoints: &[String], count: usize) -> Result<Vec<Connection>, Error> {
    let chosen = endpoints.iter().cycle().take(count);
    chosen.map(|endpoint| Connection::open(endpoint)).collect()
}
