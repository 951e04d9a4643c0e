//! Orphaned writes: those that were forwarded to a leader that has since failed.
//!
//! They are probably lost, so their clients need not wait for the request timeout. They are never sent again, and their outcome
//! stays unknown: a forwarded proposal carries no term, and a former leader that returns passes it on.

use std::sync::Arc;

use consensus::Leadership;

use crate::Member;

/// Fails the writes that were forwarded to the `former` leader, after a grace period. Starts when the
/// first entry of its successor is applied, and so everything that the successor has inherited.
pub(crate) async fn fail_after_grace(member: Arc<Member>, former: Leadership) {
    let limits = &member.limits;
    member.runtime.sleep(limits.election_timeout / 10).await;
    // A former leader that is still connected may be about to pass them on.
    if member.network.active_since(former.leader).is_some() {
        member.runtime.sleep(limits.election_timeout).await;
    }
    let status = member.node.status();
    // A transfer loses no proposal.
    if status.transfer_term > former.term {
        return;
    }
    // On slow disks, they may be in the log by now and still wait for their commit.
    let applied = member.wait_applied_for(status.last_index, limits.request_timeout);
    if applied.await.is_ok() {
        let pending = &member.proposer.pending;
        pending.fail_taken_in(former.term, &api::Error::TimeoutLeaderFail);
    }
}
