//! gRPC call metrics.

use std::sync::OnceLock;
use std::time::Instant;

use member_api::method::{Info, Method};
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec};

use super::buckets::CALL;
use super::factory::MetricFactory;
use super::sharded::ShardedCounters;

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

/// The counters of one method, which are stored contiguously. Reading them in this order never
/// shows more finished calls than started ones.
#[derive(Clone, Copy)]
enum Count {
    /// Calls that finished with status OK.
    Ok,
    Sent,
    Received,
    Started,
}

const COUNTS_PER_METHOD: usize = 4;
/// Index of the counter for bytes received from clients, which follows the per-method counters.
const RECEIVED_BYTES_INDEX: usize = Method::ALL.len() * COUNTS_PER_METHOD;
const SENT_BYTES_INDEX: usize = RECEIVED_BYTES_INDEX + 1;

/// Counters for all gRPC methods, indexed by method.
#[derive(Debug)]
pub struct GrpcMetrics {
    families: Families,
    methods: Vec<OnceLock<MethodMetrics>>,
    /// Sharded counts that are flushed into the Prometheus counters at scrape time.
    counts: ShardedCounters,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
}

#[derive(Debug)]
struct Families {
    started: IntCounterVec,
    received: IntCounterVec,
    sent: IntCounterVec,
    handled: IntCounterVec,
    /// Only with `--metrics=extensive`.
    handling: Option<HistogramVec>,
}

#[derive(Debug)]
struct MethodMetrics {
    started: IntCounter,
    received: IntCounter,
    sent: IntCounter,
    handled: Vec<IntCounter>,
    handling: Option<Histogram>,
}

impl Families {
    fn new(factory: &MetricFactory<'_>, extensive: bool) -> Self {
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let with_code = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let vec = |name: &str, help, labels: &[&str]| {
            factory.counter_vec(&format!("grpc_server_{name}_total"), help, labels)
        };
        Self {
            started: vec(
                "started",
                "gRPC calls that clients have begun, by method.",
                &labels,
            ),
            received: vec(
                "msg_received",
                "Request messages from clients, by method.",
                &labels,
            ),
            sent: vec(
                "msg_sent",
                "Response messages to clients, by method.",
                &labels,
            ),
            handled: vec(
                "handled",
                "gRPC calls that have ended, by method and status code.",
                &with_code,
            ),
            handling: extensive.then(|| {
                factory.histogram_vec(
                    "grpc_server_handling_seconds",
                    "Time from the start of a gRPC call to its status, by method.",
                    &labels,
                    CALL,
                )
            }),
        }
    }

    fn resolve(&self, info: Info) -> MethodMetrics {
        let labels = [info.kind.label(), info.service, info.name];
        let code = |code: &&str| {
            let [kind, service, name] = labels;
            self.handled
                .with_label_values(&[kind, service, name, *code])
        };
        MethodMetrics {
            started: self.started.with_label_values(&labels),
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            handled: CODES.iter().map(code).collect(),
            handling: self
                .handling
                .as_ref()
                .map(|family| family.with_label_values(&labels)),
        }
    }
}

impl GrpcMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>, extensive: bool) -> Self {
        let families = Families::new(factory, extensive);
        let resolve = |method: &Method| {
            let series = OnceLock::new();
            let info = method.info();
            if !LAZY_SERVICES.contains(&info.service) {
                series.get_or_init(|| families.resolve(info));
            }
            series
        };
        let methods = Method::ALL.iter().map(resolve).collect();
        Self {
            families,
            methods,
            counts: ShardedCounters::new(SENT_BYTES_INDEX + 1),
            received_bytes: factory.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Cumulative size of the gRPC request messages from clients.",
            ),
            sent_bytes: factory.counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "Cumulative size of the gRPC response messages to clients.",
            ),
        }
    }

    /// Returns the name of each method with its numbers of started and finished calls.
    pub fn calls(&self) -> impl Iterator<Item = (String, u64, u64)> + '_ {
        self.flush();
        let methods = Method::ALL.iter().zip(&self.methods);
        methods.filter_map(|(method, series)| {
            let series = series.get()?;
            let finished = series.handled.iter().map(IntCounter::get).sum();
            Some((method.full_name(), series.started.get(), finished))
        })
    }

    /// Flushes the sharded counts into the Prometheus counters.
    pub(super) fn flush(&self) {
        self.counts.drain_deltas(|index, delta| match index {
            RECEIVED_BYTES_INDEX => self.received_bytes.inc_by(delta),
            SENT_BYTES_INDEX => self.sent_bytes.inc_by(delta),
            _ => {
                let counters = self.method(Method::ALL[index / COUNTS_PER_METHOD]);
                let counter = match index % COUNTS_PER_METHOD {
                    0 => &counters.handled[0],
                    1 => &counters.sent,
                    2 => &counters.received,
                    _ => &counters.started,
                };
                counter.inc_by(delta);
            }
        });
    }

    fn count(&self, method: Method, what: Count) {
        self.counts
            .add(method as usize * COUNTS_PER_METHOD + what as usize, 1);
    }

    /// Counts a started call.
    pub fn started(&self, method: Method) {
        self.count(method, Count::Started);
    }

    /// Counts a message of `bytes` received from a client.
    pub fn received(&self, method: Method, bytes: usize) {
        self.count(method, Count::Received);
        self.counts.add(RECEIVED_BYTES_INDEX, bytes as u64);
    }

    /// Counts a message of `bytes` sent to a client.
    pub fn sent(&self, method: Method, bytes: usize) {
        self.count(method, Count::Sent);
        self.counts.add(SENT_BYTES_INDEX, bytes as u64);
    }

    /// Counts a finished call that began at `started`. `code` is its numeric gRPC status.
    pub fn finished(&self, method: Method, code: usize, started: Instant) {
        if code == 0 {
            self.count(method, Count::Ok);
        } else if let Some(counter) = self.method(method).handled.get(code) {
            counter.inc();
        }
        if self.families.handling.is_some()
            && let Some(handling) = &self.method(method).handling
        {
            handling.observe(started.elapsed().as_secs_f64());
        }
    }

    fn method(&self, method: Method) -> &MethodMetrics {
        self.methods[method as usize].get_or_init(|| self.families.resolve(method.info()))
    }
}
