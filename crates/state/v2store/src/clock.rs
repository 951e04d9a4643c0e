//! Log clock: the time at the end of a log, derived only from its entries.
//!
//! While any key has a TTL, the leader appends a `SYNC` request with its time every 500 ms. Members
//! with the same log therefore agree on this time, whenever they read it.

use api::raftpb::{Entry, EntryType};

use crate::Request;

const NANOS_PER_MILLI: i64 = 1_000_000;
/// A request ID holds the low 40 bits of a time in milliseconds, which repeat every 34 years.
const ID_PERIOD_MILLIS: i64 = 1 << 40;
/// 2013-01-01, before the first etcd release.
const EARLIEST_MILLIS: i64 = 1_356_998_400_000;

/// Tracks the time recorded in a log.
#[derive(Clone, Debug, Default)]
pub struct LogClock {
    /// Entry indexes and the time after each of these entries, in nanoseconds since 1970.
    readings: Vec<(u64, i64)>,
}

impl LogClock {
    /// Processes the next entry. As in the WAL, it replaces the entries at and after its index.
    pub fn observe(&mut self, entry: &Entry) {
        let kept = self.readings.partition_point(|(at, _)| *at < entry.index);
        self.readings.truncate(kept);
        if entry.r#type != EntryType::Normal as i32 {
            return;
        }
        let Some(request) = Request::in_entry(&entry.data) else {
            return;
        };
        if request.method == b"SYNC" {
            self.readings.push((entry.index, request.time));
            return;
        }
        // The cluster can stop before the first `SYNC` after a write with a TTL. The request ID
        // gives a lower bound.
        let bound = proposer_start(request.id);
        if bound < request.expiration && self.time() < Some(bound) {
            self.readings.push((entry.index, bound));
        }
    }

    /// Returns the time in nanoseconds since 1970, or `None` if no entry has one.
    pub fn time(&self) -> Option<i64> {
        self.readings.last().map(|(_, time)| *time)
    }
}

/// Returns the start time of the member that proposed a request. Its request IDs count up from that
/// time, shifted left by one byte.
fn proposer_start(id: u64) -> i64 {
    let low_bits = (id >> 8) as i64 % ID_PERIOD_MILLIS;
    let millis = EARLIEST_MILLIS + (low_bits - EARLIEST_MILLIS).rem_euclid(ID_PERIOD_MILLIS);
    millis * NANOS_PER_MILLI
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    const START_MILLIS: i64 = 1_797_000_000_000;
    const START: i64 = START_MILLIS * NANOS_PER_MILLI;

    fn entry(index: u64, method: &str, expiration: i64, time: i64) -> Entry {
        let request = Request {
            id: 0xc05d << 48 | ((START_MILLIS % ID_PERIOD_MILLIS) as u64) << 8 | 7,
            method: method.into(),
            path: "/1/a".into(),
            expiration,
            time,
            ..Request::default()
        };
        Entry {
            index,
            data: request.encode_to_vec().into(),
            ..Entry::default()
        }
    }

    #[test]
    fn the_time_is_that_of_the_last_sync_that_was_not_overwritten() {
        let mut clock = LogClock::default();
        clock.observe(&entry(1, "SYNC", 0, START + 1));
        clock.observe(&entry(2, "SYNC", 0, START + 2));
        clock.observe(&entry(3, "PUT", START + 9, 0));
        assert_eq!(clock.time(), Some(START + 2));
        clock.observe(&entry(2, "PUT", 0, 0));
        assert_eq!(clock.time(), Some(START + 1));
    }

    #[test]
    fn without_a_sync_the_request_id_of_a_ttl_write_bounds_the_time() {
        let mut clock = LogClock::default();
        clock.observe(&entry(1, "PUT", 0, 0));
        assert_eq!(clock.time(), None);
        clock.observe(&entry(2, "PUT", START + 9, 0));
        assert_eq!(clock.time(), Some(START));
    }
}
