//! Linearizability checker for recorded histories.
//!
//! Revisions give a total order of changes, so the checker does not have to search for one. It
//! verifies that each response matches the state at its revision, that each change was requested
//! and applied once, and that the order respects real time: an operation that completed before
//! another was sent precedes it.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use super::history::{Change, History, Op, Request, Response, ResponseBody, WatchLog};
use super::timeline::{Timeline, in_range};

/// Maximum number of violations in a report.
const MAX_REPORTED_VIOLATIONS: usize = 40;

/// Returns the violations in `history`; empty if the history is valid.
pub fn check(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    let Some(reference) = history.watch_logs.first() else {
        return vec!["the history has no watcher".to_owned()];
    };
    let timeline = Timeline::replay(&reference.changes, &mut violations);
    for log in &history.watch_logs {
        check_watcher(log, &timeline, &mut violations);
    }
    let applied = attribute_changes(history, &timeline, &mut violations);
    for op in &history.ops {
        if let Some(response) = &op.response
            && let Err(problem) = check_response(op, response, &timeline)
        {
            violations.push(format!("{problem}: {op:?}"));
        }
    }
    check_real_time_order(history, &applied, &mut violations);
    check_member_monotonicity(history, &mut violations);
    if !history.old_leaders_renew {
        check_leases(history, &timeline, &mut violations);
    }
    if violations.len() > MAX_REPORTED_VIOLATIONS {
        let more = violations.len() - MAX_REPORTED_VIOLATIONS;
        violations.truncate(MAX_REPORTED_VIOLATIONS);
        violations.push(format!("… and {more} more"));
    }
    violations
}

/// Checks that a watcher received every change in its range once, in order and with the correct
/// values.
fn check_watcher(log: &WatchLog, timeline: &Timeline, violations: &mut Vec<String>) {
    let expected: Vec<&Change> = timeline
        .changes()
        .iter()
        .filter(|change| change.revision >= log.first && change.revision <= log.last)
        .filter(|change| in_range(&change.key, &log.from, &log.end))
        .collect();
    let actual: Vec<&Change> = log
        .changes
        .iter()
        .filter(|change| change.revision <= log.last)
        .collect();
    let equal = expected
        .iter()
        .zip(&actual)
        .take_while(|(left, right)| left == right)
        .count();
    if equal < expected.len().max(actual.len()) {
        violations.push(format!(
            "{}: change {equal} of {} is {:?}, should be {:?}",
            log.name,
            expected.len(),
            actual.get(equal),
            expected.get(equal)
        ));
    }
}

/// Attributes every change to a request. Returns the revision of each request that is known to have
/// changed something, keyed by its index in `history.ops`.
fn attribute_changes(
    history: &History,
    timeline: &Timeline,
    violations: &mut Vec<String>,
) -> BTreeMap<usize, i64> {
    let mut by_value: HashMap<(&str, &str), usize> = HashMap::new();
    let mut unacknowledged_deletes: HashMap<&str, usize> = HashMap::new();
    let mut deletes: HashMap<(&str, i64), usize> = HashMap::new();
    for (index, op) in history.ops.iter().enumerate() {
        for written in op.request.writes() {
            by_value.insert(written, index);
        }
        if let Request::Delete { key } = &op.request {
            match &op.response {
                None => *unacknowledged_deletes.entry(key).or_default() += 1,
                Some(response) if response.body != ResponseBody::Deleted(None) => {
                    deletes.insert((key, response.revision), index);
                }
                Some(_) => {}
            }
        }
    }
    let mut applied = BTreeMap::new();
    for change in timeline.changes() {
        let Some(kv) = &change.after else {
            let by_lease = change.before.as_ref().is_some_and(|pair| pair.lease != 0);
            let key = change.key.as_str();
            if let Some(index) = deletes.get(&(key, change.revision)) {
                applied.insert(*index, change.revision);
            } else if let Some(left) = unacknowledged_deletes
                .get_mut(key)
                .filter(|left| **left > 0)
            {
                *left -= 1;
            } else if !by_lease {
                violations.push(format!("unrequested delete: {change:?}"));
            }
            continue;
        };
        match by_value.get(&(change.key.as_str(), kv.value.as_str())) {
            None => violations.push(format!("unrequested write: {change:?}")),
            Some(index) => {
                let known = applied.insert(*index, change.revision);
                if known.is_some_and(|known| known != change.revision) {
                    let op = &history.ops[*index];
                    violations.push(format!(
                        "executed twice, also at {known:?}: {op:?}, {change:?}"
                    ));
                }
            }
        }
    }
    for (index, revision) in &applied {
        check_applied(&history.ops[*index], *revision, timeline, violations);
    }
    applied
}

/// Checks that `revision` contains exactly the writes of `op`, and that its compares held.
fn check_applied(op: &Op, revision: i64, timeline: &Timeline, violations: &mut Vec<String>) {
    let mut actual: Vec<(&str, &str)> = timeline
        .changes_at(revision)
        .iter()
        .filter_map(|change| Some((change.key.as_str(), change.after.as_ref()?.value.as_str())))
        .collect();
    let mut requested = op.request.writes();
    actual.sort_unstable();
    requested.sort_unstable();
    if actual != requested {
        violations.push(format!("revision {revision} contains {actual:?}: {op:?}"));
    }
    if let Some(response) = &op.response
        && response.revision != revision
    {
        violations.push(format!("applied at {revision}: {op:?}"));
    }
    match &op.request {
        Request::Swap { expects, .. } if !compares_hold(expects, revision - 1, timeline) => {
            violations.push(format!("its conditions did not hold at {revision}: {op:?}"));
        }
        Request::Put { key, lease, .. } => {
            let stored = timeline.at(key, revision).map(|pair| pair.lease);
            if stored != Some(*lease) {
                violations.push(format!("stored with lease {stored:?}: {op:?}"));
            }
        }
        _ => {}
    }
}

/// Returns whether the keys had the expected mod revisions at `revision`.
fn compares_hold(expects: &[(String, i64)], revision: i64, timeline: &Timeline) -> bool {
    expects.iter().all(|(key, expected)| {
        let modified = timeline
            .at(key, revision)
            .map_or(0, |pair| pair.mod_revision);
        modified == *expected
    })
}

/// Checks that a response matches the timeline at its revision.
fn check_response(op: &Op, response: &Response, timeline: &Timeline) -> Result<(), String> {
    let revision = response.revision;
    let same = |returned: Option<_>, stored: Option<_>| {
        if returned == stored {
            Ok(())
        } else {
            Err(format!("the previous pair is {stored:?}"))
        }
    };
    match (&op.request, &response.body) {
        (Request::Put { key, .. }, ResponseBody::Put(before)) => {
            check_acknowledged(op, revision, timeline)?;
            same(before.as_ref(), timeline.at(key, revision - 1))
        }
        (Request::Delete { key }, ResponseBody::Deleted(Some(before))) => {
            let changes = timeline.changes_at(revision);
            if !matches!(changes, [change] if change.key == *key && change.after.is_none()) {
                return Err(format!("its revision contains {changes:?}"));
            }
            same(Some(before), timeline.at(key, revision - 1))
        }
        (Request::Delete { key }, ResponseBody::Deleted(None)) => {
            same(None, timeline.at(key, revision))
        }
        (Request::Swap { .. }, ResponseBody::Swapped) => check_acknowledged(op, revision, timeline),
        (Request::Swap { expects, .. }, ResponseBody::CompareFailed(returned)) => {
            if compares_hold(expects, revision, timeline) {
                return Err("its conditions held".to_owned());
            }
            let keys = expects.iter().map(|(key, _)| key);
            let stored: BTreeMap<_, _> = keys
                .filter_map(|key| Some((key.clone(), timeline.at(key, revision)?.clone())))
                .collect();
            compare(returned, &stored)
        }
        (
            Request::Read {
                from,
                end,
                revision: requested,
                ..
            },
            ResponseBody::Read(returned),
        ) => {
            let at = if *requested > 0 { *requested } else { revision };
            compare(returned, &timeline.range(from, end, at))
        }
        _ => Err("the response does not match the request type".to_owned()),
    }
}

/// Checks that an acknowledged write is in the timeline. [`check_applied`] verifies the details.
fn check_acknowledged(op: &Op, revision: i64, timeline: &Timeline) -> Result<(), String> {
    let changes = timeline.changes_at(revision);
    let all = op.request.writes().iter().all(|(key, value)| {
        changes.iter().any(|change| {
            change.key == *key && change.after.as_ref().is_some_and(|now| now.value == *value)
        })
    });
    if all {
        Ok(())
    } else {
        Err(format!(
            "acknowledged, but its revision contains {changes:?}"
        ))
    }
}

fn compare<T: PartialEq + std::fmt::Debug>(
    returned: &BTreeMap<String, T>,
    stored: &BTreeMap<String, T>,
) -> Result<(), String> {
    if returned == stored {
        return Ok(());
    }
    let keys = returned.keys().chain(stored.keys());
    let mut pairs = keys.map(|key| (key, returned.get(key), stored.get(key)));
    let first = pairs.find(|(_, returned, stored)| returned != stored);
    Err(first.map_or_else(String::new, |(key, returned, stored)| {
        format!("returned {key}: {returned:?}, stored {stored:?}")
    }))
}

/// The highest revision that any client had observed, as a function of time.
struct ObservedRevisions(Vec<(Duration, i64)>);

impl ObservedRevisions {
    fn new(mut observations: Vec<(Duration, i64)>) -> Self {
        observations.sort_unstable();
        let mut highest = 0;
        for (_, revision) in &mut observations {
            highest = highest.max(*revision);
            *revision = highest;
        }
        Self(observations)
    }

    /// Returns the highest revision observed before `time`.
    fn before(&self, time: Duration) -> i64 {
        let end = self.0.partition_point(|(at, _)| *at < time);
        self.0[..end].last().map_or(0, |(_, revision)| *revision)
    }

    /// Returns when `revision` or a later one was first observed.
    fn since(&self, revision: i64) -> Option<Duration> {
        let index = self.0.partition_point(|(_, known)| *known < revision);
        self.0.get(index).map(|(at, _)| *at)
    }
}

/// Collects the revisions that clients observed in responses and on watch streams.
fn observed_revisions(history: &History) -> ObservedRevisions {
    let responses = history.ops.iter().filter_map(|op| op.response.as_ref());
    let responses = responses.map(|response| (response.at, response.revision));
    let observations = history.watch_logs.iter().flat_map(|log| &log.observations);
    let observations = observations.map(|observation| (observation.at, observation.revision));
    ObservedRevisions::new(responses.chain(observations).collect())
}

/// Checks real-time order: a linearizable read is no older than any revision observed before it was
/// sent, and a write is newer. The rule for writes also detects a read that returns a change before
/// it was requested.
fn check_real_time_order(
    history: &History,
    applied: &BTreeMap<usize, i64>,
    violations: &mut Vec<String>,
) {
    let known = observed_revisions(history);
    for (index, op) in history.ops.iter().enumerate() {
        let before = known.before(op.sent);
        if let Some(revision) = applied.get(&index) {
            if *revision <= before {
                violations.push(format!(
                    "changed revision {revision} after {before} was known: {op:?}"
                ));
            }
            continue;
        }
        let serializable = matches!(
            op.request,
            Request::Read {
                serializable: true,
                ..
            }
        );
        if let Some(response) = &op.response
            && !serializable
            && response.revision < before
        {
            violations.push(format!(
                "stale: {before} was known when this was sent: {op:?}"
            ));
        }
    }
}

/// Checks that the responses of one member never go back in revision.
fn check_member_monotonicity(history: &History, violations: &mut Vec<String>) {
    let mut endpoints: BTreeMap<usize, Vec<&Op>> = BTreeMap::new();
    for op in history.ops.iter().filter(|op| op.response.is_some()) {
        endpoints.entry(op.endpoint).or_default().push(op);
    }
    for (endpoint, ops) in endpoints {
        let responses = ops.iter().filter_map(|op| op.response.as_ref());
        let known = ObservedRevisions::new(responses.map(|a| (a.at, a.revision)).collect());
        for op in ops {
            let before = known.before(op.sent);
            if op.response.as_ref().is_some_and(|a| a.revision < before) {
                violations.push(format!("member {endpoint} went back from {before}: {op:?}"));
            }
        }
    }
}

/// Checks that no lease expires early, unless it was revoked.
fn check_leases(history: &History, timeline: &Timeline, violations: &mut Vec<String>) {
    let known = observed_revisions(history);
    for lease in &history.leases {
        let deletion = timeline.changes().iter().find(|change| {
            change.key == lease.key
                && change.after.is_none()
                && change
                    .before
                    .as_ref()
                    .is_some_and(|pair| pair.lease == lease.id)
        });
        let Some(deletion) = deletion else { continue };
        // The key was deleted no later than this.
        let Some(at) = known.since(deletion.revision) else {
            continue;
        };
        let due = lease.renewed.iter().max().map(|sent| *sent + lease.ttl);
        let revoked = lease.revoked.is_some_and(|sent| sent <= at);
        if !revoked && due.is_some_and(|due| at < due) {
            violations.push(format!(
                "lease expired at {at:?}, due {due:?}: {lease:?}, {deletion:?}"
            ));
        }
    }
}

#[cfg(test)]
#[path = "check_tests.rs"]
mod tests;
