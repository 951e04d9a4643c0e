//! The top lists, merged from the sketches of all threads and windows.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use api::stelepb::{SlowRequest, TopRequest, TopResponse, Traffic};
use bytes::Bytes;

use crate::recorder::{PAST_WINDOWS, WINDOW, Window};
use crate::sketch::Counts;
use crate::{Activity, prefix};

/// Length of the lists unless the request sets one.
const DEFAULT_LIMIT: usize = 10;
/// Maximum length of the lists.
const MAX_LIMIT: usize = 100;
/// The share of its parent that a second-level prefix needs to be listed on its own.
const MIN_CHILD_SHARE: f64 = 0.02;
/// The same for deeper levels. It is higher, so that a busy prefix does not dissolve into small rows.
const MIN_DEEP_CHILD_SHARE: f64 = 0.25;

type Table = HashMap<Vec<u8>, Counts>;

/// Returns the length of the lists for `request`.
pub(crate) fn limit(request: TopRequest) -> usize {
    match request.limit as usize {
        0 => DEFAULT_LIMIT,
        limit => limit.min(MAX_LIMIT),
    }
}

impl Activity {
    /// Returns the activity up to `now`, without the header and the slow watchers.
    pub(crate) fn top(&self, now: Instant, request: TopRequest) -> TopResponse {
        let longest = WINDOW * PAST_WINDOWS as u32;
        let wanted = match request.window_seconds {
            0 => longest,
            seconds => Duration::from_secs(seconds.into()).min(longest),
        };
        let first = self.window_number(now.checked_sub(wanted).unwrap_or(self.started));
        let mut total = Counts::default();
        let mut tables = <[Table; 5]>::default();
        for shard in &self.shards {
            for number in first..=self.window_number(now) {
                // Copy one window at a time, so that the shard's thread hardly waits.
                let window = shard
                    .lock()
                    .windows
                    .iter()
                    .find(|w| w.number == number)
                    .cloned();
                if let Some(window) = window {
                    total += window.total;
                    merge(&mut tables, &window);
                }
            }
        }
        let [levels, users, clients, connections, methods] = tables;
        let since = self.started + WINDOW * first as u32;
        let limit = limit(request);
        TopResponse {
            header: None,
            window_millis: now.saturating_duration_since(since).as_millis() as u64,
            total: Some(traffic(Vec::new(), total)),
            prefixes: busiest(prefixes(&levels), limit),
            users: busiest(users, limit),
            clients: busiest(clients, limit),
            connections: busiest(connections, limit),
            methods: busiest(methods, limit),
            slow_watchers: Vec::new(),
            slow_requests: self.slow_requests(since, now, limit),
        }
    }

    fn slow_requests(&self, since: Instant, now: Instant, limit: usize) -> Vec<SlowRequest> {
        let all = self.slow.lock();
        let recent = all.iter().rev().filter(|(at, _)| *at >= since).take(limit);
        let aged = recent.map(|(at, request)| SlowRequest {
            age_millis: now.saturating_duration_since(*at).as_millis() as u64,
            ..request.clone()
        });
        aged.collect()
    }
}

fn merge(tables: &mut [Table; 5], window: &Window) {
    let upper_levels = window
        .first_levels
        .entries()
        .chain(window.second_levels.entries());
    let sketches: [&mut dyn Iterator<Item = (&[u8], Counts)>; 5] = [
        &mut upper_levels.chain(window.deeper_levels.entries()),
        &mut window.users.entries(),
        &mut window.clients.entries(),
        &mut window.connections.entries(),
        &mut window.methods.entries(),
    ];
    for (table, entries) in tables.iter_mut().zip(sketches) {
        for (name, counts) in entries {
            *table.entry(name.to_vec()).or_default() += counts;
        }
    }
}

/// Returns the listed prefixes, each with the traffic that no longer one of them has.
fn prefixes(levels: &Table) -> Table {
    let mut listed = levels.clone();
    listed.retain(|name, counts| is_listed(levels, name, counts));
    let mut rest = listed.clone();
    for (name, counts) in &listed {
        if let Some(parent) = prefix::parent(name).and_then(|parent| rest.get_mut(parent)) {
            *parent -= *counts;
        }
    }
    rest.retain(|_, counts| counts.requests >= 0.5);
    rest
}

/// Returns whether a prefix is busy enough to be listed apart from its parent.
fn is_listed(levels: &Table, name: &[u8], counts: &Counts) -> bool {
    let Some(parent) = prefix::parent(name) else {
        return true;
    };
    let whole = levels.get(parent);
    if prefix::parent(parent).is_none() {
        return whole.is_none_or(|whole| counts.share_of(whole) >= MIN_CHILD_SHARE);
    }
    whole.is_some_and(|whole| {
        counts.share_of(whole) >= MIN_DEEP_CHILD_SHARE && is_listed(levels, parent, whole)
    })
}

/// Returns the `limit` busiest entries by time and those by bytes, ordered by time.
fn busiest(table: Table, limit: usize) -> Vec<Traffic> {
    let mut rest: Vec<_> = table.into_iter().collect();
    rest.sort_by(|a, b| b.1.bytes().total_cmp(&a.1.bytes()).then(a.0.cmp(&b.0)));
    let mut ranked: Vec<_> = rest.into_iter().enumerate().collect();
    ranked.sort_by(|(_, a), (_, b)| b.1.nanos.total_cmp(&a.1.nanos));
    let ranked = ranked.into_iter().enumerate();
    let kept = ranked.filter(|(by_time, (by_bytes, _))| *by_time < limit || *by_bytes < limit);
    kept.map(|(_, (_, (name, counts)))| traffic(name, counts))
        .collect()
}

fn traffic(name: Vec<u8>, counts: Counts) -> Traffic {
    Traffic {
        name: Bytes::from(name),
        requests: counts.requests.round() as u64,
        nanoseconds: counts.nanos.round() as u64,
        received_bytes: counts.received.round() as u64,
        sent_bytes: counts.sent.round() as u64,
        watch_bytes: counts.watched.round() as u64,
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)] // only as the origin of simulated time
mod tests {
    use member_api::{ActivityRecorder as _, FinishedRequest};

    use super::*;

    fn record(activity: &Activity, at: Instant, key: &str, micros: u64, sent: usize) {
        let request = FinishedRequest {
            method: "Range",
            key: key.as_bytes(),
            user: None,
            client: None,
            finished: at,
            took: Duration::from_micros(micros),
            received: 0,
            sent,
            is_watch: false,
        };
        activity.record(&request, 1.0);
    }

    #[test]
    fn heavy_hitters_survive_a_flood_of_distinct_prefixes() {
        let now = Instant::now();
        let activity = Activity::new(now);
        for number in 0..5000 {
            record(&activity, now, &format!("/noise{number}/a/key"), 10, 10);
            record(&activity, now, &format!("/tenants/{number}/key"), 10, 10);
            if number % 50 == 0 {
                record(&activity, now, "/registry/pods/a", 2000, 1);
                record(&activity, now, "/blobs/a", 1, 100_000);
            }
        }
        let top = activity.report(
            now,
            &TopRequest {
                window_seconds: 0,
                limit: 2,
            },
        );
        let rows: Vec<_> = top
            .prefixes
            .iter()
            .map(|row| (&row.name[..], row.requests))
            .collect();
        let expected = [
            (&b"/registry/pods/"[..], 100),
            (b"/tenants/", 5000),
            (b"/blobs/", 100),
        ];
        assert_eq!(rows, expected);
        assert_eq!(top.total.unwrap().requests, 10_200);
    }

    #[test]
    fn a_deep_prefix_is_listed_if_it_stands_out() {
        let now = Instant::now();
        let activity = Activity::new(now);
        for number in 0..1000 {
            let spread = format!("/app/tenants/t{}/jobs/key", number % 20);
            record(&activity, now, &spread, 1, 1);
            let hot = format!("/app/tenants/acme/jobs/{number}/state");
            record(&activity, now, &hot, 2, 1);
        }
        let top = activity.report(now, &TopRequest::default());
        let rows = top.prefixes.iter();
        let rows: Vec<_> = rows.map(|row| (&row.name[..], row.requests)).collect();
        let expected = [
            (&b"/app/tenants/acme/jobs/"[..], 1000),
            (b"/app/tenants/", 1000),
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn old_windows_are_dropped() {
        let start = Instant::now();
        let activity = Activity::new(start);
        for minute in 0..60 {
            record(&activity, start + Duration::from_mins(minute), "key", 1, 1);
        }
        let requests = |minute, window_seconds| {
            let request = TopRequest {
                window_seconds,
                limit: 0,
            };
            let top = activity.report(start + Duration::from_mins(minute), &request);
            top.total.unwrap().requests
        };
        assert_eq!(
            (requests(59, 0), requests(59, 30), requests(70, 0)),
            (6, 1, 0)
        );
        assert!(
            activity
                .shards
                .iter()
                .all(|shard| shard.lock().windows.len() <= 6)
        );
    }
}
