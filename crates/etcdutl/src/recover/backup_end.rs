//! What a continuous backup offers to a recovery.

use backend::{Bucket, Position, Source as _};
use backup::read::Buckets;
use backup::{History, Id, Manifest, Span, Target};
use go_compat::Hex;
use membership::{Member, Version};

use super::origin::{own_history, recorded_url};
use crate::backups::{Backups, Source, ends};
use crate::check::Inspection;
use crate::lineage::{Lineage, Outline};
use crate::restrictions::Restrictions;
use crate::{Error, Interrupt};

/// The newest restorable moment of a history.
#[derive(Clone, Debug)]
pub struct BackupEnd {
    /// How to read it, with its history chosen.
    pub source: Source,
    /// The manifest that ends there.
    pub manifest: Manifest,
    /// The target that selects it.
    pub target: Target,
    /// The last revision that the history records. It is higher than the manifest's if the end of
    /// the history is damaged.
    pub last_revision: i64,
    /// The members at that moment. Empty if they cannot be read, as without the key.
    pub members: Vec<Member>,
    /// The removed IDs at that moment, if they can be read.
    pub removed: Vec<u64>,
    /// The members of the newer histories that descend from this one, as far as they can be read. An
    /// earlier recovery from the same files has added them.
    pub later_members: Vec<Member>,
    /// The cluster version at that moment, if it can be read.
    pub cluster_version: Option<Version>,
    /// The authentication and the alarms at that moment.
    pub restrictions: Restrictions,
    /// Why a restore would fail, if that is known.
    pub problem: Option<String>,
    /// The other histories that may have later writes.
    pub newer: Vec<Newer>,
    /// Whether the other histories could be listed, so that `newer` is complete.
    pub knows_others: bool,
    /// Whether the operator has chosen a history that follows that of the directories.
    pub supersedes_directories: bool,
}

/// A history that may have writes from after the chosen one.
#[derive(Clone, Copy, Debug)]
pub struct Newer {
    /// The history.
    pub history: Outline,
    /// Whether its data came from the chosen one.
    pub is_descendant: bool,
}

impl BackupEnd {
    /// Finds the newest restorable moment in the chosen history, or in the one that `survivors`
    /// wrote to.
    pub fn find(
        mut source: Source,
        survivors: &[Inspection],
        interrupt: &Interrupt,
    ) -> Result<Self, Error> {
        let mut backups = Backups::open(&source, interrupt)?;
        // Raft indexes can be compared only within one history.
        let own: Vec<Id> = survivors.iter().filter_map(own_history).collect();
        let lineage = if source.history.is_empty() {
            let lineage = Lineage::read(&backups)?;
            narrow(&mut backups, &own, &lineage, &source.url)?;
            Some(lineage)
        } else {
            read_other_histories(&source, interrupt)?
        };
        let knows_others = lineage.is_some();
        let lineage = lineage.unwrap_or_default();
        let at = backups.select(&[Target::Latest])?;
        let history = &backups.histories[at];
        let id = backups.histories[at].id;
        if own.is_empty() && survivors.iter().any(|it| it.content.is_some()) {
            tracing::warn!(
                history = %id,
                "no directory names this history as its own; the comparison is wrong if the cluster was restored since"
            );
        }
        let line = backups.line(history)?;
        let incomplete = || Error::Other(format!("history {id} has no complete full copy"));
        let end = line.spans().last().ok_or_else(incomplete)?.last;
        if source.history.is_empty() {
            source.history = id.to_string();
        }
        let follows = |own: &Id| {
            let chosen = lineage.get(id);
            *own != id && chosen.is_some_and(|chosen| lineage.may_follow(chosen, *own))
        };
        let mut found = Self {
            manifest: Manifest::read(backups.reader.store.as_ref(), &end)?,
            target: Target::Time(end.time),
            last_revision: line.names().last().unwrap_or(&ends(history).1).revision,
            members: Vec::new(),
            removed: Vec::new(),
            later_members: Vec::new(),
            cluster_version: None,
            restrictions: Restrictions::default(),
            problem: None,
            newer: newer_than(id, &lineage),
            knows_others,
            supersedes_directories: !own.is_empty() && own.iter().all(follows),
            source,
        };
        if !found.lacks_key()
            && let Err(error) = found.read_cluster(&mut backups, at)
        {
            interrupt.check()?;
            found.problem = Some(error.to_string());
        }
        found.read_later_members(interrupt)?;
        Ok(found)
    }

    /// Like [`Self::find`], for the URL that the `survivors` record. Returns `None` unless that is a
    /// readable directory: a bucket needs the operator's credentials.
    pub fn find_recorded(
        mut source: Source,
        survivors: &[Inspection],
        interrupt: &Interrupt,
    ) -> Option<Self> {
        source.url = recorded_url(survivors)?;
        source.directory()?;
        let found = Self::find(source, survivors, interrupt);
        let warn = |error: &Error| tracing::warn!(%error, "failed to read the member's backups");
        found.inspect_err(warn).ok()
    }

    /// Returns the last entry that can be restored.
    pub fn position(&self) -> Position {
        Position {
            index: self.manifest.end.index,
            term: self.manifest.end.term,
        }
    }

    /// Returns whether the backup is encrypted, and no key was given.
    pub fn lacks_key(&self) -> bool {
        self.manifest.encrypted && self.source.identities.is_empty()
    }

    /// A history that cannot be read must not prevent the recovery from the chosen one.
    fn read_later_members(&mut self, interrupt: &Interrupt) -> Result<(), Error> {
        for newer in self.newer.iter().filter(|it| it.is_descendant) {
            let history = newer.history.id;
            let mut source = self.source.clone();
            source.history = history.to_string();
            match last_members(&source, interrupt) {
                Ok(members) => self.later_members.extend(members),
                Err(error) => {
                    interrupt.check()?;
                    tracing::warn!(%history, %error, "failed to read the members of a newer history");
                }
            }
        }
        Ok(())
    }

    fn read_cluster(&mut self, backups: &mut Backups<'_>, at: usize) -> Result<(), Error> {
        let buckets = read_buckets(backups, at, self.target)?;
        self.members = members_in(&buckets)?;
        let removed = buckets.pairs(Bucket::MembersRemoved).into_keys();
        let removed = removed.filter_map(|id| Hex::parse(str::from_utf8(id).ok()?));
        self.removed = removed.collect();
        self.restrictions = Restrictions::read(&buckets)?;
        let version = buckets
            .get(Bucket::Cluster, b"clusterVersion")
            .ok()
            .flatten();
        self.cluster_version = version.and_then(|text| String::from_utf8_lossy(&text).parse().ok());
        Ok(())
    }
}

/// Returns the members at the end of the history that `source` selects.
fn last_members(source: &Source, interrupt: &Interrupt) -> Result<Vec<Member>, Error> {
    let mut backups = Backups::open(source, interrupt)?;
    let at = backups.select(&[Target::Latest])?;
    members_in(&read_buckets(&mut backups, at, Target::Latest)?)
}

fn read_buckets(backups: &mut Backups<'_>, at: usize, target: Target) -> Result<Buckets, Error> {
    let mut moment = backups.moment(at, target)?;
    loop {
        let read = backups.track("reading members", 0, |progress| {
            backups.reader.buckets(&moment, progress)
        });
        match read {
            Ok(buckets) => return Ok(buckets),
            Err(error) => moment = backups.avoid(at, target, error)?,
        }
    }
}

fn members_in(buckets: &Buckets) -> Result<Vec<Member>, Error> {
    let mut members = Vec::new();
    let mut add = |_: &[u8], json: &[u8]| members.extend(Member::from_json(json));
    let listed = buckets.for_each(Bucket::Members, &mut add);
    listed.map_err(|error| Error::Other(error.to_string()))?;
    Ok(members)
}

/// Keeps only the histories that the directories name as their `own`, if they name any.
fn narrow(
    backups: &mut Backups<'_>,
    own: &[Id],
    lineage: &Lineage,
    url: &str,
) -> Result<(), Error> {
    let is_own = |history: &History| own.is_empty() || own.contains(&history.id);
    backups.histories.retain(is_own);
    let (Some(missing), []) = (own.first(), &backups.histories[..]) else {
        return Ok(());
    };
    let choices = lineage.0.iter().map(|it| {
        let first = it.first;
        let last = it.last;
        format!("\n  --history {}   {}", it.id, Span { first, last })
    });
    Err(Error::Other(format!(
        "{url} does not have history {missing}, which the data directories belong to; to recover from another one instead, choose it:{}",
        choices.collect::<String>()
    )))
}

/// A history that cannot be listed must not prevent the recovery from the chosen one.
fn read_other_histories(source: &Source, interrupt: &Interrupt) -> Result<Option<Lineage>, Error> {
    let all = Backups::open(&source.with_all_histories(), interrupt);
    let lineage = all.and_then(|all| Lineage::read(&all));
    lineage.map(Some).or_else(|error| {
        interrupt.check()?;
        tracing::warn!(%error, "failed to list the other histories, which may have later writes");
        Ok(None)
    })
}

fn newer_than(chosen: Id, lineage: &Lineage) -> Vec<Newer> {
    let others = lineage.0.iter().filter(|history| history.id != chosen);
    let newer = others.filter(|history| lineage.may_follow(history, chosen));
    let newer = newer.map(|history| Newer {
        history: *history,
        is_descendant: lineage.descends(history, chosen),
    });
    newer.collect()
}
