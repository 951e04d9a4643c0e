//! Reports v2 requests, which old members that still serve the v2 API write to the log.

use std::time::Duration;

use crate::Member;

/// Minimum time between two log lines about skipped writes.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Counts and logs the v2 requests that the member skips.
pub(crate) struct V2Requests {
    /// Entries up to this index were in the WAL at startup, which has reported them.
    replay_end: u64,
    has_logged_other: bool,
    next_write_log: Duration,
}

impl V2Requests {
    pub fn new(replay_end: u64) -> Self {
        Self {
            replay_end,
            has_logged_other: false,
            next_write_log: Duration::ZERO,
        }
    }

    /// Reports the skipped request at `index`. Only a write loses data; old members also log
    /// quorum reads, health checks and clock ticks.
    pub fn skipped(&mut self, member: &Member, index: u64, is_write: bool) {
        if index <= self.replay_end {
            return;
        }
        if !is_write {
            if !self.has_logged_other {
                self.has_logged_other = true;
                tracing::warn!("skipping requests for the v2 store: other members still serve it");
            }
            return;
        }
        let counter = &member.metrics.own.v2_writes_skipped;
        counter.inc();
        let now = member.now();
        if now >= self.next_write_log {
            self.next_write_log = now + LOG_INTERVAL;
            tracing::error!(
                index,
                total = counter.get(),
                hint = "only the old members store this write, and it is lost when they are \
                        replaced; move the client to the v3 API and start the old members with \
                        --enable-v2=false",
                "skipped a write to the v2 store"
            );
        }
    }
}
