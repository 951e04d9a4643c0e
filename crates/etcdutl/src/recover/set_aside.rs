//! Data that a removed member has set aside inside one of the named directories.
//!
//! It is usually an old copy, so it must neither be chosen nor stop a recovery. After a fork,
//! however, it can be the only copy of acknowledged writes, and the operator has to know that.

use std::path::PathBuf;
use std::time::Duration;

use data_dir::DataDir;

use super::words::{path_word, wal_flag};
use super::{Recovery, origin};
use crate::check::Inspection;
use crate::{Error, Interrupt, files};

/// How long to wait for the lock of a database on which no member runs.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// A directory that was set aside.
#[derive(Clone, Debug)]
pub struct SetAside {
    /// Its path.
    pub dir: PathBuf,
    /// Whether it has committed entries that the chosen copy lacks, or why that is unknown.
    pub has_lost_entries: Result<bool, String>,
    /// The data directory that contains it.
    live: DataDir,
}

impl SetAside {
    /// Returns the data that was set aside in the `survivors`, unless it is one of them itself.
    pub(super) fn find(survivors: &[Inspection]) -> Vec<Self> {
        let mut found = Vec::new();
        for survivor in survivors.iter().filter(|it| !it.is_set_aside()) {
            let mut dirs = survivor.live.list_set_aside();
            dirs.retain(|dir| survivors.iter().all(|it| it.dirs.member != *dir));
            found.extend(dirs.into_iter().map(|dir| Self {
                dir,
                has_lost_entries: Err("no other copy is usable".to_owned()),
                live: survivor.live.clone(),
            }));
        }
        found
    }

    /// Returns the command that recovers from it.
    pub fn command(&self) -> String {
        let dir = path_word(&self.dir);
        let wal = wal_flag(&self.live);
        format!("etcdutl recover {dir}{wal}")
    }
}

impl std::fmt::Display for SetAside {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let finding = match &self.has_lost_entries {
            Ok(true) => "has committed entries that the chosen copy lacks",
            Ok(false) => "has no committed entry that the chosen copy is known to lack",
            Err(reason) => &format!("could not be compared ({reason})"),
        };
        let dir = self.dir.display();
        let command = self.command();
        write!(
            f,
            "{dir} was set aside, and {finding}. To recover from it instead, run: {command}"
        )
    }
}

impl Recovery {
    pub(super) fn compare_set_aside(&mut self, interrupt: &Interrupt) -> Result<(), Error> {
        for at in 0..self.set_aside.len() {
            let found = self.lacks_entries_of(&self.set_aside[at], interrupt);
            self.set_aside[at].has_lost_entries = found.map_err(|error| error.to_string());
        }
        interrupt.check()
    }

    fn lacks_entries_of(&self, data: &SetAside, interrupt: &Interrupt) -> Result<bool, Error> {
        let unknown = |reason: &str| Err(Error::Other(reason.to_owned()));
        if self.is_superseded() {
            return unknown("the backup belongs to a later history");
        }
        let wal_dir = Some(data.live.wal.as_path());
        let old = Inspection::read(&data.dir, wal_dir, Some(LOCK_TIMEOUT), interrupt)?;
        let copies = origin::copies(self.survivors.iter().chain([&old]), self.restored());
        origin::check_clusters(&copies)?;
        // The elections after a fork add entries too, but none that a client could miss.
        let last_write = old.dirs.read_contents(&files::real(), 0).last_write;
        let pairs = self
            .survivors
            .iter()
            .flat_map(|it| [(it, &old), (&old, it)]);
        let mut missed = pairs.filter_map(|(one, other)| origin::missed_change(one, other));
        if last_write > self.kept.index || missed.any(|(index, _)| index <= last_write) {
            return Ok(true);
        } else if !old.has_wal {
            return unknown("its WAL was not found");
        }
        origin::check_revisions(&copies).map(|()| false)
    }
}
