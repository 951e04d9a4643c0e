//! The sum of several members' top lists, and their order by load.

use std::collections::BTreeMap;

use crate::stelepb::{TopResponse, Traffic};

/// Adds up the totals and the lists by name. Slow watchers and slow requests are concatenated.
///
/// A name counts only on the members that list it, so ask them for longer lists than are shown.
pub fn merge(tops: &[&TopResponse]) -> TopResponse {
    let list = |of: fn(&TopResponse) -> &[Traffic]| {
        let mut sums = BTreeMap::<&[u8], Traffic>::new();
        for row in tops.iter().flat_map(|top| of(top)) {
            add(sums.entry(&row.name).or_default(), row);
        }
        sums.into_values().collect::<Vec<_>>()
    };
    let mut merged = TopResponse {
        header: None,
        window_millis: tops.iter().map(|top| top.window_millis).max().unwrap_or(0),
        total: Some(list(|top| top.total.as_slice()).pop().unwrap_or_default()),
        prefixes: list(|top| &top.prefixes),
        users: list(|top| &top.users),
        clients: list(|top| &top.clients),
        connections: list(|top| &top.connections),
        methods: list(|top| &top.methods),
        slow_watchers: Vec::new(),
        slow_requests: Vec::new(),
    };
    for top in tops {
        merged.slow_watchers.extend_from_slice(&top.slow_watchers);
        merged.slow_requests.extend_from_slice(&top.slow_requests);
    }
    let by_lag = |watcher: &crate::stelepb::Watcher| std::cmp::Reverse(watcher.lag);
    merged.slow_watchers.sort_by_key(by_lag);
    merged.slow_requests.sort_by_key(|slow| slow.age_millis);
    merged
}

fn add(sum: &mut Traffic, row: &Traffic) {
    *sum = Traffic {
        name: row.name.clone(),
        requests: sum.requests.saturating_add(row.requests),
        nanoseconds: sum.nanoseconds.saturating_add(row.nanoseconds),
        received_bytes: sum.received_bytes.saturating_add(row.received_bytes),
        sent_bytes: sum.sent_bytes.saturating_add(row.sent_bytes),
        watch_bytes: sum.watch_bytes.saturating_add(row.watch_bytes),
    };
}

/// Returns the bytes in both directions. The sent ones include those for watchers.
pub fn bytes(traffic: &Traffic) -> u64 {
    traffic.received_bytes.saturating_add(traffic.sent_bytes)
}

/// Returns the larger of a row's shares of the time and of the bytes. Time alone would hide a large
/// list, which is quick to serve, behind small writes that wait for the disk.
pub fn load(row: &Traffic, total: &Traffic) -> f64 {
    let share = |part: u64, whole: u64| part as f64 / whole.max(1) as f64;
    share(row.nanoseconds, total.nanoseconds).max(share(bytes(row), bytes(total)))
}
