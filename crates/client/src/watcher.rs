//! Watches that go on whatever happens to connections and members.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use api::Code;
use api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use tokio::sync::{mpsc, oneshot};

use crate::call::before;
use crate::frame::encode;
use crate::retry::finished;
use crate::watch_hub::{Command, Hub, NewWatch};
use crate::{Client, Error, Status};

/// Any number of watches over one stream, which is opened again when it breaks: each watch then goes on after the last
/// revision it has got, without a gap and without anything twice.
///
/// ```no_run
/// # async fn example(client: client::Client) -> Result<(), client::Error> {
/// use client::api::etcdserverpb::WatchCreateRequest;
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

/// One watch. Dropping it ends it.
#[derive(Debug)]
pub struct Watch {
    id: u64,
    revision: i64,
    responses: mpsc::Receiver<WatchResponse>,
    side: Arc<Side>,
    commands: mpsc::UnboundedSender<Command>,
}

/// What a watch and its stream know of each other beside the responses.
#[derive(Debug, Default)]
pub(crate) struct Side {
    /// The watch was too slow and is off the stream until it has read everything.
    pub parked: AtomicBool,
    /// Why there will be no more responses.
    pub end: Mutex<Option<Error>>,
}

/// Why a server ended a watch. `Display` is the reason as Go's client has it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct WatchCanceled {
    /// In the server's words.
    pub reason: String,
    /// The history before this revision is gone, and with it what the watch would have got next; 0 if that is not why.
    pub compact_revision: i64,
}

impl Client {
    /// A stream for watches. It is opened with the first one.
    pub fn watcher(&self) -> Watcher {
        let (commands, received) = mpsc::unbounded_channel();
        tokio::spawn(Hub::new(self, received).run());
        Watcher {
            client: self.clone(),
            commands,
        }
    }

    /// A watch with a stream of its own; see [`Watcher::watch`].
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Watch, Error> {
        self.watcher().watch(request).await
    }
}

impl Watcher {
    /// Begins a watch and waits until a server has agreed. The id in the request does not matter; fragments are put
    /// together.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Watch, Error> {
        let end = self.client.options.end();
        // What is too long to be sent is told here.
        encode(&request, self.client.shared.config.send_limit())?;
        let (created, answer) = oneshot::channel();
        let new = NewWatch { request, created };
        // Without a hub the answer fails, too.
        let _ = self.commands.send(Command::Create(new));
        let agreed = before(end, async { Ok(answer.await) }).await;
        let agreed = agreed.map_err(|status| finished(status, end))?;
        let agreed = agreed.map_err(|_| Error::Canceled)??;
        Ok(Watch {
            id: agreed.id,
            revision: agreed.revision,
            responses: agreed.responses,
            side: agreed.side,
            commands: self.commands.clone(),
        })
    }

    /// Asks how far the watches are. Each gets a response without events then, with the revision up to which it has
    /// seen everything. A server does not answer while one of them has older events to come.
    pub fn request_progress(&self) {
        // Without a hub there is no watch either.
        let _ = self.commands.send(Command::Progress);
    }
}

impl Watch {
    /// The next events, or how far the watch is if that was asked for; `None` never comes before an error has. Giving
    /// this up halfway loses nothing.
    pub async fn next(&mut self) -> Result<Option<WatchResponse>, Error> {
        if self.responses.is_empty() && self.side.parked.load(Ordering::SeqCst) {
            // A hub that is gone shows below.
            let _ = self.commands.send(Command::Resume(self.id));
        }
        if let Some(response) = self.responses.recv().await {
            return Ok(Some(response));
        }
        let mut end = self.side.end.lock().unwrap_or_else(PoisonError::into_inner);
        end.take().map_or(Ok(None), Err)
    }

    /// The cluster's revision when the watch began.
    pub fn revision(&self) -> i64 {
        self.revision
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // Without a hub it is over already.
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
