//! Automatic compaction (`--auto-compaction-mode`, `--auto-compaction-retention`). Every member
//! samples its revision, but only the leader compacts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::CompactionRequest;
use config::AutoCompaction;
use go_compat::GoDuration;
use member_api::{Kv as _, State as _};

use crate::Member;

/// Interval between compactions in revision mode.
const REVISION_INTERVAL: Duration = Duration::from_mins(5);
/// Maximum interval between compactions in periodic mode.
const MAX_PERIODIC_INTERVAL: Duration = Duration::from_hours(1);
/// Number of revision samples per compaction interval.
const SAMPLES_PER_INTERVAL: u32 = 10;

/// Compacts until the member stops.
pub(crate) async fn run(member: Arc<Member>, option: AutoCompaction) {
    match option {
        AutoCompaction::Periodic(period) => run_periodic(&member, period).await,
        AutoCompaction::Revision(retention) => run_revision(&member, retention).await,
    }
}

/// A sliding window of revision samples. Periodic compaction compacts at the newest one that is at least
/// a period old.
#[derive(Debug)]
struct Window {
    /// Times and revisions, oldest first.
    samples: VecDeque<(Duration, i64)>,
    period: Duration,
    interval: Duration,
    due: Duration,
    last: Option<i64>,
}

impl Window {
    fn new(period: Duration, now: Duration, revision: i64) -> Self {
        Self {
            samples: VecDeque::from([(now, revision)]),
            period,
            interval: period.min(MAX_PERIODIC_INTERVAL),
            due: now + period,
            last: None,
        }
    }

    /// Records the current revision.
    fn sample(&mut self, now: Duration, revision: i64) {
        self.samples.push_back((now, revision));
        while self
            .samples
            .get(1)
            .is_some_and(|(time, _)| now.saturating_sub(*time) >= self.period)
        {
            self.samples.pop_front();
        }
    }

    /// Returns the revision to compact at, if a compaction is due and the revision has changed
    /// since the last one.
    fn due_revision(&self, now: Duration) -> Option<i64> {
        let (_, oldest) = *self.samples.front()?;
        (now >= self.due && self.last != Some(oldest)).then_some(oldest)
    }

    fn record_compaction(&mut self, revision: i64, now: Duration) {
        self.last = Some(revision);
        self.due = now + self.interval;
    }
}

fn sample_interval(period: Duration) -> Duration {
    period.min(MAX_PERIODIC_INTERVAL) / SAMPLES_PER_INTERVAL
}

async fn run_periodic(member: &Arc<Member>, period: Duration) {
    let mut window = Window::new(period, member.now(), member.store.current_revision());
    let pause = sample_interval(period);
    while !member.is_stopping() {
        member.runtime.sleep(pause).await;
        let revision = member.store.current_revision();
        let now = member.now();
        window.sample(now, revision);
        let Some(revision) = window.due_revision(now) else {
            continue;
        };
        if !member.is_leader() {
            continue;
        }
        tracing::info!(
            revision,
            "compact-period" = %GoDuration(period),
            "starting auto periodic compaction"
        );
        let began = member.runtime.now();
        match compact(member, revision).await {
            Ok(()) => {
                tracing::info!(
                    revision,
                    "compact-period" = %GoDuration(period),
                    took = %GoDuration(member.runtime.since(began)),
                    "completed auto periodic compaction"
                );
                window.record_compaction(revision, now);
            }
            Err(error) => tracing::warn!(
                revision,
                "compact-period" = %GoDuration(period),
                "retry-interval" = %GoDuration(pause),
                %error,
                "failed auto periodic compaction"
            ),
        }
    }
}

async fn run_revision(member: &Arc<Member>, retention: i64) {
    let mut last = 0;
    while !member.is_stopping() {
        member.runtime.sleep(REVISION_INTERVAL).await;
        let revision = member.store.current_revision() - retention;
        if revision <= 0 || revision == last || !member.is_leader() {
            continue;
        }
        tracing::info!(
            revision,
            "revision-compaction-retention" = retention,
            "starting auto revision compaction"
        );
        let began = member.runtime.now();
        match compact(member, revision).await {
            Ok(()) => {
                last = revision;
                tracing::info!(
                    revision,
                    "revision-compaction-retention" = retention,
                    took = %GoDuration(member.runtime.since(began)),
                    "completed auto revision compaction"
                );
            }
            Err(error) => tracing::warn!(
                revision,
                "revision-compaction-retention" = retention,
                "retry-interval" = %GoDuration(REVISION_INTERVAL),
                %error,
                "failed auto revision compaction"
            ),
        }
    }
}

/// Compacts at `revision`. It counts as a success if that revision is already compacted.
async fn compact(member: &Arc<Member>, revision: i64) -> Result<(), api::Error> {
    match member
        .compact(CompactionRequest {
            revision,
            physical: false,
        })
        .await
    {
        Ok(_) | Err(api::Error::Compacted) => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    #[test]
    fn first_compaction_waits_for_and_retains_one_period() {
        let mut window = Window::new(10 * MINUTE, Duration::ZERO, 1);
        let mut compacted = Vec::new();
        for minute in 1..=12_u32 {
            let now = MINUTE * minute;
            window.sample(now, i64::from(minute) * 100);
            if let Some(revision) = window.due_revision(now) {
                compacted.push((minute, revision));
                window.record_compaction(revision, now);
            }
        }
        assert_eq!(compacted, [(10, 1)]);
    }

    #[test]
    fn period_that_is_no_multiple_of_the_sample_interval_is_retained() {
        let mut window = Window::new(65 * MINUTE, Duration::ZERO, 0);
        for minute in (6..=132).step_by(6) {
            window.sample(MINUTE * minute, i64::from(minute));
        }
        assert_eq!(window.due_revision(132 * MINUTE), Some(66));
    }

    #[test]
    fn long_period_compacts_hourly_and_skips_idle_store() {
        let mut window = Window::new(24 * 60 * MINUTE, Duration::ZERO, 1);
        let mut compacted = Vec::new();
        for step in 1..=260_u32 {
            let now = 6 * MINUTE * step;
            window.sample(now, i64::from(step.min(10)));
            if let Some(revision) = window.due_revision(now) {
                compacted.push((step, revision));
                window.record_compaction(revision, now);
            }
        }
        assert_eq!(compacted, [(240, 1), (250, 10)]);
    }
}
