//! Raising the NOSPACE alarm.
//!
//! As in etcd, a write that raises the alarm fails only once the alarm is applied. Its client then
//! finds the alarm in `alarm list` and in `/health`.
//!
//! Activations are never queued. One that outlived its write could stop all writes after the operator
//! has made room, or has disarmed the alarm.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, alarm_request::AlarmAction};
use apply::Op;

use crate::Member;

/// How often a failed write checks whether its alarm is applied.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Member {
    /// Proposes this member's alarm unless it is active, and waits until it is applied.
    pub(crate) async fn raise_no_space_alarm(&self) -> Result<(), api::Error> {
        let mine = |alarm: &AlarmMember| {
            alarm.member_id == self.id && alarm.alarm == AlarmType::Nospace as i32
        };
        // Otherwise every rejected request would write another entry to a full disk.
        if self.alarms.no_space() && self.alarms.list().iter().any(mine) {
            return Ok(());
        }
        let activation = Op::Alarm(AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: self.id,
            alarm: AlarmType::Nospace as i32,
        });
        self.propose(activation).await.map(drop)
    }

    /// Has [`raise_for_apply`] raise the alarm, unless it already does. The apply thread cannot wait
    /// for a proposal.
    pub(crate) fn request_no_space_alarm(&self) {
        if !self.signals.is_raising.swap(true, Ordering::AcqRel) {
            self.signals.no_space.notify_one();
        }
    }

    /// Returns the error of a write that apply has refused, once its alarm is applied or has failed.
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

/// Raises the alarm whenever the apply thread asks for it.
pub(crate) async fn raise_for_apply(member: Arc<Member>) {
    loop {
        member.signals.no_space.notified().await;
        if let Err(error) = member.raise_no_space_alarm().await {
            tracing::warn!(%error, "failed to propose a request of the member's own");
        }
        member.signals.is_raising.store(false, Ordering::Release);
    }
}
