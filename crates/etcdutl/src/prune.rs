//! `etcdutl backup prune`: deletes whole histories that have ended.
//!
//! A history has ended if an intact descendant began after its last backup, and that backup is old.
//! The descendant alone proves nothing, because it may be a drill next to an idle cluster. Such a
//! cluster still writes once a day.

use std::time::Duration;

use backup::store::Store;
use backup::{History, Id, Name, Target, format_time};
use go_compat::GoDuration;

use crate::backups::{Backups, Source, ends};
use crate::lineage::{Lineage, Outline};
use crate::{Error, Interrupt, clock};

/// Number of objects that are deleted between two checks for a signal.
const MAX_DELETIONS_PER_CALL: usize = 200;

/// Options of `backup prune`. The fields correspond to its flags.
#[derive(Clone, Debug)]
pub struct Prune {
    /// The backups. With a history, only that one is considered.
    pub source: Source,
    /// Histories with a more recent backup are kept.
    pub older_than: Duration,
    /// Whether the chosen history is deleted even if nothing shows that it has ended.
    pub force: bool,
    /// Whether to delete nothing.
    pub dry_run: bool,
}

/// What happens to one history.
#[derive(Clone, Debug)]
pub struct Decision {
    /// The history.
    pub history: Outline,
    /// The size of its pieces in bytes.
    pub bytes: u64,
    /// Whether it is deleted, or would be.
    pub is_pruned: bool,
    /// Why.
    pub reason: String,
}

/// The histories at a URL, and what is known about their integrity.
struct Planner<'p> {
    options: &'p Prune,
    backups: &'p Backups<'p>,
    lineage: Lineage,
    /// The result for each history that has been verified.
    is_intact: Vec<Option<bool>>,
}

impl Prune {
    /// Decides on every history, and then deletes those that have ended.
    pub fn run(&self, interrupt: &Interrupt) -> Result<Vec<Decision>, Error> {
        let backups = Backups::open(&self.source.with_all_histories(), interrupt)?;
        let mut planner = Planner {
            options: self,
            backups: &backups,
            lineage: Lineage::read(&backups)?,
            is_intact: vec![None; backups.histories.len()],
        };
        let decisions = match self.source.history.as_str() {
            "" => planner.decide_all()?,
            chosen => vec![planner.decide_chosen(chosen)?],
        };
        // Oldest first, so that an interrupted run leaves the line of descent unbroken.
        for decision in decisions.iter().filter(|d| d.is_pruned && !self.dry_run) {
            self.delete(backups.reader.store.as_ref(), &decision.history, interrupt)?;
        }
        Ok(decisions)
    }

    /// Deletes the manifests before the pieces, so that what an interruption leaves cannot seem
    /// restorable. The last manifest goes last, so that the next run finds the history again.
    fn delete(
        &self,
        store: &dyn Store,
        history: &Outline,
        interrupt: &Interrupt,
    ) -> Result<(), Error> {
        let id = history.id;
        let current = History::list(store, id)?;
        if !current.entries.is_empty() && ends(&current).1 != history.last {
            return Err(Error::Other(format!(
                "history {id} has not ended: a cluster has just written to it"
            )));
        }
        let [mut manifests, pieces] = current.objects();
        let last = history.last.object();
        manifests.retain(|name| *name != last);
        for names in [manifests, pieces, vec![last]] {
            for chunk in names.chunks(MAX_DELETIONS_PER_CALL) {
                interrupt.check()?;
                store.delete(chunk)?;
            }
        }
        if let Some(root) = self.source.directory() {
            for dir in ["manifests", "data", ""] {
                // This fails for a directory with foreign files, which stays.
                let _ = std::fs::remove_dir(root.join(id.to_string()).join(dir));
            }
        }
        Ok(())
    }
}

impl Planner<'_> {
    fn decide_all(&mut self) -> Result<Vec<Decision>, Error> {
        let positions = 0..self.lineage.0.len();
        positions.map(|at| self.decide(at)).collect()
    }

    /// Fails unless the history that the operator has named can be deleted.
    fn decide_chosen(&mut self, chosen: &str) -> Result<Decision, Error> {
        let is_chosen = |history: &Outline| chosen.parse::<Id>() == Ok(history.id);
        let Some(at) = self.lineage.0.iter().position(is_chosen) else {
            let url = &self.options.source.url;
            return Err(Error::Other(format!(
                "there is no history {chosen} at {url}"
            )));
        };
        if self.options.force {
            return Ok(self.decision(at, true, "--force".to_owned()));
        }
        let decision = self.decide(at)?;
        if !decision.is_pruned {
            return Err(Error::Other(format!(
                "history {chosen} is kept: {}. If no cluster writes to it and you do not need it, pass --force",
                decision.reason
            )));
        }
        Ok(decision)
    }

    /// A successor must descend from the history, because unrelated clusters may share a URL.
    fn decide(&mut self, at: usize) -> Result<Decision, Error> {
        let history = self.lineage.0[at];
        let later = (0..self.lineage.0.len()).rev();
        let mut later: Vec<usize> = later
            .filter(|other| self.lineage.0[*other].began_after(history.last.time))
            .collect();
        let kept = |planner: &Self, reason: &str| Ok(planner.decision(at, false, reason.into()));
        if later.is_empty() {
            return kept(self, "no history began after its last backup");
        }
        later.retain(|other| self.lineage.descends(&self.lineage.0[*other], history.id));
        if later.is_empty() {
            return kept(self, "no later history descends from it");
        }
        let older_than = self.options.older_than;
        if !older_than.is_zero() && age(&history.last) < older_than {
            let reason = format!(
                "its last backup is more recent than --older-than {}",
                GoDuration(older_than)
            );
            return kept(self, &reason);
        }
        for other in later {
            if self.is_intact(other)? {
                let Outline { id, first, .. } = self.lineage.0[other];
                let reason = format!("history {id} follows it from {}", format_time(first.time));
                return Ok(self.decision(at, true, reason));
            }
        }
        kept(
            self,
            "the later histories are damaged; see 'etcdutl backup verify'",
        )
    }

    /// Reads all objects of a history, once.
    fn is_intact(&mut self, at: usize) -> Result<bool, Error> {
        if let Some(known) = self.is_intact[at] {
            return Ok(known);
        }
        let backups = self.backups;
        let history = &self.backups.histories[at];
        let verification = backups.track("verifying", history.bytes(), |progress| {
            backups.reader.verify(history, progress)
        })?;
        let is_intact =
            verification.problems.is_empty() && history.line().plan(Target::Latest).is_ok();
        Ok(*self.is_intact[at].insert(is_intact))
    }

    fn decision(&self, at: usize, is_pruned: bool, reason: String) -> Decision {
        Decision {
            history: self.lineage.0[at],
            bytes: self.backups.histories[at].bytes(),
            is_pruned,
            reason,
        }
    }
}

fn age(manifest: &Name) -> Duration {
    let micros = clock::backup_time().micros_since(manifest.time);
    Duration::from_micros(micros.max(0) as u64)
}
