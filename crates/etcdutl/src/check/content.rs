//! Database summary for `check`.

use backend::{Bucket, Position};
use data_dir::snapshot_members;
use membership::{Evidence, Membership, Review, StoredMembers, Version};
use mvcc::{FINISHED_COMPACTION, Revision, SCHEDULED_COMPACTION};

use super::Inspection;
use crate::files::Database;
use crate::live_keys::LiveKeys;
use crate::restrictions::{Login, Restrictions};
use crate::{Error, Interrupt};

/// Summary of a database's content.
#[derive(Debug)]
pub(crate) struct Content {
    pub position: Position,
    /// The stored or inferred storage version. 3.5 stands for all older releases too.
    pub release: Version,
    /// The membership in the database.
    pub stored: StoredMembers,
    /// The stored membership compared with the snapshot and the WAL.
    pub review: Review,
    size: u64,
    revision: i64,
    keys: u64,
    records: u64,
    compacted: Option<i64>,
    scheduled: Option<i64>,
    leases: u64,
    users: u64,
    pub restrictions: Restrictions,
}

impl Content {
    /// Reads a database that has these `members`, and belongs to the log that was `found`.
    pub fn read(
        database: &Database,
        members: Membership,
        found: &Inspection,
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        let mut live = LiveKeys::new();
        let mut revision = 0;
        let mut records = 0;
        database.visit(Bucket::Key, &mut |key, value| {
            let (at, deleted) = Revision::parse(key)?;
            revision = at.main;
            live.record(mvcc::parse_record(value)?.key, deleted);
            records += 1;
            interrupt.check()
        })?;
        let count = |bucket| {
            let mut count = 0;
            database.visit(bucket, &mut |_, _| {
                count += 1;
                Ok(())
            })?;
            Ok::<u64, Error>(count)
        };
        let compaction_revision = |key| {
            let value = database.value(Bucket::Meta, key)?;
            let revision = value.map(Revision::parse).transpose()?;
            Ok::<_, Error>(revision.map(|(revision, _)| revision.main))
        };
        let position = backend::read_position(&database.tx)?.unwrap_or_default();
        let stored = StoredMembers::read(members, position.index, database);
        Ok(Self {
            position,
            release: membership::detect_storage_version(database).unwrap_or(Version::V3_5),
            review: review(&stored, found),
            stored,
            size: database.tx.size(),
            revision,
            keys: live.count(),
            records,
            compacted: compaction_revision(FINISHED_COMPACTION)?,
            scheduled: compaction_revision(SCHEDULED_COMPACTION)?,
            leases: count(Bucket::Lease)?,
            users: count(Bucket::AuthUsers)?,
            restrictions: Restrictions::read(database)?,
        })
    }

    /// Returns the revision at which a member would open the database.
    pub fn revision(&self) -> i64 {
        self.revision.max(self.scheduled.unwrap_or(0)).max(1)
    }

    /// Returns whether a start corrects the voters or the learners in the database.
    pub fn has_repaired_members(&self) -> bool {
        let is_reviewed = self.position.index > 0 && self.review.startup_error().is_none();
        is_reviewed && self.review.members.conf_state() != self.stored.members.conf_state()
    }

    pub fn describe(&self) -> String {
        let compacted = self
            .compacted
            .map_or(String::new(), |at| format!(", compacted at {at}"));
        format!(
            "{}, revision {}{compacted}, {} keys in {} records, {} leases, {} users; applied up to entry {} of term {}",
            go_compat::human_bytes(self.size),
            self.revision.max(1),
            self.keys,
            self.records,
            self.leases,
            self.users,
            self.position.index,
            self.position.term
        )
    }

    /// Returns notes that are worth reporting but are not problems.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let unfinished = self.scheduled.filter(|at| Some(*at) > self.compacted);
        let compaction = unfinished.map(|at| {
            format!("the compaction at revision {at} was interrupted and resumes at startup")
        });
        let alarms = self.restrictions.alarms().map(str::to_owned);
        let auth = (self.restrictions.login != Login::None)
            .then(|| "authentication is enabled".to_owned());
        compaction.into_iter().chain(alarms).chain(auth)
    }
}

/// Compares the database with the snapshot and the WAL, as the server does at startup. Without a
/// usable WAL, the database is accepted as it is.
fn review(stored: &StoredMembers, found: &Inspection) -> Review {
    let log = &found.log;
    let at = found.log.snapshot();
    // A received database that is not installed yet leaves a gap between the old database and the log.
    if log.corruption.is_some() || at.index > stored.index {
        return Review {
            members: stored.members.clone(),
            disputed: Vec::new(),
            lost_voters: Vec::new(),
        };
    }
    let evidence = Evidence {
        stored,
        snapshot: &snapshot_members(&at, found.file.as_ref(), log.settings()),
        log: &log.members,
        end: stored.index.min(log.last_index()),
    };
    evidence.review()
}
