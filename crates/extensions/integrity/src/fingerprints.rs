//! Fingerprint comparison, which finds divergence without waiting for further writes.
//!
//! It only reports. After a rollback of volumes, the minority can be the side that has the acknowledged writes.

use std::collections::BTreeMap;
use std::fmt;

use go_compat::Hex;
use member::extension::Fingerprint;

use crate::Integrity;
use crate::survey::Survey;

/// The last conclusive comparison with each peer; `None` if it found no difference.
pub(crate) type Comparisons = BTreeMap<u64, Option<Difference>>;

/// Two fingerprints that cannot belong to one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub peer: u64,
    own: Fingerprint,
    theirs: Fingerprint,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |Fingerprint {
                            index,
                            term,
                            revision,
                            keys,
                        }| {
            format!("revision {revision} and key hash {keys:016x} at entry {index} of term {term}")
        };
        let peer = Hex(self.peer);
        let own = describe(self.own);
        let theirs = describe(self.theirs);
        write!(
            f,
            "members have diverged: this one has {own}, but {peer} has {theirs}"
        )
    }
}

/// Returns whether two members have diverged, or `None` if their fingerprints prove nothing.
fn have_diverged(a: Fingerprint, b: Fingerprint) -> Option<bool> {
    if a.index == b.index {
        return Some((a.revision, a.keys) != (b.revision, b.keys));
    }
    // A member whose committed entries the leader lacks cannot follow it, and so may never share an
    // index with its peers. Within one log, terms do not fall.
    let (earlier, later) = if a.index < b.index { (a, b) } else { (b, a) };
    (later.term < earlier.term).then_some(true)
}

impl Integrity {
    /// Compares the fingerprints of a survey. A result stands until a later one replaces it.
    pub(crate) fn compare_fingerprints(&self, survey: &Survey) {
        let members: Vec<u64> = self
            .member
            .membership()
            .members()
            .map(|member| member.id)
            .collect();
        let notices = self.current_notices();
        let mut comparisons = self.comparisons.lock();
        // A shutdown notice has settled which side is wrong.
        comparisons.retain(|id, _| members.contains(id) && notices.iter().all(|it| it.id != *id));
        for report in &survey.peers {
            let peer = report.id;
            if report.has_diverged() || report.fingerprint.is_none() {
                // A quarantined member reports the fault itself, and etcd could never clear it.
                comparisons.remove(&peer);
            } else if let Some(theirs) = report.fingerprint
                && let Some(own) = self.storage.fingerprints.nearest(theirs.index)
                && let Some(differs) = have_diverged(own, theirs)
                    .or_else(|| self.never_appended(theirs).then_some(true))
            {
                let difference = differs.then_some(Difference { peer, own, theirs });
                if let (None, Some(error)) =
                    (comparisons.insert(peer, difference).flatten(), difference)
                {
                    tracing::error!("remote-peer-id" = %Hex(peer), %error, "data differs from a peer's");
                }
            }
        }
    }

    /// Returns whether a peer has applied an entry of this leader's term that this leader never wrote.
    /// The term then had another leader, before a majority was rolled back.
    fn never_appended(&self, theirs: Fingerprint) -> bool {
        let own = self.member.raft_status();
        own.leader == own.id && own.term == theirs.term && own.last_index < theirs.index
    }

    /// Returns the differences from peers that currently stand.
    pub(crate) fn differences(&self) -> Vec<Difference> {
        self.comparisons
            .lock()
            .values()
            .flatten()
            .copied()
            .collect()
    }

    /// Returns the entry of the first difference that currently stands.
    pub(crate) fn difference_index(&self) -> Option<u64> {
        self.differences().first().map(|first| first.own.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_keys_at_one_entry_or_a_falling_term_prove_divergence() {
        let at = |index, term, revision, keys| Fingerprint {
            index,
            term,
            revision,
            keys,
        };
        let own = at(10, 3, 5, 77);
        for (other, expected) in [
            (own, Some(false)),
            (at(10, 3, 5, 78), Some(true)),
            (at(10, 3, 7, 77), Some(true)),
            (at(11, 3, 6, 78), None),
            (at(11, 4, 6, 78), None),
            (at(11, 2, 6, 78), Some(true)),
        ] {
            assert_eq!(have_diverged(own, other), expected, "{other:?}");
            assert_eq!(have_diverged(other, own), expected, "{other:?}");
        }
    }
}
