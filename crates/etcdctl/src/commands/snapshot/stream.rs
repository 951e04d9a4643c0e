//! The snapshot stream, with timeouts for connecting and for stalls.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use client::{Client, Error, Event, Messages, Observer};
use go_compat::GoDuration;
use logging::{Level, Record};
use primitives::Mutex;
use tokio::time::timeout;

use crate::connect::Log;

/// The longest wait for the next chunk, unless `--dial-timeout` is longer.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The client's log, which also remembers why the last connection attempt failed.
#[derive(Debug)]
pub(super) struct DialLog {
    log: Log,
    last_error: Mutex<Option<String>>,
}

impl DialLog {
    pub fn new(log: Log) -> Arc<Self> {
        let last_error = Mutex::default();
        Arc::new(Self { log, last_error })
    }

    /// Logs the line that etcd's client logs when its deadline passes without a connection.
    fn timed_out(&self, limit: Duration) {
        let cause = self.last_error.lock().take();
        let error = format!(
            "no connection within {} (--dial-timeout): {}",
            GoDuration(limit),
            cause.as_deref().unwrap_or("the member does not respond")
        );
        let record = Record::new(Level::Error, "streamer failed to create ClientStream");
        self.log.write(record.field("error", error));
    }
}

impl Observer for DialLog {
    fn observe(&self, event: &Event<'_>) {
        if let Event::ConnectFailed { error, .. } = event {
            let mut last_error = self.last_error.lock();
            *last_error = Some((*error).to_owned());
        }
        self.log.observe(event);
    }
}

/// The chunks of a snapshot.
pub(super) struct Stream {
    chunks: Messages<SnapshotResponse>,
    stall_timeout: Duration,
}

impl Stream {
    /// Connects and sends the request. A `dial_timeout` of zero means no limit.
    pub async fn open(
        client: &Client,
        dial_timeout: Duration,
        log: &DialLog,
    ) -> Result<Self, String> {
        let limit = match dial_timeout {
            Duration::ZERO => Duration::MAX,
            limit => limit,
        };
        let Ok(opened) = timeout(limit, client.snapshot(SnapshotRequest {})).await else {
            log.timed_out(limit);
            return Err("context deadline exceeded".to_owned());
        };
        Ok(Self {
            chunks: opened.map_err(|error| error.to_string())?,
            stall_timeout: STALL_TIMEOUT.max(dial_timeout),
        })
    }

    /// The next chunk, or `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<SnapshotResponse>, String> {
        match timeout(self.stall_timeout, self.chunks.message()).await {
            Ok(Ok(chunk)) => Ok(chunk),
            // etcdctl shows the status code here and nowhere else.
            Ok(Err(Error::Rpc(status))) => Err(status.to_string()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!(
                "snapshot stream stalled: no data for {} (a longer --dial-timeout raises this limit)",
                GoDuration(self.stall_timeout)
            )),
        }
    }
}
