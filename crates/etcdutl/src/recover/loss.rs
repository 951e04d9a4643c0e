//! The account of a recovery: which copy holds the most, and what is lost.

use backup::format_time;

use super::{BackupEnd, Method, Newer, Recovery, own_history};
use crate::check::Survivor;

impl Recovery {
    /// Returns which copy holds the most.
    pub fn choice(&self) -> String {
        let dir = |at: usize| self.survivors[at].dir.display();
        let (index, revision) = self.kept_by(self.method);
        let choice = match self.method {
            Method::Restart => "the directories form a quorum; start their members".to_owned(),
            Method::Force(at) => format!(
                "{} holds the most: entries up to {index}, revision {revision} or later",
                dir(at)
            ),
            Method::Database(at) => format!(
                "the database in {} holds the most: entries up to {index}, revision {revision}",
                dir(at)
            ),
            Method::Backup => {
                format!("the backup holds the most: entries up to {index}, revision {revision}")
            }
        };
        match self.newer() {
            [] => choice,
            _ => format!("unless a newer history is your cluster's, {choice}"),
        }
    }

    /// Returns the histories that may have writes from after all compared copies.
    pub fn newer(&self) -> &[Newer] {
        self.backup.as_ref().map_or(&[], |backup| &backup.newer)
    }

    /// Returns what the recovery loses.
    pub fn loss(&self) -> String {
        let (index, _) = self.kept_by(self.method);
        let mut parts = self.lost_in_backups();
        parts.extend(self.lost_in_directories());
        let later = format!("any writes that the lost members took after entry {index}");
        match (self.method, parts.is_empty()) {
            (Method::Restart, true) => "nothing".to_owned(),
            (Method::Restart, false) => parts.join(", and "),
            (_, true) => format!("nothing that these copies have, but {later}"),
            (_, false) => format!("{}, and {later}", parts.join(", ")),
        }
    }

    /// Returns the backups that may hold more, but were not read.
    fn uncompared_backups(&self) -> Option<String> {
        let Some(backup) = &self.backup else {
            let history = self.survivors.iter().find_map(own_history)?;
            return Some(format!(
                "any later writes in the backups of history {history}, which were not compared (pass --backup)"
            ));
        };
        let unlisted = "any later writes in the other histories, which could not be listed";
        (!backup.knows_others).then(|| unlisted.to_owned())
    }

    fn lost_in_backups(&self) -> Vec<String> {
        let newer = self.newer().iter().map(|Newer { history, .. }| {
            format!(
                "the writes in history {} up to revision {}",
                history.id, history.last.revision
            )
        });
        let mut parts: Vec<String> = newer.chain(self.uncompared_backups()).collect();
        let (_, kept) = self.kept_by(self.method);
        let is_damaged =
            |backup: &&BackupEnd| backup.last_revision > backup.manifest.end.revision.max(kept);
        // A directory's revision does not count the entries that are only in its WAL.
        let verb = match self.method {
            Method::Restart | Method::Force(_) => "possibly ",
            Method::Database(_) | Method::Backup => "",
        };
        parts.extend(self.backup.iter().filter(is_damaged).map(|backup| {
            format!(
                "{verb}revisions {} to {}, which are in a damaged part of the backup",
                kept + 1,
                backup.last_revision
            )
        }));
        parts
    }

    pub(super) fn lost_in_directories(&self) -> Vec<String> {
        let (index, _) = self.kept_by(self.method);
        let mut parts = Vec::new();
        if self.is_superseded() {
            parts.push("any writes in the directories that this history did not inherit".into());
        }
        // A quorum that lacks an uncommitted entry proves that it was never acknowledged.
        let count = match self.method {
            Method::Restart => self.count_after_kept(|survivor| survivor.committed),
            _ => self.discarded_entries(),
        };
        if count > 0 {
            parts.push(format!(
                "entries {} to {}, which may have been acknowledged but are uncommitted or unreadable here",
                index + 1,
                index + count
            ));
        }
        if self.method == Method::Restart {
            return parts;
        }
        let lacks_wal = |survivor: &&Survivor| survivor.lacks_wal;
        parts.extend(self.survivors.iter().filter(lacks_wal).map(|survivor| {
            format!(
                "any later entries in the WAL of {}, which was not found (if it is elsewhere, pass --wal-dir)",
                survivor.dir.display()
            )
        }));
        let nested = self.survivors.iter().flat_map(|survivor| &survivor.nested);
        parts.extend(nested.map(|dir| {
            format!(
                "any later entries in {}, which was not compared (pass it instead of its parent)",
                dir.display()
            )
        }));
        parts
    }

    /// Returns what else the operator should know.
    pub fn notes(&self) -> Vec<String> {
        let locked = self.backup.iter().filter(|backup| backup.lacks_key());
        let locked = locked.filter(|_| self.method == Method::Backup).map(|_| {
            "the backup is encrypted; pass --identity to read its members, its users and its alarms"
                .to_owned()
        });
        let alarms = self.restrictions().alarms().map(str::to_owned);
        locked.chain(alarms).collect()
    }
}

impl std::fmt::Display for Newer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (id, last) = (self.history.id, self.history.last);
        let relation = if self.is_descendant {
            "descends from that backup"
        } else {
            "ends later than that backup"
        };
        let (revision, time) = (last.revision, format_time(last.time));
        write!(
            f,
            "history {id} {relation}: revision {revision}, as of {time}"
        )
    }
}
