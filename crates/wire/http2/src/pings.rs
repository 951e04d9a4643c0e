//! Ping rate enforcement.
//!
//! The policy is gRPC's. A ping that follows the previous one too closely is a strike, unless
//! response headers or data were sent in between. Without an open call, the minimum interval is two
//! hours. After more than two strikes the server sends GOAWAY with `ENHANCE_YOUR_CALM` and
//! `too_many_pings`, which makes gRPC clients ping less often.

use std::time::{Duration, Instant};

/// Minimum interval between pings while no call is open.
const IDLE_MIN_INTERVAL: Duration = Duration::from_hours(2);
/// Number of strikes that are tolerated.
const MAX_STRIKES: u32 = 2;

/// The ping strikes of a connection.
#[derive(Debug, Default)]
pub(crate) struct Strikes {
    last: Option<Instant>,
    count: u32,
}

impl Strikes {
    /// Records a ping and returns whether the client has exceeded the limit. `responded` is whether
    /// response headers or data were sent since the previous ping.
    pub fn ping(
        &mut self,
        now: Instant,
        min_interval: Duration,
        open: bool,
        responded: bool,
    ) -> bool {
        let since = self.last.replace(now).map(|last| now - last);
        if responded {
            self.count = 0;
            return false;
        }
        let min_interval = if open {
            min_interval
        } else {
            IDLE_MIN_INTERVAL
        };
        if since.is_some_and(|since| since < min_interval) {
            self.count += 1;
        }
        self.count > MAX_STRIKES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strikes_are_counted_as_grpc_counts_them() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let min_interval = Duration::from_secs(5);
        let mut strikes = Strikes::default();
        // With an open call, a ping every five seconds is allowed.
        assert!((0..100).all(|n| !strikes.ping(at(n * 5), min_interval, true, false)));
        // Without an open call, the same rate earns strikes.
        let mut strikes = Strikes::default();
        let tolerated =
            (0..10).take_while(|n| !strikes.ping(at(n * 5), min_interval, false, false));
        assert_eq!(tolerated.count(), 3);
        // A response between pings resets the strikes.
        let mut strikes = Strikes::default();
        assert!((0..100).all(|n| !strikes.ping(at(0), min_interval, true, n % 3 == 0)));
    }
}
