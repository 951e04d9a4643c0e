//! The events of a key range, read through a watch in bounded memory.
//!
//! One revision can delete a million keys. The client's `Watcher` would hold its whole response, and
//! etcd's own fragmentation takes quadratic time, so the response is decoded in parts instead.

use std::time::Duration;

use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use api::mvccpb::event::EventType;
use bytes::Bytes;
use client::{Client, Code, Duplex, Error, Reconnect, Status, WatchCanceled};
use tokio::time::timeout;

/// How long a stream must be silent before it is asked whether it has caught up. The time doubles
/// with each question that gets no response, up to [`MAX_POLL_INTERVAL`].
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The ID of the first watcher on a stream.
const WATCHER_ID: i64 = 0;
/// The ID in the response to a progress request.
const PROGRESS_ID: i64 = -1;
/// A revision that counts as compacted even in a cluster that has never compacted.
const ALWAYS_COMPACTED: i64 = -2;

/// A key and a range end, as in etcd's requests.
#[derive(Clone)]
pub(super) struct KeyRange {
    pub key: Bytes,
    pub end: Bytes,
}

pub(super) struct Event {
    pub key: Bytes,
    pub revision: i64,
    pub is_deletion: bool,
}

/// A watch that ends at a revision, or never. After a failover, it repeats its last revision.
pub(super) struct History {
    client: Client,
    request: WatchCreateRequest,
    until: Option<i64>,
    /// How long to wait for the next events.
    patience: Duration,
    stream: Option<Stream>,
    reconnect: Reconnect,
    has_ended: bool,
}

impl History {
    /// Reads the events of the revisions `from` to `until`, which must exist.
    pub fn between(
        client: &Client,
        range: &KeyRange,
        [from, until]: [i64; 2],
        patience: Duration,
    ) -> Self {
        let client = client.without_deadline();
        Self {
            request: WatchCreateRequest {
                key: range.key.clone(),
                range_end: range.end.clone(),
                start_revision: from,
                ..WatchCreateRequest::default()
            },
            until: Some(until),
            patience,
            stream: None,
            reconnect: Reconnect::new(&client),
            has_ended: false,
            client,
        }
    }

    /// Follows the deletions from the revision `from` on.
    pub fn deletions_from(client: &Client, range: &KeyRange, from: i64) -> Self {
        let mut history = Self::between(client, range, [from, from], Duration::MAX);
        history.until = None;
        history.request.filters = vec![FilterType::Noput.into()];
        history
    }

    /// Returns the next events in order, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Event>>, Error> {
        if self.has_ended {
            return Ok(None);
        }
        let received = timeout(self.patience, self.receive()).await;
        let Some(mut events) = received.map_err(|_| Error::DeadlineExceeded)?? else {
            return Ok(None);
        };
        if let Some(last) = events.last() {
            self.request.start_revision = last.revision;
        }
        if let Some(until) = self.until {
            self.has_ended = self.request.start_revision > until;
            events.retain(|event| event.revision <= until);
        }
        Ok(Some(events))
    }

    async fn receive(&mut self) -> Result<Option<Vec<Event>>, Error> {
        loop {
            match self.attempt().await {
                Ok(events) => {
                    self.reconnect.succeeded();
                    return Ok(events);
                }
                Err(error) => self.reconnect.after(error).await?,
            }
        }
    }

    /// Reads from the stream, and keeps it only if it works.
    async fn attempt(&mut self) -> Result<Option<Vec<Event>>, Error> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => Stream::open(&self.client, self.request.clone(), self.until).await?,
        };
        let events = stream.next().await?;
        self.stream = Some(stream);
        Ok(events)
    }
}

/// How a stream learns that its watcher has received everything.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proof {
    /// The member answers a progress request only then.
    Progress,
    /// Early releases of etcd 3.4 and 3.5 answer at once, even without a watcher. But the pass that
    /// serves the lagging watchers also cancels a *marker*, which is a watcher of a compacted revision.
    /// So the watcher has caught up when two markers in a row have no event between them.
    Markers { is_quiet: bool },
}

struct Stream {
    duplex: Duplex<WatchRequest, WatchResponse>,
    request: WatchCreateRequest,
    until: Option<i64>,
    proof: Proof,
    /// The member's revision when it last created a watcher.
    created_at: Option<i64>,
}

impl Stream {
    async fn open(
        client: &Client,
        request: WatchCreateRequest,
        until: Option<i64>,
    ) -> Result<Self, Error> {
        let mut stream = Self {
            duplex: client.watch_stream().await?.in_parts(),
            request,
            until,
            proof: Proof::Progress,
            created_at: None,
        };
        stream.request_progress().await;
        stream.create(stream.request.start_revision).await;
        Ok(stream)
    }

    async fn next(&mut self) -> Result<Option<Vec<Event>>, Error> {
        let mut interval = FIRST_POLL_INTERVAL;
        loop {
            let Ok(response) = timeout(interval, self.duplex.message()).await else {
                interval = MAX_POLL_INTERVAL.min(2 * interval);
                if self.created_at.is_some() && self.proof == Proof::Progress {
                    self.request_progress().await;
                }
                continue;
            };
            let response = response?.ok_or_else(|| Status {
                code: Code::Unavailable,
                message: "the member has ended the watch".to_owned(),
            })?;
            if !response.events.is_empty() {
                if let Proof::Markers { is_quiet } = &mut self.proof {
                    *is_quiet = false;
                }
                return Ok(Some(events(response)));
            }
            if response.canceled && response.watch_id <= WATCHER_ID {
                return Err(cancellation(response));
            }
            if self.has_caught_up(&response).await {
                return Ok(None);
            }
        }
    }

    /// Handles a response without events.
    async fn has_caught_up(&mut self, response: &WatchResponse) -> bool {
        let Some(until) = self.until else {
            return false;
        };
        let revision = response.header.map_or(0, |header| header.revision);
        if response.created {
            self.created_at = Some(revision);
        }
        match (self.proof, self.created_at) {
            (_, None) => self.proof = Proof::Markers { is_quiet: false },
            (Proof::Progress, _) => return response.watch_id == PROGRESS_ID && revision >= until,
            (Proof::Markers { is_quiet: true }, _) if response.canceled => return true,
            (Proof::Markers { .. }, Some(created_at)) if response.canceled => {
                let is_quiet = created_at >= until;
                self.proof = Proof::Markers { is_quiet };
                self.create(ALWAYS_COMPACTED).await;
            }
            (Proof::Markers { .. }, _) if response.created && response.watch_id == WATCHER_ID => {
                self.create(ALWAYS_COMPACTED).await;
            }
            (Proof::Markers { .. }, _) => {}
        }
        false
    }

    async fn create(&mut self, start_revision: i64) {
        let request = WatchCreateRequest {
            start_revision,
            ..self.request.clone()
        };
        self.send(RequestUnion::CreateRequest(request)).await;
    }

    async fn request_progress(&mut self) {
        if self.until.is_some() {
            let request = RequestUnion::ProgressRequest(WatchProgressRequest {});
            self.send(request).await;
        }
    }

    async fn send(&mut self, request: RequestUnion) {
        let request_union = Some(request);
        // If the stream has ended, its responses have the cause.
        let _ = self.duplex.send(&WatchRequest { request_union }).await;
    }
}

fn events(response: WatchResponse) -> Vec<Event> {
    let events = response.events.into_iter().filter_map(|event| {
        let kv = event.kv?;
        Some(Event {
            key: kv.key(),
            revision: kv.mod_revision(),
            is_deletion: event.r#type == i32::from(EventType::Delete),
        })
    });
    events.collect()
}

fn cancellation(response: WatchResponse) -> Error {
    let reason = match response.compact_revision {
        0 => response.cancel_reason,
        _ => api::Error::Compacted.text().to_owned(),
    };
    Error::Watch(WatchCanceled {
        reason,
        compact_revision: response.compact_revision,
    })
}
