//! The source of a recovery: puts the state of the best copy into the new directory.

use std::path::PathBuf;
use std::sync::Arc;

use api::raftpb::Entry;
use backend::Position;
use data_dir::{DataDir, Marker, members_after};
use disk::{Fs, RealFs};
use membership::Version;
use v2store::Store;

use super::BackupEnd;
use crate::backups::Backups;
use crate::check::Inspection;
use crate::legacy::{History, replay};
use crate::restore::copy::copy;
use crate::{Error, Interrupt};

/// Maximum number of runs of terms in the record of a fork.
const MAX_TERMS: usize = 16;

/// The state of the old cluster that a new directory has received.
pub(super) struct State {
    /// The last entry that it contains.
    pub end: Position,
    /// The terms of the last entries, as in [`data_dir::Fork::terms`].
    pub terms: Vec<(u64, u64)>,
    pub revision: i64,
    pub version: Option<Version>,
    /// The keys of the v2 API, which are not in the database.
    pub v2: Store,
}

impl State {
    /// Restores the end of a backup.
    pub fn of_backup(
        backup: &BackupEnd,
        fs: &Arc<dyn Fs>,
        new: &DataDir,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        let mut backups = Backups::open(&backup.source, interrupt)?;
        let marker = backups.restore_database(backup.target, fs.as_ref(), &new.db())?;
        new.write_backup_marker(fs.as_ref(), marker)?;
        Ok(Self {
            end: backup.position(),
            terms: last_terms(&[], backup.position()),
            revision: backup.manifest.end.revision,
            version: backup.cluster_version,
            v2: Store::new(),
        })
    }

    /// Copies the database of a directory, and applies the rest of its log. No client knows that an
    /// uncommitted entry has failed, and a lost leader may have acknowledged it.
    pub fn of_directory(
        old: &Inspection,
        fs: &Arc<dyn Fs>,
        new: &DataDir,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        let (database, start) = newest_database(old)?;
        if let Some(database) = database {
            copy(fs.as_ref(), &database, &new.db(), true, interrupt)?;
        }
        old.dirs
            .copy_marker(fs.as_ref(), Marker::BackupHistory, new)?;
        let entries = entries_after(old, start);
        let end = entries.last().map_or(start, position);
        if old.remnant().can_force && end.index < old.committed() {
            return Err(Error::Other(format!(
                "the WAL in {} cannot be read after entry {}",
                old.dirs.wal.display(),
                end.index
            )));
        }
        let before = old.replay_members();
        let after = members_after(&before, &entries, start.index, u64::MAX);
        Ok(Self {
            end,
            terms: last_terms(old.log.terms_until(end.index), end),
            revision: replay(fs, &new.db(), &entries, before.version(), interrupt)?,
            version: after.version().or_else(|| old.cluster_version()),
            v2: v2_keys(old)?,
        })
    }
}

fn position(entry: &Entry) -> Position {
    Position {
        index: entry.index,
        term: entry.term,
    }
}

/// Returns the intact database of a directory, if there is one, and an entry that it has applied.
fn newest_database(old: &Inspection) -> Result<(Option<PathBuf>, Position), Error> {
    let snapshot = old.log.snapshot();
    let received = old.dirs.received_db(snapshot.index);
    if old.applied() < snapshot.index && received.exists() {
        if !old.state.received_corrupt.is_empty() {
            let path = received.display();
            return Err(Error::Other(format!(
                "{path} has corrupt records; recover from another copy"
            )));
        }
        let index = snapshot.index;
        let term = snapshot.term;
        return Ok((Some(received), Position { index, term }));
    }
    Ok(match &old.content {
        Some(content) => (Some(old.dirs.db()), content.position),
        None => (None, Position::default()),
    })
}

/// Returns the readable entries that continue the log after `start`.
fn entries_after(old: &Inspection, start: Position) -> Vec<Entry> {
    let id = old.log.ids.node_id;
    let is_listed = old.members.member(id).is_some() || old.members.is_removed(id);
    if !old.has_wal || !(is_listed || old.remnant().can_force) {
        return Vec::new();
    }
    let is_later = |entry: &Entry| entry.index > start.index;
    let (entries, _) = old.dirs.scan_log(&RealFs, start.index, is_later);
    // Entries of an earlier term are what a snapshot from a new leader has replaced.
    let mut last = start;
    let continues = |entry: &Entry| {
        let previous = std::mem::replace(&mut last, position(entry));
        entry.index - 1 == previous.index && entry.term >= previous.term
    };
    entries.into_iter().take_while(continues).collect()
}

/// Returns the last `runs` of a log if they lead to its `end`, and otherwise what that alone shows.
fn last_terms(runs: &[(u64, u64)], end: Position) -> Vec<(u64, u64)> {
    match runs.last() {
        _ if end.term == 0 => Vec::new(),
        Some((_, term)) if *term == end.term => runs[runs.len().saturating_sub(MAX_TERMS)..].into(),
        _ => vec![(end.index, end.term)],
    }
}

fn v2_keys(old: &Inspection) -> Result<Store, Error> {
    if !old.serves_v2_keys() {
        return Ok(Store::new());
    }
    let stored = old.content.as_ref().map(|content| &content.stored);
    History::read(&RealFs, &old.dirs)?.store(stored)
}
