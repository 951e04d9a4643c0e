//! Fixture for hostile-input tests: a server, a well-behaved client that must be unaffected, and a
//! memory monitor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::grpc::Clients;
use crate::own;
use crate::server::{Builder, Server};
use crate::well_behaved::{WellBehavedClient, raise_file_limit, resident_mib};

const SECOND: Duration = Duration::from_secs(1);

/// Returns `long` if `STELE_LONG` is set, and `normal` otherwise.
pub fn scaled(normal: usize, long: usize) -> usize {
    if std::env::var_os("STELE_LONG").is_some() {
        long
    } else {
        normal
    }
}

/// A server under hostile load, with a well-behaved client running concurrently.
#[derive(Debug)]
pub struct IsolationFixture {
    server: Server,
    client: WellBehavedClient,
    /// Resident memory at the start, in MiB.
    baseline_mib: f64,
    /// Peak resident memory, in hundredths of a MiB.
    peak: Arc<AtomicU64>,
    finished: Arc<AtomicBool>,
}

impl IsolationFixture {
    /// Starts a fresh Stele server with default flags.
    ///
    /// # Panics
    /// If the server fails to start.
    pub async fn start() -> Self {
        Self::start_with(Server::builder(own::etcd())).await
    }

    /// Starts a server from `builder`.
    ///
    /// # Panics
    /// If the server fails to start.
    pub async fn start_with(builder: Builder) -> Self {
        raise_file_limit();
        let server = builder.start().unwrap_or_else(|error| panic!("{error}"));
        let client = WellBehavedClient::start(&server.url());
        tokio::time::sleep(SECOND / 2).await;
        let pid = server.pid().unwrap();
        let baseline_mib = resident_mib(pid);
        let peak = Arc::<AtomicU64>::default();
        let finished = Arc::<AtomicBool>::default();
        let monitor_peak = Arc::clone(&peak);
        let monitor_finished = Arc::clone(&finished);
        tokio::spawn(async move {
            while !monitor_finished.load(Ordering::Relaxed) {
                monitor_peak.fetch_max((resident_mib(pid) * 100.0) as u64, Ordering::Relaxed);
                tokio::time::sleep(SECOND / 50).await;
            }
        });
        Self {
            server,
            client,
            baseline_mib,
            peak,
            finished,
        }
    }

    /// Returns the server under test.
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// Returns the `host:port` of the server's client listener.
    pub fn endpoint(&self) -> String {
        self.server.endpoint()
    }

    /// Lets the well-behaved client run for another second, then stops it and checks the results.
    /// Call it during or after the hostile load.
    ///
    /// # Panics
    /// If the server exited, the client saw an error or made too little progress, or peak memory
    /// grew by `max_growth_mib` or more.
    pub async fn finish(mut self, name: &str, max_growth_mib: f64) {
        tokio::time::sleep(SECOND).await;
        let stats = self.client.stop().await;
        self.finished.store(true, Ordering::Relaxed);
        assert_eq!(self.server.exited(), None, "{}", self.server.log());
        let after = resident_mib(self.server.pid().unwrap());
        let peak = self.peak.load(Ordering::Relaxed) as f64 / 100.0;
        println!(
            "{name}: memory {:.0} MiB, peak {peak:.0}, final {after:.0}; well-behaved client: {} iterations, \
             p50 {:.1} ms, p99 {:.1} ms",
            self.baseline_mib,
            stats.iterations,
            stats.percentile(0.5),
            stats.percentile(0.99),
        );
        assert!(stats.errors.is_empty(), "{:?}", stats.errors);
        assert!(stats.iterations > 3, "{} iterations", stats.iterations);
        assert!(
            peak - self.baseline_mib < max_growth_mib,
            "{name}: memory went from {} to {peak} MiB",
            self.baseline_mib
        );
    }

    /// Stores `count` values of `length` bytes.
    ///
    /// # Panics
    /// If a put fails.
    pub async fn fill(&self, count: usize, length: usize) {
        let mut clients = Clients::new(&self.server.url());
        let value = "v".repeat(length);
        for number in 0..count {
            clients
                .put(&format!("fill/{number:06}"), &value)
                .await
                .unwrap();
        }
    }
}
