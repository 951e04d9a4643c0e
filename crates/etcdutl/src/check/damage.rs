//! Damage that shows when the database, the WAL and the markers are compared. The plan of a start
//! does not cover it, because the server finds it only when it opens the files, or not at all.

use data_dir::SnapshotFile;
use disk::RealFs;
use go_compat::Hex;
use membership::Version;

use super::{Content, Effect, Inspection, Problem, Repair};

/// The advice for a member whose files cannot be repaired.
pub(super) const RESTORE_OR_REPLACE: &str =
    "Restore a snapshot, or remove this member and re-add it.";

impl Inspection {
    /// Returns the problems of a directory whose database is intact or missing.
    pub(super) fn damage(&self) -> Vec<Problem> {
        let found = match &self.content {
            None => vec![self.missing_database(), self.log_damage()],
            Some(_) if !self.has_wal => vec![Some(self.missing_log())],
            Some(content) => vec![
                self.log_damage(),
                self.gap_before_log(),
                newer_release(content),
                self.member_damage(content),
                self.foreign_log(content),
            ],
        };
        found.into_iter().flatten().collect()
    }

    fn missing_database(&self) -> Option<Problem> {
        let db = self.dirs.db();
        let start = self.log.snapshot().index;
        if self.log.corruption.is_some() || self.is_before_v3() {
            None
        } else if self.log.ids.node_id == 0 {
            Some(Effect::Unknown.of(format!(
                "There is no database, and the WAL in {} is empty. {RESTORE_OR_REPLACE}",
                self.dirs.wal.display()
            )))
        } else {
            (start > 0).then(|| Effect::Fails.of(format!(
                "The database {} is missing, and the WAL starts after entry {start}, so the earlier entries are lost. {RESTORE_OR_REPLACE}",
                db.display()
            )))
        }
    }

    /// Returns whether etcd 2.x, which had no database, has written the directory.
    pub(super) fn is_before_v3(&self) -> bool {
        let version = self.v2.as_ref().and_then(|v2| v2.cluster.version);
        self.content.is_none() && version.is_some_and(|it| it < Version::MIN_CLUSTER)
    }

    fn missing_log(&self) -> Problem {
        let applied = self.applied();
        let wal = self.dirs.wal.display();
        // On an unused database, the member would start as a new one.
        let effect = match applied {
            0 => Effect::Unknown,
            _ => Effect::Fails,
        };
        effect.of(format!(
            "The database has applied up to entry {applied}, but there is no WAL in {wal}. If the WAL is elsewhere, pass --wal-dir. \
             Otherwise restore the database as a new member: etcdutl snapshot restore --skip-hash-check."
        ))
    }

    fn log_damage(&self) -> Option<Problem> {
        let log = &self.log;
        let applied = self.applied();
        let Some(corruption) = &log.corruption else {
            // A corrupt length field in the middle also looks like a torn tail, but then
            // acknowledged entries follow it.
            let is_torn = log.torn && applied.max(log.state.commit) <= log.last_index();
            let text = "The WAL ends inside a record, as after a crash during a write. That write was never \
                        acknowledged, and the next start also truncates it.";
            return (is_torn && self.content.is_some()).then(|| Problem {
                repair: Some(Repair::TruncateWal),
                ..Effect::Repaired.of(text)
            });
        };
        // A start does not read the oldest segments.
        let newest = wal::newest_snapshot(&RealFs, &self.dirs.wal);
        let effect = newest.map_or(Effect::Fails, |_| Effect::Unknown);
        Some(effect.of(match self.content {
            Some(_) => format!(
                "The WAL is corrupt: {corruption}. Entries after that point may have been acknowledged. In a multi-member cluster, \
                 remove this member and re-add it. In a single-member cluster, restore the database, which is complete up to entry \
                 {applied}: etcdutl snapshot restore --skip-hash-check."
            ),
            None => format!(
                "The WAL is corrupt: {corruption}. The entries after that point cannot be recovered from this directory. Restore a \
                 backup, or remove this member and re-add it."
            ),
        }))
    }

    fn gap_before_log(&self) -> Option<Problem> {
        let applied = self.applied();
        let start = self.log.snapshot().index;
        let is_from_v2 = applied == 0 && self.file.as_ref().is_some_and(SnapshotFile::is_before_v3);
        let is_lost = applied < start && !is_from_v2 && !self.dirs.received_db(start).exists();
        is_lost.then(|| Effect::Fails.of(format!(
            "The database ends at entry {applied}, but the WAL starts after entry {start}, so the entries in between are lost. Remove \
             this member and re-add it."
        )))
    }

    /// Compares the three records of the membership: the database, its conf state and the WAL.
    fn member_damage(&self, content: &Content) -> Option<Problem> {
        // There are no members until the first entry is applied.
        let review = (self.applied() > 0).then_some(&content.review)?;
        if let Some(refusal) = review.startup_error() {
            return Some(Effect::Fails.of(format!("The membership is corrupt: {refusal}.")));
        }
        let ids = review.disputed.iter().map(|id| Hex(*id).to_string());
        let ids = ids.collect::<Vec<_>>().join(" ");
        (!ids.is_empty()).then(|| Effect::Unknown.of(format!(
            "The database and the WAL disagree about the members [{ids}], and a start leaves their records unchanged. \
             Compare with 'etcdctl member list' on the other members; if this member is wrong, remove it and re-add it \
             with an empty data directory."
        )))
    }

    fn foreign_log(&self, content: &Content) -> Option<Problem> {
        let has_members = self.applied() > 0 && content.review.startup_error().is_none();
        let is_listed = self.members.local().is_some() || self.is_removed();
        let text = "The database does not list the member that the WAL belongs to. Are they from the same directory?";
        (has_members && self.v2.is_none() && !is_listed).then(|| Effect::Unknown.of(text))
    }

    /// Returns the corruption that the member has recorded in marker files.
    pub(super) fn marked_corruption(&self) -> Vec<Problem> {
        let stopped = self.state.diverged.as_ref().map(|reason| {
            format!("This member shut down because its data is corrupt, and refuses to restart: {reason}. Remove it and re-add it.")
        });
        let quarantined = self.state.quarantined.as_ref().map(|reason| {
            format!("This member is quarantined, so it votes but serves no data: {reason}. Remove it and re-add it.")
        });
        let withdrawn = self.state.withdrawn.as_ref().map(|reason| {
            format!("This member has withdrawn, so it votes but serves no data: {reason}. Replace it, or start it with --integrity-report-only if its data is right.")
        });
        let records = "The database has corrupt records. Start the member so that a peer can repair them, or overwrite their keys \
                       and compact. etcd, and a restore from this database, would accept the corrupt bytes.";
        let records = self
            .state
            .is_corrupt(self.applied())
            .then(|| records.into());
        let texts = stopped
            .or(quarantined)
            .or(withdrawn)
            .into_iter()
            .chain(records);
        texts.map(|text| Effect::Withholds.of(text)).collect()
    }
}

fn newer_release(content: &Content) -> Option<Problem> {
    let error = membership::check_storage_version(content.release, Version::RELEASE).err()?;
    Some(Effect::Fails.of(format!(
        "The data was written by a newer release ({}): {error}. Start that release, or see etcdutl migrate.",
        content.release.short()
    )))
}
