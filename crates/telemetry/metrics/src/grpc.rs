//! gRPC call metrics.
//!
//! The counters by method and status code are half of all series, so they stay out of the registry,
//! which would copy and sort their labels for every scrape.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use member_api::method::Method;
use prometheus::{Histogram, HistogramVec, IntCounter};

use super::buckets::CALL;
use super::factory::MetricFactory;
use super::registry::Description;
use super::sharded::ShardedCounters;
use super::text;

/// Values of the label `grpc_code`, in the order of the codes' numbers.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Services whose series appear with their first call. All others are exposed at zero from the
/// start.
const LAZY_SERVICES: [&str; 4] = [
    "v3lockpb.Lock",
    "v3electionpb.Election",
    "stelepb.Inspect",
    "stelepb.Backup",
];

/// The labels of a method's series, in the order of [`label_values`].
const LABELS: [&str; 3] = ["grpc_method", "grpc_service", "grpc_type"];

fn label_values(method: Method) -> [&'static str; 3] {
    let info = method.info();
    [info.name, info.service, info.kind.label()]
}

/// A family of counters by method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// Finished calls, with a series for each status code.
    Handled,
    Received,
    Sent,
    Started,
}

impl Family {
    /// All families, sorted by name. Reading them in this order never shows more finished calls than
    /// started ones.
    pub const ALL: [Self; 4] = [Self::Handled, Self::Received, Self::Sent, Self::Started];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Handled => "grpc_server_handled_total",
            Self::Received => "grpc_server_msg_received_total",
            Self::Sent => "grpc_server_msg_sent_total",
            Self::Started => "grpc_server_started_total",
        }
    }

    const fn help(self) -> &'static str {
        match self {
            Self::Handled => "gRPC calls that have ended, by method and status code.",
            Self::Received => "Request messages from clients, by method.",
            Self::Sent => "Response messages to clients, by method.",
            Self::Started => "gRPC calls that clients have begun, by method.",
        }
    }

    pub fn describe(self) -> Description {
        let code = (self == Self::Handled).then_some("grpc_code");
        Description {
            name: self.name().to_owned(),
            kind: "counter".to_owned(),
            labels: code.into_iter().chain(LABELS).map(str::to_owned).collect(),
            help: self.help().to_owned(),
        }
    }

    /// Returns the index of a method's sharded counter. Those of one method are contiguous.
    const fn index(self, method: Method) -> usize {
        method as usize * Self::ALL.len() + self as usize
    }
}

/// Indexes of [`GrpcMetrics::bytes`] and [`GrpcMetrics::byte_totals`].
const RECEIVED_BYTES: usize = 0;
const SENT_BYTES: usize = 1;

/// Counters for all gRPC methods, indexed by method.
#[derive(Debug)]
pub struct GrpcMetrics {
    /// By [`Family::index`]. Of the finished calls, these count only those with status OK.
    counts: ShardedCounters,
    methods: Vec<MethodMetrics>,
    /// Only with `--metrics=extensive`.
    handling: Option<HistogramVec>,
    /// Flushed into `byte_totals` at scrape time.
    bytes: ShardedCounters,
    byte_totals: [IntCounter; 2],
}

#[derive(Debug, Default)]
struct MethodMetrics {
    /// Failed calls by status code. They are too rare to need shards.
    failures: [AtomicU64; CODES.len()],
    handling: OnceLock<Histogram>,
}

impl GrpcMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>, extensive: bool) -> Self {
        let methods = Method::ALL.iter().map(|_| MethodMetrics::default());
        Self {
            counts: ShardedCounters::new(Method::ALL.len() * Family::ALL.len()),
            methods: methods.collect(),
            handling: extensive.then(|| {
                factory.histogram_vec(
                    "grpc_server_handling_seconds",
                    "Time from the start of a gRPC call to its status, by method.",
                    &LABELS,
                    CALL,
                )
            }),
            bytes: ShardedCounters::new(SENT_BYTES + 1),
            byte_totals: [
                factory.counter(
                    "etcd_network_client_grpc_received_bytes_total",
                    "Cumulative size of the gRPC request messages from clients.",
                ),
                factory.counter(
                    "etcd_network_client_grpc_sent_bytes_total",
                    "Cumulative size of the gRPC response messages to clients.",
                ),
            ],
        }
    }

    /// Returns the name of each method with its numbers of started and finished calls.
    pub fn calls(&self) -> impl Iterator<Item = (String, u64, u64)> + '_ {
        self.exposed_methods().map(|method| {
            let by_code = (0..CODES.len()).map(|code| self.handled(method, code));
            let finished = by_code.sum();
            let started = self.total(Family::Started, method);
            (method.full_name(), started, finished)
        })
    }

    /// Updates the series that are in the registry.
    pub(super) fn flush(&self) {
        self.bytes
            .drain_deltas(|index, delta| self.byte_totals[index].inc_by(delta));
        for method in self.exposed_methods() {
            self.handling(method);
        }
    }

    /// Writes a family in the text format, with its series sorted by their labels.
    pub(super) fn write(&self, out: &mut String, family: Family) {
        text::write_header(out, family.name(), family.help(), "counter");
        let mut methods: Vec<Method> = self.exposed_methods().collect();
        methods.sort_unstable_by_key(|method| label_values(*method));
        let labels: Vec<String> = methods.iter().copied().map(format_labels).collect();
        let mut write_series = |first_label: &str, value_of: &dyn Fn(Method) -> u64| {
            for (method, labels) in methods.iter().zip(&labels) {
                out.extend([family.name(), "{", first_label, labels.as_str(), "} "]);
                text::number(out, value_of(*method) as f64);
                out.push('\n');
            }
        };
        if family != Family::Handled {
            return write_series("", &|method| self.total(family, method));
        }
        let mut codes: Vec<(&str, usize)> = CODES.into_iter().zip(0..).collect();
        codes.sort_unstable();
        for (name, code) in codes {
            let label = format!("grpc_code=\"{name}\",");
            write_series(&label, &|method| self.handled(method, code));
        }
    }

    fn exposed_methods(&self) -> impl Iterator<Item = Method> + '_ {
        Method::ALL.iter().copied().filter(|method| {
            !LAZY_SERVICES.contains(&method.info().service)
                || self.total(Family::Started, *method) > 0
        })
    }

    fn total(&self, family: Family, method: Method) -> u64 {
        self.counts.sum(family.index(method))
    }

    fn handled(&self, method: Method, code: usize) -> u64 {
        match code {
            0 => self.total(Family::Handled, method),
            _ => self.methods[method as usize].failures[code].load(Ordering::Relaxed),
        }
    }

    /// Returns a method's histogram of durations, which is exposed from then on.
    fn handling(&self, method: Method) -> Option<&Histogram> {
        let family = self.handling.as_ref()?;
        let series = &self.methods[method as usize].handling;
        Some(series.get_or_init(|| family.with_label_values(&label_values(method))))
    }

    fn count(&self, family: Family, method: Method) {
        self.counts.add(family.index(method), 1);
    }

    /// Counts a started call.
    pub fn started(&self, method: Method) {
        self.count(Family::Started, method);
    }

    /// Counts a message of `bytes` received from a client.
    pub fn received(&self, method: Method, bytes: usize) {
        self.count(Family::Received, method);
        self.bytes.add(RECEIVED_BYTES, bytes as u64);
    }

    /// Counts a message of `bytes` sent to a client.
    pub fn sent(&self, method: Method, bytes: usize) {
        self.count(Family::Sent, method);
        self.bytes.add(SENT_BYTES, bytes as u64);
    }

    /// Counts a finished call that began at `started`. `code` is its numeric gRPC status.
    pub fn finished(&self, method: Method, code: usize, started: Instant) {
        if code == 0 {
            self.count(Family::Handled, method);
        } else if let Some(counter) = self.methods[method as usize].failures.get(code) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(handling) = self.handling(method) {
            handling.observe(started.elapsed().as_secs_f64());
        }
    }
}

/// Returns the labels of a method in the text format. Their values need no escapes.
fn format_labels(method: Method) -> String {
    let [name, service, kind] = label_values(method);
    format!(r#"grpc_method="{name}",grpc_service="{service}",grpc_type="{kind}""#)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn counters_are_sorted_among_the_gathered_families() {
        let metrics = Metrics::with(api::RELEASE, 1, true);
        assert!(!metrics.render_without_member().contains("v3lockpb.Lock"));
        for code in [0, 4, 4] {
            metrics.grpc.started(Method::Lock);
            metrics.grpc.finished(Method::Lock, code, Instant::now());
        }
        let page = metrics.render_without_member();
        let lock = r#"grpc_method="Lock",grpc_service="v3lockpb.Lock",grpc_type="unary""#;
        for line in [
            format!("grpc_server_handled_total{{grpc_code=\"OK\",{lock}}} 1"),
            format!("grpc_server_handled_total{{grpc_code=\"DeadlineExceeded\",{lock}}} 2"),
            format!("grpc_server_handling_seconds_count{{{lock}}} 3"),
            format!("grpc_server_msg_sent_total{{{lock}}} 0"),
            format!("grpc_server_started_total{{{lock}}} 3"),
        ] {
            assert!(page.lines().any(|it| it == line), "{line}");
        }
        let starting = |prefix| page.lines().filter(move |line| line.starts_with(prefix));
        assert!(starting("# TYPE ").is_sorted());
        assert!(starting("grpc_server_handled_total").is_sorted());
    }
}
