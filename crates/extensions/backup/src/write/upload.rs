//! The upload of one full copy or increment, one object per step.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread;

use backend::View;
use bytes::Bytes;
use mvcc::Revision;

use super::WriterParts;
use crate::format::record::{self, Record, Row};
use crate::format::{Content, Piece, piece};
use crate::{Error, Kind, Manifest, Name, Recipients, Time};

/// A full copy releases the database's mapped pages after this many pieces.
const PIECES_PER_RELEASE: usize = 16;
/// While an object of at least this many bytes is stored, a full copy compresses its next piece. A
/// smaller one is not worth a thread.
const MIN_OVERLAPPED_BYTES: usize = 64 << 10;

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// More steps follow. This one stored that many bytes.
    Stored(u64),
    /// The manifest is stored.
    Published(Name),
    /// The member no longer has the records that the upload needs.
    Lost,
}

/// An upload in progress.
pub(super) struct Upload {
    /// Its manifest, with the pieces so far.
    pub manifest: Manifest,
    recipients: Arc<Recipients>,
    /// The encoded state records that are in no piece yet.
    state: VecDeque<Bytes>,
    /// The last key record that is in a piece.
    last: Revision,
    /// The position from which the next piece reads.
    next: Revision,
    /// Pairs of a revision and the time by which it was applied, ascending in both.
    times: Vec<(i64, Time)>,
    /// Whether a record was not in the index.
    is_doubtful: bool,
    /// The object that is being stored. A retry repeats the same name and content.
    pending: Option<(String, Bytes, Option<Name>)>,
}

/// The key records of one piece.
struct Batch {
    raw: Vec<u8>,
    first_revision: i64,
    last: Revision,
    last_time: Time,
    /// The position from which the next piece reads.
    next: Revision,
    is_contiguous: bool,
    /// Whether the index has all the records.
    is_indexed: bool,
}

impl Batch {
    /// Returns the piece and its object, unless there are no records.
    fn seal(&self, recipients: &Recipients) -> Result<Option<(Piece, Bytes)>, Error> {
        if self.raw.is_empty() {
            return Ok(None);
        }
        let (piece, content) = piece::seal(Content::Keys, &self.raw, recipients)?;
        let piece = Piece {
            first_revision: self.first_revision,
            last_revision: self.last.main,
            last_time: self.last_time,
            ..piece
        };
        Ok(Some((piece, content)))
    }
}

impl Upload {
    /// Prepares the upload of `state` and of the key records after revision `after`.
    pub fn new(
        manifest: Manifest,
        recipients: Arc<Recipients>,
        state: Vec<Bytes>,
        after: i64,
        times: Vec<(i64, Time)>,
    ) -> Self {
        Self {
            manifest,
            recipients,
            state: state.into(),
            last: record::end_of(after),
            next: Revision::new(after + 1, 0),
            times,
            is_doubtful: false,
            pending: None,
        }
    }

    /// Returns whether the manifest may have reached the store.
    pub fn may_be_published(&self) -> bool {
        matches!(self.pending, Some((_, _, Some(_))))
    }

    /// Returns the names of the pieces that may have reached the store.
    pub fn piece_objects(&self) -> Vec<String> {
        let numbers = 0..self.manifest.pieces.len();
        numbers
            .map(|number| self.manifest.piece_object(number))
            .collect()
    }

    /// Stores the next object. After an error the step can be repeated.
    pub fn step(&mut self, parts: &WriterParts) -> Result<Step, Error> {
        if self.pending.is_none() && !self.prepare(parts)? {
            return Ok(Step::Lost);
        }
        let Some((object, content, name)) = self.pending.clone() else {
            return Ok(Step::Stored(0));
        };
        let bytes = content.len() as u64;
        match self.read_ahead(parts, content.len()) {
            Some(batch) => self.put_while_sealing(parts, &object, content, &batch)?,
            None => self.put(parts, &object, content)?,
        }
        if self.manifest.kind != Kind::Full {
            parts.journal.progressed();
        }
        if self.manifest.kind == Kind::Increment {
            parts.journal.uploaded(self.next.main - 1);
        }
        Ok(name.map_or(Step::Stored(bytes), Step::Published))
    }

    fn put(&mut self, parts: &WriterParts, object: &str, content: Bytes) -> Result<(), Error> {
        parts.store.put(object, content)?;
        self.pending = None;
        Ok(())
    }

    /// Returns the next records of a full copy whose pending object has `pending_bytes`. After a
    /// failure, the next step reads them again, and reports it.
    fn read_ahead(&self, parts: &WriterParts, pending_bytes: usize) -> Option<Batch> {
        let until = self.manifest.end.revision;
        let is_next = self.state.is_empty() && self.next.main <= until;
        let is_copy = self.manifest.kind != Kind::Increment;
        if !is_next || !is_copy || pending_bytes < MIN_OVERLAPPED_BYTES {
            return None;
        }
        self.read(parts, &parts.journal.copy()?, until).ok()
    }

    /// Stores the pending object, and meanwhile makes the next one from `batch`. If either fails, the
    /// batch is dropped.
    fn put_while_sealing(
        &mut self,
        parts: &WriterParts,
        object: &str,
        content: Bytes,
        batch: &Batch,
    ) -> Result<(), Error> {
        let recipients = Arc::clone(&self.recipients);
        thread::scope(|scope| {
            // It inherits this thread's low priority.
            let sealing = thread::Builder::new().name("backup".to_owned());
            let sealing = sealing.spawn_scoped(scope, || batch.seal(&recipients));
            self.put(parts, object, content)?;
            if let Ok(sealing) = sealing
                && let Ok(Ok(sealed)) = sealing.join()
            {
                self.advance(batch, sealed);
            }
            Ok(())
        })
    }

    /// Builds the next object, if there is one. Returns `false` if its records are lost.
    fn prepare(&mut self, parts: &WriterParts) -> Result<bool, Error> {
        if !self.state.is_empty() {
            self.prepare_state(parts.settings.piece_bytes)?;
            return Ok(true);
        }
        let has_keys = self.next.main <= self.manifest.end.revision;
        if has_keys || self.is_doubtful {
            let Some((view, revision)) = self.view(parts)? else {
                return Ok(false);
            };
            if has_keys {
                return self.prepare_keys(parts, &view, revision.min(self.manifest.end.revision));
            }
            parts
                .source
                .verifier()
                .check_view(&view, &|| !(parts.cancel)())?;
        }
        let (name, json) = self.manifest.encode();
        self.pending = Some((name.object(), json, Some(name)));
        Ok(true)
    }

    /// Returns a view that has the next records, and its revision.
    fn view(&self, parts: &WriterParts) -> Result<Option<(View, i64)>, Error> {
        if self.manifest.kind != Kind::Increment {
            return Ok(parts
                .journal
                .copy()
                .map(|view| (view, self.manifest.end.revision)));
        }
        view_after(parts, self.next.main - 1)
    }

    fn prepare_state(&mut self, piece_bytes: usize) -> Result<(), Error> {
        let mut raw = Vec::new();
        let mut taken = 0;
        while raw.len() < piece_bytes
            && let Some(chunk) = self.state.get(taken)
        {
            raw.extend_from_slice(chunk);
            taken += 1;
        }
        let (piece, content) = piece::seal(Content::State, &raw, &self.recipients)?;
        self.state.drain(..taken);
        self.add(piece, content);
        Ok(())
    }

    fn prepare_keys(
        &mut self,
        parts: &WriterParts,
        view: &View,
        until: i64,
    ) -> Result<bool, Error> {
        let batch = self.read(parts, view, until)?;
        if self.manifest.kind == Kind::Increment {
            let is_cut_short = batch.next.main > until && batch.last.main != until;
            if !batch.is_contiguous || is_cut_short {
                return Ok(false);
            }
        }
        let sealed = batch.seal(&self.recipients)?;
        self.advance(&batch, sealed);
        Ok(true)
    }

    /// Moves past the records of `batch`, and makes their piece the pending object.
    fn advance(&mut self, batch: &Batch, sealed: Option<(Piece, Bytes)>) {
        if let Some((piece, content)) = sealed {
            self.add(piece, content);
        }
        self.is_doubtful |= self.manifest.kind != Kind::Increment && !batch.is_indexed;
        self.last = batch.last;
        self.next = batch.next;
    }

    /// Encodes the next records up to revision `until`.
    fn read(&self, parts: &WriterParts, view: &View, until: i64) -> Result<Batch, Error> {
        let limit = parts.settings.piece_bytes;
        let mut batch = Batch {
            raw: Vec::with_capacity(limit + limit / 8),
            first_revision: 0,
            last: self.last,
            last_time: Time::EPOCH,
            next: Revision::new(until + 1, 0),
            is_contiguous: true,
            is_indexed: false,
        };
        let is_indexed = parts.source.verifier().export(
            view,
            self.next,
            &mut |revision, is_tombstone, value| {
                if revision.main > until {
                    return ControlFlow::Break(());
                }
                if batch.raw.len() >= limit {
                    batch.next = revision;
                    return ControlFlow::Break(());
                }
                if batch.raw.is_empty() {
                    batch.first_revision = revision.main;
                }
                if let Some(time) = self
                    .time_of(revision.main)
                    .filter(|time| *time != batch.last_time)
                {
                    Record::Time(time).encode(&mut batch.raw);
                    batch.last_time = time;
                }
                batch.is_contiguous &= record::follows(batch.last, revision);
                batch.last = revision;
                let row = Row {
                    revision,
                    is_tombstone,
                    value,
                };
                Record::Row(row).encode(&mut batch.raw);
                ControlFlow::Continue(())
            },
        )?;
        let is_due = (self.manifest.pieces.len() + 1).is_multiple_of(PIECES_PER_RELEASE);
        if is_due && self.manifest.kind != Kind::Increment {
            view.release_memory();
        }
        Ok(Batch {
            is_indexed,
            ..batch
        })
    }

    /// Returns the time of a revision. A full copy has no times.
    fn time_of(&self, revision: i64) -> Option<Time> {
        let at = self.times.partition_point(|(noted, _)| *noted < revision);
        let time = self
            .times
            .get(at)
            .map_or(self.manifest.time, |(_, time)| *time);
        (self.manifest.kind == Kind::Increment).then_some(time)
    }

    fn add(&mut self, piece: Piece, content: Bytes) {
        let object = self.manifest.piece_object(self.manifest.pieces.len());
        self.manifest.pieces.push(piece);
        self.pending = Some((object, content, None));
    }
}

/// Returns a view with every record after `revision`, and the view's own revision.
pub(super) fn view_after(parts: &WriterParts, revision: i64) -> Result<Option<(View, i64)>, Error> {
    let (view, current) = parts.source.verifier().view()?;
    if mvcc::compacted_revision(&view)? <= revision {
        return Ok(Some((view, current)));
    }
    Ok(parts.journal.held_view_after(revision))
}
