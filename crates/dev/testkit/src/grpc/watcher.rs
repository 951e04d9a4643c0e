//! Watch stream that records every response for differential comparison.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use api::mvccpb::Event;
use primitives::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::clients::Clients;
use super::normalize::{self, RenderedResponse};

/// Time after which unsynced watchers of a small store have caught up. etcd syncs them every 100
/// ms.
const CATCH_UP_DELAY: Duration = Duration::from_millis(450);

/// Timeout for a response that must arrive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Everything received on the stream. The batching of events depends on timing, so they are
/// concatenated per watch ID. That no revision is split across responses is checked on arrival.
#[derive(Default, Debug)]
struct Received {
    created: Vec<WatchResponse>,
    progress: Vec<WatchResponse>,
    by_id: BTreeMap<i64, Vec<String>>,
    /// Violations of the watch guarantees, independent of the other server.
    violations: Vec<String>,
    last_revision: BTreeMap<i64, i64>,
    close_reason: Option<String>,
}

/// A watch stream and a log of its responses.
#[derive(Debug)]
pub struct WatchLog {
    requests: mpsc::Sender<WatchRequest>,
    received: Arc<Mutex<Received>>,
    reader: JoinHandle<()>,
    busy_until: Instant,
}

impl WatchLog {
    /// Opens a stream.
    pub fn open(clients: &Clients) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let received: Arc<Mutex<Received>> = Arc::default();
        let mut client = clients.watch.clone();
        let log = Arc::clone(&received);
        let reader = tokio::spawn(async move {
            let end = match client.watch(ReceiverStream::new(receiver)).await {
                Err(status) => RenderedResponse::error(&status).0,
                Ok(stream) => {
                    let mut stream = stream.into_inner();
                    loop {
                        match stream.message().await {
                            Ok(Some(response)) => lock(&log).record(response),
                            Ok(None) => break "end of stream".to_owned(),
                            Err(status) => break RenderedResponse::error(&status).0,
                        }
                    }
                }
            };
            lock(&log).close_reason = Some(end);
        });
        Self {
            requests,
            received,
            reader,
            busy_until: Instant::now(),
        }
    }

    /// Closes the stream. An open stream delays a graceful shutdown by seconds.
    pub(super) fn close(&mut self) {
        self.reader.abort();
        self.requests = mpsc::channel(1).0;
    }

    /// Creates a watcher and returns the `created` response.
    pub(super) async fn create(&mut self, request: WatchCreateRequest) -> RenderedResponse {
        let before = lock(&self.received).created.len();
        self.busy_until = Instant::now() + CATCH_UP_DELAY;
        self.send(RequestUnion::CreateRequest(request)).await;
        self.wait(|received| {
            received.created.get(before).map(|response| {
                let mut response = response.clone();
                normalize::header(&mut response.header);
                RenderedResponse::of(&response)
            })
        })
        .await
    }

    /// Cancels a watcher. The response is compared later, as part of the history.
    pub(super) async fn cancel(&mut self, id: i64) -> RenderedResponse {
        self.settle().await;
        self.send(RequestUnion::CancelRequest(WatchCancelRequest {
            watch_id: id,
        }))
        .await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        RenderedResponse(String::new())
    }

    /// Requests a progress notification and returns those that arrive, possibly none.
    pub(super) async fn progress(&mut self) -> RenderedResponse {
        self.settle().await;
        let before = lock(&self.received).progress.len();
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}))
            .await;
        tokio::time::sleep(CATCH_UP_DELAY).await;
        let received = lock(&self.received);
        let mut responses = received.progress[before..].to_vec();
        for response in &mut responses {
            normalize::header(&mut response.header);
        }
        RenderedResponse::of(&responses)
    }

    /// Waits until recently created watchers have had time to catch up.
    pub(super) async fn settle(&self) {
        tokio::time::sleep_until(self.busy_until).await;
    }

    /// Returns everything that the watchers have received so far, by watch ID.
    pub fn history(&self) -> RenderedResponse {
        let received = lock(&self.received);
        RenderedResponse(format!(
            "{:#?}\nviolations: {:#?}\nended: {:?}",
            received.by_id, received.violations, received.close_reason
        ))
    }

    async fn send(&self, request: RequestUnion) {
        let request = WatchRequest {
            request_union: Some(request),
        };
        // This fails only if the stream has closed, which the history records.
        let _ = self.requests.send(request).await;
    }

    async fn wait(
        &self,
        mut probe: impl FnMut(&Received) -> Option<RenderedResponse>,
    ) -> RenderedResponse {
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        loop {
            {
                let received = lock(&self.received);
                if let Some(response) = probe(&received) {
                    return response;
                }
                if let Some(close_reason) = &received.close_reason {
                    return RenderedResponse(format!("the stream ended: {close_reason}"));
                }
            }
            if Instant::now() > deadline {
                return RenderedResponse("no response".to_owned());
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

impl Drop for WatchLog {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

impl Received {
    fn record(&mut self, response: WatchResponse) {
        let id = response.watch_id;
        let header_revision = response.header.map_or(0, |header| header.revision);
        if response.created {
            self.created.push(response);
            return;
        }
        if response.canceled {
            self.by_id.entry(id).or_default().push(format!(
                "canceled at {header_revision}, compact revision {}, reason {:?}",
                response.compact_revision, response.cancel_reason
            ));
            self.last_revision.remove(&id);
            return;
        }
        if response.events.is_empty() {
            self.progress.push(response);
            return;
        }
        self.record_events(id, header_revision, &response);
    }

    fn record_events(&mut self, id: i64, header_revision: i64, response: &WatchResponse) {
        let revision = |event: &Event| event.kv.as_ref().map_or(0, api::RawKv::mod_revision);
        let first = response.events.first().map_or(0, revision);
        let last = response.events.last().map_or(0, revision);
        let before = self.last_revision.entry(id).or_default();
        if first <= *before {
            self.violations
                .push(format!("watch {id}: revision {first} comes after {before}"));
        }
        if header_revision < last {
            self.violations.push(format!(
                "watch {id}: header revision {header_revision} with an event of {last}"
            ));
        }
        *before = last;
        let entries = self.by_id.entry(id).or_default();
        entries.extend(response.events.iter().map(|event| format!("{event:?}")));
    }
}

fn lock(received: &Mutex<Received>) -> primitives::MutexGuard<'_, Received> {
    received.lock()
}
