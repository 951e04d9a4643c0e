//! The choice of the release for `--act-as-release=auto`.
//!
//! A cluster version is *agreed* if it is above 3.0, which is also the placeholder of a new cluster
//! whose members have not all started. A choice that is too high can end the rollback, so a member
//! that is not sure takes the lower release, or stops.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::raftpb::Entry;
use backend::{Position, SnapshotImage};
use config::ClusterState;
use data_dir::{members_after, snapshot_members};
use futures_util::future::join_all;
use membership::{Member, Membership, Version, is_legacy_entry, is_read_at_startup};

use crate::files::{Files, check_storage_version};
use crate::join::PROBE_TIMEOUT;
use crate::members::load_membership;
use crate::page_scan::open_failed;
use crate::{Bootstrap, Placement, StartError};

const CURRENT: Version = Version::RELEASE.cluster();

/// A minor release, and why the member acts as it.
#[derive(Clone, Copy, Debug)]
struct Choice {
    release: Version,
    reason: &'static str,
}

impl Choice {
    fn new(release: Version, reason: &'static str) -> Self {
        // Newer data or a newer cluster is rejected later, with etcd's error.
        let release = release.cluster().min(CURRENT);
        Self { release, reason }
    }
}

/// What the files of a member say about its release if they have no agreed version.
#[derive(Clone, Copy, Debug)]
enum Origin {
    /// The member is an initial member of a cluster that has stored nothing.
    NewCluster,
    /// This release has written the log, or was chosen at the last start.
    Release(Version),
    /// One of the releases from 3.0 to 3.4 has written the log.
    Before3_5,
    /// Release 3.6 or a later one has written the log.
    Since3_6,
    /// The member has yet to receive the log, or a tool has replaced it.
    Unknown,
}

/// What the peers that respond report.
#[derive(Clone, Copy, Debug)]
struct Reports {
    /// The highest agreed version. A member that acts as a lower release could not apply the log.
    agreed: Option<Version>,
    /// The oldest release.
    oldest: Option<Version>,
}

/// Chooses the release of a member that has no agreed version, unless nothing shows it.
fn choose(origin: Origin, peers: Reports) -> Option<Choice> {
    if let Some(version) = peers.agreed {
        return Some(Choice::new(version, "the cluster version of the peers"));
    }
    let follow = |release| Choice::new(release, "the release of the oldest peer");
    let peer = peers.oldest.map(follow);
    match origin {
        Origin::NewCluster => peer.or(Some(Choice::new(CURRENT, "the cluster is new"))),
        Origin::Release(last) => {
            let older = peer.filter(|peer| peer.release <= last);
            older.or(Some(Choice::new(last, "the release of the last start")))
        }
        Origin::Before3_5 => peer.filter(|peer| peer.release < Version::V3_5),
        Origin::Since3_6 => {
            let reason = "the oldest release that may have written the log";
            // A newer peer may have no data, and then says nothing about this log.
            let older = peer.filter(|peer| peer.release <= Version::V3_6);
            older.or(Some(Choice::new(Version::V3_6, reason)))
        }
        Origin::Unknown => peer,
    }
}

/// Logs the choice, and returns the release to report. Fails if the member cannot act as it.
fn accept(choice: Option<Choice>) -> Result<Version, StartError> {
    let stop = |error| StartError::Fatal {
        message: "cannot choose a release for --act-as-release=auto",
        error,
    };
    let current = CURRENT.short();
    let Some(Choice { release, reason }) = choice else {
        return Err(stop(format!(
            "neither the data nor a peer shows the cluster's release, which may be older than 3.2. \
             Start a peer first, or set --act-as-release to the release that you want to be able to \
             return to, or to {current} if there is none"
        )));
    };
    let minor = release.short();
    let release = membership::select_release(&minor).map_err(|_| {
        stop(format!(
            "{reason} is {minor}, and no member can return to a release before 3.2. Upgrade etcd to \
             3.2 first, or set --act-as-release={current} to give up the rollback"
        ))
    })?;
    log_release(release, reason);
    Ok(release)
}

/// Logs the release that a member acts as, and why.
pub fn log_release(release: Version, reason: &str) {
    tracing::info!(
        "act-as-release" = release.short(),
        reason,
        "chose the release to act as"
    );
}

impl Bootstrap<'_> {
    /// Returns the release of a member without data that takes this `place`.
    pub(super) fn release_for(&self, place: &Placement) -> Result<Version, StartError> {
        if !self.config.chooses_release() {
            return self.configured_release();
        }
        let (origin, members) = match place {
            Placement::Initial(members) => (Origin::NewCluster, members),
            Placement::Existing { members, .. } => (Origin::Unknown, members),
        };
        let mut peers = members.clone();
        peers.retain(|member| member.name != self.config.name);
        self.follow_peers(origin, &peers)
    }

    /// Returns the release of a member without an agreed version.
    fn follow_peers(&self, origin: Origin, peers: &[Member]) -> Result<Version, StartError> {
        // Only a member that depends on a response waits for a slow peer.
        let timeout = match origin {
            Origin::NewCluster | Origin::Release(_) => PROBE_TIMEOUT,
            Origin::Before3_5 | Origin::Since3_6 | Origin::Unknown => self.join_timeout(),
        };
        accept(choose(origin, self.ask_releases(peers, timeout)?))
    }

    fn ask_releases(&self, peers: &[Member], timeout: Duration) -> Result<Reports, StartError> {
        let responses = self.query_peers(|client| async move {
            let urls = peers.iter().map(|peer| &peer.peer_urls);
            join_all(urls.map(|urls| client.get_versions(urls, timeout))).await
        })?;
        let responses = responses.iter().flatten();
        let parse = |text: &str| text.parse().ok().map(Version::cluster);
        let versions = responses.clone().filter_map(|it| it.cluster.as_deref());
        let highest = versions.filter_map(parse).max();
        Ok(Reports {
            agreed: highest.filter(|version| *version > Version::MIN_CLUSTER),
            oldest: responses.filter_map(|it| parse(&it.server)).min(),
        })
    }
}

/// What a database says about the release.
struct Stored {
    members: Membership,
    applied: Position,
    /// The storage version, if it has a record.
    storage: Option<Version>,
}

impl Files<'_> {
    /// Returns the release of a member that has a WAL. This changes no file, so that an old release
    /// still starts after a failure. The database must not be locked.
    pub(super) fn choose_release(&self) -> Result<Version, StartError> {
        let in_data = |version| Some(Choice::new(version, "the cluster version in the data"));
        let stored = self.read_stored()?;
        // During a downgrade, the storage version falls only after the cluster version.
        let in_database = stored.members.version().max(stored.storage);
        if in_database >= Some(CURRENT) {
            return accept(in_data(CURRENT));
        }
        let start = self.snapshot.index;
        let is_wanted = |entry: &Entry| entry.index > start && is_read_at_startup(entry);
        let (log, _) = self.dirs.scan_log(self.fs, start, is_wanted);
        let version = in_database.max(self.logged_version(&log, stored.applied.index));
        if let Some(version) = version.filter(|it| it.cluster() != Version::MIN_CLUSTER) {
            return accept(in_data(version));
        }
        let members = members_after(&stored.members, &log, 0, u64::MAX);
        let origin = self.origin(stored.applied, &members, &log);
        let peers = self.peers_among(&members);
        self.bootstrap.follow_peers(origin, &peers)
    }

    /// Reads the database that the start will use, which may be a received one that is not installed
    /// yet.
    fn read_stored(&self) -> Result<Stored, StartError> {
        if !self.dirs.has_database(self.fs) {
            return Ok(Stored {
                members: Membership::new(self.settings(0, 0)),
                applied: Position::default(),
                storage: None,
            });
        }
        let own = self.read_database(&self.dirs.db())?;
        match self.snapshotter.find_db(self.snapshot.index) {
            Ok(received) if own.applied.index < self.snapshot.index => {
                self.read_database(&received)
            }
            _ => Ok(own),
        }
    }

    fn read_database(&self, path: &Path) -> Result<Stored, StartError> {
        let image = SnapshotImage::open(Arc::clone(self.bootstrap.fs), path);
        let view = image.and_then(|image| image.view());
        let view = view.map_err(|error| open_failed(path, &error))?;
        let storage = membership::detect_storage_version(&view).ok();
        if storage > Some(CURRENT) {
            check_storage_version(&view, CURRENT)?;
        }
        Ok(Stored {
            members: load_membership(self.settings(0, 0), &view)?,
            applied: view.position().unwrap_or_default(),
            storage: storage.filter(|version| *version >= Version::V3_6),
        })
    }

    /// Returns the highest cluster version outside the database that the member must accept: the last
    /// one of the snapshot and the `log`, or one that it has not `applied` yet.
    fn logged_version(&self, log: &[Entry], applied: u64) -> Option<Version> {
        let settings = self.settings(0, 0);
        let empty = Membership::new(settings);
        let version_of = |entry: &Entry| {
            members_after(&empty, std::slice::from_ref(entry), 0, u64::MAX).version()
        };
        let snapshot = snapshot_members(&self.snapshot, self.file.as_ref(), settings);
        let in_snapshot = snapshot.document.and_then(|members| members.version());
        let last = log.iter().rev().find_map(version_of).or(in_snapshot);
        let unapplied = log.iter().filter(|entry| entry.index > applied);
        last.max(unapplied.filter_map(version_of).max())
    }

    /// Infers who has written the `log`, after which the cluster has these `members`.
    fn origin(&self, applied: Position, members: &Membership, log: &[Entry]) -> Origin {
        // WAL errors are reported when the WAL is opened.
        let recovered = wal::read_only(self.fs, &self.dirs.wal, &self.snapshot);
        let tag = recovered.ok().and_then(|log| log.tag);
        // Only releases before 3.6 log v2 requests, and only those before 3.5 store no term.
        let has_v2_requests = log.iter().any(|entry| is_legacy_entry(&entry.data));
        let config = self.config;
        let may_join = config.auto_join || config.initial_cluster_state == ClusterState::Existing;
        match tag {
            Some(0) => Origin::Before3_5,
            Some(minor) => Origin::Release(Version::new(3, minor, 0)),
            None if has_v2_requests && applied.term == 0 => Origin::Before3_5,
            None if has_v2_requests => Origin::Release(Version::V3_5),
            None if self.snapshot.index > 0 || (members.is_empty() && may_join) => Origin::Unknown,
            None if members.version().is_some() => Origin::Since3_6,
            None => Origin::NewCluster,
        }
    }

    /// Returns the other `members`, or those of the flags if the member has received none yet.
    fn peers_among(&self, members: &Membership) -> Vec<Member> {
        if members.is_empty() {
            return self.bootstrap.listed_peers();
        }
        let own = self.dirs.stored_ids(self.fs).map(|(id, _)| id);
        let peers = members.members().filter(|member| Some(member.id) != own);
        peers.cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_an_agreed_version_the_oldest_evidence_decides() {
        let v = |minor| Version::new(3, minor, 0);
        let current = Some(CURRENT.minor);
        for (origin, agreed, oldest, expected) in [
            (Origin::NewCluster, None, None, current),
            (Origin::NewCluster, None, Some(5), Some(5)),
            (Origin::NewCluster, None, Some(99), current),
            (Origin::Unknown, Some(5), Some(6), Some(5)),
            (Origin::Unknown, None, Some(4), Some(4)),
            (Origin::Unknown, None, None, None),
            (Origin::Release(v(5)), None, Some(7), Some(5)),
            (Origin::Release(v(7)), None, Some(6), Some(6)),
            (Origin::Release(v(6)), None, None, Some(6)),
            (Origin::Release(v(5)), Some(7), Some(7), Some(7)),
            (Origin::Before3_5, None, Some(4), Some(4)),
            (Origin::Before3_5, None, Some(7), None),
            (Origin::Before3_5, None, None, None),
            (Origin::Since3_6, None, Some(7), Some(6)),
            (Origin::Since3_6, Some(7), Some(7), Some(7)),
            (Origin::Since3_6, None, None, Some(6)),
        ] {
            let peers = Reports {
                agreed: agreed.map(v),
                oldest: oldest.map(v),
            };
            let chosen = choose(origin, peers).map(|choice| choice.release.minor);
            assert_eq!(chosen, expected, "{origin:?} {peers:?}");
        }
    }
}
