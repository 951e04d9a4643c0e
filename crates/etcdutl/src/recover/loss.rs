//! The account of a recovery: which copy holds the most, and what is lost.

use backup::format_time;
use disk::RealFs;

use super::origin::own_history;
use super::{Method, Newer, Recovery};
use crate::check::Inspection;

impl Recovery {
    /// Returns which copy holds the most.
    pub fn choice(&self) -> String {
        let dir = self.home().dir.display();
        let index = self.kept.index;
        let revision = self.revision();
        let most = format!("holds the most: entries up to {index}, revision {revision}");
        let choice = match self.method {
            Method::Restart => "the directories form a quorum; start their members".to_owned(),
            Method::Force(_) => format!("{dir} {most} or later"),
            Method::Database(_) => format!("the database in {dir} {most}"),
            Method::Backup => format!("the backup {most}"),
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
    pub(super) fn loss(&self) -> String {
        let index = self.kept.index;
        let mut parts = self.lost_in_backups();
        parts.extend(self.lost_in_directories());
        if self.method != Method::Backup && self.content().is_none() {
            parts.push(
                "any changes that a tool such as 'etcdctl migrate' made only to the database, which is rebuilt from the WAL"
                    .to_owned(),
            );
        }
        if self
            .set_aside
            .iter()
            .any(|it| it.has_lost_entries != Ok(false))
        {
            parts.push("any writes that only the data that was set aside has".to_owned());
        }
        let later = format!("any writes that the lost members took after entry {index}");
        match (self.method, parts.is_empty()) {
            (Method::Restart, true) => "nothing".to_owned(),
            (Method::Restart, false) => parts.join(", and "),
            (_, true) => format!("nothing that these copies have, but {later}"),
            (_, false) => format!("{}, and {later}", parts.join(", ")),
        }
    }

    fn lost_in_backups(&self) -> Vec<String> {
        let Some(backup) = &self.backup else {
            return Vec::from_iter(self.survivors.iter().find_map(own_history).map(|id| {
                format!("any later writes in the backups of history {id}, which were not compared (pass --backup)")
            }));
        };
        let mut parts = Vec::new();
        for Newer { history, .. } in &backup.newer {
            let id = history.id;
            let last = history.last.revision;
            parts.push(format!("the writes in history {id} up to revision {last}"));
        }
        if !backup.knows_others {
            parts.push("any later writes in the other histories, which could not be listed".into());
        }
        let first = self.revision() + 1;
        let last = backup.last_revision;
        if last >= first && last > backup.manifest.end.revision {
            // A directory's revision does not count the entries that are only in its WAL.
            let verb = match self.method {
                Method::Restart | Method::Force(_) => "possibly ",
                Method::Database(_) | Method::Backup => "",
            };
            parts.push(format!(
                "{verb}revisions {first} to {last}, which are in a damaged part of the backup"
            ));
        }
        parts
    }

    pub(super) fn lost_in_directories(&self) -> Vec<String> {
        let mut parts = Vec::new();
        if self.is_superseded() {
            parts.push("any writes in the directories that this history did not inherit".into());
        }
        // A quorum that lacks an uncommitted entry proves that it was never acknowledged.
        let count = match self.method {
            Method::Restart => self.count_after_kept(|remnant| remnant.committed),
            _ => self.discarded_entries(),
        };
        if count > 0 {
            let first = self.kept.index + 1;
            let last = self.kept.index + count;
            parts.push(format!(
                "entries {first} to {last}, which may have been acknowledged but are only in a damaged copy"
            ));
        }
        if self.method == Method::Restart {
            return parts;
        }
        for survivor in &self.survivors {
            let dir = survivor.dir.display();
            let live = &survivor.live;
            parts.extend(survivor.lacks_wal.then(|| {
                format!("any later entries in the WAL of {dir}, which was not found (if it is elsewhere, pass --wal-dir)")
            }));
            parts.extend(survivor.nested().iter().map(|dir| {
                format!("any later entries in {}, which was not compared (pass it instead of its parent)", dir.display())
            }));
            parts.extend(self.is_unknown_to_backup(survivor).then(|| {
                format!(
                    "any writes that only {dir} has, if a forced cluster has removed its member and written the backup \
                     (to keep them, pass --backup=none)"
                )
            }));
            let is_compared = self
                .survivors
                .iter()
                .any(|it| it.dirs.member == live.member);
            if !is_compared && live.has_database(&RealFs) {
                let member = live.member.display();
                parts.push(format!(
                    "any writes that only {member} has, which was not compared"
                ));
            }
        }
        parts
    }

    /// Returns whether a backup replaces the data of a member that the backup's cluster lacks. The
    /// two may be the sides of a fork although they name one history, as after a forcing by etcd.
    fn is_unknown_to_backup(&self, survivor: &Inspection) -> bool {
        let members = self.restored().map_or(&[][..], |end| &end.members);
        let is_listed = members.iter().any(|it| it.id == survivor.log.ids.node_id);
        survivor.has_wal && !members.is_empty() && !is_listed && !self.is_superseded()
    }

    /// Returns what else the operator should know.
    pub fn notes(&self) -> Vec<String> {
        let note = "the backup is encrypted; pass --identity to read its members, its users and its alarms";
        let locked = self.restored().filter(|end| end.lacks_key()).map(|_| note);
        let note = "only a WAL or a backup records the cluster ID; it is derived from the members' IDs, and changes if members were ever added";
        let derived = self.cluster_id().is_none().then_some(note);
        let notes = locked
            .into_iter()
            .chain(derived)
            .chain(self.restrictions().alarms());
        notes.map(str::to_owned).collect()
    }
}

impl std::fmt::Display for Newer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let id = self.history.id;
        let last = self.history.last;
        let relation = if self.is_descendant {
            "descends from that backup"
        } else {
            "ends later than that backup"
        };
        let revision = last.revision;
        let time = format_time(last.time);
        write!(
            f,
            "history {id} {relation}: revision {revision}, as of {time}"
        )
    }
}
