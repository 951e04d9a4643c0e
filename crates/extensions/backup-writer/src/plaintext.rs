//! A member without a choice of encryption, which only continues unencrypted backups.

use std::sync::Arc;
use std::time::Duration;

use backup::write::{Ancestry, UNDECIDED};

use super::{Backups, Shared};

impl Shared {
    /// Returns what the member knows about the earlier backups of its data.
    pub(super) fn ancestry(&self) -> Ancestry {
        let lineages = self.lineage.iter().chain(&self.ancestor);
        let histories = lineages.flat_map(|lineage| [Some(lineage.history), lineage.parent]);
        Ancestry {
            was_encrypted: self.was_encrypted,
            histories: histories.chain([self.stored]).flatten().collect(),
            former_members: self.former_members.clone(),
        }
    }
}

/// The periodic search of a member that has found no backups to continue. They appear once their
/// volume is mounted, or once the operator has copied them.
#[derive(Default)]
pub(super) struct ObjectionReview {
    /// On the member's monotonic clock.
    next: Duration,
}

impl ObjectionReview {
    /// Lets the member write again if a search is due, and finds such backups.
    pub async fn check(&mut self, backups: &Backups) {
        let member = &backups.member;
        if backups.shared().yielded != Some(UNDECIDED) || member.now() < self.next {
            return;
        }
        let ancestry = backups.shared().ancestry();
        let store = Arc::clone(&backups.store);
        let cluster = member.cluster_id;
        let search = move || ancestry.objection(store.as_ref(), cluster);
        if let Ok(Ok(objection)) = member.runtime.blocking("backup", search).await {
            backups.shared().yielded = objection;
        }
        self.next = member.now() + backups.settings.grace;
    }
}
