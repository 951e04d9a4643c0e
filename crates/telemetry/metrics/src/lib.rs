//! Prometheus metrics for `/metrics`, under etcd's names, and the [slow-request log](slowlog).
//!
//! Series are resolved once and then only incremented. The request path looks up no labels, except
//! for a client version that it has not seen before. Gauges are read from the member at scrape
//! time.

// Some metrics are timestamps.
#![allow(clippy::disallowed_methods)]

mod apply;
mod backup;
mod buckets;
mod durations;
mod factory;
mod former;
mod go;
mod grpc;
mod lazy;
mod legacy;
mod memory;
mod own;
mod peers;
mod process;
mod proxy;
mod registry;
mod scraped;
mod server;
mod sharded;
pub mod slowlog;
mod storage;
mod text;
mod tls;
mod watch;

use factory::MetricFactory;
use go::GoMetrics;
use member_api::Frontend;
use membership::Version;
use memory::MemoryMetrics;
use prometheus::{IntCounter, IntGauge, IntGaugeVec};
use registry::Registry;
use scraped::ScrapedGauges;

pub use apply::{ApplyMetrics, op_name};
pub use backup::BackupMetrics;
pub use grpc::GrpcMetrics;
pub use legacy::LegacyMetrics;
pub use own::OwnMetrics;
pub use peers::{Peer, PeerMetrics};
pub use proxy::ProxyMetrics;
pub use registry::Description;
pub use server::ServerMetrics;
pub use storage::{CompactionMetrics, DiskMetrics, LeaseMetrics, MvccMetrics};
pub use tls::{PortMetrics, TlsMetrics};
pub use watch::{WatchMetrics, WatchResponseKind};

/// The value reported in place of etcd's Go version.
const COMPILER: &str = concat!("rust", env!("CARGO_PKG_RUST_VERSION"));

/// The size that is reserved for the text of all metrics.
const PAGE_BYTES: usize = 256 << 10;

/// All metrics of a member.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// gRPC calls.
    pub grpc: GrpcMetrics,
    /// Requests and Raft.
    pub server: ServerMetrics,
    /// The key-value store.
    pub mvcc: MvccMetrics,
    /// WAL and database file.
    pub disk: DiskMetrics,
    /// Leases.
    pub lease: LeaseMetrics,
    /// Watch streams.
    pub watch: WatchMetrics,
    /// Peer traffic.
    pub peers: std::sync::Arc<PeerMetrics>,
    /// The gRPC proxy.
    pub proxy: ProxyMetrics,
    /// The v2 store.
    pub legacy: LegacyMetrics,
    /// Metrics that etcd does not have.
    pub own: OwnMetrics,
    /// Continuous backups.
    pub backup: BackupMetrics,
    /// The minor number of the release that the member reports.
    minor_release: u32,
    apply: ApplyMetrics,
    go: GoMetrics,
    memory: MemoryMetrics,
    features: IntGaugeVec,
    scrapes: IntCounter,
    scrapes_in_flight: IntGauge,
    scraped: ScrapedGauges,
}

impl Metrics {
    /// Registers all metrics for the member with this server version and ID.
    pub fn new(server_version: &str, member_id: u64) -> Self {
        Self::with(server_version, member_id, false)
    }

    /// Like [`Self::new`], but `extensive` adds call duration histograms (`--metrics=extensive`).
    pub fn with(server_version: &str, member_id: u64, extensive: bool) -> Self {
        let registry = Registry::default();
        let factory = MetricFactory(&registry);
        let id = format!("{member_id:x}");
        constants(&factory, server_version, &id);
        let minor_release = server_version.parse().unwrap_or(Version::RELEASE).minor;
        former::register(&factory, minor_release);
        Self {
            grpc: GrpcMetrics::new(&factory, extensive),
            server: ServerMetrics::new(&factory),
            mvcc: MvccMetrics::new(&factory),
            disk: DiskMetrics::new(&factory),
            lease: LeaseMetrics::new(&factory),
            watch: WatchMetrics::new(&factory),
            peers: std::sync::Arc::new(PeerMetrics::new(&factory, member_id)),
            proxy: ProxyMetrics::new(&factory),
            legacy: LegacyMetrics::new(&factory, minor_release < Version::RELEASE.minor),
            own: OwnMetrics::new(&factory),
            backup: BackupMetrics::new(&factory),
            minor_release,
            apply: ApplyMetrics::new(&factory),
            go: factory.collector(GoMetrics::new()),
            memory: MemoryMetrics::new(&factory),
            features: factory.gauge_vec(
                "etcd_server_feature_enabled",
                "State of each feature gate: 1 for on, 0 for off.",
                &["name", "stage"],
            ),
            scrapes: scrapes(&factory),
            scrapes_in_flight: factory.gauge(
                "promhttp_metric_handler_requests_in_flight",
                "Requests for this page that are in progress.",
            ),
            scraped: ScrapedGauges::new(&factory),
            registry,
        }
    }

    /// Describes every family that a member of the current release can export, sorted by name.
    pub fn describe_all() -> Vec<Description> {
        let metrics = Self::with(api::RELEASE, 0, true);
        metrics.register_build("", "");
        metrics.register_tls(&TlsMetrics::default());
        let mut all = metrics.registry.describe();
        all.extend(grpc::Family::ALL.map(grpc::Family::describe));
        all.sort();
        all
    }

    /// Registers the TLS metrics. Must be called only once.
    pub fn register_tls(&self, metrics: &TlsMetrics) {
        if let Err(error) = metrics.register(&self.registry) {
            tracing::error!(%error, "metrics of certificates are not shown");
        }
    }

    /// Adds `stele_build_info`. Must be called only once.
    pub fn register_build(&self, version: &str, commit: &str) {
        let help =
            "Always 1. The labels are the version of Stele and the commit it was built from.";
        let info = MetricFactory(&self.registry).gauge_vec(
            "stele_build_info",
            help,
            &["version", "commit"],
        );
        info.with_label_values(&[version, commit]).set(1);
    }

    /// Counts the tasks of these runtimes in `go_goroutines`.
    pub fn watch_runtimes(&self, runtimes: Vec<tokio::runtime::RuntimeMetrics>) {
        self.go.watch(runtimes);
    }

    /// Records whether a feature gate is enabled. `stage` is `"ALPHA"`, `"BETA"` or empty.
    pub fn set_feature(&self, name: &str, stage: &str, enabled: bool) {
        self.features
            .with_label_values(&[name, stage])
            .set(enabled.into());
    }

    /// Updates the gauges from `member` and renders all metrics in the Prometheus text format
    /// 0.0.4.
    pub fn render(&self, member: &impl Frontend) -> String {
        self.scraped.update(member);
        self.peers.set_known(&member.member_ids());
        self.render_without_member()
    }

    /// Like [`Self::render`], for a process that is not a member.
    pub fn render_without_member(&self) -> String {
        self.scrapes_in_flight.inc();
        self.grpc.flush();
        self.lease.flush();
        self.memory.update();
        let mut families = self.registry.gather();
        former::add_names(&mut families, self.minor_release);
        let mut text = String::with_capacity(PAGE_BYTES);
        let mut calls = grpc::Family::ALL.into_iter().peekable();
        for family in &families {
            // The `process_` families come later, so none of these is left at the end.
            while let Some(earlier) = calls.next_if(|it| it.name() < family.name()) {
                self.grpc.write(&mut text, earlier);
            }
            text::write_family(&mut text, family);
        }
        self.scrapes_in_flight.dec();
        self.scrapes.inc();
        text
    }
}

/// Registers the constant metrics: the server version, the compiler version and the member ID.
fn constants(factory: &MetricFactory<'_>, server_version: &str, id: &str) {
    let one = |name, help, label: &str, value: &str| {
        factory
            .gauge_vec(name, help, &[label])
            .with_label_values(&[value])
            .set(1);
    };
    one(
        "etcd_server_version",
        "Always 1; the label holds the etcd release that this server reports.",
        "server_version",
        server_version,
    );
    one(
        "etcd_server_go_version",
        "Always 1; the label holds the Rust version.",
        "server_go_version",
        COMPILER,
    );
    one(
        "etcd_server_id",
        "Always 1; the label holds this member's ID in hexadecimal.",
        "server_id",
        id,
    );
}

/// Registers the scrape counter and returns its series for status 200. The series for failures stay
/// at zero.
fn scrapes(factory: &MetricFactory<'_>) -> IntCounter {
    let all = factory.counter_vec(
        "promhttp_metric_handler_requests_total",
        "Completed requests for this page, by response status.",
        &["code"],
    );
    for code in ["500", "503"] {
        all.with_label_values(&[code]);
    }
    all.with_label_values(&["200"])
}
