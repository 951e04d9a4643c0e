//! Early refusal: turns a client away from a member that cannot serve, so that it tries another one.
//!
//! A call is held at its entry, before anything is queued, so a refused write cannot apply. The hold lets calls outlast an
//! election, and paces the 100 attempts of Go's client while all members refuse.

use std::time::Duration;

use api::Error;
use member_api::{Entrant, State as _};

use crate::Member;
use crate::log::overload;

/// A call is held for its remaining time divided by this.
const HOLD_DIVISOR: u32 = 20;
pub(super) const MIN_HOLD: Duration = Duration::from_millis(100);
const MAX_SHORT_HOLD: Duration = Duration::from_secs(1);
/// The longest deadline that 100 short holds can reach. Before that, holds last up to the request timeout.
const MAX_SHORT_DEADLINE: Duration = Duration::from_mins(1);

/// Returns how long to hold a call that has this much time `remaining`.
fn hold(remaining: Option<Duration>, request_timeout: Duration) -> Duration {
    let Some(remaining) = remaining else {
        return MAX_SHORT_HOLD;
    };
    let limit = if remaining > MAX_SHORT_DEADLINE {
        request_timeout
    } else {
        MAX_SHORT_HOLD
    };
    (remaining / HOLD_DIVISOR).max(MIN_HOLD).min(limit)
}

impl Member {
    /// Implements [`member_api::State::hold_or_refuse`].
    pub(crate) async fn hold_entrant(&self, entrant: Entrant) -> Result<(), Error> {
        let may_enter = || self.is_stopping() || self.can_serve();
        if !self.limits.fast_failover || may_enter() {
            return Ok(());
        }
        // Without memory for the hold, the bounded queues take the call like that of any other client.
        let Some(_charge) = overload::charge_delay(0) else {
            return Ok(());
        };
        let limit = hold(entrant.remaining, self.limits.request_timeout);
        let attempt = self.begin_hold(entrant);
        let entered = self.runtime.timeout(limit, self.log.wait_until(may_enter));
        let entered = entered.await;
        attempt.end(entered.is_some());
        entered.ok_or(if entrant.is_range {
            Error::Timeout
        } else {
            Error::DeadlineExceeded
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

    #[test]
    fn usual_deadlines_get_a_short_hold() {
        let millis = |seconds: Option<u64>| {
            hold(seconds.map(Duration::from_secs), REQUEST_TIMEOUT).as_millis()
        };
        let deadlines = [Some(1), Some(5), Some(60), None];
        assert_eq!(deadlines.map(millis), [100, 250, 1000, 1000]);
    }

    #[test]
    fn attempts_of_go_client_last_until_about_its_deadline() {
        for seconds in 1..=700 {
            let deadline = Duration::from_secs(seconds);
            let unused = (0..100).fold(deadline, |remaining, _| {
                remaining.saturating_sub(hold(Some(remaining), REQUEST_TIMEOUT))
            });
            let percent = match seconds {
                ..=55 => 0,
                56..=300 => 3,
                _ => 10,
            };
            assert!(
                unused <= deadline * percent / 100,
                "{unused:?} of {deadline:?}"
            );
        }
    }
}
