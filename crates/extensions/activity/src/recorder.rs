//! Recording of sampled requests in sketches per thread and time window.

use std::cell::Cell;
use std::collections::VecDeque;
use std::hash::BuildHasher as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use api::stelepb::{SlowRequest, TopRequest, TopResponse};
use bytes::Bytes;
use hashbrown::DefaultHashBuilder;
use member_api::{ActivityRecorder, FinishedRequest};
use primitives::Mutex;

use crate::sketch::{Counts, Sketch};
use crate::{Latencies, prefix, report, sampler};

/// Length of one window.
pub(crate) const WINDOW: Duration = Duration::from_secs(30);
/// Number of complete windows kept in addition to the current one.
pub(crate) const PAST_WINDOWS: u64 = 10;
/// Number of shards. Threads beyond this many share them.
const SHARD_COUNT: usize = 8;
/// Number of slow requests kept.
const MAX_SLOW_REQUESTS: usize = 32;
/// Length to which the key and the user of a slow request are truncated.
const MAX_SLOW_NAME_LENGTH: usize = 256;

/// The traffic of one shard in one window.
#[derive(Clone, Debug, Default)]
pub(crate) struct Window {
    /// The number of windows between the start and this one.
    pub number: u64,
    pub total: Counts,
    pub first_levels: Sketch<64>,
    pub second_levels: Sketch<128>,
    pub deeper_levels: Sketch<128>,
    pub users: Sketch<32>,
    pub clients: Sketch<64>,
    pub connections: Sketch<64>,
    pub methods: Sketch<64>,
}

#[derive(Debug, Default)]
pub(crate) struct Shard {
    /// Oldest first.
    pub windows: VecDeque<Window>,
    latencies: Latencies,
}

/// The recent client activity of one member.
#[derive(Debug)]
pub struct Activity {
    pub(crate) started: Instant,
    /// Each is locked by its thread for a sampled request, and briefly by readers.
    pub(crate) shards: [Mutex<Shard>; SHARD_COUNT],
    threads: AtomicUsize,
    /// With the time at which each finished, oldest first.
    pub(crate) slow: Mutex<VecDeque<(Instant, SlowRequest)>>,
    hasher: DefaultHashBuilder,
}

thread_local! {
    static SHARD: Cell<Option<usize>> = const { Cell::new(None) };
}

impl Activity {
    /// Creates an empty record that starts at `now`.
    pub fn new(now: Instant) -> Self {
        Self {
            started: now,
            shards: Default::default(),
            threads: AtomicUsize::new(0),
            slow: Mutex::default(),
            hasher: DefaultHashBuilder::default(),
        }
    }

    pub(crate) fn window_number(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.started).as_secs() / WINDOW.as_secs()
    }

    fn add(&self, window: &mut Window, request: &FinishedRequest<'_>, weight: f64) {
        let sent = request.sent as f64 * weight;
        let counts = Counts {
            requests: weight,
            nanos: request.took.as_nanos() as f64 * weight,
            received: request.received as f64 * weight,
            sent,
            watched: if request.is_watch { sent } else { 0.0 },
        };
        window.total += counts;
        let total = &window.total;
        let hasher = &self.hasher;
        let method = request.method;
        let user = request.user.unwrap_or_default();
        window
            .methods
            .add(hasher.hash_one(method), || method, counts, total);
        window
            .users
            .add(hasher.hash_one(user), || user, counts, total);
        let host = request.client.map(|client| client.ip().to_canonical());
        let name = || host.map_or_default(|host| host.to_string());
        window
            .clients
            .add(hasher.hash_one(host), name, counts, total);
        let name = || address(request.client);
        window
            .connections
            .add(hasher.hash_one(request.client), name, counts, total);
        if request.key.is_empty() {
            return;
        }
        for (depth, name) in prefix::of(request.key).enumerate() {
            let hash = hasher.hash_one(name);
            match depth {
                0 => window.first_levels.add(hash, || name, counts, total),
                1 => window.second_levels.add(hash, || name, counts, total),
                _ => window.deeper_levels.add(hash, || name, counts, total),
            }
        }
    }

    /// Returns the latencies of the calls since the last call of this method.
    pub fn take_latencies(&self) -> Latencies {
        let mut all = Latencies::default();
        for shard in &self.shards {
            all.merge(&std::mem::take(&mut shard.lock().latencies));
        }
        all
    }
}

impl ActivityRecorder for Activity {
    fn sample(&self, now: Instant, bytes: usize, took: Duration) -> Option<f64> {
        sampler::sample(now, bytes, took)
    }

    fn admit_slow(&self) -> bool {
        sampler::admit_slow()
    }

    fn record(&self, request: &FinishedRequest<'_>, weight: f64) {
        let next_shard = || self.threads.fetch_add(1, Ordering::Relaxed) % SHARD_COUNT;
        let shard = SHARD.get().unwrap_or_else(next_shard);
        SHARD.set(Some(shard));
        let shard = &mut *self.shards[shard].lock();
        if !request.is_watch && !request.took.is_zero() {
            shard.latencies.add(request.took, weight);
        }
        let number = self.window_number(request.finished);
        if shard.windows.back().is_none_or(|last| last.number < number) {
            shard
                .windows
                .retain(|old| old.number + PAST_WINDOWS >= number);
            shard.windows.push_back(Window {
                number,
                ..Window::default()
            });
        }
        if let Some(window) = shard.windows.back_mut() {
            self.add(window, request, weight);
        }
    }

    fn record_slow(&self, request: &FinishedRequest<'_>, phases: [Duration; 4]) {
        let [queue, raft, sync, apply] = phases.map(|phase| phase.as_nanos() as u64);
        let user = request.user.unwrap_or_default();
        let slow = SlowRequest {
            age_millis: 0,
            method: request.method.to_owned(),
            key: Bytes::copy_from_slice(
                &request.key[..request.key.len().min(MAX_SLOW_NAME_LENGTH)],
            ),
            client: address(request.client),
            user: user.chars().take(MAX_SLOW_NAME_LENGTH).collect(),
            nanoseconds: request.took.as_nanos() as u64,
            received_bytes: request.received as u64,
            sent_bytes: request.sent as u64,
            queue_nanoseconds: queue,
            raft_nanoseconds: raft,
            sync_nanoseconds: sync,
            apply_nanoseconds: apply,
        };
        let mut recent = self.slow.lock();
        if recent.len() == MAX_SLOW_REQUESTS {
            recent.pop_front();
        }
        recent.push_back((request.finished, slow));
    }

    fn limit(&self, request: &TopRequest) -> usize {
        report::limit(*request)
    }

    fn report(&self, now: Instant, request: &TopRequest) -> TopResponse {
        self.top(now, *request)
    }
}

fn address(client: Option<SocketAddr>) -> String {
    let canonical = |at: SocketAddr| SocketAddr::new(at.ip().to_canonical(), at.port());
    client.map_or_default(|at| canonical(at).to_string())
}
