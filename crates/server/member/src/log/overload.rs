//! Backoff for proposals that an overloaded member cannot take yet.
//!
//! etcd rejects them at once with `too many requests`, which its clients do not retry and
//! Kubernetes reports as a server error. This member first waits for the overload to pass.

use std::time::Duration;

use in_flight::{Charge, InFlight};

use crate::Runtime;

const FIRST_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// Total delay after which a proposal is rejected. It is below the request timeout, and below the
/// five seconds for which `etcdctl` waits, so that clients learn that nothing was written.
const MAX_DELAY: Duration = Duration::from_secs(3);
/// Memory that the delay of a call takes.
const CALL_OVERHEAD_BYTES: usize = 1 << 10;
/// Size above which the frontend has reserved memory for a proposal's copy of its request.
const MAX_UNRESERVED_BYTES: usize = 16 << 10;

/// Charges the memory that a delayed proposal of `bytes` takes. Returns `None` if there is no room.
pub(crate) fn charge_delay(bytes: usize) -> Option<Charge> {
    let charge = InFlight::requests().charge(bytes.min(MAX_UNRESERVED_BYTES) + CALL_OVERHEAD_BYTES);
    (!charge.pool().is_overdrawn()).then_some(charge)
}

/// Repeats `attempt`, for a proposal of `bytes`, while it fails with `TooManyRequests`. Rejects the
/// proposal at once if there is no memory to delay it.
pub(crate) async fn retry(
    runtime: &dyn Runtime,
    bytes: usize,
    mut attempt: impl FnMut() -> Result<(), api::Error>,
) -> Result<(), api::Error> {
    let _charge = charge_delay(bytes).ok_or(api::Error::TooManyRequests)?;
    let deadline = runtime.now() + MAX_DELAY;
    let mut pause = FIRST_PAUSE;
    while runtime.now() < deadline {
        runtime.sleep(pause).await;
        match attempt() {
            Err(api::Error::TooManyRequests) => pause = MAX_PAUSE.min(2 * pause),
            result => return result,
        }
    }
    Err(api::Error::TooManyRequests)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use futures_util::FutureExt;
    use peer_transport::BoxFuture;
    use primitives::Mutex;

    use super::*;

    /// A clock that only sleeping advances.
    struct Clock(Mutex<Instant>);

    impl Runtime for Clock {
        fn now(&self) -> Instant {
            *self.0.lock()
        }

        fn unix_time(&self) -> Duration {
            unreachable!()
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            *self.0.lock() += duration;
            Box::pin(async {})
        }

        fn spawn(&self, _: BoxFuture<'static, ()>) {
            unreachable!()
        }

        fn spawn_blocking(
            &self,
            _: &'static str,
            _: Box<dyn FnOnce() + Send>,
        ) -> std::io::Result<()> {
            unreachable!()
        }
    }

    /// Returns whether a proposal is accepted during an overload of this length, and its delay.
    fn propose(bytes: usize, overload: Duration) -> (bool, Duration) {
        let start = Instant::now();
        let clock = Clock(Mutex::new(start));
        let attempt = || {
            let is_over = clock.now() - start >= overload;
            is_over.then_some(()).ok_or(api::Error::TooManyRequests)
        };
        let result = retry(&clock, bytes, attempt).now_or_never().unwrap();
        (result.is_ok(), clock.now() - start)
    }

    #[test]
    fn proposal_outlasts_a_short_overload_but_not_a_long_one() {
        let (is_accepted, delay) = propose(100, MAX_DELAY / 2);
        assert!(is_accepted && delay <= MAX_DELAY / 2 + MAX_PAUSE);
        let (is_accepted, delay) = propose(100, 2 * MAX_DELAY);
        assert!(!is_accepted && (MAX_DELAY..=MAX_DELAY + MAX_PAUSE).contains(&delay));
    }

    #[test]
    fn proposal_is_rejected_at_once_when_too_many_are_delayed() {
        let group = threads::Group::new(tracing::Span::none(), drop);
        let _entered = group.enter();
        let _others = InFlight::requests().charge(1 << 30);
        assert_eq!(propose(100, FIRST_PAUSE), (false, Duration::ZERO));
    }
}
