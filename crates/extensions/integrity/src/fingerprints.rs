//! Fingerprint comparison, which finds divergence without waiting for further writes.
//!
//! A difference does not say who is right: after a rollback of volumes, the minority can be the side that has the
//! acknowledged writes. [`crate::withdrawal`] acts on the comparisons, and so changes no data.

use std::collections::BTreeMap;
use std::fmt;

use go_compat::Hex;
use member::extension::Fingerprint;

use crate::Integrity;
use crate::survey::{Report, Survey};

/// The last conclusive comparison with each peer; `None` if it found no difference.
pub(crate) type Comparisons = BTreeMap<u64, Option<Difference>>;

/// Two fingerprints that cannot belong to one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub peer: u64,
    pub own: Fingerprint,
    pub theirs: Fingerprint,
}

/// The conclusive result of a comparison with one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// Both had the same keys after the entry with this index.
    Equal(u64),
    Different(Difference),
}

impl Comparison {
    pub const fn difference(self) -> Option<Difference> {
        match self {
            Self::Equal(_) => None,
            Self::Different(difference) => Some(difference),
        }
    }
}

impl Difference {
    /// Returns whether the peers of two differences have the same keys.
    ///
    /// In a busy cluster, each peer reports another entry. The hash is an XOR over the keys, so peers
    /// that agree differ from this member by the same bits, until a write changes a key that differs.
    pub fn agrees_with(&self, other: &Self) -> bool {
        have_diverged(self.theirs, other.theirs).map_or_else(
            || self.offset().is_some() && self.offset() == other.offset(),
            |differ| !differ,
        )
    }

    /// Returns by how much the revisions and the hashes differ, if both belong to one entry.
    fn offset(&self) -> Option<(i64, u64)> {
        let Self { own, theirs, .. } = self;
        let revisions = theirs.revision.wrapping_sub(own.revision);
        (own.index == theirs.index).then_some((revisions, theirs.keys ^ own.keys))
    }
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
            if report.has_diverged() || report.fingerprints.is_empty() {
                // A quarantined member reports the fault itself, and etcd could never clear it.
                comparisons.remove(&peer);
            } else if let Some(comparison) = self.compare_with(report) {
                let difference = comparison.difference();
                if let (None, Some(error)) =
                    (comparisons.insert(peer, difference).flatten(), difference)
                {
                    tracing::error!("remote-peer-id" = %Hex(peer), %error, "data differs from a peer's");
                }
            }
        }
    }

    /// Compares this member with the newest of a peer's fingerprints that proves anything.
    pub(crate) fn compare_with(&self, peer: &Report) -> Option<Comparison> {
        peer.fingerprints.iter().find_map(|&theirs| {
            let own = self.storage.fingerprints.nearest(theirs.index)?;
            let differs = have_diverged(own, theirs)
                .or_else(|| self.never_appended(theirs).then_some(true))?;
            Some(if differs {
                let peer = peer.id;
                Comparison::Different(Difference { peer, own, theirs })
            } else {
                Comparison::Equal(own.index)
            })
        })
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
