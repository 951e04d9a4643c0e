//! Whether clients may come, and what they are told that ask.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use super::Member;

/// How often it is looked for a leader that is late.
const LOOK: Duration = Duration::from_millis(100);

/// A member serves from the time its attributes are in the log, except while it is away or quarantined.
#[derive(Debug)]
pub(crate) struct Serving {
    state: Mutex<State>,
    /// Asked for each request.
    is_published: AtomicBool,
    is_quarantined: AtomicBool,
    published: watch::Sender<bool>,
    quarantined: watch::Sender<bool>,
    serves: watch::Sender<bool>,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    published: bool,
    away: bool,
    quarantined: bool,
}

impl Default for Serving {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            is_published: AtomicBool::new(false),
            is_quarantined: AtomicBool::new(false),
            published: watch::Sender::new(false),
            quarantined: watch::Sender::new(false),
            serves: watch::Sender::new(false),
        }
    }
}

impl Serving {
    fn change(&self, change: impl FnOnce(&mut State)) -> bool {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut state);
        let serves = state.published && !state.away && !state.quarantined;
        self.serves.send_replace(serves);
        self.is_published.store(state.published, Ordering::Release);
        self.published.send_replace(state.published);
        serves
    }

    /// The member's attributes are in the log.
    pub fn publish(&self) {
        self.change(|state| state.published = true);
    }

    /// Whether they are.
    pub fn is_published(&self) -> bool {
        self.is_published.load(Ordering::Acquire)
    }

    /// Sends clients elsewhere for a while, or ends that; whether the member serves now.
    pub fn set_away(&self, away: bool) -> bool {
        self.change(|state| state.away = away)
    }

    /// Starts or ends the quarantine.
    pub fn set_quarantined(&self, quarantined: bool) {
        self.is_quarantined.store(quarantined, Ordering::Release);
        self.quarantined.send_replace(quarantined);
        self.change(|state| state.quarantined = quarantined);
    }

    /// Whether the member serves no data.
    pub fn is_quarantined(&self) -> bool {
        self.is_quarantined.load(Ordering::Acquire)
    }

    /// Completes once it is.
    pub async fn quarantined(&self) {
        // The sender is a field of `self`, so the channel cannot close.
        let _ = self.quarantined.subscribe().wait_for(|is| *is).await;
    }

    /// Notified when the member's attributes are in the log.
    pub fn published(&self) -> watch::Receiver<bool> {
        self.published.subscribe()
    }

    /// What gRPC's health service tells.
    pub fn subscribe(&self) -> watch::Receiver<bool> {
        self.serves.subscribe()
    }
}

impl Member {
    /// Ends when this member, started some time ago, should serve clients though it knows no leader: after two election
    /// timeouts, and once it has applied what it knows to be committed. False if the member published itself before that,
    /// or stops.
    pub(super) async fn lacks_leader(&self) -> bool {
        self.runtime.sleep(2 * self.limits.election_timeout).await;
        while !self.is_stopping() && !self.serving.is_published() {
            let status = self.node.status();
            if status.leader == 0 && self.applied() >= status.committed {
                return true;
            }
            self.runtime.sleep(LOOK).await;
        }
        false
    }
}

/// What a quarantined member responds. The code makes clients retry on another endpoint.
pub(crate) fn quarantine_error() -> api::Error {
    api::Error::other(
        api::Code::Unavailable,
        "etcdserver: member is quarantined because its data is corrupt",
    )
}

/// The standard health service of gRPC says yes.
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
    fn who_publishes_itself_while_it_is_away_serves_when_it_is_back() {
        let serving = Serving::default();
        let told = serving.subscribe();
        assert!(!serving.set_away(true));
        serving.publish();
        assert!(!*told.borrow());
        assert!(serving.set_away(false));
        assert!(*told.borrow());
    }
}
