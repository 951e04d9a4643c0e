//! Peer reachability tracking.
//!
//! The time since a peer became active validates membership changes, and chooses a leader's
//! successor at a stop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use go_compat::Hex;
use primitives::Mutex;

use crate::Observer;
use crate::kind::StreamKind;

/// Minimum interval between log lines about dropped messages to one peer.
const DROP_LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Number of streams between two fully connected members: one of each kind in each direction.
const ALL_STREAMS: usize = 2 * StreamKind::ALL.len();

/// Whether a peer is active, judging by the connections to and from it.
///
/// A peer whose streams are all open is always active. A `POST` can still fail then, for example
/// one to the peer's previous address, and no new connection would follow to correct the state.
pub struct Activity {
    id: u64,
    observer: Arc<dyn Observer>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    since: Option<Instant>,
    open_streams: usize,
    /// The URLs that have refused a connection since the last stream closed. `None` before the first
    /// stream, and once the peer counts as down.
    refused: Option<BTreeSet<String>>,
    drop_logged: Option<Instant>,
}

impl Activity {
    /// Creates the state of a peer, initially inactive.
    pub fn new(id: u64, observer: Arc<dyn Observer>) -> Self {
        Self {
            id,
            observer,
            state: Mutex::default(),
        }
    }

    /// Counts a new stream in either direction, and marks the peer as active.
    pub fn stream_opened(&self, now: Instant) {
        self.state.lock().open_streams += 1;
        self.activate(now);
    }

    /// Counts the end of a stream. If it failed, [`Activity::deactivate`] must follow.
    pub fn stream_closed(&self) {
        let mut state = self.state.lock();
        state.open_streams = state.open_streams.saturating_sub(1);
        state.refused = Some(BTreeSet::new());
    }

    /// Records that `url`, one of the peer's `url_count` distinct URLs, has refused a connection. Returns
    /// whether that completes the evidence for [`crate::Sink::report_down`].
    pub fn refused(&self, url: &str, url_count: usize) -> bool {
        let mut state = self.state.lock();
        let is_last = |urls: &mut BTreeSet<String>| {
            urls.insert(url.to_owned());
            urls.len() >= url_count
        };
        state.open_streams == 0 && state.refused.take_if(is_last).is_some()
    }

    /// Marks the peer as active, after a successful connection or message.
    pub fn activate(&self, now: Instant) {
        let mut state = self.state.lock();
        if state.since.is_none() {
            state.since = Some(now);
            // Under the lock, so that the observer sees the changes in their order.
            self.observer.active(self.id, true);
            drop(state);
            tracing::info!("peer-id" = %Hex(self.id), "peer became active");
        }
    }

    /// Marks the peer as inactive unless all streams are open, logging
    /// `failed to <action> <id> on <place> (<cause>)`.
    pub fn deactivate(&self, action: &str, place: &str, cause: &str) {
        let mut state = self.state.lock();
        let is_connected = state.open_streams >= ALL_STREAMS;
        let has_changed = !is_connected && state.since.take().is_some();
        if has_changed {
            self.observer.active(self.id, false);
        }
        drop(state);
        let id = Hex(self.id);
        let error = format_args!("failed to {action} {id} on {place} ({cause})");
        if has_changed {
            tracing::warn!("peer-id" = %id, error = error.to_string(), "peer became inactive (message send to peer failed)");
        } else if is_connected {
            tracing::debug!("peer-id" = %id, %error, "a request to a connected peer failed");
        } else {
            tracing::debug!("peer-id" = %id, %error, "peer deactivated again");
        }
    }

    /// Returns when the peer became active, or `None` if it is inactive.
    pub fn since(&self) -> Option<Instant> {
        self.state.lock().since
    }

    /// Rate-limits log lines about dropped messages. Returns whether one may be logged now.
    pub(crate) fn may_log_drop(&self) -> bool {
        let mut state = self.state.lock();
        let now = Instant::now();
        let due = state
            .drop_logged
            .is_none_or(|last| now.saturating_duration_since(last) >= DROP_LOG_INTERVAL);
        if due {
            state.drop_logged = Some(now);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_is_down_once_when_all_streams_have_closed_and_all_urls_refuse() {
        let activity = Activity::new(1, Arc::new(crate::NoObserver));
        assert!(!activity.refused("a", 1), "it was never connected");
        activity.stream_opened(Instant::now());
        activity.stream_opened(Instant::now());
        activity.stream_closed();
        assert!(!activity.refused("a", 1), "a stream is still open");
        activity.stream_closed();
        let verdicts = ["a", "a", "b", "a", "b"].map(|url| activity.refused(url, 2));
        assert_eq!(verdicts, [false, false, true, false, false]);
    }
}
