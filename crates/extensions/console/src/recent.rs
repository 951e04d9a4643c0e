//! A member's recent past, as the gauges `stele_recent_*` and `stele_log_stalled_seconds`.
//!
//! A counter says nothing about the present to a tool that reads it once, such as `etcdctl status`.

use std::collections::VecDeque;
use std::time::Duration;

use findings::SLOW_SYNC;
use member::extension::MemberView;

use crate::syncs::Syncs;

const INTERVAL: Duration = Duration::from_millis(250);
/// The number of syncs that is enough to judge a disk.
const ENOUGH_SYNCS: u64 = 10;
/// Older syncs do not count.
const MAX_SYNC_AGE: Duration = Duration::from_mins(1);
/// A series of elections ends after this time without one.
const CALM: Duration = Duration::from_secs(30);

/// Updates the gauges until the member stops.
pub(crate) async fn track(view: MemberView) {
    let mut syncs = LatestSyncs::default();
    let mut elections = Elections::default();
    let mut progress = Progress::default();
    let gauges = &view.metrics.own;
    while !view.is_stopping() {
        view.runtime.sleep(INTERVAL).await;
        let now = view.now();
        let raft = view.raft_status();
        let latest = syncs.update(now, Syncs::read(&view));
        gauges.recent_syncs.set(latest.count as i64);
        gauges
            .recent_slow_syncs
            .set(latest.slower_than(SLOW_SYNC) as i64);
        gauges.recent_sync_seconds.set(latest.seconds);
        let led_term = (raft.leader != 0).then_some(raft.term);
        gauges.recent_elections.set(elections.update(now, led_term));
        let stall = progress.update(now, raft.committable, raft.last_index.max(raft.committed));
        gauges.log_stalled.set(stall.as_secs_f64());
    }
}

/// Readings of the histogram, each with the last time at which it was current. The oldest is the start
/// of the latest syncs.
#[derive(Default)]
struct LatestSyncs(VecDeque<(Duration, Syncs)>);

impl LatestSyncs {
    fn update(&mut self, now: Duration, reading: Syncs) -> Syncs {
        self.0.pop_back_if(|(_, last)| last.count == reading.count);
        self.0.push_back((now, reading.clone()));
        while let Some((_, next)) = self.0.get(1)
            && (next.count + ENOUGH_SYNCS <= reading.count || self.0[0].0 + MAX_SYNC_AGE < now)
        {
            self.0.pop_front();
        }
        reading.since(&self.0[0].1)
    }
}

/// The current series of elections.
#[derive(Default)]
struct Elections {
    /// The last term that was seen with a leader.
    term: Option<u64>,
    count: i64,
    latest: Duration,
}

impl Elections {
    fn update(&mut self, now: Duration, led_term: Option<u64>) -> i64 {
        if self.latest + CALM < now {
            self.count = 0;
        }
        // The first leader that a member learns of replaces none.
        if let Some(term) = led_term
            && self.term.replace(term).is_some_and(|before| before != term)
        {
            self.count += 1;
            self.latest = now;
        }
        self.count
    }
}

/// The last entry that is committed and synced, and the last time at which none was overdue.
#[derive(Default)]
struct Progress {
    index: u64,
    at: Duration,
}

impl Progress {
    /// Returns how long entries have waited.
    fn update(&mut self, now: Duration, index: u64, last_index: u64) -> Duration {
        if index != self.index || index >= last_index {
            *self = Self { index, at: now };
        }
        now.saturating_sub(self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_syncs_and_elections_stop_counting() {
        let mut syncs = LatestSyncs::default();
        let mut elections = Elections::default();
        // The second, the totals of syncs and terms, and the expected gauges.
        for (second, count, term, expected) in [
            (0, 5, 2, (0, 0)),
            (1, 8, 3, (3, 1)),
            (20, 30, 4, (22, 2)),
            (21, 41, 4, (11, 2)),
            (60, 41, 4, (11, 0)),
            (90, 41, 5, (0, 1)),
        ] {
            let now = Duration::from_secs(second);
            let mut reading = Syncs::default();
            reading.count = count;
            let gauges = (
                syncs.update(now, reading).count,
                elections.update(now, Some(term)),
            );
            assert_eq!(gauges, expected, "{second}");
        }
    }
}
