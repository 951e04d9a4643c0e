//! The search for the latest deletion.
//!
//! A watch only runs forward, so the search reads ever larger windows, from the present backward. Its
//! result depends only on the history, so a repeated command does not move on to an earlier deletion.

use client::Error;
use write_back::Rules;

use super::cluster::{Cluster, MAX_BATCH_KEYS};
use super::history::{Event, KeyRange};

/// Number of revisions in the first window.
const FIRST_WINDOW: i64 = 16;
/// Factor by which each window is larger than the one before.
const WINDOW_GROWTH: i64 = 8;

#[derive(Default)]
pub(super) struct Found {
    /// The revision of the latest deletion.
    pub latest: Option<i64>,
    /// That of the latest one with a key that the rules admit. Leases that expire after a mistake
    /// must not hide it.
    pub admitted: Option<i64>,
    /// The compaction revision, if the search has reached it.
    pub compacted: Option<i64>,
}

pub(super) async fn search(
    cluster: &Cluster,
    range: &KeyRange,
    rules: Rules,
    present: i64,
) -> Result<Found, Error> {
    let mut found = Found::default();
    let mut until = present;
    let mut width = FIRST_WINDOW;
    let mut oldest = 1;
    while found.admitted.is_none() && until >= oldest {
        let from = oldest.max(until - width + 1);
        match found.read(cluster, range, rules, [from, until]).await {
            Ok(()) => {
                until = from - 1;
                width = width.saturating_mul(WINDOW_GROWTH);
            }
            Err(Error::Watch(canceled)) if canceled.compact_revision > oldest => {
                oldest = canceled.compact_revision;
                found.compacted = Some(oldest);
                // The rest of the window may have a later one.
                found.admitted = None;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

impl Found {
    async fn read(
        &mut self,
        cluster: &Cluster,
        range: &KeyRange,
        rules: Rules,
        window: [i64; 2],
    ) -> Result<(), Error> {
        let mut history = cluster.history(range, window);
        while let Some(mut events) = history.next().await? {
            events.retain(|event| event.is_deletion && Some(event.revision) > self.admitted);
            events.reverse();
            self.latest = self.latest.max(events.first().map(|event| event.revision));
            let admitted = first_admitted(cluster, rules, &events).await?;
            self.admitted = self.admitted.max(admitted);
        }
        Ok(())
    }
}

/// Returns the revision of the first deletion whose key the rules admit, or may admit.
async fn first_admitted(
    cluster: &Cluster,
    rules: Rules,
    mut deletions: &[Event],
) -> Result<Option<i64>, Error> {
    while let Some(first) = deletions.first() {
        let batch = deletions.iter().take(MAX_BATCH_KEYS);
        let keys: Vec<_> = batch.map(|it| (&it.key[..], it.revision - 1)).collect();
        let pairs = match cluster.read_some(&keys).await {
            Err(error) if error.is(&api::Error::Compacted) => return Ok(Some(first.revision)),
            result => result?,
        };
        for (deletion, before) in deletions.iter().zip(&pairs) {
            if before.as_ref().is_some_and(|kv| rules.admits(kv)) {
                return Ok(Some(deletion.revision));
            }
        }
        deletions = &deletions[pairs.len()..];
    }
    Ok(None)
}
