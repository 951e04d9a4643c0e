//! Quorum checks of `--strict-reconfig-check`.

use crate::{Error, Member, Membership};

/// A requested membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reconfiguration {
    /// Add a voter.
    AddVoter,
    /// Add a learner.
    AddLearner,
    /// Add a learner once the member with this ID has been removed.
    AddLearnerInPlaceOf(u64),
    /// Remove the member with this ID.
    Remove(u64),
    /// Promote the learner with this ID.
    Promote(u64),
}

/// The state of the local member's connection to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Not connected.
    Down,
    /// Connected, but for less than five seconds.
    Fresh,
    /// Connected for five seconds or longer.
    Stable,
}

/// What the local member knows of a voter.
#[derive(Clone, Copy, Debug)]
pub struct Voter {
    /// The member ID.
    pub id: u64,
    /// Whether it is known to have started.
    pub is_started: bool,
    /// The connection to it; [`Link::Stable`] for the local member.
    pub link: Link,
}

/// Applies `--strict-reconfig-check`: a change must leave a quorum of started and connected
/// members. `link` is called only for other members.
pub fn check_strict(
    membership: &Membership,
    change: Reconfiguration,
    link: &dyn Fn(u64) -> Link,
) -> Result<(), api::Error> {
    if let Reconfiguration::Remove(id) = change
        && membership.member(id).is_some_and(|m| m.is_learner)
    {
        return Ok(());
    }
    let voters = membership.voters().map(|m| Voter {
        id: m.id,
        is_started: m.is_started(),
        link: if m.id == membership.local_id() {
            Link::Stable
        } else {
            link(m.id)
        },
    });
    check_quorum(&voters.collect::<Vec<_>>(), change)
}

/// The rule of [`check_strict`], given `all` voters. The removal of a learner needs no check.
pub fn check_quorum(all: &[Voter], change: Reconfiguration) -> Result<(), api::Error> {
    let counted = || {
        all.iter()
            .filter(|m| change != Reconfiguration::AddLearnerInPlaceOf(m.id))
    };
    let voters = counted().count();
    let stable = counted().filter(|m| m.link == Link::Stable).count();
    let started = |skip: Option<u64>| {
        all.iter()
            .filter(|m| Some(m.id) != skip && m.is_started)
            .count()
    };
    let enough_started = |started: usize, of: usize| {
        if started >= quorum(of) {
            Ok(())
        } else {
            Err(api::Error::MemberNotEnoughStarted)
        }
    };
    let connected = |ok: bool| {
        if ok {
            Ok(())
        } else {
            Err(api::Error::Unhealthy)
        }
    };
    match change {
        Reconfiguration::AddVoter => {
            let started = started(None);
            // Growing from one member to two has no quorum to protect.
            if !(started == 1 && voters == 1) {
                enough_started(started, voters + 1)?;
            }
            connected(voters <= 1 || stable >= quorum(voters + 1))
        }
        Reconfiguration::AddLearner | Reconfiguration::AddLearnerInPlaceOf(_) => {
            connected(voters <= 1 || stable >= quorum(voters + 1))
        }
        Reconfiguration::Remove(id) => {
            let remaining = all.iter().filter(|m| m.id != id).count();
            enough_started(started(Some(id)), remaining)?;
            // Removing a member that is down does not reduce the active quorum.
            let is_down = all.iter().all(|m| m.id != id || m.link == Link::Down);
            connected(is_down || stable > 1 + voters.saturating_sub(1) / 2)
        }
        Reconfiguration::Promote(_) => enough_started(started(None) + 1, voters + 1),
    }
}

/// Returns whether a learner's match index is at least 90% of the leader's.
pub fn is_learner_ready(learner_match: u64, leader_match: u64) -> bool {
    u128::from(learner_match) * 10 >= u128::from(leader_match) * 9
}

/// Checks that the member exists and is a learner. Quorum is checked by [`check_strict`].
pub fn check_promotable(member: Option<&Member>) -> Result<(), Error> {
    let member = member.ok_or(Error::IdNotFound)?;
    if member.is_learner {
        Ok(())
    } else {
        Err(Error::NotLearner)
    }
}

fn quorum(members: usize) -> usize {
    members / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::Reconfiguration::{AddLearner, AddVoter, Promote, Remove};
    use super::*;
    use crate::records::testing::MapRecords;
    use crate::{Change, Persist, Settings, Version};

    /// Returns voters 1..=n, of which the first `started` have started, and learner 100.
    fn cluster(n: u64, started: u64) -> Membership {
        let mut membership = Membership::new(Settings {
            local_id: 1,
            cluster_id: 1,
            max_learners: 1,
            server_version: Version::new(3, 7, 0),
        });
        for id in (1..=n).chain([100]) {
            let member = Member {
                id,
                is_learner: id == 100,
                name: if id <= started {
                    format!("m{id}")
                } else {
                    String::new()
                },
                ..Member::default()
            };
            let change = Change::Add {
                member,
                as_learner: id == 100,
            };
            membership.apply(&change, Persist::Backend(&mut MapRecords::default()));
        }
        membership
    }

    #[test]
    fn a_quorum_must_stay_started_and_connected() {
        const STARTED: Result<(), api::Error> = Err(api::Error::MemberNotEnoughStarted);
        const UNHEALTHY: Result<(), api::Error> = Err(api::Error::Unhealthy);
        for (voters, started, stable_up_to, change, want) in [
            (1, 1, 1, AddVoter, Ok(())),
            (1, 1, 1, AddLearner, Ok(())),
            (2, 1, 2, AddVoter, STARTED),
            (3, 3, 3, AddVoter, Ok(())),
            (3, 3, 2, AddVoter, UNHEALTHY),
            (3, 2, 3, AddVoter, STARTED),
            (3, 2, 3, AddLearner, Ok(())),
            (3, 3, 1, AddLearner, UNHEALTHY),
            (3, 3, 2, Reconfiguration::AddLearnerInPlaceOf(3), Ok(())),
            (3, 3, 2, Reconfiguration::AddLearnerInPlaceOf(2), UNHEALTHY),
            (
                3,
                3,
                2,
                Reconfiguration::AddLearnerInPlaceOf(100),
                UNHEALTHY,
            ),
            (1, 1, 1, Remove(1), STARTED),
            (2, 2, 2, Remove(2), Ok(())),
            (2, 1, 1, Remove(2), Ok(())),
            (3, 3, 3, Remove(1), Ok(())),
            (3, 3, 2, Remove(2), UNHEALTHY),
            (3, 3, 2, Remove(3), Ok(())),
            (3, 1, 3, Remove(3), STARTED),
            (3, 1, 1, Remove(100), Ok(())),
            (3, 2, 3, Promote(100), Ok(())),
            (3, 1, 3, Promote(100), STARTED),
        ] {
            let link = |id: u64| {
                if id <= stable_up_to {
                    Link::Stable
                } else {
                    Link::Down
                }
            };
            let got = check_strict(&cluster(voters, started), change, &link);
            assert_eq!(
                got, want,
                "{voters} voters, {started} started, {stable_up_to}: {change:?}"
            );
        }
    }

    #[test]
    fn learners_are_ready_at_nine_tenths() {
        assert!(is_learner_ready(90, 100) && is_learner_ready(0, 0));
        assert!(!is_learner_ready(89, 100));
        assert!(is_learner_ready(u64::MAX, u64::MAX));
    }
}
