//! Retry policy for long-lived streams.

use std::time::Duration;

use api::Code;
use tokio::time::{Instant, sleep};

use crate::{Client, Error};

/// Delay before the second retry in a row; it doubles from there. The first retry is immediate.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
/// Upper bound of the delay. It is short because a lease may have two seconds to live.
const MAX_BACKOFF: Duration = Duration::from_millis(300);
/// Fresh tokens that may be rejected in a row before the error is final.
const MAX_TOKEN_ERRORS: u32 = 10;
/// How long members may report `no leader` before the error is final. This covers an election.
const ELECTION_GRACE: Duration = Duration::from_secs(5);

/// Decides whether a failed stream is opened again, and when. [`crate::Watcher`] and
/// [`crate::LeaseKeeper`] use it; so can callers of [`Client::watch_stream`].
///
/// Lost connections, stalled members, leader elections, learners and rejected tokens are retried.
#[derive(Debug)]
pub struct Reconnect {
    client: Client,
    backoff: Duration,
    token_errors: u32,
    leaderless_since: Option<Instant>,
    has_worked: bool,
}

impl Reconnect {
    /// Creates the policy for one stream of this client.
    pub fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            backoff: Duration::ZERO,
            token_errors: 0,
            leaderless_since: None,
            has_worked: false,
        }
    }

    /// Records that the stream works, which resets the backoff and the error limits.
    pub fn succeeded(&mut self) {
        self.backoff = Duration::ZERO;
        self.token_errors = 0;
        self.leaderless_since = None;
        self.has_worked = true;
    }

    /// Waits until the stream may be opened again, or returns the error if it is final. After a
    /// token error, the next stream logs in again.
    pub async fn after(&mut self, error: Error) -> Result<(), Error> {
        sleep(self.delay(&error).ok_or(error)?).await;
        Ok(())
    }

    /// Returns the delay before the next attempt, or `None` if the error is final.
    pub(crate) fn delay(&mut self, error: &Error) -> Option<Duration> {
        if self.client.can_fix_by_login(error) {
            self.client.shared.token.invalidate();
            self.token_errors = self.token_errors.saturating_add(1);
            if self.token_errors > MAX_TOKEN_ERRORS {
                return None;
            }
        } else if error.is(&api::Error::NoLeader) {
            if !self.waits_for_leader() {
                return None;
            }
        } else if !self.client.is_transient_for_stream(error) {
            return None;
        }
        let next = (self.backoff * 2).clamp(MIN_BACKOFF, MAX_BACKOFF);
        Some(std::mem::replace(&mut self.backoff, next))
    }

    fn waits_for_leader(&mut self) -> bool {
        let since = *self.leaderless_since.get_or_insert_with(Instant::now);
        // A new stream to a single leaderless member fails at once, as `with_leader` promises.
        let may_recover = self.has_worked || self.client.endpoints().len() > 1;
        self.client.options.idempotent || (may_recover && since.elapsed() < ELECTION_GRACE)
    }
}

impl Client {
    /// Whether another stream, possibly to another member, can succeed after this error.
    pub(crate) fn is_transient_for_stream(&self, error: &Error) -> bool {
        match error {
            Error::Rpc(status) => {
                self.is_transient(status)
                    || status.code == Code::Internal
                    || error.is(&api::Error::WatchCanceled)
            }
            Error::Watch(canceled) => canceled.reason.starts_with("rpc error: code = Unavailable"),
            _ => false,
        }
    }
}
