//! The part of a start's plan that lets a member leave a full volume behind.
//!
//! A WAL segment can be deleted only after a snapshot. A running member commits its database for
//! that, which may need the very space that the segment takes. A start needs no commit, because it
//! can take the snapshot at the position that the database already has.
//!
//! 1. The `.snap` file is written, if it fits.
//! 2. A hard state with the database's index as committed, and the snapshot record, are appended
//!    and synced. They take about 150 bytes, of the segment's last block or of the preallocated
//!    blocks that opening the WAL has freed.
//! 3. The earlier segments are deleted, oldest first.
//! 4. The `.snap` file is written, if it did not fit before.
//!
//! After a crash at any step, Stele and etcd 3.7 start from the old record or from the new one.
//! Only etcd 3.6 needs the file, so the next start that has room writes it, or takes a new
//! snapshot.

use membership::Version;
use wal::Recovered;

use crate::{LocalState, Run};

/// What a restart has found out about the part of its log that the database has applied.
#[derive(Clone, Copy, Debug)]
pub struct AppliedLog {
    /// The last entry in the database.
    pub applied: backend::Position,
    /// See [`wal::Wal::frees_segment_at`].
    pub frees_segment_at: Option<u64>,
    /// Whether the snapshot at which the log starts has its `.snap` file.
    pub has_file: bool,
    /// The oldest release that a member of the cluster may run.
    pub oldest_release: Version,
    /// Whether the log or that file has v2 keys that the operator may still want to migrate.
    pub has_v2_keys: bool,
    /// Whether the database lists the member that the log belongs to.
    pub lists_member: bool,
}

/// Decides whether a start takes a snapshot at the database's position before Raft runs.
pub fn snapshots_before_raft(
    survey: &AppliedLog,
    log: &Recovered,
    state: &LocalState,
    run: Run,
) -> bool {
    let at = (survey.applied.index, survey.applied.term);
    let frees_segment = survey.frees_segment_at.is_some_and(|index| index <= at.0)
        // Without this entry, the database is ahead of the log, or from another history.
        && log.entries.iter().any(|it| (it.index, it.term) == at);
    // An earlier start may have stopped after the record, before it had room for the file.
    let lacks_file = !survey.has_file && at.0 > 0 && (log.snapshot.index, log.snapshot.term) == at;
    // In these cases, the log may be the better copy of the data, or the only one. Before 3.6, that
    // includes the membership. A database that lacks the member may be another cluster's.
    let keeps_log = run.forces
        || state.diverged.is_some()
        || survey.has_v2_keys
        || !survey.lists_member
        || survey.oldest_release < Version::V3_6;
    (frees_segment || lacks_file) && !keeps_log
}

#[cfg(test)]
mod tests {
    use api::raftpb::Entry;

    use super::*;
    use crate::{Gap, Vote};

    struct Start {
        survey: AppliedLog,
        log: Recovered,
        state: LocalState,
        run: Run,
    }

    /// Decides for a full volume, a snapshot at 10, entries up to 30 and a database at 20, after
    /// `change`.
    fn snapshots(change: impl FnOnce(&mut Start)) -> bool {
        let entry = |index| Entry {
            index,
            term: 2,
            ..Entry::default()
        };
        let mut start = Start {
            survey: AppliedLog {
                applied: backend::Position { index: 20, term: 2 },
                frees_segment_at: Some(20),
                has_file: true,
                oldest_release: Version::V3_6,
                has_v2_keys: false,
                lists_member: true,
            },
            log: Recovered::default(),
            state: LocalState::default(),
            run: Run {
                found: None,
                forces: false,
                vote: Vote::Allowed,
            },
        };
        start.log.snapshot.index = 10;
        start.log.snapshot.term = 2;
        start.log.entries = (11..=30).map(entry).collect();
        change(&mut start);
        snapshots_before_raft(&start.survey, &start.log, &start.state, start.run)
    }

    #[test]
    fn snapshot_is_taken_only_if_it_frees_a_segment() {
        assert!(snapshots(|_| ()));
        assert!(!snapshots(|it| it.survey.frees_segment_at = Some(21)));
        assert!(!snapshots(|it| it.survey.frees_segment_at = None));
    }

    #[test]
    fn log_must_have_the_last_entry_of_the_database() {
        assert!(!snapshots(|it| it.survey.applied.index = 31));
        assert!(!snapshots(|it| it.survey.applied.term = 3));
        assert!(!snapshots(|it| it.survey.applied.term = 0));
    }

    #[test]
    fn log_that_may_be_the_better_copy_is_kept() {
        assert!(!snapshots(|it| it.run.forces = true));
        assert!(!snapshots(|it| it.state.diverged = Some(String::new())));
        assert!(!snapshots(|it| it.survey.has_v2_keys = true));
        assert!(!snapshots(|it| it.survey.oldest_release = Version::V3_5));
    }

    #[test]
    fn database_that_lacks_the_member_is_not_recorded_in_its_log() {
        assert!(!snapshots(|it| it.survey.lists_member = false));
    }

    #[test]
    fn member_that_catches_up_or_has_failed_an_entry_gets_room_too() {
        assert!(snapshots(|it| it.state.gap = Some(Gap::LostVolume)));
        assert!(snapshots(|it| it.state.failed_entry = Some(15)));
    }

    #[test]
    fn missing_file_is_written_only_from_a_database_at_its_index() {
        let writes = |index, snapshot, has_file| {
            snapshots(|it| {
                it.survey.frees_segment_at = None;
                it.survey.has_file = has_file;
                it.survey.applied.index = index;
                it.log.snapshot.index = snapshot;
            })
        };
        assert!(writes(10, 10, false));
        assert!(!writes(10, 10, true));
        assert!(!writes(11, 10, false));
        assert!(!writes(0, 0, false));
    }
}
