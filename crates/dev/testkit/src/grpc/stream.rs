//! Watch stream that a test reads at its own pace.

use std::time::Duration;

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::clients::Clients;

/// An open watch stream.
#[derive(Debug)]
pub struct WatchStream {
    requests: mpsc::Sender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl WatchStream {
    /// Opens a stream and creates its first watcher.
    pub async fn open(clients: &Clients, first: WatchCreateRequest) -> Result<Self, Status> {
        let (requests, receiver) = mpsc::channel(1024);
        let first = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(first)),
        };
        // Queue the first request before the call, because a server may not respond until it has
        // one. The channel is empty, so this cannot fail.
        let _ = requests.try_send(first);
        let mut client = clients.watch.clone();
        let responses = client
            .watch(ReceiverStream::new(receiver))
            .await?
            .into_inner();
        Ok(Self {
            requests,
            responses,
        })
    }

    /// Creates another watcher.
    pub async fn create(&self, request: WatchCreateRequest) {
        self.send(RequestUnion::CreateRequest(request)).await;
    }

    /// Cancels a watcher.
    pub async fn cancel(&self, watch_id: i64) {
        self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
            .await;
    }

    /// Requests a progress notification.
    pub async fn progress(&self) {
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}))
            .await;
    }

    async fn send(&self, request: RequestUnion) {
        let request = WatchRequest {
            request_union: Some(request),
        };
        // This fails only if the stream has closed, which the next read reports.
        let _ = self.requests.send(request).await;
    }

    /// Returns the next response, or `None` after `timeout`. The end of the stream is an error.
    pub async fn next(&mut self, timeout: Duration) -> Result<Option<WatchResponse>, Status> {
        match tokio::time::timeout(timeout, self.responses.message()).await {
            Err(_) => Ok(None),
            Ok(Ok(Some(response))) => Ok(Some(response)),
            Ok(Ok(None)) => Err(Status::cancelled("the watch stream has ended")),
            Ok(Err(status)) => Err(status),
        }
    }

    /// Returns the next response.
    ///
    /// # Panics
    /// If the stream closes, or nothing arrives within ten seconds.
    pub async fn expect(&mut self) -> WatchResponse {
        self.next(Duration::from_secs(10))
            .await
            .expect("the watch stream is open")
            .expect("a response on the watch stream")
    }
}

/// Returns the revisions of a response's events, each once.
pub fn event_revisions(response: &WatchResponse) -> Vec<i64> {
    let kvs = response.events.iter().filter_map(|event| event.kv.as_ref());
    let mut revisions: Vec<i64> = kvs.map(api::RawKv::mod_revision).collect();
    revisions.dedup();
    revisions
}

/// Returns whether a response has as many revisions as etcd sends at once to an unsynced watcher.
/// Its header has the store's revision even if further events follow.
pub fn is_full_batch(response: &WatchResponse) -> bool {
    event_revisions(response).len() == 1000
}

/// Builds a request to watch all keys with `prefix` from `start_revision` (0 for future changes
/// only).
pub fn watch_prefix(prefix: &str, start_revision: i64) -> WatchCreateRequest {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    WatchCreateRequest {
        key: prefix.as_bytes().to_vec().into(),
        range_end: end.into(),
        start_revision,
        ..Default::default()
    }
}

/// Builds a request to watch one key from `start_revision` (0 for future changes only).
pub fn watch_key(key: &str, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.as_bytes().to_vec().into(),
        start_revision,
        ..Default::default()
    }
}
