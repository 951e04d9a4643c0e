//! Workloads for etcd's `benchmark` tool, and measurement of their cost.

use std::time::Duration;

use crate::upstream::{self, Summary};
use crate::{Error, process};

/// Number of operations in the calibration run.
const PROBE_OPERATIONS: u64 = 2000;

/// One kind of load.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// The row name in the report.
    pub name: &'static str,
    /// The tool's arguments, without the request count.
    args: &'static str,
    /// The flag that takes the request count.
    total_flag: &'static str,
    /// Number of operations per request, such as events per put.
    pub fan_out: u64,
    /// Number of requests in the calibration run.
    pub probe: u64,
}

/// Creates a workload with one operation per request.
const fn plain(name: &'static str, args: &'static str) -> Workload {
    Workload {
        name,
        args,
        total_flag: "--total",
        fan_out: 1,
        probe: PROBE_OPERATIONS,
    }
}

/// Sequential puts from one client.
pub const SEQUENTIAL_PUT: Workload = Workload {
    probe: 300,
    ..plain(
        "put, 1 client",
        "put --clients=1 --conns=1 --val-size=256 --key-space-size=100000",
    )
};

/// Concurrent puts.
pub const PUT: Workload = plain(
    "put, 200 clients",
    "put --clients=200 --conns=20 --val-size=256 --key-space-size=100000",
);

/// Transactions with one put.
pub const TXN: Workload = plain(
    "txn-put, 200 clients",
    "txn-put --clients=200 --conns=20 --val-size=256 --key-space-size=100000",
);

/// Linearizable reads of one key.
pub const LINEARIZABLE: Workload = plain(
    "linearizable range, 200 clients",
    "range one --consistency=l --clients=200 --conns=20",
);

/// Serializable reads of one key.
pub const SERIALIZABLE: Workload = plain(
    "serializable range, 200 clients",
    "range one --consistency=s --clients=200 --conns=20",
);

/// Lists of 1 MiB.
pub const LIST: Workload = Workload {
    probe: 200,
    ..plain(
        "list of 1,000 keys of 1 KiB, 20 clients",
        "range list/ --prefix --consistency=l --clients=20 --conns=20",
    )
};

/// Renewals of one lease per client.
pub const KEEPALIVE: Workload = plain(
    "lease keepalive, 200 clients",
    "lease-keepalive --clients=200 --conns=20",
);

/// Events to many watchers.
pub const WATCH: Workload = Workload {
    name: "watch, each put to 100 watchers (events)",
    args: "watch --streams=20 --watch-per-stream=50 --watched-key-total=10 --put-rate=2000 --clients=20 --conns=20",
    total_flag: "--put-total",
    fan_out: 100,
    probe: 200,
};

/// A server, or the members of a cluster, to put load on.
#[derive(Clone, Debug)]
pub struct Target {
    /// `host:port` of each member, separated by commas.
    pub endpoints: String,
    /// The PIDs of the members.
    pub pids: Vec<Option<u32>>,
    /// Connection flags for the tool, such as the user and certificates.
    pub flags: Vec<String>,
}

/// The results and cost of a run.
#[derive(Clone, Debug)]
pub struct Measured {
    /// The throughput and latency that the load generator saw.
    pub summary: Summary,
    /// Microseconds of CPU per operation, for each process.
    pub cpu: Vec<f64>,
    /// Total resident memory of all processes at the end, in MiB.
    pub rss: f64,
    /// KiB written per operation by all processes.
    pub written: f64,
}

impl Target {
    /// Runs a workload with `total` requests.
    pub fn run_tool(&self, workload: &Workload, total: u64) -> Result<Summary, Error> {
        let mut words = self.flags.clone();
        words.extend(workload.args.split_whitespace().map(str::to_owned));
        words.push(format!("{}={total}", workload.total_flag));
        upstream::run(&testkit::interop::benchmark()?, &self.endpoints, &words)
    }

    /// Returns how many requests keep this target busy for `time`. This also warms it up.
    pub fn calibrate(&self, workload: &Workload, time: Duration) -> Result<u64, Error> {
        let summary = self.run_tool(workload, workload.probe)?;
        let rate = summary.rate / workload.fan_out as f64;
        Ok(((rate * time.as_secs_f64()) as u64).max(workload.probe))
    }

    /// Runs a workload and measures the server processes during it.
    pub fn measure(&self, workload: &Workload, total: u64) -> Result<Measured, Error> {
        let tool = || {
            let summary = self.run_tool(workload, total)?;
            // For watches, the tool reports the time between two events, which is not a latency.
            Ok(if workload.fan_out == 1 {
                summary
            } else {
                Summary {
                    rate: summary.rate,
                    ..Summary::default()
                }
            })
        };
        self.measure_during(total * workload.fan_out, tool)
    }

    /// Measures the server processes while `work` performs `operations` operations.
    pub fn measure_during(
        &self,
        operations: u64,
        work: impl FnOnce() -> Result<Summary, Error>,
    ) -> Result<Measured, Error> {
        let sample = || -> Result<Vec<process::Sample>, Error> {
            self.pids.iter().map(|pid| process::sample(*pid)).collect()
        };
        let before = sample()?;
        let summary = work()?;
        let after = sample()?;
        let ops = operations as f64;
        let both = || after.iter().zip(&before);
        Ok(Measured {
            summary,
            cpu: both()
                .map(|(after, before)| after.cpu_since(before).as_secs_f64() * 1e6 / ops)
                .collect(),
            rss: after.iter().map(|s| s.rss as f64).sum::<f64>() / f64::from(1 << 20),
            written: both()
                .map(|(after, before)| (after.written - before.written) as f64)
                .sum::<f64>()
                / 1024.0
                / ops,
        })
    }
}

impl Measured {
    /// Returns the rate, p50, p99 and p99.9, which are the first four columns of every closed-loop
    /// table.
    pub fn rate_and_latencies(&self) -> Vec<Option<f64>> {
        let millis = |d: Option<Duration>| d.map(|d| d.as_secs_f64() * 1000.0);
        let summary = &self.summary;
        vec![
            Some(summary.rate),
            millis(summary.p50),
            millis(summary.p99),
            millis(summary.p999),
        ]
    }
}
