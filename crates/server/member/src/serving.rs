//! Serving status, as reported to clients and health checks.

use std::sync::atomic::{AtomicBool, Ordering};

use primitives::Mutex;
use tokio::sync::watch;

/// A member serves once its attributes are published, except while it is suspended or quarantined.
#[derive(Debug)]
pub(crate) struct Serving {
    state: Mutex<State>,
    /// Lock-free copy of the state, read for every request.
    is_published: AtomicBool,
    is_quarantined: AtomicBool,
    /// Whether the member is shutting down.
    pub is_stopping: AtomicBool,
    quarantined: watch::Sender<bool>,
    serves: watch::Sender<bool>,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    published: bool,
    suspended: bool,
    quarantined: bool,
}

impl Default for Serving {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            is_published: AtomicBool::new(false),
            is_quarantined: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            quarantined: watch::Sender::new(false),
            serves: watch::Sender::new(false),
        }
    }
}

impl Serving {
    fn change(&self, change: impl FnOnce(&mut State)) -> bool {
        let mut state = self.state.lock();
        change(&mut state);
        let serves = state.published && !state.suspended && !state.quarantined;
        self.serves.send_replace(serves);
        self.is_published.store(state.published, Ordering::Release);
        serves
    }

    /// Records that the member's attributes are in the log.
    pub fn publish(&self) {
        self.change(|state| state.published = true);
    }

    /// Returns whether the member's attributes are in the log.
    pub fn is_published(&self) -> bool {
        self.is_published.load(Ordering::Acquire)
    }

    /// Suspends or resumes serving, as reported to health checks. Returns whether the member is
    /// serving now.
    pub fn set_suspended(&self, suspended: bool) -> bool {
        self.change(|state| state.suspended = suspended)
    }

    /// Starts or ends the quarantine.
    pub fn set_quarantined(&self, quarantined: bool) {
        self.is_quarantined.store(quarantined, Ordering::Release);
        self.quarantined.send_replace(quarantined);
        self.change(|state| state.quarantined = quarantined);
    }

    /// Returns whether the member is quarantined.
    pub fn is_quarantined(&self) -> bool {
        self.is_quarantined.load(Ordering::Acquire)
    }

    /// Completes once the member is quarantined.
    pub async fn quarantined(&self) {
        // The sender is a field of `self`, so the channel cannot close.
        let _ = self.quarantined.subscribe().wait_for(|is| *is).await;
    }

    /// Subscribes to the status that the gRPC health service reports.
    pub fn subscribe(&self) -> watch::Receiver<bool> {
        self.serves.subscribe()
    }
}

/// Logs that the gRPC health service reports `SERVING`.
pub fn log_serving_status() {
    tracing::info!(
        service = "",
        status = "SERVING",
        "grpc service status changed"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_published_while_suspended_serves_after_resuming() {
        let serving = Serving::default();
        let status = serving.subscribe();
        assert!(!serving.set_suspended(true));
        serving.publish();
        assert!(!*status.borrow());
        assert!(serving.set_suspended(false));
        assert!(*status.borrow());
    }
}
