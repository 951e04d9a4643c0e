//! Database summary for `check`.

use backend::{Bucket, Position};
use membership::Version;
use mvcc::{FINISHED_COMPACTION, Revision, SCHEDULED_COMPACTION};

use crate::files::Database;
use crate::live_keys::LiveKeys;
use crate::restrictions::{Login, Restrictions};
use crate::{Error, Interrupt};

/// Interval, in records, at which mapped memory is released and interrupts are checked.
const RELEASE_INTERVAL_RECORDS: u64 = 50_000;

/// Summary of a database's content.
#[derive(Clone, Debug)]
pub(super) struct Content {
    pub position: Position,
    /// The stored or inferred storage version.
    pub release: Version,
    /// Whether `release` is only an upper bound.
    is_upper_bound: bool,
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
    pub fn read(database: &Database, interrupt: &Interrupt) -> Result<Self, Error> {
        let (mut live, mut revision, mut records) = (LiveKeys::new(), 0, 0);
        database.visit(Bucket::Key, &mut |key, value| {
            let (at, deleted) = Revision::parse(key)?;
            revision = at.main;
            live.record(mvcc::parse_record(value)?.key, deleted);
            records += 1;
            if records % RELEASE_INTERVAL_RECORDS == 0 {
                database.tx.release_memory();
                interrupt.check()?;
            }
            Ok(())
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
        let detected = membership::detect_storage_version(database);
        Ok(Self {
            position: backend::read_position(&database.tx)?.unwrap_or_default(),
            is_upper_bound: detected
                .as_ref()
                .map_or(true, |version| *version == Version::V3_5),
            release: detected.unwrap_or(Version::V3_5),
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

    /// Whether the database predates 3.6, so that its v2 store is still relevant.
    pub fn is_before_3_6(&self) -> bool {
        self.is_upper_bound
    }

    /// Returns the release if the database proves it. Only 3.5 and later store the term.
    pub fn recorded_release(&self) -> Option<Version> {
        Some(self.release).filter(|_| self.position.term > 0)
    }

    pub fn release_text(&self) -> String {
        let version = self.release.short();
        if self.is_upper_bound {
            format!("{version} or older")
        } else {
            version
        }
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
        let compaction = self
            .scheduled
            .filter(|at| Some(*at) > self.compacted)
            .map(|at| {
                format!("the compaction at revision {at} was interrupted and resumes at startup")
            });
        let alarms = self.restrictions.alarms().map(str::to_owned);
        let auth = (self.restrictions.login != Login::None)
            .then(|| "authentication is enabled".to_owned());
        compaction.into_iter().chain(alarms).chain(auth)
    }
}
