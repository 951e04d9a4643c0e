//! Well-behaved client that verifies isolation from misbehaving ones, and process resource helpers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use crate::grpc::{Clients, WatchStream, watch_key};

/// Timeout of one operation; generous because the machine may be busy.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two iterations.
const ITERATION_PAUSE: Duration = Duration::from_millis(20);

/// A client that puts, watches and reads its own key until it is stopped.
#[derive(Debug)]
pub struct WellBehavedClient {
    stop: Arc<AtomicBool>,
    task: JoinHandle<ClientStats>,
}

/// The errors and latencies that the client experienced.
#[derive(Clone, Debug, Default)]
pub struct ClientStats {
    /// Number of completed iterations, each a put, its watch event and a linearizable read.
    pub iterations: usize,
    /// The errors encountered.
    pub errors: Vec<String>,
    /// The duration of each iteration.
    pub latencies: Vec<Duration>,
}

impl ClientStats {
    /// Returns the iteration latency at `quantile` (0 to 1), in milliseconds.
    pub fn percentile(&self, quantile: f64) -> f64 {
        let mut latencies = self.latencies.clone();
        latencies.sort_unstable();
        let at =
            ((latencies.len() as f64 * quantile) as usize).min(latencies.len().saturating_sub(1));
        latencies.get(at).map_or(0.0, Duration::as_secs_f64) * 1000.0
    }
}

impl WellBehavedClient {
    /// Starts the client on its own connection.
    pub fn start(url: &str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let url = url.to_owned();
        let stop_flag = Arc::clone(&stop);
        Self {
            stop,
            task: tokio::spawn(async move {
                let mut stats = ClientStats::default();
                if let Err(error) = run(&url, &stop_flag, &mut stats).await {
                    stats.errors.push(error);
                }
                stats
            }),
        }
    }

    /// Stops the client and returns its statistics.
    ///
    /// # Panics
    /// If the client panicked.
    pub async fn stop(self) -> ClientStats {
        self.stop.store(true, Ordering::Relaxed);
        self.task
            .await
            .expect("the well-behaved client does not panic")
    }
}

async fn run(url: &str, stop: &AtomicBool, stats: &mut ClientStats) -> Result<(), String> {
    let mut clients = Clients::new(url);
    let opened = WatchStream::open(&clients, watch_key("good", 0));
    let mut stream = with_timeout("open a watch", opened).await?;
    with_timeout("see the watch created", stream.next(OPERATION_TIMEOUT)).await?;
    while !stop.load(Ordering::Relaxed) {
        let start = Instant::now();
        let value = stats.iterations.to_string();
        let revision = with_timeout("put", clients.put("good", &value)).await?;
        let seen = with_timeout("see an event", stream.next(OPERATION_TIMEOUT)).await?;
        let event = seen.and_then(|response| response.events.into_iter().next());
        let at = event.and_then(|event| event.kv.map(|kv| kv.mod_revision()));
        if at != Some(revision) {
            return Err(format!("the event of revision {revision} is {at:?}"));
        }
        let (kv, _) = with_timeout("read", clients.get("good", 0)).await?;
        if kv.is_none_or(|kv| kv.value != value.as_bytes()) {
            return Err("a read does not show the last put".to_owned());
        }
        stats.latencies.push(start.elapsed());
        stats.iterations += 1;
        tokio::time::sleep(ITERATION_PAUSE).await;
    }
    Ok(())
}

async fn with_timeout<T>(
    action: &str,
    call: impl Future<Output = Result<T, tonic::Status>>,
) -> Result<T, String> {
    match tokio::time::timeout(OPERATION_TIMEOUT, call).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(status)) => Err(format!("cannot {action}: {status}")),
        Err(_) => Err(format!("cannot {action} within {OPERATION_TIMEOUT:?}")),
    }
}

/// Returns the resident memory of a process in MiB, or 0 if it has exited.
pub fn resident_mib(pid: u32) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kib.unwrap_or(0.0) / 1024.0
}

/// Raises this process's soft limit on open files to the hard limit, and returns the resulting
/// limit.
pub fn raise_file_limit() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    // On failure the old limit stays in effect.
    let _ = setrlimit(Resource::Nofile, raised);
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
