//! WAL writer.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use api::raftpb::{Entry, HardState, Snapshot};
use disk::{DirEntry, File, Fs, LockKind, OpenOptions};
use primitives::Mutex;
use prost::Message;

use crate::appender::Appender;
use crate::error::WithPath;
use crate::frame::kind;
use crate::locations::Locations;
use crate::names::{SegmentName, is_preallocated, was_interrupted};
use crate::pipeline::{Pipeline, can_preallocate, preallocate};
use crate::reader::{Decoder, Source};
use crate::replay::{OpenSegment, Recovered, Replay, TailPolicy, open_segments};
use crate::snap::{self, Snapshotter};
use crate::{Error, Options, Reader, WalSnapshot, purge, repair};

/// Free disk space, in segments, that [`Wal::retain`] leaves in addition to as much as it
/// retains. It covers the writes until released segments are purged. With less, space is short.
const SPARE_SEGMENTS: u64 = 4;
/// Number of the newest segments to which [`Wal::retain`] applies while no member is known to
/// lag. It is below the default of `--max-wals`, so this precaution takes no additional space.
const PRECAUTIONARY_SEGMENTS: usize = 4;

/// The entries that a WAL keeps for a [`Reader`], although replay does not need them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retained {
    /// None.
    Nothing,
    /// Those after this index, as far as they are in the newest few segments. No member is known to
    /// need them.
    AsPrecaution(u64),
    /// Those after this index, which a member needs.
    ForLaggingMember(u64),
}

/// A WAL that is open for writing. All segments from the one at which it was opened stay locked
/// until [`Wal::release_to`] releases them or the WAL is dropped.
///
/// Any file system error poisons the WAL: every later call fails with [`Error::Poisoned`], and the
/// member must stop. Dropping it without [`Wal::close`] loses unsynced appends, as a crash would.
#[derive(Debug)]
pub struct Wal {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    options: Options,
    metadata: Option<Vec<u8>>,
    /// The locked segments, in order. The appender writes to the last one.
    segments: Vec<OpenSegment>,
    locations: Arc<Mutex<Locations>>,
    /// Replay needs only the entries after this index.
    released_to: u64,
    retained: Retained,
    appender: Appender,
    pipeline: Pipeline,
    /// The last hard state that was appended.
    state: HardState,
    /// Index of the last entry, or of the last snapshot if that is higher.
    last_index: u64,
    /// Whether there are appended records that must be synced before they are acknowledged.
    needs_sync: bool,
    poisoned: bool,
}

impl Wal {
    /// Creates a WAL in `dir`, which must be missing or empty apart from `lost+found`. The first
    /// segment appears under its final name only once it is complete and durable.
    ///
    /// `metadata` is an encoded `etcdserverpb.Metadata`. It is repeated at the start of every
    /// segment.
    pub fn create(
        fs: Arc<dyn Fs>,
        dir: &Path,
        metadata: &[u8],
        options: Options,
    ) -> Result<Self, Error> {
        Self::create_with(fs, dir, metadata, options, (HardState::default(), &[]))
    }

    /// Like [`Wal::create`], but the WAL appears together with its first entries and their hard
    /// state. The entries must be consecutive and start at index 1.
    pub fn create_with(
        fs: Arc<dyn Fs>,
        dir: &Path,
        metadata: &[u8],
        options: Options,
        (state, entries): (HardState, &[Entry]),
    ) -> Result<Self, Error> {
        debug_assert!((1..).zip(entries).all(|(index, it)| it.index == index));
        let name = SegmentName { seq: 0, index: 0 };
        let mut locations = Locations::default();
        let appender = publish_first_segment(fs.as_ref(), dir, name, |path| {
            let mut appender = first_segment(&fs, path, metadata, &options)?;
            for entry in entries {
                locations.record(entry.index, appender.location());
                appender.put_entry(entry)?;
            }
            if state != HardState::default() {
                appender.put_state(&state);
            }
            appender.sync()?;
            let parent = disk::parent(path);
            fs.sync_dir(&parent).at(&parent)?;
            Ok(appender)
        })?;
        let source = Source {
            file: Arc::clone(&appender.file),
            path: appender.path.clone(),
        };
        let pipeline = Pipeline::start(Arc::clone(&fs), dir, &options)?;
        Ok(Self {
            fs,
            dir: dir.to_path_buf(),
            options,
            metadata: Some(metadata.to_vec()),
            segments: vec![OpenSegment { name, source }],
            locations: Arc::new(Mutex::new(locations)),
            released_to: 0,
            retained: Retained::Nothing,
            appender,
            pipeline,
            state,
            last_index: entries.last().map_or(0, |it| it.index),
            needs_sync: false,
            poisoned: false,
        })
    }

    /// Opens the WAL in `dir` for writing and replays it from the snapshot `start`. A torn tail is
    /// repaired once ([`repair()`]), and any data after the last record is cleared.
    ///
    /// As in etcd, a missing record of `start` is not an error.
    ///
    /// Fails with [`Error::MissingAppliedEntries`], without changing anything, if the log ends
    /// before [`Options::applied`].
    pub fn open(
        fs: Arc<dyn Fs>,
        dir: &Path,
        start: &WalSnapshot,
        options: Options,
    ) -> Result<(Self, Recovered), Error> {
        match Self::open_once(Arc::clone(&fs), dir, start, options.clone()) {
            Err(torn) if torn.is_unexpected_eof() => {
                repair(fs.as_ref(), dir).map_err(|e| Error::Repair(Box::new(e)))?;
                tracing::info!(error = %torn, "repaired WAL");
                Self::open_once(fs, dir, start, options)
            }
            other => other,
        }
    }

    fn open_once(
        fs: Arc<dyn Fs>,
        dir: &Path,
        start: &WalSnapshot,
        options: Options,
    ) -> Result<(Self, Recovered), Error> {
        let segments = open_segments(fs.as_ref(), dir, start.index, true)?;
        let tail = segments.last().ok_or(Error::FileNotFound)?;
        let file = Arc::clone(&tail.source.file);
        let path = tail.source.path.clone();
        let mut decoder = Decoder::new(segments.iter().map(|o| o.source.clone()).collect())?;
        let mut replay = Replay::new(start, true).bounded_by(&options);
        let read = replay.run(&mut decoder, TailPolicy::Clean);
        if read
            .as_ref()
            .map_or_else(Error::is_unexpected_eof, |()| true)
            && replay.last_index < options.applied
            && !options.accepts_stale
        {
            // Fail before anything is repaired or cleared, so that the operator can inspect the
            // log.
            return Err(Error::MissingAppliedEntries {
                applied: options.applied,
                last: replay.last_index,
            });
        }
        read?;

        let offset = decoder.valid_offset();
        let is_tight = !can_preallocate(fs.as_ref(), dir, options.segment_size);
        let mut synced = 0;
        if is_tight && was_interrupted(fs.as_ref(), dir) {
            empty_unused_segments(fs.as_ref(), dir);
            // On a copy-on-write file system, a rewrite takes as much room as a new write.
            synced = end_of_applied(&tail.source, options.applied)?;
        }
        if !options.no_sync {
            make_durable(fs.as_ref(), dir, file.as_ref(), synced..offset).at(&path)?;
        }
        clear_tail(fs.as_ref(), dir, file.as_ref(), offset, &options).at(&path)?;
        let mut appender =
            Appender::new(Arc::clone(&fs), file, path, offset, decoder.crc(), &options);
        let metadata = replay
            .has_metadata()
            .then(|| replay.recovered.metadata.clone());
        let state = replay.recovered.hard_state;
        if offset == 0 {
            // On a file system without ordered renames, a crash can leave a segment without its
            // initial records.
            put_initial_records(&mut appender, metadata.as_deref(), &state);
            appender.sync()?;
        }
        // Only now is the snapshot record known to be durable. The pipeline needs the room.
        if replay.matched && options.applied >= start.index {
            purge::make_room(fs.as_ref(), dir, min_free_bytes(&options));
        }
        let pipeline = Pipeline::start(Arc::clone(&fs), dir, &options)?;
        let wal = Self {
            fs,
            dir: dir.to_path_buf(),
            options,
            metadata,
            segments,
            locations: Arc::new(Mutex::new(replay.locations)),
            released_to: 0,
            retained: Retained::Nothing,
            appender,
            pipeline,
            state,
            last_index: replay.last_index,
            needs_sync: false,
            poisoned: false,
        };
        Ok((wal, replay.recovered))
    }

    /// Appends entries and then the hard state, and cuts a new segment if the current one is full.
    /// Syncs according to etcd's rule: after entries, a new term or a new vote, but not for a new
    /// commit index alone. Returns whether everything appended so far is durable.
    ///
    /// An all-zero hard state is ignored.
    pub fn save(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<bool, Error> {
        self.append(hard_state, entries)?;
        let synced = self.needs_sync;
        if synced {
            self.sync()?;
        }
        Ok(self.cut_if_full()? || synced)
    }

    /// Like [`Wal::save`], but without the sync, for group commit. The caller appends everything
    /// pending, calls [`Wal::sync`] once if [`Wal::needs_sync`] is true, and only then acknowledges
    /// the writes. If the segment is full, a new one is cut first.
    ///
    /// Fails with [`Error::Gap`], without appending anything, if the entries would leave a gap.
    pub fn append(
        &mut self,
        hard_state: Option<&HardState>,
        entries: &[Entry],
    ) -> Result<(), Error> {
        self.check_order(entries)?;
        self.cut_if_full()?;
        self.poison_on_error(|wal| {
            debug_assert!(
                wal.segments
                    .last()
                    .is_some_and(|it| Arc::ptr_eq(&it.source.file, &wal.appender.file)),
                "appends go to the last segment"
            );
            for entry in entries {
                let location = wal.appender.location();
                wal.locations.lock().record(entry.index, location);
                wal.appender.put_entry(entry)?;
                wal.last_index = entry.index;
                wal.needs_sync = true;
            }
            if let Some(new) = hard_state.filter(|state| **state != HardState::default()) {
                wal.appender.put_state(new);
                wal.needs_sync |= new.term != wal.state.term || new.vote != wal.state.vote;
                wal.state = *new;
            }
            Ok(())
        })
    }

    /// Adds `tag` to all further hard states, and durably rewrites the current one with it. etcd
    /// skips the tag as an unknown field and never writes one, so [`Recovered::tag`] shows whether
    /// etcd has written to the log since.
    pub fn set_tag(&mut self, tag: u32) -> Result<(), Error> {
        self.appender.tag = Some(tag);
        let state = self.state;
        self.append(Some(&state), &[])?;
        self.sync()
    }

    /// Returns whether [`Wal::set_tag`] was called.
    pub fn is_tagged(&self) -> bool {
        self.appender.tag.is_some()
    }

    /// Returns whether records appended since the last sync must be synced before they are
    /// acknowledged.
    pub fn needs_sync(&self) -> bool {
        self.needs_sync
    }

    /// Makes everything appended so far durable.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.poison_on_error(|wal| {
            wal.appender.sync()?;
            wal.needs_sync = false;
            Ok(())
        })
    }

    /// Appends a snapshot record and syncs it along with all earlier records. The `.snap` file must
    /// already be durable.
    ///
    /// Fails with [`Error::MissingConfState`] if a snapshot other than the initial one has no conf
    /// state.
    pub fn save_snapshot(&mut self, snapshot: &WalSnapshot) -> Result<(), Error> {
        if snapshot.index > 0 && snapshot.conf_state.is_none() {
            let index = snapshot.index;
            let term = snapshot.term;
            return Err(Error::MissingConfState { index, term });
        }
        self.repeat_snapshot(snapshot)
    }

    /// Saves a local `snapshot` with its file, and releases the segments before it, on a disk that
    /// may have no free block. The log must have the snapshot's entry, and the database must have
    /// durably applied it. Later hard states must not have a lower commit index.
    ///
    /// Only the hard state and the record must fit before segments can be deleted, so no segment is
    /// cut. If the file does not fit either, it is written afterwards: only etcd before 3.7 needs it
    /// to start.
    pub fn save_snapshot_on_full_disk(
        &mut self,
        snapshot: &Snapshot,
        files: &Snapshotter,
    ) -> Result<(), Error> {
        let index = snapshot.metadata.index;
        let save_file = || match files.save(snapshot) {
            Err(error) if error.is_storage_full() => Ok(false),
            saved => saved.map(|()| true),
        };
        let has_file = save_file()?;
        // Replay ignores a record above the commit index.
        self.state.commit = self.state.commit.max(index);
        self.appender.put_state(&self.state);
        self.save_snapshot(&snap::record_of(snapshot))?;
        // Replay opens the segment that has the snapshot's entry, even if that is its first one.
        self.release_to(index.saturating_add(1));
        if !has_file && !save_file()? {
            tracing::warn!(
                "snapshot-index" = index,
                "no disk space for the snap file; etcd 3.6 cannot start on this directory until the next snapshot"
            );
        }
        Ok(())
    }

    /// Returns the lowest index at which [`Self::save_snapshot_on_full_disk`] deletes a segment. There
    /// is none while the disk has room, or without [`Options::makes_room`].
    pub fn frees_segment_at(&self) -> Option<u64> {
        let second = self.segments.get(1)?.name.index;
        purge::is_short(self.fs.as_ref(), &self.dir, self.min_free_bytes()).then_some(second)
    }

    /// Like [`Self::save_snapshot`], for a record that the log already has. That of an old release
    /// lacks the conf state.
    pub fn repeat_snapshot(&mut self, snapshot: &WalSnapshot) -> Result<(), Error> {
        self.poison_on_error(|wal| {
            wal.appender
                .put_data(kind::SNAPSHOT, &snapshot.encode_to_vec());
            wal.last_index = wal.last_index.max(snapshot.index);
            wal.appender.sync()?;
            wal.needs_sync = false;
            Ok(())
        })
    }

    /// Returns a handle for reading entries back, which never waits for this writer.
    pub fn reader(&self) -> Reader {
        Reader(Arc::clone(&self.locations))
    }

    /// Unlocks the segments that contain nothing after `index`, so that [`crate::purge`] can delete
    /// them.
    pub fn release_to(&mut self, index: u64) {
        self.released_to = index;
        self.release();
        self.make_room();
    }

    /// Returns the free disk space below which released segments are deleted at once, or 0 without
    /// [`Options::makes_room`].
    pub fn min_free_bytes(&self) -> u64 {
        min_free_bytes(&self.options)
    }

    /// See [`purge::wants_snapshot_at`].
    pub fn wants_snapshot_at(&self) -> Option<u64> {
        purge::wants_snapshot_at(self.fs.as_ref(), &self.dir, self.min_free_bytes())
    }

    fn make_room(&self) {
        purge::make_room(self.fs.as_ref(), &self.dir, self.min_free_bytes());
    }

    /// Exempts entries from [`Wal::release_to`] until the next call, but only while more disk space is
    /// free than their segments take. If a member lags, the end of that is logged.
    pub fn retain(&mut self, retained: Retained) {
        self.retained = retained;
        self.release();
    }

    /// Returns the number of leading segments that contain nothing after `index`.
    fn segments_before(&self, index: u64) -> usize {
        // The segment before the first one that starts at or after `index` may contain `index + 1`.
        let newer = self.segments.iter().position(|it| it.name.index >= index);
        newer.unwrap_or(self.segments.len()).saturating_sub(1)
    }

    /// Returns whether the disk has room to keep `count` segments that replay does not need.
    fn can_retain(&self, count: usize) -> bool {
        let needed = (count as u64 + SPARE_SEGMENTS).saturating_mul(self.options.segment_size);
        let free = self.fs.free_space(&self.dir).unwrap_or(0);
        if free < needed && matches!(self.retained, Retained::ForLaggingMember(_)) {
            tracing::warn!(
                segments = count,
                "free-bytes" = free,
                "disk space is low; releasing WAL segments that a lagging member needs"
            );
        }
        free >= needed
    }

    fn release(&mut self) {
        let mut count = self.segments_before(self.released_to);
        let old = self.segments.len().saturating_sub(PRECAUTIONARY_SEGMENTS);
        let unneeded = match self.retained {
            Retained::Nothing => count,
            Retained::AsPrecaution(index) => self.segments_before(index).max(old),
            Retained::ForLaggingMember(index) => self.segments_before(index),
        };
        let retained = count.saturating_sub(unneeded);
        if retained > 0 && self.can_retain(retained) {
            count -= retained;
        }
        debug_assert!(count < self.segments.len(), "the last segment stays locked");
        for released in self.segments.drain(..count) {
            self.locations.lock().forget(&released.source.file);
            if let Err(error) = released.source.file.unlock(LockKind::OpenFileWrite) {
                let path = released.source.path.display().to_string();
                tracing::warn!(path, %error, "failed to unlock file");
            }
        }
    }

    /// Cuts a new segment if the current one is full, and returns whether it did. [`Wal::append`]
    /// does this too, but calling it right after responding to clients keeps the cut off the
    /// critical path.
    pub fn cut_if_full(&mut self) -> Result<bool, Error> {
        if self.appender.offset() < self.options.segment_size {
            return if self.poisoned {
                Err(Error::Poisoned)
            } else {
                Ok(false)
            };
        }
        self.poison_on_error(Self::cut)?;
        Ok(true)
    }

    /// Returns the index of the last entry, or of the last snapshot if that is higher.
    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Returns the metadata record, which is empty if a corrupt log had none.
    pub fn metadata(&self) -> &[u8] {
        self.metadata.as_deref().unwrap_or_default()
    }

    /// Syncs the WAL, releases all locks and deletes the unused preallocated segment.
    pub fn close(mut self) -> Result<(), Error> {
        self.sync()
    }

    fn cut(&mut self) -> Result<(), Error> {
        // Truncate the old segment to its exact length, so that its end does not look like
        // preallocated space.
        self.appender.flush()?;
        let length = self.appender.offset();
        self.appender.file.set_len(length).at(&self.appender.path)?;
        self.appender.sync()?;
        self.needs_sync = false;

        // The disk may have no room for the retained segments any more.
        self.release();
        self.make_room();
        let prepared = self.pipeline.take()?;
        let seq = self.segments[self.segments.len() - 1].name.seq;
        let name = SegmentName {
            seq: seq.checked_add(1).ok_or(Error::NotContinuous(seq))?,
            index: self.last_index.saturating_add(1),
        };
        self.appender.switch(prepared.file, prepared.path);
        put_initial_records(&mut self.appender, self.metadata.as_deref(), &self.state);
        self.appender.sync()?;

        let path = self.dir.join(name.to_string());
        self.fs.rename(&self.appender.path, &path).at(&path)?;
        self.fs.sync_dir(&self.dir).at(&self.dir)?;
        self.appender.path.clone_from(&path);
        let source = Source {
            file: Arc::clone(&self.appender.file),
            path,
        };
        tracing::info!(path = %source.path.display(), "created a new WAL segment");
        debug_assert!(
            self.appender.offset().is_multiple_of(8),
            "frames are aligned"
        );
        self.segments.push(OpenSegment { name, source });
        Ok(())
    }

    fn check_order(&self, entries: &[Entry]) -> Result<(), Error> {
        let mut last = self.last_index;
        for (i, entry) in entries.iter().enumerate() {
            let next = last.saturating_add(1);
            // The first entry may overwrite existing ones.
            if entry.index > next || (i > 0 && entry.index != next) {
                return Err(Error::Gap {
                    last,
                    got: entry.index,
                });
            }
            last = entry.index;
        }
        Ok(())
    }

    fn poison_on_error<T>(
        &mut self,
        f: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.poisoned {
            return Err(Error::Poisoned);
        }
        let result = f(self);
        if result.is_err() {
            self.poisoned = true;
            self.pipeline.mark_unclean();
        }
        result
    }
}

fn min_free_bytes(options: &Options) -> u64 {
    if options.makes_room {
        SPARE_SEGMENTS.saturating_mul(options.segment_size)
    } else {
        0
    }
}

/// Frees the segments that the previous process has preallocated. The files stay, because they show
/// that the WAL was not closed cleanly.
fn empty_unused_segments(fs: &dyn Fs, dir: &Path) {
    for name in ["0.tmp", "1.tmp"] {
        let unused = fs.open(&dir.join(name), OpenOptions::write());
        let _ = unused.and_then(|file| file.set_len(0));
    }
}

/// Returns the offset after the last applied entry of a segment, or 0. A member syncs an entry
/// before it applies it.
fn end_of_applied(segment: &Source, applied: u64) -> Result<u64, Error> {
    let mut decoder = Decoder::new(vec![segment.clone()])?;
    let mut end = 0;
    while let Some(record) = decoder.next()? {
        if record.kind == kind::ENTRY
            && Entry::decode(record.data).is_ok_and(|entry| entry.index <= applied)
        {
            end = decoder.valid_offset();
        }
    }
    Ok(end)
}

/// Directory that a file system creates in its root.
const LOST_AND_FOUND: &str = "lost+found";

/// Returns true if `dir` exists and a new WAL can be created in it, and false if it is missing.
/// Fails if it has other content, or if it cannot be read and so might contain a WAL.
fn is_empty_wal_dir(fs: &dyn Fs, dir: &Path) -> Result<bool, Error> {
    let entries = match fs.read_dir(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        listed => listed.at(dir)?,
    };
    if entries
        .iter()
        .any(|e| e.name.strip_suffix(".wal").is_some())
    {
        return Err(Error::AlreadyExists);
    }
    reject_unknown_files(dir, &entries, |name| {
        name == LOST_AND_FOUND || crate::is_set_aside(name) || is_preallocated(name)
    })?;
    Ok(true)
}

/// Removes a WAL whose creation was interrupted.
fn remove_unfinished(fs: &dyn Fs, temporary: &Path) -> Result<(), Error> {
    let entries = match fs.read_dir(temporary) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        listed => listed.at(temporary)?,
    };
    reject_unknown_files(temporary, &entries, |name| {
        SegmentName::parse(name).is_some() || is_preallocated(name)
    })?;
    fs.remove_dir_all(temporary).at(temporary)
}

fn reject_unknown_files(
    dir: &Path,
    entries: &[DirEntry],
    known: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    const MAX_LISTED_NAMES: usize = 5;
    let others = entries.iter().map(|e| e.name.as_str());
    let others: Vec<&str> = others
        .filter(|name| !known(name))
        .take(MAX_LISTED_NAMES)
        .collect();
    if others.is_empty() {
        return Ok(());
    }
    Err(Error::NotEmpty {
        dir: dir.to_path_buf(),
        found: others.join(", "),
    })
}

/// Appends the initial records of any segment but the first.
fn put_initial_records(appender: &mut Appender, metadata: Option<&[u8]>, state: &HardState) {
    appender.put_crc();
    if let Some(metadata) = metadata {
        appender.put_data(kind::METADATA, metadata);
    }
    if *state != HardState::default() {
        appender.put_state(state);
    }
}

/// Creates the first segment at `path`, without a sync. Either the file name or its directory is still
/// temporary.
fn first_segment(
    fs: &Arc<dyn Fs>,
    path: &Path,
    metadata: &[u8],
    options: &Options,
) -> Result<Appender, Error> {
    let path = path.to_path_buf();
    let file = fs
        .open(
            &path,
            OpenOptions {
                truncate: true,
                ..OpenOptions::create()
            },
        )
        .at(&path)?;
    file.try_lock(LockKind::OpenFileWrite).at(&path)?;
    let dir = disk::parent(&path);
    preallocate(fs.as_ref(), &dir, file.as_ref(), options.segment_size).at(&path)?;
    let mut appender = Appender::new(Arc::clone(fs), file, path, 0, 0, options);
    appender.put_crc();
    appender.put_data(kind::METADATA, metadata);
    appender.put_data(kind::SNAPSHOT, &WalSnapshot::default().encode_to_vec());
    Ok(appender)
}

/// Lets `write` create a durable segment under a temporary path, and then moves it into `dir`.
fn publish_first_segment(
    fs: &dyn Fs,
    dir: &Path,
    name: SegmentName,
    write: impl FnOnce(&Path) -> Result<Appender, Error>,
) -> Result<Appender, Error> {
    let path = dir.join(name.to_string());
    let temporary = with_suffix(dir, ".tmp");
    let mut appender;
    if is_empty_wal_dir(fs, dir)? {
        appender = write(&dir.join("0.tmp"))?;
        fs.rename(&appender.path, &path).at(&path)?;
        if let Err(source) = fs.sync_dir(dir) {
            // Remove the segment, so that the next start does not mistake it for a valid WAL.
            // Report the original error.
            let _ = fs.remove_file(&path);
            return Err(Error::Io {
                path: dir.to_path_buf(),
                source,
            });
        }
        let _ = remove_unfinished(fs, &temporary);
    } else {
        remove_unfinished(fs, &temporary)?;
        disk::create_dir_durably(fs, &temporary, 0o700).at(&temporary)?;
        appender = write(&temporary.join(name.to_string()))?;
        fs.rename(&temporary, dir).at(dir)?;
        let parent = disk::parent(dir);
        if let Err(source) = fs.sync_dir(&parent) {
            rename_broken(fs, dir);
            return Err(Error::Io {
                path: parent,
                source,
            });
        }
    }
    appender.path = path;
    Ok(appender)
}

/// Recovers what the previous process may have left only in the page cache: the segments' directory
/// entries and the records after its last sync.
///
/// [`clear_tail`] syncs those records. After a failed sync, however, the kernel considers their
/// pages clean, so they are rewritten here unless the WAL was closed cleanly.
fn make_durable(
    fs: &dyn Fs,
    dir: &Path,
    file: &dyn File,
    records: Range<u64>,
) -> std::io::Result<()> {
    const REWRITE_CHUNK_BYTES: u64 = 1 << 20;
    disk::sync_dir_if_supported(fs, dir)?;
    disk::sync_dir_if_supported(fs, &disk::parent(dir))?;
    if !was_interrupted(fs, dir) {
        return Ok(());
    }
    let mut chunk = Vec::new();
    let end = records.end;
    for offset in records.step_by(REWRITE_CHUNK_BYTES as usize) {
        chunk.resize((end - offset).min(REWRITE_CHUNK_BYTES) as usize, 0);
        file.read_exact_at(&mut chunk, offset)?;
        file.write_all_at(&chunk, offset)?;
    }
    Ok(())
}

/// Clears the remnants of a torn write after the end of the log, and preallocates the space again.
/// This is synced before any append. Otherwise a second crash could mix the remnants into a new
/// record, which would look corrupt instead of torn.
fn clear_tail(
    fs: &dyn Fs,
    dir: &Path,
    file: &dyn File,
    offset: u64,
    options: &Options,
) -> std::io::Result<()> {
    file.set_len(offset)?;
    preallocate(fs, dir, file, options.segment_size)?;
    if options.no_sync {
        Ok(())
    } else {
        file.sync_data()
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Renames a directory whose creation failed at the last step, so that the next start does not
/// mistake it for a WAL.
fn rename_broken(fs: &dyn Fs, dir: &Path) {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let name = with_suffix(dir, &format!(".broken.{}", timestamp(now)));
    if let Err(error) = fs.rename(dir, &name) {
        tracing::error!(%error, "failed to rename the WAL directory");
    }
}

/// Formats a time as `yyyymmdd.hhmmss.ffffff` in UTC.
fn timestamp(since_epoch: std::time::Duration) -> String {
    let time = jiff::Timestamp::UNIX_EPOCH
        .checked_add(since_epoch)
        .unwrap_or(jiff::Timestamp::MAX);
    time.strftime("%Y%m%d.%H%M%S.%6f").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn formats_broken_directory_timestamp() {
        assert_eq!(timestamp(Duration::ZERO), "19700101.000000.000000");
        assert_eq!(
            timestamp(Duration::new(951_827_696, 42_000)),
            "20000229.123456.000042"
        );
        assert_eq!(
            timestamp(Duration::new(1_767_225_599, 0)),
            "20251231.235959.000000"
        );
    }
}
