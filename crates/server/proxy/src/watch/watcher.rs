//! One watcher of a client: its position in the history, and where its events come from.

use api::etcdserverpb as pb;

use super::batch::Batch;
use super::feed::SubscriberId;
use super::hub::{Interest, Topic};

/// Where a watcher's events come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The private stream, on which the member has not responded to the create request yet.
    Creating,
    Private,
    Feed(SubscriberId),
    /// The member has canceled the watcher. As at a member, its ID stays taken until the client cancels it, too.
    Canceled,
}

pub(super) struct Watcher {
    /// The ID that the client uses. `None` until the member has accepted the watcher.
    pub id: Option<i64>,
    pub requested_id: i64,
    pub topic: Topic,
    pub start_revision: i64,
    pub progress_notify: bool,
    pub fragment: bool,
    pub source: Source,
    pub interest: Option<Interest>,
    /// Whether the watcher has left the source on which it was created.
    pub has_moved: bool,
    /// The first revision that the client may still need.
    pub next: i64,
    /// The revision up to which the current source has reported all events.
    pub confirmed: i64,
    /// The member's revision when it created the watcher, until a response proves that no older one is in flight.
    created_at: Option<i64>,
    /// The revision that the watcher must reach to count as caught up.
    caught_up_at: i64,
    /// The revision of the last periodic progress report, unless events have followed it.
    refreshed: Option<i64>,
}

impl Watcher {
    pub fn new(topic: Topic, create: &pb::WatchCreateRequest) -> Self {
        Self {
            id: None,
            requested_id: create.watch_id,
            topic,
            start_revision: create.start_revision,
            progress_notify: create.progress_notify,
            fragment: create.fragment,
            source: Source::Creating,
            interest: None,
            has_moved: false,
            next: create.start_revision.max(0),
            confirmed: 0,
            created_at: None,
            caught_up_at: 0,
            refreshed: None,
        }
    }

    /// Returns the revision from which the watcher resumes on a new stream. It repeats the last
    /// delivered revision, because a member ignores progress requests while a watcher starts after
    /// its current revision.
    pub fn resume_revision(&self) -> i64 {
        if self.id.is_some() {
            (self.next - 1).max(self.start_revision).max(1)
        } else {
            self.start_revision
        }
    }

    /// Returns the header with which the client gets the events of `batch`.
    ///
    /// The header of a full catch-up batch is ahead of events that are still to come, and some clients
    /// resume after the header. A move can cause a catch-up that the client would not have had at a
    /// member, so from then on a response carries the revision of its last event.
    pub fn header_for(&self, batch: &Batch) -> pb::ResponseHeader {
        let mut header = batch.header;
        if self.has_moved {
            header.revision = batch.last_revision;
        }
        header
    }

    /// Records that the member has created the watcher at this revision.
    pub fn on_created(&mut self, revision: i64) {
        if self.next == 0 {
            self.next = revision + 1;
        }
        self.source = Source::Private;
        self.confirmed = revision.min(self.next - 1);
        self.created_at = Some(revision);
        self.caught_up_at = revision;
    }

    /// Records that the source has delivered all events up to this revision.
    pub fn advance(&mut self, revision: i64) {
        self.confirmed = self.confirmed.max(revision);
        self.next = self.next.max(revision + 1);
        self.created_at = None;
        self.refreshed = None;
    }

    /// Records a progress report for all watchers of the private stream.
    pub fn on_stream_progress(&mut self, revision: i64) {
        // In etcd, a `created` response can overtake an older progress response. Such a response is passed on as a member
        // would, but the watcher must not skip events because of it.
        if self.created_at.is_some_and(|created| revision <= created) {
            self.confirmed = self.confirmed.max(revision);
        } else {
            self.advance(revision);
        }
    }

    /// Records a progress report that counts only if the watcher has to resume. Old releases of etcd can report a
    /// revision before its events, which must not be dropped as duplicates.
    pub fn on_refresh(&mut self, revision: i64) {
        self.refreshed = Some(revision);
    }

    /// Skips the revisions that [`Self::on_refresh`] has shown to have no events.
    pub fn skip_refreshed(&mut self) {
        if let Some(revision) = self.refreshed.take() {
            self.on_stream_progress(revision);
        }
    }

    /// Returns whether the feed of the watcher's topic is running.
    pub fn has_feed(&self) -> bool {
        self.interest.iter().any(|i| i.feed.is_running())
    }

    /// Returns whether the watcher is neither replaying history nor ahead of its member.
    pub const fn is_caught_up(&self) -> bool {
        self.confirmed >= self.caught_up_at && self.next == self.confirmed + 1
    }

    /// Returns whether the start revision was in the future at the last response from a member.
    pub fn is_future(&self) -> bool {
        self.start_revision > self.confirmed.max(self.caught_up_at)
    }

    pub fn leave_feed(&mut self) {
        if let (Source::Feed(id), Some(interest)) = (self.source, &self.interest) {
            interest.feed.unsubscribe(id);
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.leave_feed();
    }
}
