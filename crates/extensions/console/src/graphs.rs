//! The last hour of the member's request rate, latency and database size.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use activity::Activity;
use locks::Mutex;
use member::extension::MemberView;
use serde::Serialize;
use service::{Frontend, State};

const INTERVAL: Duration = Duration::from_secs(5);
const MAX_SAMPLES: usize = 720;
/// The first samples are a second apart, so that a new member soon has something to show.
const EARLY_SAMPLES: usize = 10;

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Sample {
    /// Unix time in seconds.
    time: u64,
    /// Unary calls per second.
    requests: f32,
    /// Their latency in microseconds, if there were any.
    p50: Option<u64>,
    p99: Option<u64>,
    size: u64,
    in_use: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Graphs(Mutex<VecDeque<Sample>>);

impl Graphs {
    /// Starts sampling until the member stops.
    pub fn start(
        view: &MemberView,
        member: &Arc<impl Frontend>,
        activity: Arc<Activity>,
    ) -> Arc<Self> {
        let graphs = Arc::<Self>::default();
        let recorded = Arc::clone(&graphs);
        let (member, running) = (Arc::clone(member), view.clone());
        view.spawn(async move {
            let mut count = 0;
            while !running.is_stopping() {
                let start = Instant::now();
                let interval = if count < EARLY_SAMPLES {
                    Duration::from_secs(1)
                } else {
                    INTERVAL
                };
                tokio::time::sleep(interval).await;
                count = recorded.push(sample(&*member, &activity, start.elapsed()));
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

fn sample(member: &impl State, activity: &Activity, elapsed: Duration) -> Sample {
    let (latencies, gauges) = (activity.take_latencies(), member.gauges());
    let micros = |share| {
        latencies
            .quantile(share)
            .map(|time| time.as_micros() as u64)
    };
    Sample {
        time: SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .as_secs(),
        requests: (latencies.count() / elapsed.as_secs_f64()) as f32,
        p50: micros(0.5),
        p99: micros(0.99),
        size: gauges.db_size,
        in_use: gauges.db_size_in_use,
    }
}
