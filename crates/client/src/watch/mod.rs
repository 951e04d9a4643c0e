//! Watches that survive connection failures and failovers.

pub(crate) mod task;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use api::Code;
use api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use primitives::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::retry::final_error;
use crate::transport::frame::encode;
use crate::transport::response::with_deadline;
use crate::watch::task::{Command, NewWatch, WatchTask};
use crate::{Client, Error, Status, backlog};

/// Multiplexes any number of watches over one stream. If the stream breaks, it is reopened and each
/// watch resumes after the last revision it received, without gaps or duplicates.
///
/// ```no_run
/// # async fn example(client: stele_client::Client) -> Result<(), stele_client::Error> {
/// use stele_client::api::etcdserverpb::WatchCreateRequest;
///
/// let watcher = client.watcher();
/// let mut names = watcher.watch(WatchCreateRequest { key: "name".into(), ..Default::default() }).await?;
/// while let Some(response) = names.next().await? {
///     for event in response.events {
///         println!("{:?}", event.kv.unwrap_or_default().value());
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Watcher {
    client: Client,
    commands: mpsc::UnboundedSender<Command>,
}

/// A single watch. Dropping it cancels the watch.
///
/// It keeps receiving while it is not read, up to 256 MiB. Beyond that it is suspended until it has
/// been read, and fails if its next events are compacted meanwhile.
#[derive(Debug)]
pub struct Watch {
    id: u64,
    revision: i64,
    responses: backlog::Receiver<WatchResponse>,
    state: Arc<WatchState>,
    commands: mpsc::UnboundedSender<Command>,
}

/// State shared between a [`Watch`] and the watch task.
#[derive(Debug, Default)]
pub(crate) struct WatchState {
    /// The watch was too slow, and is off the stream until it has read all queued responses.
    pub parked: AtomicBool,
    /// The error that ended the watch.
    pub final_error: Mutex<Option<Error>>,
}

/// The cancellation of a watch by the server. `Display` matches the reason in Go's client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct WatchCanceled {
    /// The cancel reason.
    pub reason: String,
    /// The compaction revision if the watch's next events were compacted; otherwise 0.
    pub compact_revision: i64,
}

impl Client {
    /// Creates a watcher. Its stream is opened for the first watch.
    pub fn watcher(&self) -> Watcher {
        let (commands, received) = mpsc::unbounded_channel();
        tokio::spawn(WatchTask::new(self, received).run());
        Watcher {
            client: self.clone(),
            commands,
        }
    }

    /// Starts a watch on its own stream; see [`Watcher::watch`].
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Watch, Error> {
        self.watcher().watch(request).await
    }
}

impl Watcher {
    /// Starts a watch and waits until the server has created it. The request's watch ID is ignored,
    /// and fragmented responses are reassembled.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Watch, Error> {
        let deadline = self.client.options.call_deadline();
        // Reject an oversized request here, where the error can be returned.
        encode(&request, self.client.shared.config.send_limit())?;
        let (created, result) = oneshot::channel();
        let new = NewWatch { request, created };
        // If the task has exited, waiting for the result fails below.
        let _ = self.commands.send(Command::Create(new));
        let watch = with_deadline(deadline, async { Ok(result.await) }).await;
        let watch = watch.map_err(|status| final_error(status, deadline))?;
        let watch = watch.map_err(|_| Error::Canceled)??;
        Ok(Watch {
            id: watch.id,
            revision: watch.revision,
            responses: watch.responses,
            state: watch.state,
            commands: self.commands.clone(),
        })
    }

    /// Requests a progress notification. Each watch then receives a response without events, with
    /// the revision up to which it is complete. The server ignores the request while any of the
    /// watches is unsynced.
    pub fn request_progress(&self) {
        // If the task has exited, there are no watches.
        let _ = self.commands.send(Command::Progress);
    }
}

impl Watch {
    /// Returns the next events, or a progress notification if one was requested. `None` is returned
    /// only after an error. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<WatchResponse>, Error> {
        if self.responses.is_empty() && self.state.parked.load(Ordering::SeqCst) {
            // If the task has exited, `recv` reports that below.
            let _ = self.commands.send(Command::Resume(self.id));
        }
        if let Some(response) = self.responses.recv().await? {
            return Ok(Some(response));
        }
        let mut final_error = self.state.final_error.lock();
        final_error.take().map_or(Ok(None), Err)
    }

    /// Returns the cluster's revision when the watch was created.
    pub fn revision(&self) -> i64 {
        self.revision
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // If the task has exited, the watch has already ended.
        let _ = self.commands.send(Command::Cancel(self.id));
    }
}

impl WatchCanceled {
    pub(crate) fn new(response: &WatchResponse) -> Self {
        let compact_revision = response.compact_revision;
        let reason = match response.cancel_reason.as_str() {
            _ if compact_revision != 0 => api::Error::Compacted.text(),
            "" => api::Error::FutureRev.text(),
            reason => reason,
        };
        Self {
            reason: reason.to_owned(),
            compact_revision,
        }
    }

    pub(crate) fn status(&self) -> Status {
        let code = if self.compact_revision == 0 {
            Code::Cancelled
        } else {
            Code::OutOfRange
        };
        Status::new(code, self.reason.clone())
    }
}
