//! Raising the NOSPACE alarm.
//!
//! As in etcd, a write that raises the alarm fails only once the alarm is applied. Its client then
//! finds the alarm in `alarm list` and in `/health`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, alarm_request::AlarmAction};
use apply::Op;

use crate::Member;

/// How often a failed write checks whether its alarm is applied.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Member {
    /// Proposes this member's alarm, unless it is active.
    pub(crate) fn raise_no_space_alarm(&self) {
        let mine = |alarm: &AlarmMember| {
            alarm.member_id == self.id && alarm.alarm == AlarmType::Nospace as i32
        };
        // Otherwise every rejected request would write another entry to a full disk.
        if self.alarms.no_space() && self.alarms.list().iter().any(mine) {
            return;
        }
        self.signals.is_raising.store(true, Ordering::Release);
        self.log.propose_internal(Op::Alarm(AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: self.id,
            alarm: AlarmType::Nospace as i32,
        }));
    }

    /// Runs after each entry, so that no write waits for an alarm that is already disarmed again.
    pub(crate) fn note_no_space_alarm(&self) {
        if self.alarms.no_space() {
            self.signals.is_raising.store(false, Ordering::Release);
        }
    }

    /// Returns the error of a write once its alarm is applied, or after the request timeout.
    pub(crate) async fn no_space_error(&self) -> api::Error {
        let began = self.runtime.now();
        while self.signals.is_raising.load(Ordering::Acquire)
            && !self.alarms.no_space()
            && !self.is_stopping()
            && self.runtime.since(began) < self.limits.request_timeout
        {
            self.runtime.sleep(POLL_INTERVAL).await;
        }
        api::Error::NoSpace
    }
}
