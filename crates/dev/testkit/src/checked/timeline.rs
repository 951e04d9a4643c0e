//! Timeline: the total order of changes, and the state at each revision.

use std::collections::BTreeMap;

use super::history::{Change, KeyState};

/// All changes of a run, in revision order.
#[derive(Debug, Default)]
pub struct Timeline {
    changes: Vec<Change>,
    /// For each key, the indexes of its changes.
    keys: BTreeMap<String, Vec<usize>>,
}

impl Timeline {
    /// Replays `changes` and records any inconsistent order, previous value, revision or version in
    /// `violations`.
    pub fn replay(changes: &[Change], violations: &mut Vec<String>) -> Self {
        let mut timeline = Self::default();
        let mut last = 0;
        for change in changes {
            if change.revision < last {
                violations.push(format!("order: {change:?} after revision {last}"));
                continue;
            }
            last = change.revision;
            let before = timeline.at(&change.key, i64::MAX).cloned();
            if change.before != before {
                violations.push(format!(
                    "previous pair: {change:?}, but it was {before:?} by replay"
                ));
            }
            if let Some(problem) = metadata_violation(change, before.as_ref()) {
                violations.push(problem);
            }
            let index = timeline.changes.len();
            timeline
                .keys
                .entry(change.key.clone())
                .or_default()
                .push(index);
            timeline.changes.push(change.clone());
        }
        timeline
    }

    /// Returns the state of `key` at `revision`.
    pub fn at(&self, key: &str, revision: i64) -> Option<&KeyState> {
        let indexes = self.keys.get(key)?;
        let end = indexes.partition_point(|index| self.changes[*index].revision <= revision);
        let index = indexes[..end].last()?;
        self.changes[*index].after.as_ref()
    }

    /// Returns the keys in `from..end` at `revision`; an empty `end` selects only `from`.
    pub fn range(&self, from: &str, end: &str, revision: i64) -> BTreeMap<String, KeyState> {
        let keys = self.keys.keys().filter(|key| in_range(key, from, end));
        keys.filter_map(|key| Some((key.clone(), self.at(key, revision)?.clone())))
            .collect()
    }

    /// Returns the changes made at `revision`.
    pub fn changes_at(&self, revision: i64) -> &[Change] {
        let start = self
            .changes
            .partition_point(|change| change.revision < revision);
        let end = self
            .changes
            .partition_point(|change| change.revision <= revision);
        &self.changes[start..end]
    }

    /// Returns all changes in order.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }
}

/// Returns whether `key` is in `from..end`; an empty `end` selects only `from`.
pub fn in_range(key: &str, from: &str, end: &str) -> bool {
    if end.is_empty() {
        key == from
    } else {
        key >= from && key < end
    }
}

/// Returns a violation if the create revision, mod revision or version does not follow from the
/// previous state.
fn metadata_violation(change: &Change, before: Option<&KeyState>) -> Option<String> {
    let Some(after) = &change.after else {
        return before
            .is_none()
            .then(|| format!("delete of an absent key: {change:?}"));
    };
    let (create, version) = before.map_or((change.revision, 1), |before| {
        (before.create_revision, before.version + 1)
    });
    let is_valid = after.mod_revision == change.revision
        && after.create_revision == create
        && after.version == version;
    (!is_valid).then(|| format!("wrong metadata in {change:?} after {before:?}"))
}
