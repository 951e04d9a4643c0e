//! Forks: the points at which forcing has made a log differ from that of the members it removed.
//!
//! Forcing keeps the cluster ID and reuses the indexes and terms after the fork, so nothing in the
//! log tells the two sides apart. The marker `member/forks` does. The forced member writes it, and
//! `--auto-join` passes it on to each member that joins.

use disk::Fs;
use membership::Membership;
use serde::{Deserialize, Serialize};

use crate::markers::to_json;
use crate::{DataDir, Error, Marker};

/// Maximum number of forks that a member remembers. The oldest are dropped.
const MAX_FORKS: usize = 16;

/// One forcing of a new cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fork {
    /// The index of the last entry that the forced member has kept.
    pub index: u64,
    /// The ID of the forced member.
    pub by: u64,
    /// The IDs of the members that it has removed.
    pub removed: Vec<u64>,
    /// Their peer URLs.
    pub peer_urls: Vec<String>,
    /// The first index and the term of the last runs of kept entries with one term, oldest first. The
    /// last run ends at `index`. The terms of earlier entries are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub terms: Vec<(u64, u64)>,
}

impl Fork {
    /// Describes the forcing of a member that has these `members` after its committed entry `index`.
    fn of(members: &Membership, index: u64) -> Self {
        let others = || members.members().filter(|it| it.id != members.local_id());
        Self {
            index,
            by: members.local_id(),
            removed: others().map(|it| it.id).collect(),
            peer_urls: others().flat_map(|it| it.peer_urls.clone()).collect(),
            terms: Vec::new(),
        }
    }

    /// Returns whether a log that has these `members` after entry `applied` contains the fork. The
    /// marker precedes the forced entries, so a crash can leave it without them.
    pub fn has_happened(&self, members: &Membership, applied: u64) -> bool {
        let last_forced = self.index.saturating_add(self.removed.len() as u64);
        applied <= last_forced || self.removed.iter().all(|id| members.is_removed(*id))
    }

    /// Returns whether the fork has kept the entry with this `index` and `term`. Without a recorded
    /// term, the kept entry was committed, so no other one at its index was ever acknowledged.
    pub fn keeps(&self, index: u64, term: u64) -> bool {
        let run = self.terms.iter().rfind(|(first, _)| *first <= index);
        index <= self.index && run.is_none_or(|(_, kept)| *kept == term)
    }
}

/// Returns the `forks` of a member after it has been forced with these `members` at entry `commit`.
pub fn forks_after_forcing(mut forks: Vec<Fork>, members: &Membership, commit: u64) -> Vec<Fork> {
    let new = Fork::of(members, commit);
    // A flag that is left on forces at every start, which must not displace the forks that matter.
    let is_repeated = |old: &Fork| old.index == commit || old.removed == new.removed;
    forks.retain(|old| old.has_happened(members, commit) && !is_repeated(old));
    forks.push(new);
    forks
}

impl DataDir {
    /// Records a forcing. A failure is only logged, because a full disk must not prevent a recovery.
    pub(crate) fn record_fork(&self, fs: &dyn Fs, members: &Membership, commit: u64) {
        let forks = forks_after_forcing(self.local_state(fs).forks, members, commit);
        if let Err(error) = self.write_forks(fs, &forks) {
            tracing::warn!(%error, "failed to record the fork; the removed members will wait for the operator");
        }
    }

    /// Replaces the recorded forks.
    pub fn write_forks(&self, fs: &dyn Fs, forks: &[Fork]) -> Result<(), Error> {
        match &forks[forks.len().saturating_sub(MAX_FORKS)..] {
            [] => self.remove_marker(fs, Marker::Forks),
            newest => self.write(fs, Marker::Forks, &to_json(&newest)),
        }
    }
}
