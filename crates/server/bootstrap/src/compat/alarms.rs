//! Alarms that an old release has stored ahead of the consistent index.
//!
//! Releases before 3.5 store an alarm without advancing that index, and check no permissions while
//! it is active. The entries that precede the alarm must still be checked when they are replayed.
//!
//! If an alarm was raised before the last snapshot and repeated after the consistent index, the
//! repetition counts as its start.

use std::collections::BTreeMap;

use api::etcdserverpb::AlarmRequest;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::raftpb::Entry;
use prost::Message;

/// The alarm field of an `InternalRaftRequest`.
#[derive(Message)]
struct AlarmField {
    #[prost(message, optional, tag = "10")]
    alarm: Option<AlarmRequest>,
}

/// Returns the alarm request in an entry, if it has one.
pub(crate) fn request_of(entry: &Entry) -> Option<AlarmRequest> {
    AlarmField::decode(&entry.data[..]).ok()?.alarm
}

/// Returns the alarms, by type and member ID, that etcd first raised after the consistent index,
/// each with the index of that entry.
///
/// Stele stores its own alarms with the index. An entry that it logged can only repeat a stored
/// alarm, which is common for NOSPACE, and so does not count.
pub(crate) fn raised_after(consistent: u64, log: &wal::Recovered) -> BTreeMap<(i32, u64), u64> {
    let mut raised_at = BTreeMap::new();
    let entries = log.entries.iter();
    for entry in entries.take_while(|entry| entry.index <= log.untagged_to) {
        let Some(request) = request_of(entry) else {
            continue;
        };
        let alarm = (request.alarm, request.member_id);
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Activate) => {
                raised_at.entry(alarm).or_insert(entry.index);
            }
            Ok(AlarmAction::Deactivate) if entry.index <= consistent => {
                raised_at.remove(&alarm);
            }
            // The alarm was active until here. The replay disarms it, and raises it again.
            Ok(AlarmAction::Deactivate) => {
                raised_at.entry(alarm).or_insert(consistent);
            }
            Ok(AlarmAction::Get) | Err(_) => {}
        }
    }
    raised_at.retain(|_, index| *index > consistent);
    raised_at
}

#[cfg(test)]
mod tests {
    use AlarmAction::{Activate, Deactivate, Get};
    use api::etcdserverpb::{AlarmType, InternalRaftRequest};

    use super::*;

    /// Returns when an alarm takes effect, given its requests from index 1 on.
    fn raised_at(actions: &[AlarmAction], consistent: u64, untagged_to: u64) -> Option<u64> {
        let entry = |(action, index): (&AlarmAction, u64)| {
            let request = InternalRaftRequest {
                alarm: Some(AlarmRequest {
                    action: *action as i32,
                    member_id: 7,
                    alarm: AlarmType::Nospace as i32,
                }),
                ..Default::default()
            };
            Entry {
                index,
                data: request.encode_to_vec().into(),
                ..Default::default()
            }
        };
        let log = wal::Recovered {
            entries: actions.iter().zip(1..).map(entry).collect(),
            untagged_to,
            ..Default::default()
        };
        raised_after(consistent, &log).into_values().next()
    }

    #[test]
    fn alarm_takes_effect_with_the_entry_that_first_raised_it() {
        assert_eq!(raised_at(&[Get, Get, Activate, Activate], 1, 9), Some(3));
        assert_eq!(raised_at(&[Activate, Deactivate, Activate], 2, 9), Some(3));
        assert_eq!(raised_at(&[Activate, Deactivate, Activate], 0, 9), Some(1));
    }

    #[test]
    fn alarm_that_was_active_at_the_consistent_index_is_not_deferred() {
        assert_eq!(raised_at(&[Get, Get], 1, 9), None);
        assert_eq!(raised_at(&[Activate, Get, Activate], 1, 9), None);
        assert_eq!(raised_at(&[Get, Deactivate, Activate], 1, 9), None);
        // Stele logged the repetition of an alarm from before the snapshot.
        assert_eq!(raised_at(&[Get, Get, Activate], 1, 2), None);
    }
}
