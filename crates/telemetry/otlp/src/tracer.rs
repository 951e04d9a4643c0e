//! Sampling, and the queue to the exporter thread.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::exporter::Exporter;
use crate::message;
use crate::variables::Variables;
use crate::{Parent, Span};

/// Timeout for exporting the remaining spans at shutdown.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const MILLION: u32 = 1_000_000;

/// Exporter and sampling configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The collector, as a gRPC target.
    pub address: String,
    /// `service.name` of all spans.
    pub service_name: String,
    /// `service.instance.id`, or empty to omit it.
    pub instance_id: String,
    /// Sampling rate for requests without a parent span, per million.
    pub per_million: u32,
}

/// Receives export statistics.
pub trait Observer: Send + Sync + std::fmt::Debug + 'static {
    /// Called with the number of spans that the collector accepted.
    fn sent(&self, spans: usize);
    /// Called with the number of spans that were dropped.
    fn dropped(&self, spans: usize);
}

/// Samples requests and queues their finished spans.
#[derive(Debug)]
pub struct Tracer {
    queue: mpsc::Sender<Box<message::Span>>,
    per_million: u32,
    /// Counter that spreads the sampled requests evenly.
    counter: AtomicU32,
    observer: Arc<dyn Observer>,
}

/// Handle to the exporter thread.
#[derive(Debug)]
pub struct ExporterHandle {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Tracer {
    /// Starts the exporter thread, with the `OTEL_*` variables of this process. The collector does
    /// not have to be reachable yet.
    pub fn start(
        config: &Config,
        observer: Arc<dyn Observer>,
    ) -> io::Result<(Arc<Self>, ExporterHandle)> {
        let variables = Variables::read();
        let (queue, spans) = mpsc::channel(variables.queue_spans);
        let exporter = Exporter::new(config, variables, Arc::clone(&observer))?;
        let (stop, stopped) = oneshot::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = threads::spawn("tracing", move || {
            runtime.block_on(exporter.run(spans, stopped, SHUTDOWN_FLUSH_TIMEOUT));
        })?;
        let tracer = Arc::new(Self {
            queue,
            per_million: config.per_million.min(MILLION),
            counter: AtomicU32::new(rand::random()),
            observer,
        });
        Ok((tracer, ExporterHandle { stop, thread }))
    }

    /// Starts the span of a request if it is sampled. Follows the parent's decision, or the
    /// sampling rate if there is no parent.
    pub fn server_span(
        self: &Arc<Self>,
        parent: Option<Parent>,
        name: impl FnOnce() -> String,
    ) -> Option<Span> {
        let sampled = parent.map_or_else(|| self.should_sample(), |parent| parent.sampled);
        sampled.then(|| Span::server(Arc::clone(self), name(), parent))
    }

    fn should_sample(&self) -> bool {
        if self.per_million == 0 {
            return false;
        }
        if self.per_million == MILLION {
            return true;
        }
        // An odd step visits all 32-bit values in a pseudo-random order, without a shared random
        // number generator.
        let counter = self.counter.fetch_add(0x9e37_79b1, Ordering::Relaxed);
        (u64::from(counter) * u64::from(MILLION)) >> 32 < u64::from(self.per_million)
    }

    pub(crate) fn enqueue(&self, span: Box<message::Span>) {
        if self.queue.try_send(span).is_err() {
            self.observer.dropped(1);
        }
    }
}

impl ExporterHandle {
    /// Flushes the queued spans within a timeout and stops the thread. Blocks until it has exited.
    pub fn stop(self) {
        // The send fails if the thread has already exited.
        let _ = self.stop.send(());
        let _ = self.thread.join();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct NoObserver;

    impl Observer for NoObserver {
        fn sent(&self, _: usize) {}
        fn dropped(&self, _: usize) {}
    }

    fn tracer(per_million: u32) -> Arc<Tracer> {
        let (queue, _) = mpsc::channel(1);
        Arc::new(Tracer {
            queue,
            per_million,
            counter: AtomicU32::new(0),
            observer: Arc::new(NoObserver),
        })
    }

    #[test]
    fn samples_at_configured_rate() {
        for (rate, expected) in [(0, 0), (1_000_000, 100_000), (250_000, 25_000)] {
            let tracer = tracer(rate);
            let traced = (0..100_000).filter(|_| tracer.should_sample()).count();
            assert!(traced.abs_diff(expected) < 10, "{traced} of {rate}");
        }
    }

    #[test]
    fn parent_sampling_decision_overrides_rate() {
        let mut parent = Parent {
            trace_id: [1; 16],
            span_id: [2; 8],
            sampled: true,
        };
        let span = tracer(0).server_span(Some(parent), || "call".into());
        assert!(span.is_some());
        parent.sampled = false;
        let span = tracer(1_000_000).server_span(Some(parent), || "call".into());
        assert!(span.is_none());
    }
}
