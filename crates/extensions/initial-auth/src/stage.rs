//! The stage of the seeding, which follows from the replicated state alone.

use auth_file::SEEDING_USER;
use member::extension::{AuthSetup, Inspector, MemberView};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The cluster must be seeded.
    New,
    /// Only the deletion of the seeding user remains.
    Enabled,
    /// Members without the flag have put a half-seeded cluster to use.
    Abandoned,
    /// The cluster is seeded, or is not new.
    Done,
}

/// Returns whether a member may have served clients.
pub(crate) fn has_published(member: &membership::Member) -> bool {
    !member.client_urls.is_empty()
}

impl Stage {
    pub fn of(view: &MemberView, inspector: &Inspector, setup: &AuthSetup) -> Self {
        let was_reconfigured = {
            let members = view.membership();
            if members.local().is_some_and(has_published) {
                return Self::Done;
            }
            // An initial member without the flag publishes itself at once, which must not leave the
            // cluster open. The cluster ID is the hash of the initial members.
            let ids: Vec<u64> = members.members().map(|member| member.id).collect();
            members.members().any(has_published) && membership::cluster_id(&ids) != view.cluster_id
        };
        let is_used =
            was_reconfigured || view.header().revision > 1 || !inspector.lessor().is_empty();
        // Read last, so that it is no older than the evidence of use.
        let auth = setup.permissions();
        match (auth.has_user(SEEDING_USER), auth.enabled(), is_used) {
            (false, false, false) if auth.revision() <= 1 => Self::New,
            (true, false, false) => Self::New,
            (true, false, true) => Self::Abandoned,
            (true, true, false) => Self::Enabled,
            _ => Self::Done,
        }
    }

    pub fn log_wait(self) {
        let hint = if self == Self::Abandoned {
            "the cluster was used before the setup had finished; run 'etcdctl auth apply FILE' and \
             'etcdctl auth enable' on a member without --initial-auth-file"
        } else {
            "the setup needs a quorum"
        };
        tracing::warn!(hint, "serving no clients until authentication is set up");
    }
}
