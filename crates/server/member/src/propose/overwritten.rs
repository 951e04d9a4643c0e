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
//! The write of a client that has given up must stay lost. A canceled call withdraws its write, and
//! [`consensus::Handoff`] stops that of an HTTP/1 client that may have left. A partition can hide both
//! signs, so two rules do not rely on them. A write that is older than an election timeout times out, as
//! it would in etcd. So does one that would follow a conflicting write: the member first catches up with
//! all that its successor has committed, and compares the [`Footprint`]s. Only a write that is in flight
//! elsewhere at that moment can still be overtaken, as by any write that a follower forwards.

use std::sync::{Arc, Weak};

use apply::{Op, Request};
use primitives::Mutex;

use super::footprint::Footprint;
use crate::Member;

/// Follows the applied entries, to find the end of a term that this member has led.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    /// The term that is being applied, if this member has led it and no snapshot has skipped any of
    /// its entries.
    led_term: Option<u64>,
    /// What was applied after the last such term, until [`propose_again`] has ended.
    later: Weak<Mutex<Footprint>>,
}

impl Tracker {
    pub fn begin_term(&mut self, member: &Arc<Member>, term: u64, leads: bool) {
        if let Some(led) = self.led_term.take_if(|led| *led < term) {
            // An earlier task would miss the entries from here on.
            self.skip_entries();
            let later = Arc::default();
            self.later = Arc::downgrade(&later);
            member.spawn(|member| propose_again(member, led, later));
        }
        if leads {
            self.led_term = Some(term);
        }
    }

    pub fn before_apply(&self, op: &Op) {
        if let Some(later) = self.later.upgrade() {
            later.lock().add(op);
        }
    }

    /// Records a gap, such as a snapshot. It may contain any write, even one that is still pending here.
    pub fn skip_entries(&mut self) {
        self.led_term = None;
        if let Some(later) = self.later.upgrade() {
            later.lock().cover_all();
        }
    }
}

/// Proposes the pending writes of `term` again. This member must have led that term, and must have
/// applied all its committed entries, none of them through a snapshot, and one of a later term.
async fn propose_again(member: Arc<Member>, term: u64, later: Arc<Mutex<Footprint>>) {
    let log = &member.log;
    let max_age = member.limits.election_timeout;
    if !log.has_proposals_of(term) {
        return;
    }
    let caught_up = async {
        log.wait_until(|| log.has_route()).await;
        member.linearizable().await.is_ok()
    };
    if member.runtime.timeout(max_age, caught_up).await != Some(true) {
        return;
    }
    let repeated = {
        let mut later = later.lock();
        // Newer writes of this member may be ahead in the queue.
        log.visit_requests_outside(term, |it| later.add(&it.op));
        let may_repeat = |started, request: &Request| {
            member.runtime.since(started) < max_age && !later.overlaps(&Footprint::of(&request.op))
        };
        log.propose_again(term, may_repeat)
    };
    drop(later);
    // The comparison does not hold for a write that the node delays, for example until another election.
    member.runtime.sleep(max_age / 10).await;
    repeated.withdraw_held();
}
