//! gRPC proxy metrics, which etcd exposes on every server.

use prometheus::{IntCounter, IntGauge};

use super::factory::MetricFactory;

/// `etcd_grpc_proxy_*`.
#[derive(Debug)]
#[allow(missing_docs)] // the help strings describe the fields
pub struct ProxyMetrics {
    pub cache_hits: IntGauge,
    pub cache_keys: IntGauge,
    pub cache_misses: IntGauge,
    pub watchers_coalescing: IntGauge,
    pub events_coalescing: IntCounter,
}

impl ProxyMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let gauge = |name: &str, help| factory.gauge(&format!("etcd_grpc_proxy_{name}"), help);
        Self {
            cache_hits: gauge("cache_hits_total", "Total number of cache hits"),
            cache_keys: gauge("cache_keys_total", "Total number of keys/ranges cached"),
            cache_misses: gauge("cache_misses_total", "Total number of cache misses"),
            watchers_coalescing: gauge(
                "watchers_coalescing_total",
                "Total number of current watchers coalescing",
            ),
            events_coalescing: factory.counter(
                "etcd_grpc_proxy_events_coalescing_total",
                "Total number of events coalescing",
            ),
        }
    }
}
