//! Audits: listings of the newest chain, which find damage. They take one group per step, between
//! the increments. An increment waits only for a listing of the history's end.

use std::collections::VecDeque;
use std::time::Duration;

use super::upkeep::MAX_SAMPLED_MANIFESTS;
use super::{Round, Writer};
use crate::write::chain::{Chain, Verdict};
use crate::write::pruner::Scope;
use crate::write::retention::Window;
use crate::write::trace::{Base, Trace};
use crate::{Error, History, Id, Manifest, Name, Time, format};

/// The pause after an audit is at least this many times the duration of its listings, which leaves
/// time for other work.
const PAUSE_PER_DURATION: u32 = 10;
/// Number of consecutive audits that may fail to reach the full copy before a new one replaces it.
const MAX_FAILED_TRACES: u32 = 3;
/// How long a requested audit reads manifests, newest first. A long chain in a remote store would
/// take minutes, so the rest is left to the samples.
const MAX_READ_TIME: Duration = Duration::from_millis(500);

/// An audit in progress.
#[derive(Debug)]
struct Audit {
    head: Name,
    trace: Trace,
    /// The chain's `bytes_since_base` at `head`.
    bytes_at_head: u64,
    /// The sequence number at which the samples continue.
    sample_from: u64,
    /// The first manifests of the chain from there on, oldest first.
    samples: VecDeque<Name>,
    may_prune: bool,
    /// The number of the last request before it began.
    request: u64,
    /// The duration of its listings.
    took: Duration,
    /// How much longer it may read manifests.
    read_time: Duration,
}

/// The schedule of the audits.
#[derive(Debug, Default)]
pub(super) struct Audits {
    /// Whether the end of the history was found to be this cluster's.
    is_own: bool,
    /// Whether a listing has shown a manifest of a newer release.
    has_newer_format: bool,
    /// When the next one is due.
    next: Duration,
    current: Option<Audit>,
    failed_traces: u32,
    window: Window,
    /// The number of the last request for an audit.
    requested: u64,
    /// The number of the last request after which a whole audit has run.
    completed: u64,
}

impl Audits {
    pub fn is_busy(&self) -> bool {
        self.current.is_some()
    }

    /// Returns whether a request waits while no audit runs. A request never restarts an audit,
    /// because frequent requests would then keep all from completing.
    pub fn should_begin_for_request(&self) -> bool {
        self.requested > self.completed && !self.is_busy()
    }

    /// Returns whether the listing of the chain keeps failing.
    pub fn is_chain_unreadable(&self) -> bool {
        self.failed_traces >= MAX_FAILED_TRACES
    }

    /// Drops the audit in progress, because the chain has changed, and makes the next one due.
    pub fn restart(&mut self) {
        self.current = None;
        self.next = Duration::ZERO;
    }
}

impl Writer {
    /// Asks for an audit that begins after this call, unless `request` is not a new number.
    pub fn request_audit(&mut self, request: u64) {
        self.audits.requested = self.audits.requested.max(request);
    }

    /// Returns the number of the last request whose audit is reflected in [`Writer::progress`].
    pub fn audited_request(&self) -> u64 {
        self.audits.completed
    }

    /// Returns whether the store is known to have no backup of the history.
    pub fn is_history_empty(&self) -> bool {
        self.audits.is_own && self.chain.is_empty
    }

    /// Forgets the results of all listings.
    pub(super) fn invalidate_audit(&mut self) {
        self.audits.is_own = false;
        self.audits.has_newer_format = false;
        self.audits.restart();
        self.upkeep.clear();
    }

    pub(super) fn is_audit_due(&self) -> bool {
        !self.audits.is_busy() && self.audits.next <= self.now()
    }

    fn schedule_audit(&mut self, took: Duration) {
        let pause = (took * PAUSE_PER_DURATION).max(self.parts.settings.audit_interval);
        self.audits.next = self.now() + pause;
    }

    /// Returns whether the writer may append, and begins an audit if one is due.
    pub(super) fn check_history(&mut self, round: &Round) -> Result<Verdict, Error> {
        let newer = Verdict::Forked("a newer release wrote the backup");
        let verdict = if self.audits.has_newer_format {
            Ok(newer)
        } else if self.audits.is_own && self.chain.is_unchanged(self.parts.store.as_ref())? {
            Ok(Verdict::Own)
        } else {
            match self.adopt_end(round) {
                Err(Error::NewerFormat { .. }) => Ok(newer),
                verdict => verdict,
            }
        };
        if !matches!(verdict, Ok(Verdict::Own)) {
            self.invalidate_audit();
        } else if self.is_audit_due() || self.audits.should_begin_for_request() {
            let head = self.chain.head.map(|head| head.name);
            self.begin_audit(round.lineage.history, head, round.is_current);
        }
        verdict
    }

    /// Lists the end of the history, and continues from there if it is this cluster's.
    fn adopt_end(&mut self, round: &Round) -> Result<Verdict, Error> {
        let store = self.parts.store.as_ref();
        let source = self.parts.source.as_ref();
        let end = self
            .upkeep
            .damage
            .mark(History::list_end(store, round.lineage.history)?);
        let state = |chain: &Chain| (chain.head.map(|head| head.name), chain.base);
        let before = state(&self.chain);
        let verdict = self
            .chain
            .adopt(&end, store, source, &round.lineage, round.is_current)?;
        if verdict != Verdict::Own {
            return Ok(verdict);
        }
        let (head, base) = state(&self.chain);
        if head != before.0 || base == Base::Missing {
            // The copy's predecessor may be on another branch now.
            self.abandon_copy();
            let first = end.entries.first().filter(|_| base != Base::Missing);
            let group = first.map_or(0, |entry| format::group_of(entry.name.sequence));
            self.upkeep.pruner.distrust_from(group);
        }
        if (head, base) != before {
            self.audits.restart();
        }
        if let Some((point, _)) = self.progress().head {
            self.parts.journal.saved(point);
        }
        // The window must see the history before this writer's clock has added to it.
        self.oldest_time();
        self.audits.is_own = true;
        Ok(Verdict::Own)
    }

    /// Begins an audit while an upload keeps failing, because the store may be full.
    pub(super) fn audit_while_stuck(&mut self) {
        let Some(lineage) = self.lineage else { return };
        let started = self.now();
        let store = self.parts.store.as_ref();
        let source = self.parts.source.as_ref();
        // The writer's own head must stay as the upload found it.
        let mut chain = Chain::default();
        let verdict = History::list_end(store, lineage.history)
            .and_then(|end| chain.adopt(&end, store, source, &lineage, false));
        self.schedule_audit(self.now().saturating_sub(started));
        // The upload reports a store that cannot be reached.
        if matches!(verdict, Ok(Verdict::Own)) {
            self.begin_audit(lineage.history, chain.head.map(|head| head.name), true);
        }
    }

    fn begin_audit(&mut self, history: Id, head: Option<Name>, may_prune: bool) {
        let Some(head) = head else {
            return self.upkeep.pruner.begin(history, None);
        };
        let is_requested = self.audits.requested > self.audits.completed;
        self.audits.current = Some(Audit {
            head,
            trace: Trace::new(&head),
            bytes_at_head: self.chain.bytes_since_base,
            sample_from: self.upkeep.next_sampled(self.chain.base.copy()),
            samples: VecDeque::new(),
            may_prune,
            request: self.audits.requested,
            took: Duration::ZERO,
            read_time: if is_requested {
                MAX_READ_TIME
            } else {
                Duration::ZERO
            },
        });
    }

    /// Lists the next older group of the newest chain.
    pub(super) fn step_audit(&mut self) -> Result<(), Error> {
        let Some(mut audit) = self.audits.current.take() else {
            return Ok(());
        };
        let started = self.now();
        let entered_at = audit.trace.sequence();
        let store = self.parts.store.as_ref();
        let group = format::group_of(entered_at);
        let listed = History::list_group(store, audit.head.history, group);
        audit.took += self.now().saturating_sub(started);
        let mut part = match listed {
            Ok(part) => self.upkeep.damage.mark(part),
            Err(error) => return self.audit_failed(error, audit.took),
        };
        while let Some(name) = self.find_corrupt_manifest(&mut audit, &part) {
            self.upkeep.damage.insert(name.id);
            part.exclude(|id| id == name.id);
        }
        let chain = audit.trace.advance(&part);
        let passed = audit.trace.sequence() + 1..=entered_at;
        for tip in part.tips() {
            if passed.contains(&tip.sequence) && !chain.contains(&tip) {
                self.chain.note_branch(tip);
            }
        }
        for name in chain
            .iter()
            .filter(|name| name.sequence >= audit.sample_from)
        {
            audit.samples.truncate(MAX_SAMPLED_MANIFESTS - 1);
            audit.samples.push_front(*name);
        }
        if audit.trace.base == Base::Untraced {
            self.audits.current = Some(audit);
        } else {
            self.finish_audit(audit);
        }
        Ok(())
    }

    /// Reads the chain's manifests in `part`. A name has the size of the pieces but not its own, so a
    /// listing does not show a truncated manifest.
    fn find_corrupt_manifest(&self, audit: &mut Audit, part: &History) -> Option<Name> {
        let mut chain = audit.trace.clone().advance(part).into_iter();
        while !audit.read_time.is_zero() {
            let name = chain.next()?;
            let started = self.now();
            let read = Manifest::read(self.parts.store.as_ref(), &name);
            let took = self.now().saturating_sub(started);
            audit.read_time = audit.read_time.saturating_sub(took);
            if let Err(error) = read {
                tracing::warn!(%error, "failed to read a backup back");
                return error.damaged_object().map(|_| name);
            }
        }
        None
    }

    fn audit_failed(&mut self, error: Error, took: Duration) -> Result<(), Error> {
        // A request must not rely on an earlier audit.
        if self.audits.requested > self.audits.completed && self.chain.base != Base::Missing {
            self.chain.base = Base::Untraced;
        }
        match error {
            Error::NewerFormat { .. } => {
                self.invalidate_audit();
                self.audits.has_newer_format = true;
            }
            // An earlier audit has seen the whole chain.
            Error::Store(_) if self.chain.base != Base::Untraced => {
                tracing::warn!(%error, "failed to list the backups");
            }
            _ => {
                self.audits.failed_traces = self.audits.failed_traces.saturating_add(1);
                return Err(error);
            }
        }
        self.schedule_audit(took);
        Ok(())
    }

    fn finish_audit(&mut self, audit: Audit) {
        self.schedule_audit(audit.took);
        self.audits.failed_traces = 0;
        self.audits.completed = audit.request;
        let chain = &mut self.chain;
        let head = audit.head;
        let base = audit.trace.base.copy();
        // A start stays due, because the database may lack the records after the head.
        if chain.base != Base::Missing {
            let before = (chain.base, chain.has_damaged_copy);
            let added = chain.bytes_since_base.saturating_sub(audit.bytes_at_head);
            chain.set_base(&audit.trace, added);
            self.needs_round |= (chain.base, chain.has_damaged_copy) != before;
        }
        if let Some(base) = base {
            self.upkeep.plan_samples(base, audit.samples.into());
            self.upkeep
                .start_sample(self.now(), self.parts.settings.audit_interval);
        } else {
            // A history that is damaged at its end keeps everything until it has a new full copy.
            self.upkeep.clear();
            if self.copy.is_some() {
                self.abandon_copy();
            }
        }
        let scope = self
            .oldest_time()
            .zip(base)
            .map(|(oldest_time, base)| Scope {
                oldest_time,
                head,
                base,
            });
        if audit.may_prune {
            self.upkeep.pruner.begin(head.history, scope);
        }
    }

    fn oldest_time(&mut self) -> Option<Time> {
        let wall = self.parts.journal.now();
        let uptime = self.now();
        let last_backup = self.chain.head.map(|head| head.name.time);
        self.audits
            .window
            .start(last_backup, wall, uptime, self.parts.settings.retention)
    }
}
