//! Removals: the members that a quorum has removed, as opposed to a forcing.
//!
//! The database lists both kinds alike, but only a quorum is sure to have every acknowledged write of
//! the member that it removes. A member with `--auto-join` therefore records these removals in the
//! marker `member/removals`, and reports them to a removed member that returns.

use disk::Fs;
use serde::{Deserialize, Serialize};

use crate::markers::to_json;
use crate::{DataDir, Error, Marker};

/// Maximum number of removals that a member remembers. The oldest are dropped.
const MAX_REMOVALS: usize = 64;

/// One removal of a member by a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Removal {
    /// The ID of the removed member.
    pub id: u64,
    /// Whether it had published itself in this cluster. One that was bootstrapped or restored with the
    /// IDs of an earlier cluster has never seen that cluster's survivor run.
    #[serde(default)]
    pub had_run: bool,
    /// The IDs of the members that have stayed.
    pub remaining: Vec<u64>,
}

impl Removal {
    /// Adds this removal to a list, oldest first.
    pub fn add_to(self, removals: &mut Vec<Self>) {
        removals.retain(|it| it.id != self.id);
        removals.push(self);
        removals.drain(..removals.len().saturating_sub(MAX_REMOVALS));
    }
}

impl DataDir {
    /// Replaces the recorded removals.
    pub fn write_removals(&self, fs: &dyn Fs, removals: &[Removal]) -> Result<(), Error> {
        self.write(fs, Marker::Removals, &to_json(&removals))
    }
}
