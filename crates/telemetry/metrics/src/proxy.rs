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
            cache_hits: gauge("cache_hits_total", "Reads that the gRPC proxy served from its cache."),
            cache_keys: gauge("cache_keys_total", "Responses in the gRPC proxy's read cache."),
            cache_misses: gauge("cache_misses_total", "Cache lookups of the gRPC proxy that found no usable response."),
            watchers_coalescing: gauge(
                "watchers_coalescing_total",
                "Client watchers of the gRPC proxy that share another one's upstream watcher.",
            ),
            events_coalescing: factory.counter(
                "etcd_grpc_proxy_events_coalescing_total",
                "Event batches that the gRPC proxy did not have to fetch because watchers are shared.",
            ),
        }
    }
}
