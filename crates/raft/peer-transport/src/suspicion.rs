//! What the [vetting](crate::vetting) remembers about peers that deny this member.
//!
//! A denier that has published itself either belongs to a second bootstrap, or has not applied this
//! member's publication yet. Its list is the same in both cases. The vote of the first kind makes two
//! histories merge, and that of the second may be needed for a quorum. Such a vote is therefore only
//! delayed, until a leader shows that the deniers are a cluster of their own.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a suspect's vote does not count. The rest of its cluster can restart in this time, and a
/// healthy cluster that depends on that vote has no leader for this long.
const VOTE_DELAY: Duration = Duration::from_secs(15);
/// How long a leader must keep denying this member. One of its own cluster has the publication in its
/// log, and applies it right after its election.
const TIME_TO_APPLY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Suspicion {
    /// The peer has denied this member since this time.
    Since(Instant),
    /// The peer was part of a quorum that has worked without knowing this member.
    Foreign,
}

/// The suspected peers. A suspicion outlasts the peer's process, and ends with a different response.
#[derive(Default)]
pub(crate) struct Suspects {
    peers: BTreeMap<u64, Suspicion>,
    /// Since when these peers have been ignored as leaders without interruption.
    leaders: BTreeMap<u64, Instant>,
}

impl Suspects {
    /// Records that peer `id` has published itself, and denies this member.
    pub fn suspect(&mut self, id: u64, now: Instant) {
        self.peers.entry(id).or_insert(Suspicion::Since(now));
    }

    /// Records any other response of peer `id`.
    pub fn clear(&mut self, id: u64) {
        self.peers.remove(&id);
        self.end_leadership(id);
    }

    /// Records that the leader `id` was ignored while the `deniers` were a quorum.
    pub fn ignore_leader(&mut self, id: u64, deniers: &[u64], now: Instant) {
        let since = *self.leaders.entry(id).or_insert(now);
        if now >= since + TIME_TO_APPLY {
            let foreign = deniers.iter().map(|it| (*it, Suspicion::Foreign));
            self.peers.extend(foreign);
        }
    }

    /// Records that peer `id` may no longer lead.
    pub fn end_leadership(&mut self, id: u64) {
        self.leaders.remove(&id);
    }

    pub fn is_foreign(&self, id: u64) -> bool {
        matches!(self.peers.get(&id), Some(Suspicion::Foreign))
    }

    /// Returns whether a vote of peer `id` does not count.
    pub fn bars_vote(&self, id: u64, now: Instant) -> bool {
        self.peers.get(&id).is_some_and(|it| match it {
            Suspicion::Since(since) => now < *since + VOTE_DELAY,
            Suspicion::Foreign => true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_vote_of_a_peer_that_may_lag_is_only_delayed() {
        let (mut suspects, start) = (Suspects::default(), Instant::now());
        suspects.suspect(1, start);
        suspects.suspect(1, start + VOTE_DELAY / 2);
        assert!(suspects.bars_vote(1, start + VOTE_DELAY / 2));
        assert!(!suspects.bars_vote(1, start + VOTE_DELAY));
        assert!(!suspects.bars_vote(2, start));
    }

    #[test]
    fn only_a_lasting_leader_makes_its_quorum_foreign() {
        let (mut suspects, start) = (Suspects::default(), Instant::now());
        suspects.ignore_leader(1, &[1, 2], start);
        suspects.end_leadership(1);
        suspects.ignore_leader(1, &[1, 2], start + TIME_TO_APPLY);
        assert!(!suspects.is_foreign(2));

        suspects.ignore_leader(1, &[1, 2], start + 2 * TIME_TO_APPLY);
        suspects.end_leadership(1);
        suspects.suspect(2, start + 2 * TIME_TO_APPLY);
        assert!(suspects.bars_vote(2, start + 10 * VOTE_DELAY));
        suspects.clear(2);
        assert!(!suspects.bars_vote(2, start + 10 * VOTE_DELAY));
        assert!(suspects.is_foreign(1));
    }
}
