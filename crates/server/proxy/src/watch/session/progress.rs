//! Progress request handling of a session. [`crate::watch::progress`] explains the barrier.

use api::etcdserverpb as pb;

use super::Session;
use crate::watch::batch::{Batch, Output};
use crate::watch::progress::{Round, Verdict};
use crate::watch::watcher::{Source, Watcher};
use crate::watch::{NO_WATCHER, empty_response, progress_request};

impl Session {
    pub(super) fn request_progress(&mut self) {
        self.queued_progress += 1;
        if self.round.is_none() {
            self.start_round();
        }
    }

    /// Returns whether a member would ignore a progress request for these watchers at any revision.
    fn is_silent(&self) -> bool {
        self.watchers.is_empty() || self.watchers.values().any(|w| w.source == Source::Canceled)
    }

    fn start_round(&mut self) {
        let requests = std::mem::take(&mut self.queued_progress);
        if requests > 0 && !self.is_silent() {
            self.round = Some(Round::new(requests));
            self.poll_sources(None);
        }
    }

    fn end_round(&mut self) {
        self.release_barrier();
        self.round = None;
        self.start_round();
    }

    /// Requests progress from the sources of the watchers that have not reached the barrier.
    fn poll_sources(&mut self, barrier: Option<i64>) {
        let mut ask_private = false;
        let is_behind = |w: &&Watcher| barrier.is_none_or(|barrier| w.confirmed < barrier);
        for watcher in self.watchers.values().filter(is_behind) {
            match (watcher.source, &watcher.interest) {
                (Source::Feed(id), Some(interest)) => interest.feed.request_progress(id),
                (source, _) => ask_private |= source == Source::Private,
            }
        }
        if ask_private && let Some(private) = self.private.as_mut() {
            private.send(&progress_request());
        }
    }

    pub(super) fn retry_progress(&mut self) {
        self.complete_round();
        let Some(round) = &mut self.round else {
            return;
        };
        let barrier = round.barrier.map(|header| header.revision);
        let is_future = |w: &Watcher| w.source == Source::Private && w.is_future();
        if !round.retry() {
            self.end_round();
        } else if barrier.is_some() || !self.watchers.values().any(is_future) {
            self.poll_sources(barrier);
        } else if self.queued_progress > 0 {
            // The member was probably right to ignore the request, so only a new one is forwarded.
            self.end_round();
        }
    }

    /// Handles a progress report from a source.
    pub(super) fn on_progress(&mut self, header: pb::ResponseHeader) {
        let Some(round) = &mut self.round else {
            return;
        };
        if round.barrier.is_none() {
            let delivered = self.watchers.values().map(|w| w.confirmed.max(w.next - 1));
            let revision = delivered.fold(header.revision, i64::max);
            round.barrier = Some(pb::ResponseHeader { revision, ..header });
            if self.watchers.values().any(|w| w.start_revision > revision) {
                // A member does not report progress while a watcher starts in the future.
                return self.end_round();
            }
        }
        self.complete_round();
    }

    /// Responds if all watchers have reached the barrier.
    fn complete_round(&mut self) {
        let Some(Round {
            barrier: Some(header),
            requests,
            ..
        }) = self.round
        else {
            return;
        };
        // Reports tend to arrive in route order, so the reverse scan usually stops at its first watcher.
        let mut watchers = self.watchers.values().rev();
        if watchers.all(|watcher| watcher.confirmed >= header.revision) {
            if !self.is_silent() {
                let response = Output::new(&empty_response(header, NO_WATCHER));
                self.output.extend(std::iter::repeat_n(response, requests));
            }
            self.end_round();
        }
    }

    /// Queues responses with the events of `batch`, or holds them back if they are beyond the barrier.
    pub(super) fn send_events(&mut self, batch: &Batch, responses: Vec<Output>) {
        if let Some(round) = &mut self.round {
            match round.judge(batch) {
                Verdict::Send => {}
                Verdict::Hold => return round.hold(responses),
                Verdict::Overrun => self.release_barrier(),
            }
        }
        self.output.extend(responses);
    }

    pub(super) fn release_barrier(&mut self) {
        if let Some(round) = &mut self.round {
            self.output.extend(round.release());
        }
    }
}
