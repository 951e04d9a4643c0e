//! The writer: a state machine that decides what to upload next.
//!
//! Its owner calls [`Writer::begin`] once per interval, and [`Writer::step`] while
//! [`Writer::is_busy`]. Each call blocks for a few requests to the store.

use std::sync::Arc;
use std::time::Duration;

use backend::Bucket;
use serde::{Deserialize, Serialize};

use super::chain::{Chain, Head, Verdict};
use super::journal::{Chunks, dump_state};
use super::upload::{self, Step, Upload};
use super::witness::Capture;
use super::{Ids, Journal, Lineage, Settings, retention};
use crate::format::record::Stamp;
use crate::store::{Cancel, Store};
use crate::{Error, FORMAT, History, Id, Kind, Manifest, Name, Point, Recipients, format_time};

/// Maximum number of objects deleted before the next increment.
const MAX_DELETIONS_PER_ROUND: usize = 5000;
/// A full copy gives up its view after this many consecutive failures.
const MAX_COPY_FAILURES: u32 = 5;
/// Number of abandoned uploads that are remembered. Older ones stay until retention removes them.
const MAX_ABANDONED: usize = 64;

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
    /// Aborts long work.
    pub cancel: Cancel,
}

/// The circumstances of one call of [`Writer::begin`].
#[derive(Clone, Copy, Debug)]
pub struct Round {
    /// The history to write to.
    pub lineage: Lineage,
    /// The time on the monotonic clock.
    pub now: Duration,
    /// Whether a linearizable read has succeeded since the previous call on the writer returned.
    pub is_current: bool,
    /// Whether to write an increment even if nothing has changed.
    pub is_forced: bool,
    /// Whether to make a full copy, unless one is in progress.
    pub wants_full: bool,
}

/// What a call on the [`Writer`] has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Work remains, or a full copy has made progress.
    Working,
    /// Everything that the member had applied at the last [`Writer::begin`] is restorable.
    Saved,
    /// Nothing can be written until the member is up to date. The next round should follow soon.
    Waiting,
    /// The history is not this cluster's, for this reason. The owner must start a new one.
    Forked(&'static str),
}

/// What a writer knows to be in the store, and what it has put there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The newest restorable state, and its time in microseconds since the Unix epoch.
    pub head: Option<(Point, i64)>,
    /// The revision and the time of the newest full copy.
    pub full: Option<(i64, i64)>,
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

/// Writes the backups of one member.
pub struct Writer {
    parts: WriterParts,
    ids: Ids,
    lineage: Option<Lineage>,
    chain: Chain,
    /// When the whole history must be listed again. `None` means at once.
    next_audit: Option<Duration>,
    /// When the next full copy may begin, after one was given up.
    next_copy: Duration,
    /// The time of the last round.
    now: Duration,
    /// The start or increment in progress.
    next: Option<Upload>,
    copy: Option<Copy>,
    /// Whether the last step belonged to `copy`.
    was_copying: bool,
    abandoned: Vec<Id>,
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
            next_audit: None,
            next_copy: Duration::ZERO,
            now: Duration::ZERO,
            next: None,
            copy: None,
            was_copying: false,
            abandoned: Vec::new(),
            counts: Progress::default(),
        }
    }

    /// Returns whether [`Writer::step`] has work.
    pub fn is_busy(&self) -> bool {
        self.next.is_some() || self.copy.is_some()
    }

    /// Returns whether the last round is over. A full copy may still be in progress.
    pub fn can_begin(&self) -> bool {
        self.next.is_none()
    }

    /// Returns whether the last step belonged to a full copy, whose steps the owner should pace.
    pub fn was_copying(&self) -> bool {
        self.was_copying
    }

    /// Returns the state of the backup.
    pub fn progress(&self) -> Progress {
        let head = self.chain.head.filter(|_| self.chain.base.is_some());
        Progress {
            head: head.map(|head| (head.end, head.name.time)),
            full: self.chain.base.map(|base| (base.revision, base.time)),
            ..self.counts
        }
    }

    /// Abandons all uploads, because another member writes now.
    pub fn resign(&mut self) {
        self.abandon_uploads();
        (self.lineage, self.chain) = (None, Chain::default());
        self.next_audit = None;
    }

    fn abandon_uploads(&mut self) {
        if let Some(upload) = self.next.take() {
            self.abandon(&upload);
        }
        self.abandon_copy();
    }

    fn abandon_copy(&mut self) {
        if let Some(copy) = self.copy.take() {
            self.abandon(&copy.upload);
            self.next_copy = self.now + self.parts.settings.hold;
        }
        self.parts.journal.set_copy(None);
    }

    fn abandon(&mut self, upload: &Upload) {
        if !upload.may_be_published() && self.abandoned.len() < MAX_ABANDONED {
            self.abandoned.push(upload.manifest.upload);
        }
    }

    /// Captures the member's state, and decides what to upload. Requires [`Writer::can_begin`].
    pub fn begin(&mut self, round: &Round) -> Result<Outcome, Error> {
        if self.lineage != Some(round.lineage) {
            self.resign();
            self.lineage = Some(round.lineage);
        }
        (self.now, self.was_copying) = (round.now, false);
        let is_audit_due = self.next_audit.is_none_or(|due| due <= round.now);
        if !is_audit_due && self.is_idle(round, Capture::take(&self.parts.source)?.point) {
            return Ok(Outcome::Saved);
        }
        if is_audit_due || !self.chain.is_unchanged(self.parts.store.as_ref())? {
            match self.audit(round)? {
                Verdict::Own => {}
                Verdict::Ahead => return Ok(Outcome::Waiting),
                Verdict::Forked(reason) => return Ok(Outcome::Forked(reason)),
            }
        }
        let capture = Capture::take(&self.parts.source)?;
        if self.is_idle(round, capture.point) {
            return Ok(Outcome::Saved);
        }
        match self.continuable_head()? {
            Some(head) => self.begin_increment(round, capture, head)?,
            // An isolated member must not pass its stale state off as the cluster's.
            None if !round.is_current => return Ok(Outcome::Waiting),
            None => self.begin_start(round, capture)?,
        }
        Ok(Outcome::Working)
    }

    /// Returns whether the backup already has the state at `point`, and no full copy is due.
    fn is_idle(&self, round: &Round, point: Point) -> bool {
        let is_saved = |head: Head| {
            head.end.revision == point.revision && !self.parts.journal.has_changes(head.end, point)
        };
        let is_restorable = self.chain.base.is_some() && self.chain.head.is_some_and(is_saved);
        is_restorable && !round.is_forced && !self.is_copy_due(round)
    }

    fn is_copy_due(&self, round: &Round) -> bool {
        let (Some(base), Some(head), None) = (self.chain.base, self.chain.head, &self.copy) else {
            return false;
        };
        let settings = &self.parts.settings;
        let age = Duration::from_micros((self.parts.journal.now() - base.time).max(0) as u64);
        let is_old = age >= settings.full_interval && head.name.sequence > base.sequence;
        let is_long =
            self.chain.bytes_since_base > base.bytes.max(settings.min_bytes_between_fulls);
        round.wants_full || (is_old || is_long) && self.next_copy <= round.now
    }

    /// Returns the head if an increment can follow it.
    fn continuable_head(&self) -> Result<Option<Head>, Error> {
        let Some(head) = self.chain.head.filter(|_| self.chain.base.is_some()) else {
            return Ok(None);
        };
        Ok(upload::view_after(&self.parts, head.end.revision)?.map(|_| head))
    }

    /// Lists the whole history, checks that it is this cluster's, and prunes it.
    fn audit(&mut self, round: &Round) -> Result<Verdict, Error> {
        let (store, source) = (self.parts.store.as_ref(), self.parts.source.as_ref());
        let before = self.chain.head.map(|head| head.name);
        self.next_audit = None;
        let audited = History::list(store, round.lineage.history).and_then(|history| {
            let verdict =
                self.chain
                    .adopt(&history, (store, source), &round.lineage, round.is_current)?;
            Ok((history, verdict))
        });
        let history = match audited {
            Ok((history, Verdict::Own)) => history,
            Ok((_, verdict)) => return Ok(verdict),
            Err(Error::NewerFormat { .. }) => {
                return Ok(Verdict::Forked("a newer release wrote the backup"));
            }
            Err(error) => return Err(error),
        };
        if self.chain.head.map(|head| head.name) != before || self.chain.base.is_none() {
            // The copy's predecessor may be on another branch now.
            self.abandon_copy();
        }
        if let Some((end, _)) = self.progress().head {
            self.parts.journal.saved(end);
        }
        // Only a member that has appended to the head itself deletes anything.
        let may_prune = round.is_current && before.is_some() && !self.chain.is_adopted;
        if !may_prune || self.prune(&history) {
            self.next_audit = Some(round.now + self.parts.settings.audit_interval);
        }
        Ok(Verdict::Own)
    }

    /// Deletes obsolete objects. Returns `false` if the next round should delete more.
    fn prune(&mut self, history: &History) -> bool {
        let retention =
            i64::try_from(self.parts.settings.retention.as_micros()).unwrap_or(i64::MAX);
        let oldest_time = (retention > 0).then(|| self.parts.journal.now() - retention);
        let mut names = retention::obsolete(history, oldest_time, &self.abandoned);
        let is_all = names.len() <= MAX_DELETIONS_PER_ROUND;
        names.truncate(MAX_DELETIONS_PER_ROUND);
        if !names.is_empty() {
            if let Err(error) = self.parts.store.delete(&names) {
                // A locked bucket refuses deletions, and the backups are complete without them.
                tracing::warn!(%error, "failed to delete old backups");
                return true;
            }
            tracing::info!(history = %history.id, objects = names.len(), "deleted old backups");
        }
        if is_all {
            self.abandoned.clear();
        }
        is_all
    }

    /// Returns the manifest that follows the head, without pieces.
    fn manifest(
        &mut self,
        kind: Kind,
        lineage: &Lineage,
        capture: &Capture,
    ) -> Result<Manifest, Error> {
        let head = self.chain.head.map(|head| head.name);
        let version = capture.view.get(Bucket::Meta, b"storageVersion")?;
        Ok(Manifest {
            format: FORMAT,
            kind,
            history: lineage.history,
            parent: lineage.parent,
            sequence: head.map_or(1, |head| head.sequence + 1),
            previous: head.map(|head| head.id),
            upload: self.ids.id(),
            cluster: Id(self.parts.cluster),
            member: Id(self.parts.member),
            end: capture.point,
            // The previous writer's clock may have been ahead.
            time: self
                .parts
                .journal
                .now()
                .max(head.map_or(0, |head| head.time) + 1),
            exact_from: 0,
            storage_version: version.map(|version| String::from_utf8_lossy(&version).into_owned()),
            witnesses: capture.witnesses(&self.parts.source, lineage)?,
            encrypted: !self.parts.settings.recipients.is_empty(),
            pieces: Vec::new(),
        })
    }

    fn recipients(&self) -> Result<Recipients, Error> {
        Recipients::load(&self.parts.settings.recipients)
    }

    /// Prepares the upload of all of `capture`, and pins it.
    fn full_upload(&self, manifest: Manifest, capture: Capture) -> Result<Upload, Error> {
        let mut state = Chunks::default();
        state.reset(end_stamp(&manifest, false), dump_state(&capture.view)?);
        let upload = Upload::new(
            manifest,
            self.recipients()?,
            state.finish(),
            (-1, Vec::new()),
        );
        self.parts.journal.set_copy(Some(capture.view));
        Ok(upload)
    }

    fn begin_start(&mut self, round: &Round, capture: Capture) -> Result<(), Error> {
        self.abandon_copy();
        let (manifest, revision) = (
            self.manifest(Kind::Start, &round.lineage, &capture)?,
            capture.point.revision,
        );
        self.next = Some(self.full_upload(manifest, capture)?);
        self.parts.journal.uploaded(revision);
        Ok(())
    }

    fn begin_increment(
        &mut self,
        round: &Round,
        capture: Capture,
        head: Head,
    ) -> Result<(), Error> {
        let mut manifest = self.manifest(Kind::Increment, &round.lineage, &capture)?;
        let mut extract = self.parts.journal.extract(head.end, capture.point)?;
        manifest.exact_from = extract.exact_from.unwrap_or(capture.point.revision);
        if extract.exact_from.is_none() || self.chain.is_adopted {
            let with_revision =
                extract.exact_from.is_none() && manifest.exact_from > head.end.revision;
            extract.state.reset(
                end_stamp(&manifest, with_revision),
                dump_state(&capture.view)?,
            );
        }
        let mut earliest = head.name.time + 1;
        for (_, time) in &mut extract.times {
            earliest = (*time).clamp(earliest, manifest.time);
            *time = earliest;
        }
        let (state, keys) = (extract.state.finish(), (head.end.revision, extract.times));
        let increment = Upload::new(manifest.clone(), self.recipients()?, state, keys);
        if self.is_copy_due(round) {
            // Its predecessor is filled in once the increment has an ID.
            (manifest.kind, manifest.upload) = (Kind::Full, self.ids.id());
            (manifest.previous, manifest.exact_from) = (None, 0);
            self.copy = Some(Copy {
                upload: self.full_upload(manifest, capture)?,
                bytes_since: 0,
                failures: 0,
            });
        }
        self.next = Some(increment);
        Ok(())
    }

    /// Stores the next object. Increments and a full copy take turns, so that neither starves.
    pub fn step(&mut self) -> Result<Outcome, Error> {
        let is_linked = |copy: &Copy| copy.upload.manifest.previous.is_some();
        let is_turn = self.next.is_none() || !self.was_copying;
        if is_turn && self.copy.as_ref().is_some_and(is_linked) {
            self.was_copying = true;
            return self.step_copy();
        }
        let Some(upload) = &mut self.next else {
            return Ok(Outcome::Working);
        };
        self.was_copying = upload.manifest.kind == Kind::Start;
        let (end, is_start) = (upload.manifest.end, self.was_copying);
        match upload.step(&self.parts) {
            Ok(Step::Stored(bytes)) => self.counts.uploaded_bytes += bytes,
            Ok(Step::Published(name)) => {
                self.next = None;
                self.published(name, end);
                return Ok(Outcome::Saved);
            }
            Ok(Step::Lost) => {
                self.abandon_uploads();
                if is_start {
                    return Err(outgrown());
                }
                self.chain.base = None;
                return Ok(Outcome::Waiting);
            }
            // The pinned view keeps a corrupt record even after its repair.
            Err(error @ Error::Source(_)) if is_start => {
                self.abandon_uploads();
                return Err(error);
            }
            Err(error) => return Err(error),
        }
        Ok(Outcome::Working)
    }

    fn step_copy(&mut self) -> Result<Outcome, Error> {
        let Some(copy) = &mut self.copy else {
            return Ok(Outcome::Working);
        };
        match copy.upload.step(&self.parts) {
            Ok(Step::Stored(bytes)) => {
                copy.failures = 0;
                self.counts.uploaded_bytes += bytes;
            }
            Ok(Step::Published(name)) => {
                self.chain
                    .add(name, copy.upload.manifest.end, copy.bytes_since);
                self.copy = None;
                self.copied(&name);
            }
            Ok(Step::Lost) => {
                self.abandon_copy();
                return Err(outgrown());
            }
            Err(error) => {
                copy.failures += 1;
                if copy.failures >= MAX_COPY_FAILURES || matches!(error, Error::Source(_)) {
                    self.abandon_copy();
                }
                return Err(error);
            }
        }
        Ok(Outcome::Working)
    }

    fn published(&mut self, name: Name, end: Point) {
        if name.kind == Kind::Start {
            if let Some(Head { name: before, .. }) = self.chain.head {
                self.counts.gaps += 1;
                tracing::warn!(
                    history = %name.history,
                    "after-revision" = before.revision,
                    "after-time" = format_time(before.time),
                    "before-revision" = name.revision,
                    "the backup has a gap, because changes were lost before they could be uploaded"
                );
            }
            self.copied(&name);
        }
        if let Some(copy) = &mut self.copy {
            match &mut copy.upload.manifest.previous {
                previous @ None => *previous = Some(name.id),
                Some(_) => copy.bytes_since += name.bytes,
            }
        }
        self.chain.add(name, end, 0);
        self.parts.journal.saved(end);
    }

    fn copied(&mut self, name: &Name) {
        self.parts.journal.set_copy(None);
        self.counts.fulls += 1;
        self.next_audit = None;
        tracing::info!(
            history = %name.history,
            revision = name.revision,
            size = go_compat::human_bytes(name.bytes),
            "saved a full backup"
        );
    }
}

fn end_stamp(manifest: &Manifest, with_revision: bool) -> Stamp {
    Stamp {
        revision: manifest.end.revision,
        with_revision,
        time: manifest.time,
    }
}

fn outgrown() -> Error {
    let reason =
        "the full copy was aborted, because writes used half of the remaining quota meanwhile";
    Error::Store(reason.to_owned())
}
