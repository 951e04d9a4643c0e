//! Moments: a plan whose manifests are loaded and whose revision is known.

use std::time::Duration;

use super::{PieceRef, Progress, Reader};
use crate::format::Content;
use crate::format::record::Stamp;
use crate::{ClockReading, Error, Manifest, Name, Plan, Target, Time};

/// One state of a backed-up cluster.
#[derive(Clone, Debug)]
pub struct Moment {
    /// A full copy and the increments since. It is never empty.
    pub(super) manifests: Vec<Manifest>,
    /// Where the moment lies in the last increment.
    until: Target,
    /// Its revision.
    pub revision: i64,
    /// Its time. With `may_lack_until`, that is earlier than the requested time.
    pub time: Time,
    /// Whether the next revision may have been created long before `time`.
    pub is_time_upper_bound: bool,
    /// For a moment that was selected by time: the later revisions up to this one were noted late,
    /// and so may have been created before the requested time.
    pub may_lack_until: Option<i64>,
    /// For a moment that was selected by time: the clock that dated it was later changed by this
    /// much, so the state may be that of an earlier or later time. Otherwise zero.
    pub clock_error: Duration,
    /// Whether the requested time is after the end of the backup, which is then the moment.
    pub is_after_end: bool,
    /// Whether no member noted the changes around it as they happened, as after a crash. Its keys
    /// are exact for its revision. Its leases are derived from them, and its users are those of the
    /// previous manifest.
    pub is_approximate: bool,
}

impl Moment {
    /// Returns whether this is known to be the state at the requested revision or time.
    pub fn is_exact(&self) -> bool {
        let is_dated =
            self.may_lack_until.is_none() && self.clock_error.is_zero() && !self.is_after_end;
        is_dated && !self.is_approximate
    }

    /// Returns whether everything that a restore reads is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.manifests.iter().all(|manifest| manifest.encrypted)
    }

    /// Returns the manifest that contains the moment.
    pub fn manifest(&self) -> &Manifest {
        &self.manifests[self.manifests.len() - 1]
    }

    /// Returns the target that selects exactly this moment, even after the backup has grown.
    pub fn target(&self) -> Target {
        match self.until {
            Target::Latest => Target::Time(self.time),
            exact => exact,
        }
    }

    /// Returns the stored size of everything that a restore reads, in bytes.
    pub fn bytes(&self) -> u64 {
        let state = PieceRef::all(&self.manifests, Content::State);
        let all = state.chain(self.key_pieces());
        all.fold(0, |sum, piece| {
            piece.description().bytes.saturating_add(sum)
        })
    }

    /// Returns the pieces that have keys up to the moment, oldest first.
    pub(super) fn key_pieces(&self) -> impl Iterator<Item = PieceRef<'_>> {
        let pieces = PieceRef::all(&self.manifests, Content::Keys);
        pieces.filter(|piece| piece.description().first_revision <= self.revision)
    }

    /// Returns whether a change of the last increment has happened by this moment.
    pub(super) fn includes(&self, stamp: Stamp) -> bool {
        let is_before = stamp.revision < self.revision;
        match self.until {
            Target::Latest => true,
            _ if stamp.revision != self.revision => is_before,
            Target::Revision(_) => true,
            Target::Time(time) => stamp.with_revision || stamp.time <= time,
        }
    }
}

impl Reader {
    /// Reads the manifests of a plan, and finds the revision and the time of its moment.
    pub fn open(&self, plan: &Plan, progress: Progress<'_>) -> Result<Moment, Error> {
        let manifests = self.manifests(&plan.steps, progress)?;
        for manifest in &manifests {
            self.identities.admit(manifest)?;
        }
        if self.identities.is_empty() && manifests.iter().any(|manifest| manifest.encrypted) {
            return Err(Error::NeedsIdentity);
        }
        let undated_until = manifests
            .last()
            .map_or(0, |last| last.dating().undated_until);
        let (revision, time) = match (&manifests[..], plan.until) {
            ([.., last], Target::Latest) => (last.end.revision, last.time),
            ([.., last], Target::Revision(revision)) => {
                let replaced = self.time_of(last, revision + 1)?;
                (revision, replaced.sub_micros(1))
            }
            ([.., previous, last], Target::Time(time)) => match self.revision_at(last, time)? {
                Some(revision) if revision < undated_until => {
                    (revision, self.time_of(last, revision)?)
                }
                Some(revision) => (revision, time),
                None if previous.end.revision < undated_until => {
                    (previous.end.revision, previous.time)
                }
                None => (previous.end.revision, time),
            },
            _ => return Err(Error::Target("the plan has no full copy".to_owned())),
        };
        let is_by_time = matches!(plan.until, Target::Time(_));
        let clock_error = match (&manifests[..], self.last_clock(&plan.ends)?) {
            ([.., previous, last], end) if is_by_time => {
                let from = previous.dating().clock;
                let to = last.dating().clock;
                let end = end.unwrap_or(to);
                // A clock that was behind may have been corrected while the writer was down, which
                // changes no shift. `previous` can then have changes from after the requested time.
                let lag = from.lag_behind(previous.time);
                lag.max(from.error(to))
                    .max(from.error(end))
                    .max(to.error(end))
            }
            _ => Duration::ZERO,
        };
        Ok(Moment {
            clock_error,
            is_after_end: plan.is_after_end,
            is_time_upper_bound: plan.until == Target::Revision(revision)
                && revision < undated_until,
            may_lack_until: (is_by_time && revision < undated_until).then_some(undated_until),
            is_approximate: manifests
                .last()
                .is_some_and(|last| revision < last.exact_from),
            manifests,
            until: plan.until,
            revision,
            time,
        })
    }

    /// Returns the clock of the first readable manifest in `ends`.
    pub(super) fn last_clock(&self, ends: &[Name]) -> Result<Option<ClockReading>, Error> {
        for name in ends {
            match Manifest::read(self.store.as_ref(), name) {
                Err(error) if error.damaged_object().is_some() => {}
                manifest => return Ok(Some(manifest?.dating().clock)),
            }
        }
        Ok(None)
    }

    fn time_of(&self, increment: &Manifest, revision: i64) -> Result<Time, Error> {
        let mut pieces = PieceRef::all(std::slice::from_ref(increment), Content::Keys);
        let missing = || Error::Target(format!("the backup lacks revision {revision}"));
        let piece = pieces.find(|piece| piece.description().last_revision >= revision);
        let piece = piece.ok_or_else(missing)?;
        let raw = self.load(piece)?;
        let found = piece
            .rows(&raw)?
            .into_iter()
            .find(|(row, _)| row.revision.main == revision);
        found.and_then(|(_, time)| time).ok_or_else(missing)
    }

    /// Returns the last revision of an increment that was applied by `time`, if there is one.
    fn revision_at(&self, increment: &Manifest, time: Time) -> Result<Option<i64>, Error> {
        let mut revision = None;
        for piece in PieceRef::all(std::slice::from_ref(increment), Content::Keys) {
            if piece.description().last_time <= time {
                revision = Some(piece.description().last_revision);
                continue;
            }
            let raw = self.load(piece)?;
            let rows = piece.rows(&raw)?;
            let last = rows.iter().rfind(|(_, applied)| *applied <= Some(time));
            return Ok(last.map(|(row, _)| row.revision.main).or(revision));
        }
        Ok(revision)
    }
}
