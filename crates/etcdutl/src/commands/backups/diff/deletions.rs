//! `--deleted`: selects keys as `etcdctl undelete` does.
//!
//! Two moments show neither a key that was created and deleted between them, nor the value that a key
//! had last. So this reads the changes: once for the deletions, and once for their values.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use api::mvccpb::KeyValue;
use backup::read::{Difference, Event};
use backup::{Line, Target};
use write_back::as_pair;

use super::super::list::describe_gap;
use super::selection::{History, Selection};
use crate::Error;

impl History<'_> {
    fn line(&self) -> Result<Line, Error> {
        self.backups.line(&self.backups.histories[self.at])
    }

    /// Moves a revision that precedes the backup to its start.
    pub(super) fn not_before_start(&self, revision: i64) -> Result<Target, Error> {
        let spans = self.line()?.spans();
        let start = spans.first().map_or(revision, |span| span.first.revision);
        if revision.max(1) < start {
            tracing::warn!(
                revision = start,
                "the backup has only the deletions after this revision"
            );
        }
        Ok(Target::Revision(revision.max(start)))
    }

    /// Fails for a gap in the window, which could hide a deletion or a key's last value.
    pub(super) fn line_without_gap(&self, window: &RangeInclusive<i64>) -> Result<Line, Error> {
        let line = self.line()?;
        let gap = line.gaps().into_iter().find(|gap| {
            let after = gap.after.map_or(0, |it| it.revision);
            let last = gap.before.map_or(i64::MAX, |it| it.revision);
            (after + 1).max(*window.start()) <= last.min(*window.end())
        });
        match gap {
            Some(gap) => Err(Error::Other(format!(
                "--deleted needs --from and --to on one side of the gap {}",
                describe_gap(&gap)
            ))),
            None => Ok(line),
        }
    }

    /// Returns the keys whose last change in the backup is a deletion in the window.
    pub(super) fn deletions(
        &self,
        line: &Line,
        window: &RangeInclusive<i64>,
        selection: &Selection,
    ) -> Result<Vec<Difference>, backup::Error> {
        if window.is_empty() {
            return Ok(Vec::new());
        }
        let is_selected = |key: &[u8]| key.starts_with(&selection.prefix) && selection.admits(key);
        let mut has_stayed_deleted = BTreeMap::new();
        self.each_event(line, &is_selected, |event| {
            if event.is_deletion && window.contains(&event.revision) {
                has_stayed_deleted.insert(event.kv.key.to_vec(), true);
            } else if let Some(has) = has_stayed_deleted.get_mut(&event.kv.key[..]) {
                *has = false;
            }
        })?;
        let written = has_stayed_deleted.values().filter(|has| !**has).count();
        if written > 0 {
            tracing::warn!(
                keys = written,
                "omitted the keys that were written after their deletion"
            );
        }
        let is_lost = |key: &[u8]| has_stayed_deleted.get(key) == Some(&true);
        let mut values = BTreeMap::new();
        self.each_event(line, &is_lost, |event| {
            let key = event.kv.key.to_vec();
            if !event.is_deletion && !is_mark(&event, values.get(&key), window) {
                values.insert(key, event.kv);
            }
        })?;
        let differences = values.into_iter().map(|(key, before)| Difference {
            key,
            before: Some(before),
            revision_after: 0,
        });
        Ok(differences.collect())
    }

    fn each_event(
        &self,
        line: &Line,
        matches: &dyn Fn(&[u8]) -> bool,
        mut visit: impl FnMut(Event),
    ) -> Result<(), backup::Error> {
        self.backups
            .track("searching", line.searched_bytes(), |progress| {
                self.backups
                    .reader
                    .events(line, matches, progress, &mut |event| {
                        visit(event);
                        Ok(())
                    })
            })
    }
}

/// Returns whether a put is a part of a deletion in the window: Kubernetes marks an object before it
/// deletes it, and would delete a marked one again.
fn is_mark(put: &Event, earlier: Option<&KeyValue>, window: &RangeInclusive<i64>) -> bool {
    window.contains(&put.revision)
        && earlier.is_some_and(|kv| kv.create_revision == put.kv.create_revision)
        && as_pair(&put.kv).is_terminating()
}
