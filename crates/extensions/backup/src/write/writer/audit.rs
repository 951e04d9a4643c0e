//! Audits: complete listings of the history, which find damage and obsolete objects.

use std::time::Duration;

use super::{Round, Writer};
use crate::write::chain::{Chain, Verdict};
use crate::write::retention::{self, Window};
use crate::{Error, History, Id, Time};

/// Number of abandoned uploads that are remembered. Older ones stay until retention removes them.
const MAX_ABANDONED: usize = 64;
/// Increments wait for an audit, so the pause after one is at least this many times its duration.
const PAUSE_PER_DURATION: u32 = 10;

/// The schedule of the audits.
#[derive(Debug, Default)]
pub(super) struct Audits {
    /// When the next one is due. `None` means that nothing may be written before one succeeds.
    next: Option<Duration>,
    window: Window,
    /// The uploads of this writer that never got a manifest.
    abandoned: Vec<Id>,
}

impl Audits {
    /// Makes the next audit due.
    pub fn hasten(&mut self) {
        self.next = self.next.and(Some(Duration::ZERO));
    }

    pub fn note_abandoned(&mut self, upload: Id) {
        if self.abandoned.len() == MAX_ABANDONED {
            self.abandoned.remove(0);
        }
        self.abandoned.push(upload);
    }
}

impl Writer {
    /// Forgets the result of the last audit.
    pub(super) fn invalidate_audit(&mut self) {
        self.audits.next = None;
        self.upkeep.clear();
    }

    fn list_history(&mut self, id: Id) -> Result<History, Error> {
        let mut history = History::list(self.parts.store.as_ref(), id)?;
        self.upkeep.exclude_damage(&mut history);
        Ok(history)
    }

    pub(super) fn is_audit_due(&self) -> bool {
        self.audits.next.is_none_or(|due| due <= self.now())
    }

    fn schedule_audit(&mut self, last_started: Duration) {
        let now = self.now();
        let pause = now.saturating_sub(last_started) * PAUSE_PER_DURATION;
        self.audits.next = Some(now + pause.max(self.parts.settings.audit_interval));
    }

    /// Returns whether the writer may append. Lists the end of the history, and all of it if that
    /// has changed or an audit is due.
    pub(super) fn check_history(&mut self, round: &Round) -> Result<Verdict, Error> {
        let is_unchanged =
            self.audits.next.is_some() && self.chain.is_unchanged(self.parts.store.as_ref())?;
        if is_unchanged && !self.is_audit_due() {
            return Ok(Verdict::Own);
        }
        let started = self.now();
        match self.audit(round) {
            Ok(Verdict::Own) => {}
            Err(Error::NewerFormat { .. }) => {
                self.invalidate_audit();
                return Ok(Verdict::Forked("a newer release wrote the backup"));
            }
            // An increment needs only the end of the history.
            Err(error @ Error::Store(_)) if is_unchanged => {
                tracing::warn!(%error, "failed to list the backups");
            }
            other => {
                self.invalidate_audit();
                return other;
            }
        }
        self.schedule_audit(started);
        Ok(Verdict::Own)
    }

    /// Lists the whole history, checks that it is this cluster's, and finds what to delete.
    fn audit(&mut self, round: &Round) -> Result<Verdict, Error> {
        let history = self.list_history(round.lineage.history)?;
        let (store, source) = (self.parts.store.as_ref(), self.parts.source.as_ref());
        let before = self.chain.head.map(|head| head.name);
        let verdict =
            self.chain
                .adopt(&history, store, source, &round.lineage, round.is_current)?;
        if verdict != Verdict::Own {
            return Ok(verdict);
        }
        if self.chain.head.map(|head| head.name) != before || self.chain.base.is_none() {
            // The copy's predecessor may be on another branch now.
            self.abandon_copy();
        }
        if let Some((end, _)) = self.progress().head {
            self.parts.journal.saved(end);
        }
        // The window must see the history before this writer's clock has added to it.
        let oldest_time = self.oldest_time(&history);
        if round.is_current {
            self.find_garbage(&history, oldest_time);
        }
        self.upkeep.plan_samples(&history);
        Ok(Verdict::Own)
    }

    /// Finds what to delete while an upload keeps failing, because the store may be full.
    pub(super) fn audit_while_stuck(&mut self) {
        let Some(lineage) = self.lineage else { return };
        let started = self.now();
        let listed = self.list_history(lineage.history);
        let (store, source) = (self.parts.store.as_ref(), self.parts.source.as_ref());
        // The writer's own chain must stay as the upload found it.
        let is_own = |history: &History| {
            let verdict = Chain::default().adopt(history, store, source, &lineage, false);
            matches!(verdict, Ok(Verdict::Own))
        };
        // The upload reports a store that cannot be reached.
        if let Some(history) = listed.ok().filter(is_own) {
            let oldest_time = self.oldest_time(&history);
            self.find_garbage(&history, oldest_time);
        }
        self.schedule_audit(started);
    }

    fn oldest_time(&mut self, history: &History) -> Option<Time> {
        let (wall, uptime) = (self.parts.journal.now(), self.now());
        self.audits
            .window
            .start(history, wall, uptime, self.parts.settings.retention)
    }

    fn find_garbage(&mut self, history: &History, oldest_time: Option<Time>) {
        let obsolete = retention::obsolete(history, oldest_time, &self.audits.abandoned);
        self.upkeep.plan_deletions(history, obsolete);
    }
}
