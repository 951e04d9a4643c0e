//! The survey: what a start knows about its data directory. Taking it changes no file.

use std::sync::Arc;

use api::etcdserverpb::{InternalRaftRequest, Metadata};
use api::raftpb::{Entry, EntryType};
use backend::{Position, SnapshotImage};
use disk::Fs;
use membership::{Membership, Settings, is_legacy_entry};
use prost::Message as _;

use crate::{DataDir, JoinRecord, LocalState, members_after};

/// What is known about a data directory. The markers and the IDs are always known, and the rest
/// only once the [plan](crate::plan) or the start has needed it, because it takes time to read.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// The markers.
    pub state: LocalState,
    /// The member ID and the cluster ID in the WAL, if they can be read.
    pub ids: Option<(u64, u64)>,
    /// Whether no member has run in the directory.
    pub is_empty: bool,
    /// The result of [`DataDir::read_contents`].
    pub contents: Option<Contents>,
    /// What opening the log has shown.
    pub log: LogSurvey,
}

/// A summary of the database and the log, as far as they can be read.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The membership after all entries, committed or not.
    pub members: Option<Membership>,
    /// The index of the last entry that is known to be committed.
    pub committed: u64,
    /// The index of the last entry that changes data, committed or not. A member can crash before it
    /// learns that a write was acknowledged.
    pub last_write: u64,
    /// The term of that entry. If the WAL no longer has it, the term of the next one, which the same
    /// leader has usually appended.
    pub last_write_term: u64,
}

/// What a start has found out by opening the write-ahead log.
#[derive(Clone, Debug, Default)]
pub enum LogSurvey {
    /// The log has not been opened yet.
    #[default]
    Unread,
    /// The start creates the log, or finishes its first entries.
    New {
        /// Whether the peers know the member's ID as started, on a volume that must be lost.
        has_run: bool,
    },
    /// The log ends before the database.
    ///
    /// An etcd follower that is killed between applying an entry and writing its log leaves such a
    /// directory, and has lost nothing. An older copy of the log looks the same, and may have lost
    /// entries and votes.
    EndsEarly {
        /// The index of the last entry in the database.
        applied: u64,
        /// Whether the database names a voter that can send the missing entries.
        has_other_voter: bool,
    },
    /// The log is open.
    Open {
        /// Whether the member is the only voter after the committed entries.
        is_sole_voter: bool,
        /// The membership after all entries, committed or not.
        logged: Membership,
    },
}

impl LogSurvey {
    /// Describes a log that ends before a database with these `members` and `applied` entries.
    pub fn ends_early(members: &Membership, applied: u64) -> Self {
        Self::EndsEarly {
            applied,
            has_other_voter: members.voters().any(|it| it.id != members.local_id()),
        }
    }
}

impl Survey {
    /// Returns the survey of a directory with these markers and this log.
    pub fn of(state: LocalState, log: LogSurvey) -> Self {
        Self {
            state,
            log,
            ..Self::default()
        }
    }

    /// Returns the member's ID. If the WAL is lost, the record of `--auto-join` still has it.
    pub fn member_id(&self) -> Option<u64> {
        let recorded = self.state.join.as_ref().map(|record| record.id);
        self.ids.map(|(id, _)| id).or(recorded)
    }

    /// Returns the record of `--auto-join`, unless it is about another ID, as after a restore.
    pub fn record(&self) -> Option<&JoinRecord> {
        let record = self.state.join.as_ref();
        record.filter(|record| Some(record.id) == self.member_id())
    }
}

/// Returns whether nothing that a client has stored is lost with an entry. Elections, restarts, logins
/// and health checks append such entries, even in an idle cluster.
fn changes_no_data(entry: &Entry) -> bool {
    let is_request = entry.r#type == EntryType::Normal as i32 && !is_legacy_entry(&entry.data);
    let request = InternalRaftRequest::decode(entry.data.clone()).ok();
    request.filter(|_| is_request).is_some_and(|it| {
        entry.data.is_empty()
            || it.alarm.is_some()
            || it.compaction.is_some()
            || it.lease_checkpoint.is_some()
            || it.authenticate.is_some()
            || it.auth_status.is_some()
            || it.cluster_version_set.is_some()
            || it.cluster_member_attr_set.is_some()
    })
}

impl DataDir {
    /// Reads the markers and the IDs.
    pub fn survey(&self, fs: &Arc<dyn Fs>) -> Survey {
        let state = self.local_state(fs.as_ref());
        // An interrupted start may have left a database file that cannot even be opened.
        let is_unused = state.join.as_ref().is_some_and(JoinRecord::is_unused);
        let has_entries = || self.read_database(fs, 0).is_none_or(|(at, _)| at.index > 0);
        Survey {
            ids: self.stored_ids(fs.as_ref()),
            is_empty: !self.has_log(fs.as_ref())
                && (is_unused || !self.has_database(fs.as_ref()) || !has_entries()),
            ..Survey::of(state, LogSurvey::Unread)
        }
    }

    /// Returns the member ID and the cluster ID in the WAL, if they can be read.
    pub fn stored_ids(&self, fs: &dyn Fs) -> Option<(u64, u64)> {
        let metadata = wal::peek_metadata(fs, &self.wal).ok()??;
        let metadata = Metadata::decode(&metadata[..]).ok()?;
        Some((metadata.node_id, metadata.cluster_id))
    }

    /// Reads the database and the log of member `id`.
    pub fn read_contents(&self, fs: &Arc<dyn Fs>, id: u64) -> Contents {
        let (applied, members) = self.read_database(fs, id).unwrap_or_default();
        let from = applied.index;
        let (entries, commit) = self.scan_log(fs.as_ref(), from, membership::is_read_at_startup);
        let last_write = self.last_write(fs.as_ref(), applied);
        Contents {
            members: members.map(|it| members_after(&it, &entries, from, u64::MAX)),
            committed: commit.max(from),
            last_write: last_write.index,
            last_write_term: last_write.term,
        }
    }

    /// Finds [`Contents::last_write`] and its term, given the last entry that is `applied`.
    fn last_write(&self, fs: &dyn Fs, applied: Position) -> Position {
        let (outline, commit) = self.map_log(fs, applied.index, |entry| {
            let Entry { index, term, .. } = entry;
            Some((Position { index, term }, changes_no_data(&entry)))
        });
        let logged = outline.last().map_or(0, |(at, _)| at.index);
        let mut last = Position {
            index: logged.max(commit).max(applied.index),
            term: applied.term,
        };
        for (at, is_dispensable) in outline.into_iter().rev() {
            if at.index != last.index {
                break;
            }
            last = at;
            if !is_dispensable {
                break;
            }
            last.index = at.index.saturating_sub(1);
        }
        last
    }

    /// Returns the last entry in the database, and its membership as seen by member `id`.
    fn read_database(&self, fs: &Arc<dyn Fs>, id: u64) -> Option<(Position, Option<Membership>)> {
        let image = SnapshotImage::open(Arc::clone(fs), &self.db()).ok()?;
        let view = image.view().ok()?;
        let settings = Settings {
            local_id: id,
            cluster_id: 0,
            max_learners: usize::MAX,
            server_version: api::RELEASE.parse().ok()?,
        };
        let applied = view.position().unwrap_or_default();
        Some((applied, Membership::load(settings, &view).ok()))
    }
}
