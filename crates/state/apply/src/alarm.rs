//! Cluster alarms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use api::etcdserverpb::{AlarmMember, AlarmType};
use backend::Bucket;
use bytes::Bytes;
use primitives::RwLock;
use prost::Message;

/// The active alarms, as a set of (type, member ID) pairs. Owned by the state machine.
#[derive(Debug, Default)]
pub struct Alarms {
    raised: BTreeSet<(i32, u64)>,
    /// The alarms that may be in `raised` ahead of their entry, and the index of that entry.
    early: BTreeMap<(i32, u64), u64>,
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
        self.early.remove(&(alarm.alarm, alarm.member_id));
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

    pub(crate) fn set_early(&mut self, early: BTreeMap<(i32, u64), u64>) {
        self.early = early;
    }

    /// Returns whether an alarm of this type was raised before the entry at `index`, and is still
    /// active.
    pub(crate) fn precedes(&self, index: u64, kind: AlarmType) -> bool {
        let mut raised = self.raised.iter().filter(|alarm| alarm.0 == kind as i32);
        raised.any(|alarm| self.early.get(alarm).is_none_or(|at| *at < index))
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
        self.list.read().clone()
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
        *self.list.write() = list;
    }
}
