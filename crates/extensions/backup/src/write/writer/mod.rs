//! The writer: a state machine that decides what to upload next.
//!
//! Its owner calls [`Writer::begin`] once per interval and when [`Writer::needs_round`], and
//! [`Writer::step`] while [`Writer::is_busy`]. Each call blocks for a few requests to the store.

mod audit;
mod prepare;
mod steps;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::audit::Audits;
use self::upkeep::Upkeep;
use super::chain::{Chain, Head, Verdict};
use super::trace::Base;
use super::upload::{self, Upload};
use super::witness::Capture;
use super::{Ancestry, Clock, ENCRYPTED, Ids, Journal, Lineage, Settings};
use crate::format::RecipientSet;
use crate::store::{Cancel, Store};
use crate::{Error, Point, Time};

/// Times in a history never decrease, so a history whose end is more than this many microseconds
/// ahead of the clock cannot record the times of further changes.
const MAX_HEAD_LEAD_MICROS: i64 = 3_600_000_000;
/// An idle cluster writes an empty increment after this many microseconds, so that its history
/// cannot be mistaken for one that has ended.
const MAX_IDLE_MICROS: i64 = 24 * 3_600_000_000;

/// The components of a [`Writer`].
pub struct WriterParts {
    /// When and how to write.
    pub settings: Settings,
    /// Where to write.
    pub store: Arc<dyn Store>,
    /// The member's data.
    pub source: Arc<mvcc::Store>,
    /// The member's journal.
    pub journal: Arc<Journal>,
    /// The cluster's ID.
    pub cluster: u64,
    /// The member's ID.
    pub member: u64,
    /// The monotonic clock.
    pub uptime: Clock,
    /// Aborts long work.
    pub cancel: Cancel,
}

/// The circumstances of one call of [`Writer::begin`].
#[derive(Clone, Debug)]
pub struct Round {
    /// The history to write to.
    pub lineage: Lineage,
    /// Whether a linearizable read has succeeded since the previous call on the writer returned.
    pub is_current: bool,
    /// Whether to write an increment even if nothing has changed.
    pub is_forced: bool,
    /// Whether to make a full copy, unless one is in progress.
    pub wants_full: bool,
    /// The members that have found their own data to be corrupt or diverged.
    pub suspects: Vec<u64>,
    /// The earlier backups of the member's data.
    pub ancestry: Ancestry,
}

/// What a call on the [`Writer`] has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Work remains, or a full copy has made progress.
    Working,
    /// Everything that the member had applied at the last [`Writer::begin`] is restorable. Until
    /// [`Progress::full`] is known, that relies on the previous writer for the older increments.
    Saved,
    /// Nothing can be written until the member is up to date. The next round should follow soon.
    Waiting,
    /// The history is not this cluster's, for this reason. The owner must start a new one.
    Forked(&'static str),
    /// It must not write plaintext, for this reason. The owner must leave it to another member.
    Yielded(&'static str),
}

/// What a writer knows to be in the store, and what it has put there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The newest restorable state, and its time.
    pub head: Option<(Point, Time)>,
    /// The revision and the time of the newest full copy, once the chain has been listed back to it.
    pub full: Option<(i64, Time)>,
    /// The number of full copies written.
    pub fulls: u64,
    /// The number of gaps recorded.
    pub gaps: u64,
    /// The size of the pieces written, in bytes.
    pub uploaded_bytes: u64,
}

/// A full copy next to the increments.
struct Copy {
    upload: Upload,
    /// The size of the increments since its state, in bytes.
    bytes_since: u64,
    failures: u32,
}

/// The pause after a start that was given up. Each attempt uploads the whole database again.
struct Backoff {
    pause: Duration,
    until: Duration,
    /// Why it was given up. Rounds fail with this error during the pause.
    error: Error,
}

/// Writes the backups of one member.
#[allow(clippy::struct_excessive_bools)] // They are independent facts.
pub struct Writer {
    parts: WriterParts,
    ids: Ids,
    lineage: Option<Lineage>,
    chain: Chain,
    audits: Audits,
    upkeep: Upkeep,
    /// When the next full copy may begin, after one was given up.
    next_copy: Duration,
    /// Set if the last start was given up.
    backoff: Option<Backoff>,
    /// The start or increment in progress.
    next: Option<Upload>,
    /// When the last round began.
    began_at: Duration,
    /// Whether an audit has changed what that round knew.
    needs_round: bool,
    /// Whether the last step of `next` has failed.
    is_stuck: bool,
    /// When that step ended.
    stepped_at: Duration,
    copy: Option<Copy>,
    /// The last error of a full copy, until one has completed.
    copy_error: Option<Error>,
    /// Whether the last step belonged to `copy`.
    was_copying: bool,
    /// Whether the last step belonged to an audit or to pruning.
    was_upkeep: bool,
    counts: Progress,
}

impl Writer {
    /// Creates a writer that knows nothing about the store yet.
    pub fn new(parts: WriterParts, ids: Ids) -> Self {
        Self {
            parts,
            ids,
            lineage: None,
            chain: Chain::default(),
            audits: Audits::default(),
            upkeep: Upkeep::default(),
            next_copy: Duration::ZERO,
            backoff: None,
            next: None,
            began_at: Duration::ZERO,
            needs_round: false,
            is_stuck: false,
            stepped_at: Duration::ZERO,
            copy: None,
            copy_error: None,
            was_copying: false,
            was_upkeep: false,
            counts: Progress::default(),
        }
    }

    /// Returns whether [`Writer::step`] has work.
    pub fn is_busy(&self) -> bool {
        self.next.is_some() || self.copy.is_some() || self.has_upkeep() || self.upkeep.has_sample()
    }

    fn has_upkeep(&self) -> bool {
        self.audits.is_busy() || self.upkeep.pruner.is_busy()
    }

    /// Returns whether an audit, or its result, should not wait for the next interval.
    pub fn needs_round(&self) -> bool {
        self.needs_round || self.audits.should_begin_for_request()
    }

    /// Returns whether the last round is over. A full copy may still be in progress.
    pub fn can_begin(&self) -> bool {
        self.next.is_none()
    }

    /// Returns whether the last step belonged to a full copy, whose steps the owner should pace.
    pub fn was_copying(&self) -> bool {
        self.was_copying
    }

    /// Returns the last error of a full copy, unless one has completed since. Increments can
    /// succeed meanwhile.
    pub fn copy_error(&self) -> Option<&Error> {
        self.copy_error.as_ref()
    }

    /// Returns the state of the backup.
    pub fn progress(&self) -> Progress {
        let head = self.chain.head.filter(|_| self.chain.base != Base::Missing);
        Progress {
            head: head.map(|head| (head.end, head.name.time)),
            full: self
                .chain
                .base
                .copy()
                .map(|base| (base.revision, base.time)),
            ..self.counts
        }
    }

    /// Abandons all uploads, because another member writes now.
    pub fn resign(&mut self) {
        self.abandon_uploads();
        self.lineage = None;
        self.chain = Chain::default();
        self.copy_error = None;
        self.invalidate_audit();
    }

    /// Returns the time on the monotonic clock.
    fn now(&self) -> Duration {
        (self.parts.uptime)()
    }

    /// Captures the member's state, and decides what to upload. Requires [`Writer::can_begin`].
    pub fn begin(&mut self, round: &Round) -> Result<Outcome, Error> {
        if self.lineage != Some(round.lineage) {
            self.resign();
            self.lineage = Some(round.lineage);
        }
        self.was_copying = false;
        self.needs_round = false;
        self.began_at = self.now();
        // Also if nothing has changed: the backup is only safe while the store still has it.
        match self.check_history(round)? {
            Verdict::Own => {}
            Verdict::Ahead => return Ok(Outcome::Waiting),
            Verdict::Forked(reason) => return Ok(Outcome::Forked(reason)),
        }
        if let Some(reason) = self.objection(round)? {
            return Ok(Outcome::Yielded(reason));
        }
        let now = self.now();
        self.upkeep
            .start_sample(now, self.parts.settings.audit_interval);
        let last_clock = self.chain.head.map(|head| head.clock);
        self.parts.journal.clocks().align_with_history(last_clock);
        // The history ends only after a manifest has recorded that its times were wrong.
        let lead = |head: Head| {
            head.name
                .time
                .micros_since(head.clock.time.max(self.parts.journal.now()))
        };
        if round.is_current && self.chain.head.map_or(0, lead) > MAX_HEAD_LEAD_MICROS {
            return Ok(Outcome::Forked(
                "the backup's last time is far ahead of this member's clock",
            ));
        }
        let capture = Capture::take(&self.parts.source)?;
        if self.is_idle(round, capture.point) {
            return Ok(Outcome::Saved);
        }
        match self.continuable_head()? {
            Some(head) => self.begin_increment(round, capture, head)?,
            // An isolated member must not pass its stale state off as the cluster's.
            None if !round.is_current => return Ok(Outcome::Waiting),
            None => {
                // Abandoning a copy waits for the store, and no quota limits this view.
                drop(capture);
                self.abandon_copy();
                self.begin_start(round)?;
            }
        }
        Ok(Outcome::Working)
    }

    /// Returns why the next backup must not be written without encryption, if it must not.
    fn objection(&self, round: &Round) -> Result<Option<&'static str>, Error> {
        if !self.parts.settings.is_undecided() {
            return Ok(None);
        }
        match self.chain.is_encrypted {
            Some(true) => Ok(Some(ENCRYPTED)),
            Some(false) if !self.chain.is_empty && !round.ancestry.was_encrypted => Ok(None),
            _ => round
                .ancestry
                .objection(self.parts.store.as_ref(), self.parts.cluster),
        }
    }

    /// Returns whether the backup already has the state at `point`, with the current settings of
    /// the clock and of encryption, and no full copy is due.
    fn is_idle(&self, round: &Round, point: Point) -> bool {
        let is_saved = |head: Head| {
            head.end.revision == point.revision
                && !self.parts.journal.has_changes(head.end, point)
                && self.parts.journal.now().micros_since(head.name.time) < MAX_IDLE_MICROS
                && head
                    .clock
                    .error(self.parts.journal.clocks().read().0)
                    .is_zero()
                && self.chain.is_encrypted == Some(self.parts.settings.encrypts())
                && !self.has_new_recipients(head)
                && !self.is_copy_due(round, head.recipients)
        };
        let is_restorable =
            self.chain.base != Base::Missing && self.chain.head.is_some_and(is_saved);
        is_restorable && !round.is_forced
    }

    /// Returns whether the keys have changed since `head`. The next upload reports an unreadable file.
    fn has_new_recipients(&self, head: Head) -> bool {
        let earlier = head.recipients.map(|set| set.id);
        self.recipients().is_ok_and(|now| now.id() != earlier)
    }

    /// Returns whether an increment that is encrypted to `recipients` needs a full copy.
    fn is_copy_due(&self, round: &Round, recipients: Option<RecipientSet>) -> bool {
        let (Some(head), None) = (self.chain.head, &self.copy) else {
            return false;
        };
        let Some(base) = self.chain.base.copy() else {
            return round.wants_full
                || self.audits.is_chain_unreadable() && self.next_copy <= self.now();
        };
        let settings = &self.parts.settings;
        let age = self.parts.journal.now().micros_since(base.time);
        let age = Duration::from_micros(age.max(0) as u64);
        let is_old = age >= settings.full_interval && head.name.sequence > base.sequence;
        let is_long =
            self.chain.bytes_since_base > base.bytes.max(settings.min_bytes_between_fulls);
        // Increments never correct what a diverged member has uploaded.
        let is_tainted = round
            .suspects
            .iter()
            .any(|id| self.chain.authors.contains(id));
        // An operator who changes the keys may have lost the old one, or may delete the plaintext.
        let has_other_keys = self.has_other_keys(recipients);
        let is_unsound = is_tainted || self.chain.has_damaged_copy || has_other_keys;
        let is_awaited = round.wants_full || (round.is_forced && has_other_keys);
        let has_failed = self.copy_error.is_some();
        is_awaited
            || (is_old || is_long || is_unsound || has_failed) && self.next_copy <= self.now()
    }

    /// Returns whether the chain needs other keys than those of `recipients`.
    fn has_other_keys(&self, recipients: Option<RecipientSet>) -> bool {
        self.chain.base.copy().is_some_and(|base| {
            recipients.map_or(self.chain.needs_key, |set| set.since > base.sequence)
        })
    }

    /// Returns whether a restore of the head still depends on earlier settings of the encryption,
    /// until the next full copy.
    pub fn is_changing_keys(&self) -> bool {
        let head = self.chain.head;
        head.is_some_and(|head| self.has_other_keys(head.recipients))
    }

    /// Returns the head if an increment can follow it.
    fn continuable_head(&self) -> Result<Option<Head>, Error> {
        if self.chain.base == Base::Missing {
            return Ok(None);
        }
        let Some(head) = self.chain.head else {
            return Ok(None);
        };
        Ok(upload::view_after(&self.parts, head.end.revision)?.map(|_| head))
    }
}
