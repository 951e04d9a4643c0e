//! The end of a start with `--auto-join`: the checks of the files that bootstrap has opened.

use bootstrap::{Boot, DataDir, Placement, StartError};
use config::Config;
use go_compat::quote;
use membership::{Member, Membership};

use crate::forcing::Force;
use crate::protocol::View;
use crate::record::{Origin, Record, Stage};

/// The result of [`crate::arrive`].
pub struct Arrival {
    /// The place of a member without data.
    pub placement: Option<Placement>,
    pub(crate) force: Force,
    pub(crate) name: String,
    pub(crate) record: Option<Record>,
    /// What running peers of the same cluster have reported.
    pub(crate) views: Vec<View>,
}

/// Fails if a data directory belongs to a member with another name.
pub(crate) fn check_owner(dirs: &DataDir, owner: &str, name: &str) -> Result<(), StartError> {
    if owner.is_empty() || owner == name {
        return Ok(());
    }
    let (dir, owner, name) = (dirs.root.display(), quote(owner), quote(name));
    Err(StartError::Fatal {
        message: "the data directory belongs to another member",
        error: format!(
            "{dir} is that of member {owner}, not {name}; attach the right volume, or an empty one"
        ),
    })
}

/// Returns whether a peer's `view` proves that the cluster has gained a voter since the log of a sole
/// voter ended. `own` is the membership after that log.
fn reveals_old_copy(view: &View, own: &Membership, was_forced_alone: bool) -> bool {
    // Such a peer lags, or was left behind by a forced cluster.
    let mut named = view
        .members
        .iter()
        .map(|it| it.id)
        .chain([view.id, view.leader]);
    if !own.is_last_voter(own.local_id()) || named.any(|id| own.is_removed(id)) {
        return false;
    }
    let is_other = |id| id != 0 && id != own.local_id();
    let mut voters = view.members.iter().filter(|it| !it.is_learner);
    is_other(view.leader) || !was_forced_alone && voters.any(|it| is_other(it.id))
}

impl Arrival {
    /// Clears `--force-new-cluster` unless this start obeys it. Must precede the bootstrap.
    pub fn adjust(&self, config: &mut Config) {
        config.force_new_cluster = self.force == Force::Armed;
    }

    /// Returns the initial members with which a restart finishes an interrupted bootstrap, or `None`
    /// if the member has not chosen its ID.
    pub fn initial_members(&self) -> Option<Vec<Member>> {
        let record = self.record.as_ref().filter(|record| record.has_chosen_id);
        record.map(|record| record.initial.clone())
    }

    /// Checks that the opened files are this member's, and records that its ID is in use.
    pub fn confirm(self, boot: &mut Boot) -> Result<Record, StartError> {
        let owner = boot.membership.local().map_or("", |own| &own.name);
        check_owner(&boot.dirs, owner, &self.name)?;
        let stored = self.record.filter(|record| record.id == boot.member_id);
        let is_first_start = stored.as_ref().is_some_and(Record::is_unused);
        let mut record =
            stored.unwrap_or_else(|| Record::new(&self.name, boot.member_id, Stage::Started));
        let members = boot.logged_members();
        if self.force == Force::Armed {
            record.was_forced_alone |= members.removed().eq(boot.membership.removed());
        }
        // A sole voter would elect itself before any heartbeat could reveal an old copy.
        let reveals = |view| reveals_old_copy(view, &members, record.was_forced_alone);
        if boot.is_sole_voter && boot.start.may_be_old_copy && self.views.iter().any(reveals) {
            tracing::warn!(
                "the data directory is an old copy from when this member was the only voter; catching up without voting"
            );
            boot.mark_log_incomplete()?;
        }
        record.stage = Stage::Started;
        record.is_force_spent = self.force != Force::Unset;
        let fs = boot.fs.as_ref();
        let is_stored = Record::read(fs, &boot.dirs).ok().flatten().as_ref() == Some(&record);
        if self.force == Force::Armed {
            record.origin = Origin::Forced;
        } else if self.placement.is_none() {
            record.origin = Origin::Restart;
        }
        if is_stored {
            return Ok(record);
        }
        match record.write(fs, &boot.dirs) {
            Ok(()) => {}
            Err(error) if is_first_start || self.force == Force::Armed => {
                return Err(StartError::Failed(format!(
                    "cannot write the auto-join marker: {error}"
                )));
            }
            // No reserved ID is at stake, and a full disk must not keep a voter down.
            Err(error) => tracing::warn!(%error, "failed to write the auto-join marker"),
        }
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use membership::{Settings, Version};

    use super::*;

    /// Returns members with these IDs, of which only 9 is a learner.
    fn members(ids: &[u64]) -> Vec<Member> {
        let member = |&id| Member {
            id,
            is_learner: id == 9,
            ..Member::default()
        };
        ids.iter().map(member).collect()
    }

    /// Returns the membership of member 1.
    fn own(ids: &[u64], removed: &[u64]) -> Membership {
        let settings = Settings {
            local_id: 1,
            cluster_id: 77,
            max_learners: 1,
            server_version: Version::V3_5,
        };
        Membership::of(settings, members(ids), removed.to_vec(), None)
    }

    /// Returns the view of the last of these members.
    fn view(ids: &[u64], leader: u64) -> View {
        View {
            id: ids[ids.len() - 1],
            leader,
            members: members(ids),
            ..View::default()
        }
    }

    #[test]
    fn another_voter_reveals_the_old_copy_of_a_sole_voter_with_or_without_a_leader() {
        for leader in [0, 1, 3] {
            for own in [own(&[1], &[]), own(&[1, 9], &[2])] {
                assert!(reveals_old_copy(&view(&[1, 3], leader), &own, false));
            }
        }
    }

    #[test]
    fn a_sole_voter_is_no_old_copy_beside_learners_and_stale_peers() {
        for (own, view) in [
            (own(&[1, 9], &[]), view(&[1, 9], 1)),
            // The promotion is in the log, but its commit index was not synced.
            (own(&[1, 2], &[]), view(&[1, 2], 0)),
            (own(&[1], &[2, 3]), view(&[1, 2, 3], 2)),
            // Member 1 was forced before it had learned of member 4.
            (own(&[1], &[2, 3]), view(&[1, 2, 3, 4], 4)),
        ] {
            assert!(!reveals_old_copy(&view, &own, false), "{view:?}");
        }
    }

    #[test]
    fn only_a_leader_overrules_a_member_that_was_forced_without_knowing_its_peers() {
        let reveals = |leader| reveals_old_copy(&view(&[1, 2, 3], leader), &own(&[1], &[]), true);
        assert!(!reveals(0) && reveals(2));
    }
}
