//! Receiving side of `watch`. It fills a backlog, so that it waits neither for the output nor for the
//! command that runs for each event.

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use client::{Client, Code, Error, Reconnect, Status, WatchCanceled, backlog};
use tokio::sync::broadcast;

/// Receives the responses of one watch.
pub(super) struct Receiver {
    pub client: Client,
    /// The request, which advances past everything that was received.
    pub request: WatchCreateRequest,
    /// Each message causes a progress request.
    pub progress_requests: broadcast::Receiver<()>,
    pub backlog: backlog::Sender<WatchResponse>,
}

/// The last response of a watch that was canceled or could not be created.
pub(super) struct Cancellation {
    pub response: WatchResponse,
    pub reason: String,
}

impl Cancellation {
    /// Like Go's client, it has a synthetic response instead of the server's.
    fn rejection(error: &Error) -> Self {
        let response = WatchResponse {
            header: Some(ResponseHeader::default()),
            canceled: true,
            ..Default::default()
        };
        let reason = error.to_string();
        Self { response, reason }
    }
}

impl Receiver {
    /// Runs the watch until the server cancels or closes it, reconnecting as needed.
    pub async fn run(mut self) -> Option<Cancellation> {
        let mut reconnect = Reconnect::new(&self.client);
        loop {
            let (error, canceled) = match self.stream(&mut reconnect).await {
                StreamEnd::Closed => return None,
                StreamEnd::Failed(error) => (error, None),
                StreamEnd::Canceled(response) => {
                    let canceled = WatchCanceled {
                        reason: response.cancel_reason.clone(),
                        compact_revision: response.compact_revision,
                    };
                    (canceled.into(), Some(response))
                }
            };
            let Err(error) = reconnect.after(error).await else {
                continue;
            };

            return Some(match canceled {
                Some(response) if !is_rejection(&response) => {
                    let reason = cancel_reason(&response);
                    Cancellation { response, reason }
                }
                _ => Cancellation::rejection(&error),
            });
        }
    }

    /// Runs the watch on one stream.
    async fn stream(&mut self, reconnect: &mut Reconnect) -> StreamEnd {
        let (requests, mut responses) = match self.client.watch_stream().await {
            Ok(stream) => stream.split(),
            Err(error) => return StreamEnd::Failed(error),
        };
        let mut next = Some(RequestUnion::CreateRequest(self.request.clone()));
        loop {
            if next.is_some() {
                let request_union = next.take();
                // If the connection is lost, the response stream reports the error.
                let _ = requests.send(&WatchRequest { request_union }).await;
            }
            let response = tokio::select! {
                response = responses.message() => response,
                Ok(()) = self.progress_requests.recv() => {
                    next = Some(RequestUnion::ProgressRequest(WatchProgressRequest {}));
                    continue;
                }
            };
            let response = match response {
                Ok(Some(response)) => response,
                Ok(None) => return StreamEnd::Closed,
                Err(error) => return StreamEnd::Failed(error),
            };
            if response.canceled || is_rejection(&response) {
                return StreamEnd::Canceled(response);
            }
            reconnect.succeeded();
            self.request.start_revision = resume_revision(self.request.start_revision, &response);
            if !response.created {
                self.backlog.send(response).await;
            }
        }
    }
}

/// How a watch stream ended.
enum StreamEnd {
    /// The server closed the stream without an error.
    Closed,
    Failed(Error),
    /// The server canceled the watch, or rejected its creation.
    Canceled(WatchResponse),
}

fn is_rejection(response: &WatchResponse) -> bool {
    response.created && (response.watch_id == -1 || !response.cancel_reason.is_empty())
}

/// Returns the revision at which to resume after `response`. `before` is the previous resume
/// revision.
fn resume_revision(before: i64, response: &WatchResponse) -> i64 {
    let last = response.events.last().and_then(|event| event.kv.as_ref());
    if let Some(kv) = last {
        return kv.mod_revision().saturating_add(1);
    }
    // Progress notifications also advance it, because revisions without events may be compacted
    // before the watch resumes.
    let is_progress = !response.created && !response.canceled;
    if is_progress || response.created && before == 0 {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        return before.max(revision.saturating_add(1));
    }
    before
}

/// Returns the reason why the server canceled a watch.
fn cancel_reason(response: &WatchResponse) -> String {
    if response.compact_revision != 0 {
        return api::Error::Compacted.text().to_owned();
    }
    if response.cancel_reason.is_empty() {
        return api::Error::FutureRev.text().to_owned();
    }
    let status = Status {
        code: Code::FailedPrecondition,
        message: response.cancel_reason.clone(),
    };
    Error::from(status).to_string()
}
