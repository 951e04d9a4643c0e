//! Cluster alarms.

use std::collections::BTreeSet;
use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, Ordering};

use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use backend::Bucket;
use bytes::Bytes;
use prost::Message;

/// The active alarms, as a set of (type, member ID) pairs. Owned by the state machine.
#[derive(Debug, Default)]
pub struct Alarms {
    raised: BTreeSet<(i32, u64)>,
    /// Up to this index, `raised` may be ahead of the log. Releases before 3.5 store alarms without
    /// advancing the consistent index, so the entries before an alarm are replayed after it.
    ahead_until: u64,
    /// The alarms that the entries up to `ahead_until` have raised so far.
    logged: BTreeSet<(i32, u64)>,
}

impl Alarms {
    /// Loads the alarms from the database. A malformed record is skipped with a warning, since it
    /// cannot block any request.
    pub fn load(backend: &backend::Backend) -> Result<Self, backend::Error> {
        let mut alarms = Self::default();
        backend.for_each(Bucket::Alarm, b"", None, &mut |key, _| {
            match AlarmMember::decode(key) {
                Ok(alarm) => {
                    alarms.raised.insert((alarm.alarm, alarm.member_id));
                }
                Err(error) => tracing::warn!(%error, "found an alarm record that does not parse"),
            }
            std::ops::ControlFlow::Continue(())
        })?;
        Ok(alarms)
    }

    /// Raises an alarm. Returns `false` if it was already active.
    pub(crate) fn raise(&mut self, db: &mut backend::Writer, alarm: &AlarmMember) -> bool {
        let new = self.raised.insert((alarm.alarm, alarm.member_id));
        if new {
            db.put(Bucket::Alarm, alarm.encode_to_vec(), Bytes::new());
        }
        new
    }

    /// Disarms an alarm. Returns `true` if it was active.
    pub(crate) fn disarm(&mut self, db: &mut backend::Writer, alarm: &AlarmMember) -> bool {
        let known = self.raised.remove(&(alarm.alarm, alarm.member_id));
        if known {
            db.delete(Bucket::Alarm, alarm.encode_to_vec());
        }
        known
    }

    /// Declares that the loaded alarms may result from entries up to `index`.
    pub(crate) fn set_ahead_until(&mut self, index: u64) {
        self.ahead_until = index;
    }

    /// Records the alarm request at `index`, whether or not the database already contains it.
    pub(crate) fn trace(&mut self, index: u64, request: &AlarmRequest) {
        let alarm = (request.alarm, request.member_id);
        if request.action == AlarmAction::Deactivate as i32 {
            self.logged.remove(&alarm);
        } else if request.action == AlarmAction::Activate as i32 && index <= self.ahead_until {
            self.logged.insert(alarm);
        }
    }

    /// Returns whether an alarm of this type is known to have been raised before the entry at
    /// `index`, and is still active.
    pub(crate) fn precedes(&self, index: u64, kind: AlarmType) -> bool {
        if index > self.ahead_until {
            return self.any(kind);
        }
        self.logged.iter().any(|(alarm, _)| *alarm == kind as i32)
    }

    /// Returns the alarms of one type, or all alarms for [`AlarmType::None`].
    pub fn get(&self, kind: i32) -> Vec<AlarmMember> {
        self.raised
            .iter()
            .filter(|(alarm, _)| kind == AlarmType::None as i32 || *alarm == kind)
            .map(|&(alarm, member_id)| AlarmMember { member_id, alarm })
            .collect()
    }

    /// Returns whether any member has an active alarm of this type.
    pub fn any(&self, kind: AlarmType) -> bool {
        self.raised.iter().any(|(alarm, _)| *alarm == kind as i32)
    }
}

/// A read-only view of the alarms for other threads.
#[derive(Debug, Default)]
pub struct AlarmView {
    list: RwLock<Vec<AlarmMember>>,
    no_space: AtomicBool,
    corrupt: AtomicBool,
}

impl AlarmView {
    /// Returns all active alarms.
    pub fn list(&self) -> Vec<AlarmMember> {
        self.list
            .read()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
            .clone()
    }

    /// Returns whether any member has an active NOSPACE alarm.
    pub fn no_space(&self) -> bool {
        self.no_space.load(Ordering::Acquire)
    }

    /// Returns whether any member has an active CORRUPT alarm.
    pub fn corrupt(&self) -> bool {
        self.corrupt.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self, alarms: &Alarms) {
        let list = alarms.get(AlarmType::None as i32);
        self.no_space
            .store(alarms.any(AlarmType::Nospace), Ordering::Release);
        self.corrupt
            .store(alarms.any(AlarmType::Corrupt), Ordering::Release);
        *self
            .list
            .write()
            .unwrap_or_else(std::sync::PoisonError::into_inner) = list;
    }
}
