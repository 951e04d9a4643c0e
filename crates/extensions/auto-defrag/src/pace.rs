//! The pace of the checks during a NOSPACE alarm, while no write succeeds.
//!
//! The recovery consists of *steps*: the alarm, a compaction, the defragmentations. A step on this
//! member wakes its tasks at once. Peers, which may run etcd, announce nothing, so their steps are
//! found by polling. The polls thin out as the last step recedes, so that an alarm that only an
//! operator can end costs no more than the usual checks.

use std::time::Duration;

use tokio::sync::Notify;

use crate::AutoDefrag;

/// The delay of the first polls after a step.
const MIN_DELAY: Duration = Duration::from_millis(100);
/// Ratio of the time since the last step to the delay of the next poll.
const AGE_PER_DELAY: u32 = 4;

/// One signal for each task. It keeps a step that happens while its task is busy.
#[derive(Debug, Default)]
pub(super) struct Signals {
    pub compact: Notify,
    pub defrag: Notify,
    pub disarm: Notify,
}

impl AutoDefrag {
    /// Notes a step, and starts the next one. Does nothing without an alarm.
    pub(super) fn note_step(&self) {
        if !self.member.has_no_space() {
            return;
        }
        self.state().last_step = self.member.now();
        self.signals.compact.notify_one();
        self.signals.defrag.notify_one();
        self.signals.disarm.notify_one();
    }

    /// Returns the `usual` delay, or a shorter one while the recovery from an alarm makes progress.
    pub(super) fn hurried(&self, usual: Duration) -> Duration {
        if !self.member.has_no_space() {
            return usual;
        }
        let age = self.member.now().saturating_sub(self.state().last_step);
        (age / AGE_PER_DELAY).max(MIN_DELAY).min(usual)
    }

    /// Sleeps for `delay`, or until the next step.
    pub(super) async fn rest(&self, signal: &Notify, delay: Duration) {
        self.member.runtime.timeout(delay, signal.notified()).await;
    }
}
