//! The snapshot stream, with timeouts for connecting and for stalls.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use client::{Client, Error, Event, Messages, Observer};
use go_compat::GoDuration;
use logging::{Level, Record};
use primitives::Mutex;
use tokio::time::{sleep, timeout};

use crate::connect::Log;

/// The longest wait for the next chunk, unless `--dial-timeout` is longer.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of consecutive timers that make up that wait. A pause of this process, as with Ctrl-Z,
/// expires only one of them, however long it lasts.
const STALL_STEPS: u32 = 10;
/// Time without a connection after which the command says why it waits.
const NOTICE_DELAY: Duration = Duration::from_secs(2);
/// The default wait for a member. It outlasts a restart, but ends a scheduled job before its next run.
const DEFAULT_WAIT: Duration = Duration::from_mins(1);

/// How long the command waits for its member, which is silent until it has joined its cluster.
#[derive(Clone, Copy, Debug)]
pub(super) enum Patience {
    Default,
    DialTimeout(Duration),
    /// Only `--command-timeout` ends the wait, if it is given.
    Unlimited,
}

impl Patience {
    fn limit(self) -> Duration {
        match self {
            Self::Default => DEFAULT_WAIT,
            Self::DialTimeout(limit) => limit,
            Self::Unlimited => Duration::MAX,
        }
    }
}

/// The client's log, which also remembers why the last connection attempt failed.
#[derive(Debug)]
pub(super) struct DialLog {
    log: Log,
    endpoint: String,
    last_error: Mutex<Option<String>>,
}

impl DialLog {
    pub fn new(log: Log, endpoint: String) -> Arc<Self> {
        let last_error = Mutex::default();
        Arc::new(Self {
            log,
            endpoint,
            last_error,
        })
    }

    /// Waits for a `call` that needs a connection, and describes the end of the patience.
    pub async fn wait<T>(
        &self,
        patience: Patience,
        call: impl Future<Output = T>,
    ) -> Result<T, String> {
        let explains = !matches!(patience, Patience::DialTimeout(_));
        let result = tokio::select! {
            result = timeout(patience.limit(), call) => result,
            never = self.explain_wait(), if explains => match never {},
        };
        match (result, patience) {
            (Ok(output), _) => Ok(output),
            (Err(_), Patience::DialTimeout(limit)) => {
                self.timed_out(limit);
                Err(Error::DeadlineExceeded.to_string())
            }
            (Err(_), _) => Err(self.gave_up()),
        }
    }

    fn cause(&self) -> String {
        let cause = self.last_error.lock().clone();
        cause.unwrap_or_else(|| "the member does not respond".to_owned())
    }

    async fn explain_wait(&self) -> Infallible {
        sleep(NOTICE_DELAY).await;
        let record = Record::new(
            Level::Warn,
            "waiting for a connection; --dial-timeout limits this wait",
        );
        self.log.write(record.field("error", self.cause()));
        std::future::pending().await
    }

    /// Logs the line that etcd's client logs when its deadline passes without a connection.
    fn timed_out(&self, limit: Duration) {
        let error = format!(
            "no connection within {} (--dial-timeout): {}",
            GoDuration(limit),
            self.cause()
        );
        let record = Record::new(Level::Error, "streamer failed to create ClientStream");
        self.log.write(record.field("error", error));
    }

    /// Describes the end of the default wait. A scheduler may keep only this last line.
    fn gave_up(&self) -> String {
        format!(
            "no connection to {} within {}: {}; the member is down or has not joined its cluster, so \
             try another endpoint, or wait longer with --dial-timeout",
            self.endpoint,
            GoDuration(DEFAULT_WAIT),
            self.cause()
        )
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
    patience: Patience,
}

impl Stream {
    /// Connects and sends the request.
    pub async fn open(client: &Client, patience: Patience, log: &DialLog) -> Result<Self, String> {
        let opened = log.wait(patience, client.snapshot(SnapshotRequest {}));
        let chunks = opened.await?.map_err(|error| error.to_string())?;
        Ok(Self { chunks, patience })
    }

    /// The first chunk. A proxy can accept the request while its member is silent.
    pub async fn first(&mut self) -> Result<Option<SnapshotResponse>, String> {
        let limit = STALL_TIMEOUT.max(self.patience.limit());
        within(limit, self.chunks.message()).await
    }

    /// The next chunk, or `None` after the last one.
    pub async fn next(&mut self) -> Result<Option<SnapshotResponse>, String> {
        within(self.stall_timeout(), self.chunks.message()).await
    }

    fn stall_timeout(&self) -> Duration {
        match self.patience {
            Patience::DialTimeout(limit) => STALL_TIMEOUT.max(limit),
            Patience::Default | Patience::Unlimited => STALL_TIMEOUT,
        }
    }
}

/// Waits up to `limit` for a chunk, and describes a failure.
async fn within<T>(
    limit: Duration,
    chunk: impl Future<Output = Result<T, Error>>,
) -> Result<T, String> {
    let mut chunk = pin!(chunk);
    for _ in 0..STALL_STEPS {
        if let Ok(result) = timeout(limit / STALL_STEPS, &mut chunk).await {
            return result.map_err(describe);
        }
    }
    Err(format!(
        "snapshot stream stalled: no data for {} (a longer --dial-timeout raises this limit)",
        GoDuration(limit)
    ))
}

fn describe(error: Error) -> String {
    match error {
        // etcdctl shows the status code here and nowhere else.
        Error::Rpc(status) => status.to_string(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pause_of_the_client_is_no_stall_of_the_member() {
        let limit = Duration::from_millis(100);
        let chunk = async {
            // This stops the whole runtime, as a pause of the process does.
            std::thread::sleep(2 * limit);
            sleep(limit / 5).await;
            Ok(())
        };
        assert_eq!(within(limit, chunk).await, Ok(()));
    }
}
