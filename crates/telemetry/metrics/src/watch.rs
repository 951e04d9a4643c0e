//! Watch stream metrics.

use std::time::Duration;

use super::buckets::DISK;
use super::durations::DurationHistogram;
use super::factory::MetricFactory;

/// `etcd_debugging_server_watch_send_loop_*`: the time to pass a response to the transport, in
/// seconds.
#[derive(Debug)]
pub struct WatchMetrics {
    events: DurationHistogram,
    per_event: DurationHistogram,
    control: DurationHistogram,
    progress: DurationHistogram,
}

/// The kind of a watch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchResponseKind {
    /// This many events.
    Events(usize),
    /// A watcher was created, cancelled or rejected.
    Control,
    /// A progress notification.
    Progress,
}

impl WatchMetrics {
    pub(super) fn new(factory: &MetricFactory<'_>) -> Self {
        let seconds = |name: &str, help| {
            let name = format!("etcd_debugging_server_watch_send_loop_{name}_seconds");
            DurationHistogram::new(factory, name, help, DISK)
        };
        Self {
            events: seconds(
                "watch_stream_duration",
                "Time to pass a watch response with events to the transport.",
            ),
            per_event: seconds(
                "watch_stream_duration_per_event",
                "Time to pass a watch response to the transport, divided by its number of events.",
            ),
            control: seconds(
                "control_stream_duration",
                "Time to pass a watcher's creation or cancellation response to the transport.",
            ),
            progress: seconds(
                "progress_duration",
                "Time to pass a progress notification to the transport.",
            ),
        }
    }

    /// Records the time taken to send a response.
    pub fn sent(&self, kind: WatchResponseKind, took: Duration) {
        match kind {
            WatchResponseKind::Events(count) => {
                self.events.observe(took);
                if count > 0 {
                    self.per_event.observe(took / count as u32);
                }
            }
            WatchResponseKind::Control => self.control.observe(took),
            WatchResponseKind::Progress => self.progress.observe(took),
        }
    }
}
