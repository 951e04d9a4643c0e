//! Orphaned writes: those that were forwarded to a leader that has since failed and disconnected.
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
    let status = member.log.status();
    // A transfer loses no proposal. A former leader that is still connected may only be paused, and
    // then passes them on when it resumes.
    if status.transfer_term > former.term || member.network.active_since(former.leader).is_some() {
        return;
    }
    // On slow disks, they may be in the log by now and still wait for their commit.
    let applied = member
        .log
        .wait_applied_for(status.last_index, limits.request_timeout);
    if applied.await.is_ok() {
        member.log.fail_proposals_of(former.term);
    }
}
