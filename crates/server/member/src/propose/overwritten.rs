//! Overwritten writes: those that this member appended as the leader, and that its successor replaced.
//!
//! An early election can depose a leader whose connections were down only for a moment. etcd would
//! have kept that leader and committed its writes, so the member proposes them again.
//!
//! No write applies twice. The leader's entry was the only copy of the write, and terms never decrease
//! along a log. Once an entry of a later term has committed, no further entry of the old term can. If
//! the member has applied every entry up to that one and the write is still pending, its copy is
//! therefore lost for good. A forwarded write has no such proof (see [`super::orphans`]).
//!
//! A client that has given up may have written a newer value at the successor, so its write must stay lost.
//! A canceled call withdraws its write, and [`consensus::Handoff`] stops that of an HTTP/1 client that may
//! have left. A partition can hide both signs, but deposes a leader only after an election timeout. Older
//! writes therefore time out, as they would in etcd.

use std::sync::Arc;

use crate::Member;

/// Proposes the pending writes of `term` again. This member must have led that term, and must have
/// applied all its committed entries, none of them through a snapshot, and one of a later term.
pub(crate) async fn propose_again(member: Arc<Member>, term: u64) {
    let log = &member.log;
    let routed = log.wait_until(|| log.has_route());
    let limit = member.limits.request_timeout;
    if member.runtime.timeout(limit, routed).await.is_none() {
        return;
    }
    let is_recent = |started| member.runtime.since(started) < member.limits.election_timeout;
    let proposals = log.pending().release_taken_in(term, is_recent);
    // One batch shares its messages, whereas one message for each write could overflow the stream.
    // If the node's queue is full, the writes time out, as they would in etcd after a change of leader.
    let _ = log.node().propose(proposals);
}
