//! The last hour of the member's request rate, latencies and database size.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::join_all;
use member::extension::{Peer, Peers};
use member_api::{Frontend, State};
use primitives::Mutex;
use serde::Serialize;

use crate::Sources;
use crate::syncs::Syncs;

const INTERVAL: Duration = Duration::from_secs(5);
const MAX_SAMPLES: usize = 720;
/// The first samples are a second apart, so that a new member soon has something to show.
const EARLY_SAMPLES: usize = 10;
/// The longest round trip to a peer that is measured.
const ROUND_TRIP_TIMEOUT: Duration = Duration::from_secs(2);

/// The state at one moment, and the interval before it. Latencies are in microseconds, and absent
/// if there was nothing to measure.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Sample {
    /// Unix time in seconds.
    time: u64,
    /// Unary calls per second, and their latency.
    requests: f32,
    p50: Option<u64>,
    p99: Option<u64>,
    /// The latency of WAL syncs.
    sync_mean: Option<u64>,
    sync_p99: Option<u64>,
    /// The round trips to the nearest and the farthest of the connected peers.
    peer_min: Option<u64>,
    peer_max: Option<u64>,
    size: u64,
    in_use: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Graphs(Mutex<VecDeque<Sample>>);

impl Graphs {
    /// Starts sampling until the member stops.
    pub fn start(sources: &Sources, member: &Arc<impl Frontend>) -> Arc<Self> {
        let graphs = Arc::<Self>::default();
        let recorded = Arc::clone(&graphs);
        let member = Arc::clone(member);
        let view = &sources.view;
        let sources = sources.clone();
        view.spawn(async move {
            let mut count = 0;
            let mut earlier = Syncs::read(&sources.view);
            while !sources.view.is_stopping() {
                let start = Instant::now();
                let interval = if count < EARLY_SAMPLES {
                    Duration::from_secs(1)
                } else {
                    INTERVAL
                };
                tokio::time::sleep(interval).await;
                let round_trips = round_trips(&sources.peers).await;
                let reading = Syncs::read(&sources.view);
                let syncs = reading.clone().since(&earlier);
                earlier = reading;
                let sample = sample(&*member, &sources, &syncs, &round_trips, start.elapsed());
                count = recorded.push(sample);
            }
        });
        graphs
    }

    /// Adds a sample, and returns how many there are.
    fn push(&self, sample: Sample) -> usize {
        let mut samples = self.0.lock();
        // The time axis must ascend, even if the clock was set back.
        samples.retain(|earlier| earlier.time < sample.time);
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
        samples.len()
    }

    /// Returns the samples, oldest first.
    pub fn samples(&self) -> VecDeque<Sample> {
        self.0.lock().clone()
    }
}

/// Returns the Unix time in seconds.
pub(crate) fn unix_time() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed();
    elapsed.unwrap_or_default().as_secs()
}

/// Times a small request to each connected peer. The transport's own probes are smoothed over
/// minutes, which would hide a spike.
async fn round_trips(peers: &Peers) -> Vec<u64> {
    let measure = |peer: Peer| async move {
        let start = Instant::now();
        let response = peers.versions(&peer.urls, ROUND_TRIP_TIMEOUT).await;
        let took = start.elapsed();
        (response.is_ok() || took >= ROUND_TRIP_TIMEOUT).then_some(took.as_micros() as u64)
    };
    let times = join_all(peers.reachable().into_iter().map(measure)).await;
    times.into_iter().flatten().collect()
}

fn sample(
    member: &impl State,
    sources: &Sources,
    syncs: &Syncs,
    round_trips: &[u64],
    elapsed: Duration,
) -> Sample {
    let latencies = sources.reporter.activity().take_latencies();
    let gauges = member.gauges();
    let micros = |share| {
        latencies
            .quantile(share)
            .map(|time| time.as_micros() as u64)
    };
    Sample {
        time: unix_time(),
        requests: (latencies.count() / elapsed.as_secs_f64()) as f32,
        p50: micros(0.5),
        p99: micros(0.99),
        sync_mean: syncs.mean_micros(),
        sync_p99: syncs.p99_micros(),
        peer_min: round_trips.iter().copied().min(),
        peer_max: round_trips.iter().copied().max(),
        size: gauges.db_size,
        in_use: gauges.db_size_in_use,
    }
}
