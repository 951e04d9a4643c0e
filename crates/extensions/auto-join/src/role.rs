//! The role of a joiner: a future voter, or a standby, which is a learner that an operator has added.
//!
//! The role must outlast the member's volume, and etcd's member record has no field for it. A
//! reserved ID therefore carries it as a tag: the XOR of bits 16 to 39 with bits 40 to 63. The low 16
//! bits stay random, because request IDs are derived from them.

use membership::Member;

/// What a member is once it has caught up. The values are the tags, which are stored in IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Voter = 0x5a_c396,
    Standby = 0xa5_3c69,
}

fn tag_of(id: u64) -> u64 {
    ((id >> 40) ^ (id >> 16)) & 0xff_ffff
}

impl Role {
    /// Turns random bits into an ID with this role's tag.
    pub fn tag(self, bits: u64) -> u64 {
        bits ^ ((tag_of(bits) ^ self as u64) << 16)
    }

    /// Returns the role for which an ID was reserved. An ID from Stele 0.1.0 may have no tag.
    pub fn of_reserved(id: u64) -> Self {
        if tag_of(id) == Self::Standby as u64 {
            Self::Standby
        } else {
            Self::Voter
        }
    }

    /// Returns the role of a member that has a name.
    pub fn of(member: &Member) -> Self {
        if !member.is_learner || tag_of(member.id) == Self::Voter as u64 {
            Self::Voter
        } else if member.client_urls.is_empty() {
            // Only a joiner has a name before it has published itself.
            Self::of_reserved(member.id)
        } else {
            Self::Standby
        }
    }
}
