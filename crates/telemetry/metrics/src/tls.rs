//! TLS metrics, with the prefix `stele_` because etcd has none.

use prometheus::{IntCounterVec, IntGaugeVec, Opts};
use tls::{Material, Observer};

use super::registry::Registry;

/// `stele_tls_*`. Created before the other metrics, because TLS files are read before the member ID
/// is known.
#[derive(Clone, Debug)]
pub struct TlsMetrics {
    expiry: IntGaugeVec,
    loads: IntCounterVec,
    failures: IntCounterVec,
    rejected: IntCounterVec,
}

impl Default for TlsMetrics {
    fn default() -> Self {
        let valid_names = "metrics have valid, unique names";
        let counter = |name, help, labels| {
            IntCounterVec::new(Opts::new(name, help), labels).expect(valid_names)
        };
        Self {
            expiry: IntGaugeVec::new(
                Opts::new(
                    "stele_tls_expiry_timestamp_seconds",
                    "The unix time when the first certificate in a file expires, or the next revocation list is due.",
                ),
                &["port", "material"],
            )
            .expect(valid_names),
            loads: counter(
                "stele_tls_loads_total",
                "Successful loads of TLS files, at startup or after a change.",
                &["port", "material"],
            ),
            failures: counter(
                "stele_tls_load_failures_total",
                "Failed reloads of changed TLS files. The previous files stay in use.",
                &["port", "material"],
            ),
            rejected: counter(
                "stele_tls_rejected_connections_total",
                "Connections whose handshake or certificate was rejected.",
                &["port"],
            ),
        }
    }
}

impl TlsMetrics {
    /// Adds these metrics to `registry`.
    pub(super) fn register(&self, registry: &Registry) -> prometheus::Result<()> {
        registry.register(&self.expiry)?;
        registry.register(&self.loads)?;
        registry.register(&self.failures)?;
        registry.register(&self.rejected)
    }

    /// Returns the observer for one kind of port: `client`, `peer`, `metrics`, or `dial` for
    /// outgoing peer connections.
    pub fn of(&self, port: &'static str) -> PortMetrics {
        PortMetrics {
            all: self.clone(),
            port,
        }
    }
}

/// [`TlsMetrics`] of one kind of port.
#[derive(Debug)]
pub struct PortMetrics {
    all: TlsMetrics,
    port: &'static str,
}

impl Observer for PortMetrics {
    fn loaded(&self, material: Material, expires_at: Option<i64>) {
        let labels = [self.port, material.name()];
        self.all.loads.with_label_values(&labels).inc();
        match expires_at {
            Some(expires_at) => self.all.expiry.with_label_values(&labels).set(expires_at),
            // The series exists only if the previous version of the file had an expiry time.
            None => drop(self.all.expiry.remove_label_values(&labels)),
        }
    }

    fn failed(&self, material: Material) {
        let labels = [self.port, material.name()];
        self.all.failures.with_label_values(&labels).inc();
    }

    fn rejected(&self) {
        self.all.rejected.with_label_values(&[self.port]).inc();
    }
}
