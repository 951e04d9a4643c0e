//! Membership changes and their encoding as conf changes.
//!
//! A change is validated when it is applied, in etcd's order and with its errors. Removing the last
//! voter always fails. etcd members crash on such an entry, so Stele never proposes one.

use api::raftpb::{ConfChange, ConfChangeType};

use crate::json::{bool_field, object};
use crate::{FatalError, Member};

/// The JSON context of a conf change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfChangeContext {
    /// The member. For a promotion, only its ID is used.
    pub member: Member,
    /// Promotes an existing learner instead of adding a member.
    pub is_promote: bool,
}

impl ConfChangeContext {
    /// Serializes the context as etcd does. A promotion has `null` peer URLs, and other contexts
    /// have no `isPromote` key.
    pub fn to_json(&self) -> String {
        if !self.is_promote {
            return self.member.to_json();
        }
        format!(
            "{{\"id\":{},\"peerURLs\":null,\"isPromote\":true}}",
            self.member.id
        )
    }

    /// Parses a context written by any release.
    pub fn from_json(bytes: &[u8]) -> Result<Self, String> {
        let map = object(bytes)?;
        let is_promote = bool_field(&map, "isPromote")?;
        Ok(Self {
            member: Member::from_map(&map)?,
            is_promote,
        })
    }
}

/// A membership change from the log, decoded but not yet validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a member.
    Add {
        /// The new member, including its ID.
        member: Member,
        /// Whether Raft adds it as a learner. Only then is the learner limit checked.
        as_learner: bool,
    },
    /// Promotes a learner to a voter.
    Promote(u64),
    /// Removes a member permanently.
    Remove(u64),
    /// Changes a member's peer URLs and nothing else.
    Update {
        /// The member's ID.
        id: u64,
        /// The complete new list of peer URLs.
        peer_urls: Vec<String>,
    },
}

impl Change {
    /// Decodes a conf change. No correct member writes an undecodable one, so errors are fatal.
    pub fn decode(change: &ConfChange) -> Result<Self, FatalError> {
        let kind = ConfChangeType::try_from(change.r#type)
            .map_err(|_| FatalError::BadChangeType(change.r#type))?;
        if kind == ConfChangeType::RemoveNode {
            return Ok(Self::Remove(change.node_id));
        }
        let context =
            ConfChangeContext::from_json(&change.context).map_err(FatalError::BadContext)?;
        if context.member.id != change.node_id {
            return Err(FatalError::DifferentMemberId);
        }
        let id = change.node_id;
        Ok(match kind {
            ConfChangeType::UpdateNode => Self::Update {
                id,
                peer_urls: context.member.peer_urls,
            },
            _ if context.is_promote => Self::Promote(id),
            _ => Self::Add {
                as_learner: kind == ConfChangeType::AddLearnerNode && context.member.is_learner,
                member: context.member,
            },
        })
    }

    /// Encodes the change as a conf change with request ID `request`.
    pub fn encode(&self, request: u64) -> ConfChange {
        let context =
            |member: Member, is_promote| ConfChangeContext { member, is_promote }.to_json();
        let (kind, node_id, context) = match self {
            Self::Add { member, .. } => (
                if member.is_learner {
                    ConfChangeType::AddLearnerNode
                } else {
                    ConfChangeType::AddNode
                },
                member.id,
                context(member.clone(), false),
            ),
            Self::Promote(id) => (
                ConfChangeType::AddNode,
                *id,
                context(
                    Member {
                        id: *id,
                        ..Member::default()
                    },
                    true,
                ),
            ),
            Self::Remove(id) => (ConfChangeType::RemoveNode, *id, String::new()),
            Self::Update { id, peer_urls } => {
                let member = Member {
                    id: *id,
                    peer_urls: peer_urls.clone(),
                    ..Member::default()
                };
                (ConfChangeType::UpdateNode, *id, context(member, false))
            }
        };
        ConfChange {
            id: request,
            r#type: kind as i32,
            node_id,
            context: context.into(),
        }
    }

    /// Returns the ID of the affected member.
    pub fn member_id(&self) -> u64 {
        match self {
            Self::Add { member, .. } => member.id,
            Self::Promote(id) | Self::Remove(id) | Self::Update { id, .. } => *id,
        }
    }
}

/// The update that the peer transport needs after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No update: the change concerns this member or does not affect addresses.
    None,
    /// Connect to a new peer.
    AddPeer(Member),
    /// Disconnect from a removed peer.
    RemovePeer(u64),
    /// Use a peer's new URLs.
    UpdatePeer(Member),
    /// This member was removed and must stop.
    RemovedSelf,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learner() -> Member {
        Member {
            id: 7,
            peer_urls: vec!["http://a:1".to_owned()],
            is_learner: true,
            ..Member::default()
        }
    }

    #[test]
    fn contexts_match_etcd() {
        let add = Change::Add {
            member: learner(),
            as_learner: true,
        };
        for (change, kind, context) in [
            (
                add,
                ConfChangeType::AddLearnerNode,
                r#"{"id":7,"peerURLs":["http://a:1"],"isLearner":true}"#,
            ),
            (
                Change::Promote(7),
                ConfChangeType::AddNode,
                r#"{"id":7,"peerURLs":null,"isPromote":true}"#,
            ),
            (Change::Remove(7), ConfChangeType::RemoveNode, ""),
            (
                Change::Update {
                    id: 7,
                    peer_urls: vec!["http://b:1".to_owned()],
                },
                ConfChangeType::UpdateNode,
                r#"{"id":7,"peerURLs":["http://b:1"]}"#,
            ),
        ] {
            let encoded = change.encode(3);
            assert_eq!((encoded.id, encoded.node_id), (3, 7));
            assert_eq!(encoded.r#type, kind as i32);
            assert_eq!(encoded.context, context.as_bytes());
            assert_eq!(Change::decode(&encoded), Ok(change));
        }
    }

    #[test]
    fn corrupt_changes_are_fatal_errors() {
        let change = |kind: i32, context: &'static str| ConfChange {
            id: 1,
            r#type: kind,
            node_id: 7,
            context: context.into(),
        };
        for (kind, context, want) in [
            (
                0,
                r#"{"id":8,"peerURLs":[]}"#,
                FatalError::DifferentMemberId,
            ),
            (9, "{}", FatalError::BadChangeType(9)),
        ] {
            assert_eq!(Change::decode(&change(kind, context)), Err(want));
        }
        assert!(matches!(
            Change::decode(&change(0, "")),
            Err(FatalError::BadContext(_))
        ));
    }
}
