//! Exporter thread: sends batches of spans to the collector.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Event};
use primitives::Mutex;
use prost::Message as _;
use tokio::sync::{OnceCell, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::message::{Attribute, ExportRequest, Resource, ResourceSpans, Scope, ScopeSpans, Span};
use crate::target::Target;
use crate::variables::Variables;
use crate::{Config, Observer};

/// Maximum attempts per export request, and the initial backoff, which doubles after each failure.
const MAX_ATTEMPTS: u32 = 3;
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
/// Minimum interval between two log lines about failed exports.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

const EXPORT_METHOD: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// The instrumentation scope name that etcd uses.
const SCOPE_NAME: &str = "go.etcd.io/etcd";

/// The last connection error, if the collector is unreachable.
#[derive(Debug, Default)]
struct LastConnectError(Mutex<Option<String>>);

impl client::Observer for LastConnectError {
    fn observe(&self, event: &Event<'_>) {
        let cause = match event {
            Event::ConnectFailed { error, .. } => Some((*error).to_owned()),
            Event::Connected { .. } => None,
            _ => return,
        };
        *self.0.lock() = cause;
    }
}

pub(crate) struct Exporter {
    cause: Arc<LastConnectError>,
    config: client::Config,
    client: OnceCell<Client>,
    resource: Resource,
    variables: Variables,
    observer: Arc<dyn Observer>,
    /// The request in flight, and its number of spans.
    message: Option<(Bytes, usize)>,
    last_warning: Option<Instant>,
}

impl Exporter {
    pub fn new(
        config: &Config,
        variables: Variables,
        observer: Arc<dyn Observer>,
    ) -> io::Result<Self> {
        let advice =
            "the address is not a gRPC target, such as HOST:PORT, dns:///HOST:PORT or unix:///PATH";
        let target = Target::parse(&config.address).ok_or_else(|| io::Error::other(advice))?;
        let mut collector = target.client_config(variables.tls.clone());
        collector.max_attempts = 1;
        collector.max_send_bytes = usize::MAX;
        let cause = Arc::<LastConnectError>::default();
        collector.observer = Arc::clone(&cause) as _;
        Ok(Self {
            cause,
            config: collector,
            client: OnceCell::new(),
            resource: resource(config, &variables),
            variables,
            observer,
            message: None,
            last_warning: None,
        })
    }

    /// Exports spans until all senders are dropped or `stop` fires. Then flushes the remaining
    /// spans within `flush_timeout`.
    pub async fn run(
        mut self,
        mut spans: mpsc::Receiver<Box<Span>>,
        mut stop: oneshot::Receiver<()>,
        flush_timeout: Duration,
    ) {
        let mut batch = Vec::new();
        let work = async {
            while !collect(&mut spans, &mut batch, &self.variables).await {
                self.send(&mut batch).await;
            }
            self.send(&mut batch).await;
        };
        tokio::select! {
            () = work => return,
            // Dropping the sender also counts as a stop.
            _ = &mut stop => {}
        }
        spans.close();
        let flush = async {
            self.finish().await;
            while let Ok(span) = spans.try_recv() {
                batch.push(*span);
                if batch.len() >= self.variables.batch_spans {
                    self.send(&mut batch).await;
                }
            }
            self.send(&mut batch).await;
        };
        // An unresponsive collector must not delay shutdown.
        let _ = timeout(flush_timeout, flush).await;
    }

    /// Exports a batch. If this future is cancelled, [`Exporter::finish`] resumes the request.
    async fn send(&mut self, batch: &mut Vec<Span>) {
        if batch.is_empty() {
            return;
        }
        let count = batch.len();
        for span in &mut *batch {
            self.variables.limit(span);
        }
        let message = ExportRequest {
            resources: vec![ResourceSpans {
                resource: Some(self.resource.clone()),
                scopes: vec![ScopeSpans {
                    scope: Some(Scope {
                        name: SCOPE_NAME.to_owned(),
                    }),
                    spans: std::mem::take(batch),
                }],
            }],
        };
        self.message = Some((message.encode_to_vec().into(), count));
        self.finish().await;
    }

    async fn finish(&mut self) {
        let Some((message, count)) = self.message.clone() else {
            return;
        };
        let mut backoff = INITIAL_BACKOFF;
        for attempt in 1..=MAX_ATTEMPTS {
            match self.export(message.clone()).await {
                Ok(()) => {
                    self.message = None;
                    self.observer.sent(count);
                    return;
                }
                // Do not retry after a timeout: the request has already waited for the collector.
                Err(error)
                    if attempt == MAX_ATTEMPTS || error == client::Error::DeadlineExceeded =>
                {
                    let cause = self.cause.0.lock().take();
                    self.log_failure(&cause.unwrap_or_else(|| error.to_string()), count);
                    break;
                }
                Err(_) => sleep(backoff).await,
            }
            backoff *= 2;
        }
        self.message = None;
        self.observer.dropped(count);
    }

    async fn export(&self, message: Bytes) -> Result<(), client::Error> {
        let connect = || Client::new(self.config.clone());
        let client = self.client.get_or_try_init(connect).await?;
        // Ignore the response, which only reports how many spans the collector rejected.
        client
            .with_timeout(self.variables.timeout)
            .with_headers(self.variables.headers.clone())
            .relay(EXPORT_METHOD, message)
            .await?;
        Ok(())
    }

    fn log_failure(&mut self, error: &str, spans: usize) {
        let due = |last: Instant| last.elapsed() >= WARNING_INTERVAL;
        if self.last_warning.is_none_or(due) {
            self.last_warning = Some(Instant::now());
            tracing::warn!(error, spans, "failed to export spans");
        }
    }
}

/// Describes the member. The flags override the variables.
fn resource(config: &Config, variables: &Variables) -> Resource {
    let mut all = variables.resource.clone();
    all.insert("service.name".to_owned(), config.service_name.clone());
    if !config.instance_id.is_empty() {
        all.insert("service.instance.id".to_owned(), config.instance_id.clone());
    }
    let attributes = all
        .into_iter()
        .map(|(key, value)| Attribute::new(&key, value));
    Resource {
        attributes: attributes.collect(),
    }
}

/// Collects spans until the batch is full or its first span has waited long enough. Returns true if
/// the queue is closed.
async fn collect(
    spans: &mut mpsc::Receiver<Box<Span>>,
    batch: &mut Vec<Span>,
    variables: &Variables,
) -> bool {
    if batch.is_empty() {
        match spans.recv().await {
            Some(first) => batch.push(*first),
            None => return true,
        }
    }
    let until = Instant::now() + variables.batch_delay;
    while batch.len() < variables.batch_spans {
        tokio::select! {
            next = spans.recv() => match next {
                Some(span) => batch.push(*span),
                None => return true,
            },
            () = tokio::time::sleep_until(until) => return false,
        }
    }
    false
}
