//! Growth forecast: warns before the database reaches its quota, and names the growing prefix.
//!
//! The forecast follows the peak use over the last few compactions, which is flat under a steady
//! load although the use itself rises and falls.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use go_compat::{GoDuration, human_bytes};

use crate::AutoDefrag;

/// A member warns if it would reach its quota within this time.
const WARNING_HORIZON: Duration = Duration::from_hours(2);
/// Number of check intervals over which the growth is averaged. A warning is repeated as often.
const AVERAGED_INTERVALS: usize = 15;
/// The database counts as growing only if it grew within this many check intervals.
const RECENT_INTERVALS: usize = 5;
/// Number of places at which the recent history is read to find the growing prefix.
const HISTORY_READS: i64 = 16;
/// Maximum number of revisions and of bytes in each of those reads.
const HISTORY_READ_LIMITS: (usize, usize) = (256, 512 << 10);
/// Length to which keys are truncated for finding the prefix.
const MAX_PREFIX_BYTES: usize = 128;

/// The forecast for a database that is about to reach its quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrowthWarning {
    /// The time until the quota is reached.
    pub time_left: Duration,
    /// The growth in bytes per minute.
    pub bytes_per_minute: u64,
    /// The prefix that grows the most; empty if unknown.
    pub prefix: Bytes,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    needed: u64,
    revision: i64,
}

/// Samples the database once per check interval, and warns while its quota is near.
pub(super) async fn run(defrag: Arc<AutoDefrag>) {
    let member = &defrag.member;
    let mut samples = VecDeque::new();
    // The checks since the last logged warning, and the time that was left then.
    let mut logged: Option<(usize, Duration)> = None;
    while !member.is_stopping() {
        if samples.len() > AVERAGED_INTERVALS {
            samples.pop_front();
        }
        let is_published = member.is_published();
        let sample = defrag.sample_space();
        // Replaying the log or installing a snapshot is not growth.
        if std::mem::take(&mut defrag.state().is_replaced) || !is_published {
            samples.clear();
        } else {
            samples.push_back(sample);
        }
        let warning = defrag.forecast(&samples).await;
        let seconds = warning.as_ref().map_or(0, |w| w.time_left.as_secs().max(1));
        member.metrics.own.quota_forecast.set(seconds as i64);
        logged = logged.map(|(checks, left)| (checks + 1, left));
        if let Some(warning) = &warning
            && logged.is_none_or(|(checks, left)| {
                checks >= AVERAGED_INTERVALS || warning.time_left < left / 2
            })
        {
            defrag.log_growth(warning);
            logged = Some((0, warning.time_left));
        }
        defrag.state().warning = warning;
        member.runtime.sleep(defrag.policy.interval).await;
    }
}

impl AutoDefrag {
    fn sample_space(&self) -> Sample {
        // During NOSPACE, no commit may come that would do this.
        self.storage.file.reclaim();
        let at = self.member.runtime.now();
        let interval = self.policy.interval;
        let in_use = self.storage.file.size_in_use();
        self.state().peaks.tick(at, interval, in_use);
        Sample {
            at,
            needed: self.needed_bytes(),
            revision: self.storage.store.current_revision(),
        }
    }

    async fn forecast(&self, samples: &VecDeque<Sample>) -> Option<GrowthWarning> {
        // A negative quota is unlimited.
        let quota = self.storage.quota.limit()?;
        let first = *samples.front()?;
        let last = *samples.back()?;
        let recent = samples[samples.len().saturating_sub(RECENT_INTERVALS + 1)];
        if last.needed <= recent.needed || self.member.has_no_space() {
            return None;
        }
        let grown = last.needed.checked_sub(first.needed)?;
        let rate = grown as f64 / (last.at - first.at).as_secs_f64();
        let seconds = quota.saturating_sub(last.needed) as f64 / rate;
        let time_left = Duration::try_from_secs_f64(seconds.round()).ok()?;
        if time_left > WARNING_HORIZON {
            return None;
        }
        // With regular compactions, new keys explain lasting growth better than overwrites.
        let is_compacted = self.state().peaks.is_compacted_regularly();
        let store = Arc::clone(&self.storage.store);
        let find = move || growing_prefix(&store, first.revision, is_compacted.then_some(grown));
        Some(GrowthWarning {
            time_left,
            bytes_per_minute: (rate * 60.0) as u64,
            prefix: self.member.runtime.blocking("inspect", find).await.ok()?,
        })
    }

    fn log_growth(&self, warning: &GrowthWarning) {
        tracing::warn!(
            "time-left" = %GoDuration(warning.time_left),
            "growth-per-minute" = human_bytes(warning.bytes_per_minute),
            "growing-prefix" = %String::from_utf8_lossy(&warning.prefix),
            "current-db-size-in-use" = human_bytes(self.storage.file.size_in_use()),
            "quota-size" = human_bytes(self.storage.quota.bytes() as u64),
            "database will reach its quota soon at the present growth"
        );
    }
}

/// Estimates which prefix has grown the most after revision `since`, from a sample of the history.
/// If `lasting_growth` is given and new keys explain half of it, overwrites are ignored.
fn growing_prefix(store: &mvcc::Store, since: i64, lasting_growth: Option<u64>) -> Bytes {
    let first = since.max(store.compact_revision()) + 1;
    let last = store.current_revision();
    let stride = (last - first) / HISTORY_READS + 1;
    let mut written = Vec::new();
    let mut created = Vec::new();
    for from in (first..=last).step_by(stride.max(1) as usize) {
        let (revisions, bytes) = HISTORY_READ_LIMITS;
        // A compaction may overtake the reads, which only makes the sample smaller.
        let Ok(batch) = store
            .history()
            .events_since(from, revisions.min(stride as usize), bytes)
        else {
            continue;
        };
        let scale = stride as f64 / (batch.next - from).max(1) as f64;
        for event in batch
            .transactions
            .iter()
            .flat_map(|(_, events)| events.iter())
        {
            let key = event.key[..event.key.len().min(MAX_PREFIX_BYTES)].to_vec();
            let list = if event.create {
                &mut created
            } else {
                &mut written
            };
            list.push((key, event.kv.encoded().len() as f64 * scale));
        }
    }
    let created_bytes: f64 = created.iter().map(|(_, bytes)| bytes).sum();
    let covered = (last - first + 1) as f64 / (last - since).max(1) as f64;
    if lasting_growth.is_none_or(|grown| created_bytes < grown as f64 * covered / 2.0) {
        created.append(&mut written);
    }
    heaviest_prefix(&created).into()
}

/// Returns the heaviest top-level prefix, extended for as long as it has half of the weight.
fn heaviest_prefix(keys: &[(Vec<u8>, f64)]) -> Vec<u8> {
    let total: f64 = keys.iter().map(|(_, weight)| weight).sum();
    let mut prefix: &[u8] = b"";
    loop {
        let mut children = BTreeMap::<&[u8], f64>::new();
        for (key, weight) in keys.iter().filter(|(key, _)| key.starts_with(prefix)) {
            let flat = || prefix.is_empty().then(|| stem(key));
            if let Some(child) = mvcc::child_prefix(key, prefix.len()).or_else(flat) {
                *children.entry(child).or_default() += weight;
            }
        }
        match children.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)) {
            Some((child, weight))
                if !child.is_empty() && (prefix.is_empty() || weight > total / 2.0) =>
            {
                prefix = child;
            }
            _ => return prefix.to_vec(),
        }
    }
}

/// Returns a key up to its first digit, but at least its first byte.
fn stem(key: &[u8]) -> &[u8] {
    let digit = key.iter().skip(1).position(u8::is_ascii_digit);
    digit.map_or(key, |at| &key[..=at])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heaviest(keys: &[(&str, f64)]) -> String {
        let keys: Vec<_> = keys
            .iter()
            .map(|(k, w)| (k.as_bytes().to_vec(), *w))
            .collect();
        String::from_utf8(heaviest_prefix(&keys)).unwrap()
    }

    #[test]
    fn names_the_deepest_prefix_with_most_of_the_growth() {
        let keys = [
            ("/registry/events/a/1", 4.0),
            ("/registry/events/b/1", 4.0),
            ("/registry/pods/a/1", 2.0),
        ];
        assert_eq!(heaviest(&keys), "/registry/events/");
        assert_eq!(
            heaviest(&[("/a/1", 2.0), ("/b/1", 3.0), ("/c/1", 2.0)]),
            "/b/"
        );
        assert_eq!(
            heaviest(&[("job-1", 2.0), ("job-2", 2.0), ("x/y", 3.0)]),
            "job-"
        );
        assert_eq!(heaviest(&[]), "");
    }
}
