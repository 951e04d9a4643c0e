//! The quorum among the directories: which members a restart brings back, and whether they elect a
//! leader.

use data_dir::{Vote, can_elect};

use super::Recovery;
use crate::check::Survivor;

impl Recovery {
    /// Returns the directory that knows the newest membership.
    pub(super) fn best_informed(&self) -> Option<&Survivor> {
        let informed = self.survivors.iter().filter(|it| !it.members.is_empty());
        informed.max_by_key(|it| it.committed)
    }

    /// Returns the directories on which current members start: the newest copy of each.
    pub(super) fn startable(&self) -> impl Iterator<Item = &Survivor> {
        let members = self.best_informed().into_iter().flat_map(|it| &it.members);
        let newest = members.filter_map(|member| {
            let copies = self.survivors.iter().enumerate().rev();
            let copies = copies.filter(|(_, it)| it.member_id == member.id && it.vote.is_some());
            copies.max_by_key(|(_, it)| it.last)
        });
        let mut newest: Vec<_> = newest.collect();
        newest.sort_unstable_by_key(|(at, _)| *at);
        newest.into_iter().map(|(_, survivor)| survivor)
    }

    fn voters(&self) -> Vec<u64> {
        let members = self.best_informed().into_iter().flat_map(|it| &it.members);
        members
            .filter(|member| !member.is_learner)
            .map(|member| member.id)
            .collect()
    }

    /// Returns the directories whose members campaign.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &Survivor> {
        let voters = self.voters();
        self.startable()
            .filter(move |it| it.vote == Some(Vote::Allowed) && voters.contains(&it.member_id))
    }

    /// Returns whether a restart gives a leader, and a voter whose data can be trusted.
    pub(super) fn has_quorum(&self) -> bool {
        let Some(leader) = self.candidates().max_by_key(|it| (it.last, it.committed)) else {
            return false;
        };
        // No member votes for a shorter log.
        let running = self.startable().filter(|it| it.last <= leader.last);
        let running: Vec<_> = running
            .filter_map(|it| Some((it.member_id, it.vote?)))
            .collect();
        let is_trusted = |it: &Survivor| it.data.as_ref().is_none_or(|data| !data.is_suspect);
        can_elect(&self.voters(), leader.pending_voters.as_deref(), &running)
            && self.candidates().any(is_trusted)
    }
}
