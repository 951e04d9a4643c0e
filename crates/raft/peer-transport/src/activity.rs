//! Peer reachability tracking.

use std::sync::Arc;
use std::time::{Duration, Instant};

use go_compat::Hex;
use primitives::Mutex;

use crate::Observer;

/// Minimum interval between log lines about dropped messages to one peer.
const DROP_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a peer is active, judging by the connections to and from it.
pub(crate) struct Activity {
    id: u64,
    observer: Arc<dyn Observer>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    since: Option<Instant>,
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

    /// Marks the peer as active, after a successful connection or message.
    pub fn activate(&self) {
        let mut state = self.state.lock();
        if state.since.is_none() {
            state.since = Some(Instant::now());
            drop(state);
            tracing::info!("peer-id" = %Hex(self.id), "peer became active");
            self.observer.active(self.id, true);
        }
    }

    /// Marks the peer as inactive, logging `failed to <action> <id> on <place> (<cause>)`.
    pub fn deactivate(&self, action: &str, place: &str, cause: &str) {
        let id = Hex(self.id);
        let error = format!("failed to {action} {id} on {place} ({cause})");
        let was_active = self.state.lock().since.take().is_some();
        if was_active {
            tracing::warn!("peer-id" = %id, error, "peer became inactive (message send to peer failed)");
            self.observer.active(self.id, false);
        } else {
            tracing::debug!("peer-id" = %id, error, "peer deactivated again");
        }
    }

    /// Returns when the peer became active, or `None` if it is inactive.
    pub fn since(&self) -> Option<Instant> {
        self.state.lock().since
    }

    /// Rate-limits log lines about dropped messages. Returns whether one may be logged now.
    pub fn may_log_drop(&self) -> bool {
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
