//! Membership repair for a database received from the leader. A leader of 3.5 or older sends its
//! `members` bucket with all its errors, and the correct membership in the Raft snapshot.
//!
//! If the database is ahead of its snapshot and log, only missed promotions are repaired.

use api::raftpb::Snapshot;
use apply::Fatal;
use bootstrap::{members_of, read_store};
use membership::{Evidence, MemberLog, Membership, SnapshotMembers, StoredMembers};
use v2store::Store;

use crate::Member;

/// Repairs the membership that was just loaded from a received database, which may be ahead of `snapshot`.
pub(crate) fn repair_members(member: &Member, snapshot: &Snapshot) -> Result<(), Fatal> {
    let store = read_store(&snapshot.data);
    if store.as_ref().is_some_and(Store::has_custom_content) {
        member.metrics.own.v2_writes_skipped.inc();
        tracing::error!(
            "the leader serves a v2 store with data of users; this member keeps none of them"
        );
    }
    let members = Membership::clone(&member.membership());
    let snapshot = SnapshotMembers {
        index: snapshot.metadata.index,
        conf_state: snapshot.metadata.conf_state.clone(),
        document: store.and_then(|store| members_of(&store, members.settings())),
    };
    let index = member.backend.position().unwrap_or_default().index;
    let stored = StoredMembers::read(members, index, member.backend.as_ref());
    let evidence = Evidence {
        stored: &stored,
        snapshot: &snapshot,
        log: &MemberLog::default(),
        end: snapshot.index,
    };
    // Raft takes its voters from the snapshot, so a voter that the database lacks cannot shrink the quorum here.
    let review = evidence.review();
    review
        .write(&stored, &member.backend)
        .map_err(|error| Fatal::Restore(error.to_string()))?;
    *member.membership.write() = review.members;
    Ok(())
}
