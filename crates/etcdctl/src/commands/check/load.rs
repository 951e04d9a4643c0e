//! Write load generator: concurrent clients that put random keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb::PutRequest;
use bytes::Bytes;
use client::Client;
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

/// The keys and values of a workload.
#[derive(Clone, Debug)]
pub struct Load {
    /// Prefix of all keys.
    pub prefix: String,
    /// Key size in bytes, excluding the prefix.
    pub key_bytes: usize,
    /// Value size in bytes.
    pub value_bytes: usize,
}

/// Results of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// Latencies of the successful requests.
    pub latencies: Vec<Duration>,
    /// Number of occurrences of each error message.
    pub errors: BTreeMap<String, u64>,
    /// Time from the first request to the last response.
    pub elapsed: Duration,
}

impl Load {
    /// Puts one key per message from `permits` until the channel closes. Each client has one
    /// request in flight at a time.
    pub async fn run(&self, clients: &[Client], permits: mpsc::Receiver<()>) -> Report {
        let started = Instant::now();
        let permits = Arc::new(Mutex::new(permits));
        let mut workers = JoinSet::new();
        for client in clients {
            workers.spawn(self.clone().put(client.clone(), Arc::clone(&permits)));
        }
        let mut report = Report::default();
        while let Some(part) = workers.join_next().await {
            let part = part.unwrap_or_default();
            report.latencies.extend(part.latencies);
            for (error, count) in part.errors {
                *report.errors.entry(error).or_default() += count;
            }
        }
        report.elapsed = started.elapsed();
        report
    }

    async fn put(self, client: Client, permits: Arc<Mutex<mpsc::Receiver<()>>>) -> Report {
        let value = Bytes::from(vec![0; self.value_bytes]);
        let mut report = Report::default();
        while permits.lock().await.recv().await.is_some() {
            let mut key = self.prefix.clone().into_bytes();
            key.extend(rand::random::<u64>().to_be_bytes());
            key.resize(self.prefix.len() + self.key_bytes, 0);
            let request = PutRequest {
                key: key.into(),
                value: value.clone(),
                ..Default::default()
            };
            let started = Instant::now();
            match client.put(request).await {
                Ok(_) => report.latencies.push(started.elapsed()),
                Err(error) => *report.errors.entry(error.to_string()).or_default() += 1,
            }
        }
        report
    }
}

impl Report {
    /// Returns the successful requests per second.
    pub fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    /// Returns the maximum latency in seconds.
    pub fn slowest(&self) -> f64 {
        self.latencies
            .iter()
            .max()
            .map_or(0.0, Duration::as_secs_f64)
    }

    /// Returns the standard deviation of the latencies in seconds.
    pub fn stddev(&self) -> f64 {
        let count = self.latencies.len().max(1) as f64;
        let seconds = || self.latencies.iter().map(Duration::as_secs_f64);
        let mean = seconds().sum::<f64>() / count;
        let squares: f64 = seconds().map(|time| (time - mean).powi(2)).sum();
        (squares / count).sqrt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_computes_rate_maximum_and_stddev() {
        let report = Report {
            latencies: [1, 3].map(Duration::from_secs).to_vec(),
            elapsed: Duration::from_secs(4),
            ..Report::default()
        };
        let summary = [report.rate(), report.slowest(), report.stddev()];
        assert_eq!(summary.map(|number| (number * 10.0) as u64), [5, 30, 10]);
        assert_eq!(Report::default().slowest().to_bits(), 0);
    }
}
