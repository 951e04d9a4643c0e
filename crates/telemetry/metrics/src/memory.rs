//! Metrics of the memory that requests and responses hold in flight.

use in_flight::InFlight;
use prometheus::{IntCounterVec, IntGaugeVec};

use super::factory::MetricFactory;

/// `stele_in_flight_*`, by pool.
#[derive(Debug)]
pub(super) struct MemoryMetrics {
    used: IntGaugeVec,
    limit: IntGaugeVec,
    waiting: IntGaugeVec,
    evictions: IntCounterVec,
}

impl MemoryMetrics {
    pub fn new(factory: &MetricFactory<'_>) -> Self {
        let gauge = |name, help| factory.gauge_vec(name, help, &["pool"]);
        Self {
            used: gauge(
                "stele_in_flight_bytes",
                "Memory that requests or responses hold or have reserved.",
            ),
            limit: gauge(
                "stele_in_flight_limit_bytes",
                "The share of the memory budget for requests or responses.",
            ),
            waiting: gauge("stele_in_flight_waiting", "Calls that wait for memory."),
            evictions: factory.counter_vec(
                "stele_in_flight_evictions_total",
                "Calls and connections that were ended or rejected to free memory.",
                &["pool"],
            ),
        }
    }

    /// Reads the pools of the calling thread's server.
    pub fn update(&self) {
        let pools = [
            ("requests", InFlight::requests()),
            ("responses", InFlight::responses()),
        ];
        for (name, pool) in pools {
            let set = |gauges: &IntGaugeVec, value: usize| {
                let value = i64::try_from(value).unwrap_or(i64::MAX);
                gauges.with_label_values(&[name]).set(value);
            };
            let usage = pool.usage();
            set(&self.used, usage.used);
            set(&self.limit, usage.limit);
            set(&self.waiting, usage.waiting);
            let evictions = self.evictions.with_label_values(&[name]);
            evictions.inc_by(pool.take_evictions());
        }
    }
}
