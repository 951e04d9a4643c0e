//! Go runtime metrics (`go_*`). Dashboards and alerts written for etcd use some of them, so all are
//! exposed. Each reports the closest equivalent, or 0 if there is none
//! (docs/operating/monitoring.md).

use std::fs;
use std::sync::Arc;

use primitives::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{
    Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType, Quantile, Summary,
};
use tokio::runtime::RuntimeMetrics;

use super::COMPILER;
use super::factory::family;

/// A sample of the process state.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    /// Resident memory that is not file-backed.
    heap: u64,
    threads: u64,
    /// Threads plus the frontends' tasks: connections, calls and streams.
    tasks: u64,
    processors: u64,
}

/// A single-value family: its name without `go_`, help, type and value function.
type Row = (&'static str, &'static str, MetricType, fn(&Sample) -> f64);

/// The help of a metric that has no equivalent.
pub(super) const NO_GO_RUNTIME: &str = "Always 0: Stele has no Go runtime.";
const HEAP: &str = "Resident memory that is not file-backed, in place of Go's heap size.";

const GC: (&str, &str) = (
    "go_gc_duration_seconds",
    "Always empty: Stele has no garbage collector.",
);
const INFO: (&str, &str) = ("go_info", "Always 1; the label holds the Rust version.");

const ROWS: &[Row] = &[
    ("gc_gogc_percent", NO_GO_RUNTIME, MetricType::GAUGE, none),
    (
        "gc_gomemlimit_bytes",
        "Always the largest 64-bit integer, which in Go means no limit.",
        MetricType::GAUGE,
        |_| i64::MAX as f64,
    ),
    (
        "goroutines",
        "Threads, plus the tasks for client connections and calls.",
        MetricType::GAUGE,
        |now| now.tasks as f64,
    ),
    ("memstats_alloc_bytes", HEAP, MetricType::GAUGE, heap),
    (
        "memstats_alloc_bytes_total",
        NO_GO_RUNTIME,
        MetricType::COUNTER,
        none,
    ),
    (
        "memstats_buck_hash_sys_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_frees_total",
        NO_GO_RUNTIME,
        MetricType::COUNTER,
        none,
    ),
    (
        "memstats_gc_sys_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    ("memstats_heap_alloc_bytes", HEAP, MetricType::GAUGE, heap),
    (
        "memstats_heap_idle_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    ("memstats_heap_inuse_bytes", HEAP, MetricType::GAUGE, heap),
    (
        "memstats_heap_objects",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_heap_released_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    ("memstats_heap_sys_bytes", HEAP, MetricType::GAUGE, heap),
    (
        "memstats_last_gc_time_seconds",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_mallocs_total",
        NO_GO_RUNTIME,
        MetricType::COUNTER,
        none,
    ),
    (
        "memstats_mcache_inuse_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_mcache_sys_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_mspan_inuse_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_mspan_sys_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_next_gc_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_other_sys_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_stack_inuse_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    (
        "memstats_stack_sys_bytes",
        NO_GO_RUNTIME,
        MetricType::GAUGE,
        none,
    ),
    ("memstats_sys_bytes", HEAP, MetricType::GAUGE, heap),
    (
        "sched_gomaxprocs_threads",
        "Processors available to the process.",
        MetricType::GAUGE,
        |now| now.processors as f64,
    ),
    (
        "threads",
        "Threads that the process has now.",
        MetricType::GAUGE,
        |now| now.threads as f64,
    ),
];

const fn none(_: &Sample) -> f64 {
    0.0
}

fn heap(sample: &Sample) -> f64 {
    sample.heap as f64
}

/// Collects the `go_*` metrics at scrape time.
#[derive(Clone, Debug)]
pub(super) struct GoMetrics {
    descriptions: Vec<Desc>,
    runtimes: Arc<Mutex<Vec<RuntimeMetrics>>>,
}

impl GoMetrics {
    pub(super) fn new() -> Self {
        let describe = |name: &str, help: &str, labels: &[&str]| {
            let labels = labels.iter().map(ToString::to_string).collect();
            Desc::new(name.to_owned(), help.to_owned(), labels, [].into())
        };
        let rows = ROWS
            .iter()
            .map(|(name, help, ..)| describe(&format!("go_{name}"), help, &[]));
        let others = [
            describe(GC.0, GC.1, &[]),
            describe(INFO.0, INFO.1, &["version"]),
        ];
        Self {
            // The names above are valid, which the unit test checks.
            descriptions: rows.chain(others).flatten().collect(),
            runtimes: Arc::default(),
        }
    }

    /// Counts the tasks of these runtimes, too.
    pub(super) fn watch(&self, runtimes: Vec<RuntimeMetrics>) {
        let mut known = self.runtimes.lock();
        known.extend(runtimes);
    }

    fn sample(&self) -> Sample {
        let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
        let mut pages = statm.split(' ').map(|pages| pages.parse().unwrap_or(0));
        let resident = pages.nth(1).unwrap_or(0);
        let of_files = pages.next().unwrap_or(0_u64);
        let threads = fs::read_dir("/proc/self/task").map_or(0, Iterator::count) as u64;
        let runtimes = self.runtimes.lock();
        let tasks: usize = runtimes.iter().map(RuntimeMetrics::num_alive_tasks).sum();
        Sample {
            heap: resident.saturating_sub(of_files) * rustix::param::page_size() as u64,
            threads,
            tasks: threads + tasks as u64,
            processors: std::thread::available_parallelism().map_or(1, |count| count.get() as u64),
        }
    }
}

fn gauge(value: f64) -> Metric {
    let mut metric = Metric::default();
    let mut gauge = Gauge::default();
    gauge.set_value(value);
    metric.set_gauge(gauge);
    metric
}

fn counter(value: f64) -> Metric {
    let mut metric = Metric::default();
    let mut counter = Counter::default();
    counter.set_value(value);
    metric.set_counter(counter);
    metric
}

/// Returns the GC pause summary, which is always empty.
fn pauses() -> Metric {
    let mut metric = Metric::default();
    let mut summary = Summary::default();
    let quantiles = [0.0, 0.25, 0.5, 0.75, 1.0].map(|part| {
        let mut quantile = Quantile::default();
        quantile.set_quantile(part);
        quantile
    });
    summary.set_quantile(quantiles.into());
    metric.set_summary(summary);
    metric
}

fn info() -> Metric {
    let mut metric = gauge(1.0);
    let mut label = LabelPair::default();
    label.set_name("version".to_owned());
    label.set_value(COMPILER.to_owned());
    metric.set_label(vec![label]);
    metric
}

impl Collector for GoMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let sample = self.sample();
        let mut families = vec![
            family(GC.0, GC.1, MetricType::SUMMARY, pauses()),
            family(INFO.0, INFO.1, MetricType::GAUGE, info()),
        ];
        families.extend(ROWS.iter().map(|(name, help, kind, read)| {
            let value = read(&sample);
            let metric = match kind {
                MetricType::COUNTER => counter(value),
                _ => gauge(value),
            };
            family(&format!("go_{name}"), help, *kind, metric)
        }));
        families
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_family_is_described_and_read() {
        let metrics = GoMetrics::new();
        assert_eq!(metrics.desc().len(), ROWS.len() + 2);
        let registry = prometheus::Registry::new();
        registry.register(Box::new(metrics)).unwrap();
        let text = super::super::text::render(&registry.gather());
        assert!(
            text.contains("go_gc_duration_seconds{quantile=\"0.25\"} 0\n"),
            "{text}"
        );
        assert!(text.contains("go_gc_duration_seconds_count 0\n"), "{text}");
        assert!(text.contains("go_info{version=\"rust"), "{text}");
        assert!(!text.contains("go_threads 0\n"), "{text}");
        assert!(!text.contains("go_memstats_alloc_bytes 0\n"), "{text}");
    }
}
