//! Automatic learner promotion (`--auto-promote-learners`): the leader promotes learners as soon as
//! they have caught up. With etcd, an operator has to retry the promotion until it succeeds.

use std::sync::Arc;

use go_compat::Hex;
use member_api::State as _;

use crate::Member;

/// Maximum lag of a member that counts as caught up. etcd's condition, 90% of the leader's log,
/// allows a much larger lag.
const MAX_LAG_ENTRIES: u64 = 100;

/// Promotes ready learners until the member stops.
pub(crate) async fn run(member: Arc<Member>) {
    loop {
        member.runtime.sleep(member.intervals.promotion).await;
        if member.is_stopping() {
            return;
        }
        if !member.is_leader() {
            continue;
        }
        for id in ready_learners(&member) {
            let learner = Hex(id);
            match member.promote_as_leader(id).await {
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

/// Returns the learners that have started, are responsive and have caught up.
fn ready_learners(member: &Member) -> Vec<u64> {
    let started: Vec<u64> = member
        .membership()
        .members()
        .filter(|peer| peer.is_learner && peer.is_started())
        .map(|peer| peer.id)
        .collect();
    if started.is_empty() {
        return started;
    }
    let caught_up = caught_up_members(member);
    started
        .into_iter()
        .filter(|id| caught_up.contains(id))
        .collect()
}

/// Returns the members that respond to this leader and have nearly all of its log.
pub(crate) fn caught_up_members(member: &Member) -> Vec<u64> {
    let progress = member.log.progress().unwrap_or_default();
    let last = member.log.status().last_index;
    let caught_up = progress
        .iter()
        .filter(|p| p.active && p.matched + MAX_LAG_ENTRIES >= last);
    caught_up.map(|progress| progress.id).collect()
}
