//! `--auto-promote-learners`: the leader gives learners a vote as soon as they have caught up. etcd leaves that to an
//! operator who asks again and again.

use std::sync::Arc;

use gotext::Hex;
use service::State as _;

use super::Member;

/// How many entries a learner may be behind. etcd's own condition, nine tenths of the leader's log, can be far behind.
const BEHIND: u64 = 100;

/// Looks for learners to promote until the member stops.
pub(super) async fn run(member: Arc<Member>) {
    loop {
        member.runtime.sleep(member.intervals.promotion).await;
        if member.is_stopping() {
            return;
        }
        if !member.is_leader() {
            continue;
        }
        for id in member.ready_learners() {
            let learner = Hex(id);
            match member.promote_here(id).await {
                Ok(()) => {
                    tracing::info!("promoted-member-id" = %learner, "promoted a learner that has caught up");
                }
                Err(error) => {
                    tracing::debug!("learner-id" = %learner, %error, "a learner cannot be promoted yet");
                }
            }
        }
    }
}

impl Member {
    /// Learners that run, answer, and have nearly everything.
    fn ready_learners(&self) -> Vec<u64> {
        let started: Vec<u64> = self
            .membership()
            .members()
            .filter(|member| member.is_learner && member.is_started())
            .map(|member| member.id)
            .collect();
        if started.is_empty() {
            return started;
        }
        let caught_up = self.caught_up_members();
        started
            .into_iter()
            .filter(|id| caught_up.contains(id))
            .collect()
    }

    /// The members that respond to this leader and have nearly all of its log.
    pub(crate) fn caught_up_members(&self) -> Vec<u64> {
        let progress = self.node.progress().unwrap_or_default();
        let last = self.node.status().last_index;
        let caught_up = progress
            .iter()
            .filter(|p| p.active && p.matched + BEHIND >= last);
        caught_up.map(|progress| progress.id).collect()
    }
}
