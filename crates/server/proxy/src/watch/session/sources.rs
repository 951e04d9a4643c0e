//! A session's sources: responses from the private stream and from feeds, and moving watchers between them.

use api::etcdserverpb as pb;
use member_api::method::Method;
use pb::watch_request::RequestUnion;
use tonic::Status;

use super::{Session, create_size};
use crate::upstream::MemberStream;
use crate::watch::batch::Batch;
use crate::watch::inbox::Update;
use crate::watch::watcher::{Source, Watcher};
use crate::watch::{NO_WATCHER, empty_response, progress_request, request};

/// A member's reason for rejecting a watch ID that is in use.
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";

impl Session {
    /// Stores a watcher under a new route.
    fn insert(&mut self, mut watcher: Watcher) {
        self.last_route += 1;
        if let Some(id) = watcher.id {
            watcher.has_moved = true;
            self.routes.insert(id, self.last_route);
        }
        self.watchers.insert(self.last_route, watcher);
    }

    /// Takes a watcher out of the session and off its source.
    pub(super) fn detach(&mut self, route: i64) -> Option<Watcher> {
        let mut watcher = self.watchers.remove(&route)?;
        match (watcher.source, &mut self.private) {
            (Source::Creating | Source::Private, Some(private)) => {
                let cancel = pb::WatchCancelRequest { watch_id: route };
                private.send(&request(RequestUnion::CancelRequest(cancel)));
            }
            _ => watcher.leave_feed(),
        }
        Some(watcher)
    }

    /// Creates or resumes a watcher on the private stream. `compacted` is the compaction revision, if it is known.
    pub(super) fn create_private(
        &mut self,
        mut watcher: Watcher,
        compacted: i64,
    ) -> Result<(), Status> {
        let route = self.last_route + 1;
        watcher.skip_refreshed();
        let start = watcher.resume_revision();
        let create = pb::WatchCreateRequest {
            start_revision: if compacted > 0 {
                start.max(compacted)
            } else {
                start
            },
            progress_notify: watcher.progress_notify,
            watch_id: route,
            ..watcher.topic.create_request()
        };
        let private = match &mut self.private {
            Some(private) => private,
            closed => closed.insert(MemberStream::new(
                &self.hub.upstream,
                Method::Watch,
                &self.headers,
            )?),
        };
        private.send(&request(RequestUnion::CreateRequest(create)));
        watcher.source = Source::Creating;
        watcher.confirmed = 0;
        self.creating.push_back(route);
        self.insert(watcher);
        Ok(())
    }

    pub(super) fn on_private(
        &mut self,
        response: Result<pb::WatchResponse, Status>,
    ) -> Result<(), Status> {
        let response = match response {
            Ok(response) => response,
            Err(status) => return self.fail_over(status),
        };
        let route = response.watch_id;
        let header = response.header.unwrap_or_default();
        self.note_header(header);
        if response.created {
            return self.on_created(response);
        }
        if response.canceled {
            return self.on_canceled(response);
        }
        if route == NO_WATCHER {
            let watchers = self.watchers.values_mut();
            for watcher in watchers.filter(|watcher| watcher.source == Source::Private) {
                if self.round.is_some() || watcher.has_feed() {
                    watcher.on_stream_progress(header.revision);
                } else {
                    watcher.on_refresh(header.revision);
                }
            }
            self.on_progress(header);
            self.share_caught_up();
        } else if self.watchers.contains_key(&route) {
            if response.events.is_empty() {
                self.notify(route, header);
            } else {
                let batch = self.hub.batch(header, response.events);
                self.deliver(route, &batch);
            }
            self.share(route);
        }
        Ok(())
    }

    /// Resumes the private watchers at another member, if the error allows it.
    fn fail_over(&mut self, status: Status) -> Result<(), Status> {
        let private = self.private.as_mut();
        let Some(private) = private.filter(|private| private.is_retryable(&status)) else {
            return Err(status);
        };
        tracing::debug!(error = status.message(), "a stream of watchers ended");
        private.restart();
        self.creating.clear();
        let is_private =
            |_: &i64, w: &mut Watcher| matches!(w.source, Source::Creating | Source::Private);
        // In the order of their routes, so that `created` responses keep the order of the client's requests.
        let lost: Vec<_> = self.watchers.extract_if(.., is_private).collect();
        for (_, watcher) in lost {
            self.create_private(watcher, 0)?;
        }
        Ok(())
    }

    fn on_created(&mut self, mut response: pb::WatchResponse) -> Result<(), Status> {
        let route = self.creating.pop_front().unwrap_or_default();
        let Some(watcher) = self.watchers.get(&route) else {
            return Ok(());
        };
        let known_id = watcher.id;
        let requested_id = watcher.requested_id;
        if known_id.is_none() {
            self.creating_bytes -= create_size(watcher);
        }
        if response.canceled {
            if known_id.is_some() {
                // Most likely the token has expired. Only the client can get a new one, which it does when it reconnects.
                let reason = response.cancel_reason;
                return Err(Status::unavailable(format!(
                    "grpcproxy: cannot resume watcher: {reason}"
                )));
            }
            self.watchers.remove(&route);
            response.watch_id = NO_WATCHER;
            self.respond(&response);
            return Ok(());
        }
        let id = known_id.or_else(|| self.assign_id(requested_id));
        if known_id.is_none() {
            response.watch_id = id.unwrap_or(NO_WATCHER);
            if id.is_none() {
                response.canceled = true;
                response.cancel_reason = String::from(DUPLICATE_ID);
                self.detach(route);
            }
            self.respond(&response);
        }
        if let (Some(id), Some(watcher)) = (id, self.watchers.get_mut(&route)) {
            watcher.id = Some(id);
            watcher.on_created(response.header.unwrap_or_default().revision);
            // A resumed watcher releases its old interest first, so that it does not count twice.
            watcher.interest = None;
            watcher.interest = Some(self.hub.register(&watcher.topic, &self.headers));
            self.routes.insert(id, route);
            self.share(route);
        }
        Ok(())
    }

    /// Handles a watcher that the member has canceled on its own, usually because of a compaction.
    fn on_canceled(&mut self, mut response: pb::WatchResponse) -> Result<(), Status> {
        // The member keeps the ID until it gets a cancel request, and reports no progress for the stream until then.
        let Some(mut watcher) = self.detach(response.watch_id) else {
            return Ok(());
        };
        if (1..=watcher.next).contains(&response.compact_revision) {
            // Only the revision that a resumed watcher repeats is gone.
            return self.create_private(watcher, response.compact_revision);
        }
        response.watch_id = watcher.id.unwrap_or(NO_WATCHER);
        self.respond(&response);
        watcher.source = Source::Canceled;
        watcher.interest = None;
        self.insert(watcher);
        Ok(())
    }

    pub(super) fn on_feed(&mut self, route: i64, update: Update) -> Result<(), Status> {
        let Some(watcher) = self.watchers.get_mut(&route) else {
            return Ok(());
        };
        match update {
            Update::Events(batch) => self.deliver(route, &batch),
            Update::Notification(header) => self.notify(route, header),
            Update::Progress(header) => {
                watcher.advance(header.revision);
                self.note_header(header);
                self.on_progress(header);
            }
            Update::Unsubscribed(revision) => {
                watcher.advance(revision);
                if let Some(watcher) = self.detach(route) {
                    self.create_private(watcher, 0)?;
                }
            }
        }
        Ok(())
    }

    fn note_header(&mut self, header: pb::ResponseHeader) {
        if header.revision >= self.header.revision {
            self.header = header;
        }
    }

    /// Sends a watcher the events of a batch that it has not received yet.
    fn deliver(&mut self, route: i64, batch: &Batch) {
        self.note_header(batch.header);
        let Some(watcher) = self.watchers.get_mut(&route) else {
            return;
        };
        let from = watcher.next;
        watcher.advance(batch.last_revision);
        if let Some(id) = watcher.id
            && batch.last_revision >= from
        {
            let responses = batch.responses(watcher.header_for(batch), id, from, watcher.fragment);
            self.send_events(batch, responses);
        }
    }

    /// Passes on a periodic progress notification, unless its member is behind what the client has.
    fn notify(&mut self, route: i64, header: pb::ResponseHeader) {
        let Some(watcher) = self.watchers.get_mut(&route) else {
            return;
        };
        watcher.advance(header.revision);
        let is_current = watcher.next == header.revision + 1;
        if let Some(id) = watcher.id
            && watcher.progress_notify
            && is_current
        {
            self.respond(&empty_response(header, id));
        }
    }

    /// Moves a private watcher to the feed of its topic, if it has caught up with it.
    fn share(&mut self, route: i64) {
        let subscriber = (self.number, self.last_route + 1);
        let subscribed = self.watchers.get(&route).is_some_and(|watcher| {
            let mut interest = watcher.interest.iter();
            watcher.source == Source::Private
                && watcher.is_caught_up()
                && interest.any(|i| i.feed.subscribe(subscriber, &self.inbox, watcher.next))
        });
        if subscribed && let Some(mut watcher) = self.detach(route) {
            watcher.source = Source::Feed(subscriber);
            self.insert(watcher);
        }
    }

    /// Returns whether private watchers remain whose feed is running.
    fn share_caught_up(&mut self) -> bool {
        let candidates = self
            .watchers
            .iter()
            .filter(|(_, watcher)| watcher.source == Source::Private && watcher.has_feed());
        let routes: Vec<i64> = candidates.map(|(route, _)| *route).collect();
        for route in &routes {
            self.share(*route);
        }
        routes.iter().any(|route| self.watchers.contains_key(route))
    }

    /// Requests progress for the private watchers, so that quiet ones can resume after a compaction.
    pub(super) fn refresh_private(&mut self) {
        if let Some(private) = &mut self.private
            && private.has_responded()
        {
            private.send(&progress_request());
        }
    }

    /// Shares what can be shared, and closes the private stream if nothing is left on it.
    pub(super) fn share_watchers(&mut self) {
        let Some(private) = &self.private else {
            return;
        };
        let is_open = private.has_responded();
        // On a quiet range, only a progress response can show that a watcher has reached its feed.
        if self.share_caught_up()
            && is_open
            && let Some(private) = &mut self.private
        {
            private.send(&progress_request());
        }
        let is_shared = |watcher: &Watcher| matches!(watcher.source, Source::Feed(_));
        if !self.watchers.is_empty() && self.watchers.values().all(is_shared) {
            self.private = None;
            self.creating.clear();
        }
    }
}
