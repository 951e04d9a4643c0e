//! The deletions before the latest one, which the user may have meant instead.
//!
//! A routine deletion can follow the mistake, or an interrupted `--apply`. The latter shows in the history:
//! some keys of a deletion have their old value again, and others are still missing.

use std::collections::BTreeMap;

use cli::Failure;

use super::Undelete;
use super::report::counted;
use super::restore::Remains;
use super::slice::{Slice, Window};
use super::stop::Stop;

/// Number of revisions before the latest deletion that are reviewed. etcd can take 0.1 s for 1,000.
const REVIEWED_REVISIONS: i64 = 50_000;

impl Undelete {
    /// Returns notes about the history before the deletion at `latest`. With `--apply`, it fails if an
    /// earlier deletion is only partly undone.
    pub(super) async fn review_earlier(&self, latest: i64) -> Result<Vec<String>, Stop> {
        if !self.selection.is_prefix {
            return Ok(Vec::new());
        }
        let oldest = *self.cluster.readable(&self.range).await?.start();
        let since = (oldest + 1).max(latest - REVIEWED_REVISIONS);
        let all = self.remains(since, latest - 1).await?;
        if self.applies
            && let Some((revision, remains)) = all.iter().rfind(|(_, it)| it.is_partly_restored)
        {
            return Err(self.ambiguous(*revision, remains.missing, latest));
        }
        let mut notes = Vec::new();
        let largest = all.iter().max_by_key(|(_, it)| it.missing);
        if let Some((first, (revision, remains))) = all.keys().next().zip(largest) {
            let window = Window {
                since: *first,
                until: Some(latest - 1),
            };
            notes.push(format!(
                "earlier deletions have left {} missing, {} of them at revision {revision}. To list them, run: {}",
                counted(all.values().map(|it| it.missing).sum(), "key"),
                remains.missing,
                self.advice.preview(window)
            ));
        }
        if since > oldest + 1 {
            notes.push(format!(
                "the history before revision {since} was not searched. --since {} lists all its deletions.",
                oldest + 1
            ));
        } else if oldest > 1 {
            notes.push(format!(
                "the history before revision {oldest} is compacted. For deletions up to then, --since 1 leads to the backups."
            ));
        }
        Ok(notes)
    }

    /// Returns the deletions that have left keys missing, by revision.
    async fn remains(&self, since: i64, until: i64) -> Result<BTreeMap<i64, Remains>, Stop> {
        let window = Window {
            since,
            until: Some(until),
        };
        let mut all = BTreeMap::new();
        let mut rest = (since <= until).then(|| self.range.clone());
        while let Some(range) = rest {
            let slice = Slice::read(&self.cluster, &range, window).await?;
            self.restorer(window, false).tally(&slice, &mut all).await?;
            rest = slice.rest();
        }
        all.retain(|_, it| it.missing > 0);
        Ok(all)
    }

    fn ambiguous(&self, earlier: i64, missing: u64, latest: i64) -> Stop {
        let command = |revision| self.advice.apply(Window::at(revision));
        Stop::Failed(Failure {
            advice: vec![
                format!("To finish revision {earlier}, run:"),
                format!("  {}", command(earlier)),
                format!("To undo the latest deletion instead, use --rev {latest}."),
            ],
            ..Failure::error(format!(
                "the deletion at revision {earlier} is only partly undone, with {} missing, and is no longer the latest; nothing was written",
                counted(missing, "key")
            ))
        })
    }
}
