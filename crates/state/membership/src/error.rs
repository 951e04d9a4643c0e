//! Membership errors: rejected changes and fatal conditions.

use crate::Version;

/// Why a membership change is rejected. The result is the same on every member. `Display` gives
/// etcd's message, and clients get the matching [`api::Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The ID belongs to a removed member; IDs are never reused.
    #[error("membership: ID removed")]
    IdRemoved,
    /// A member with this ID already exists.
    #[error("membership: ID exists")]
    IdExists,
    /// No member has this ID.
    #[error("membership: ID not found")]
    IdNotFound,
    /// Another member uses one of the peer URLs.
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    /// Only learners can be promoted.
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// The cluster already has `--max-learners` learners.
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,
    /// Without a voter, nothing can be committed again. etcd accepts this change and crashes.
    #[error("membership: cannot remove the last voting member")]
    LastVoter,
}

impl From<Error> for api::Error {
    fn from(error: Error) -> Self {
        match error {
            // Clients cannot distinguish a removed member from an unknown one.
            Error::IdRemoved | Error::IdNotFound => Self::MemberNotFound,
            Error::IdExists => Self::MemberExist,
            Error::PeerUrlExists => Self::PeerUrlExist,
            Error::NotLearner => Self::MemberNotLearner,
            Error::TooManyLearners => Self::TooManyLearners,
            // The error that `--strict-reconfig-check` gives for this change.
            Error::LastVoter => Self::MemberNotEnoughStarted,
        }
    }
}

/// The log or the backend contains something that this member cannot process. The member must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FatalError {
    /// A conf change's context is not valid member JSON.
    #[error("failed to unmarshal member from conf change: {0}")]
    BadContext(String),
    /// A conf change has a type that etcd does not know.
    #[error("unknown conf change type {0}")]
    BadChangeType(i32),
    /// A conf change's context names a different member than the change itself.
    #[error("got different member ID")]
    DifferentMemberId,
    /// The cluster version is higher than this binary's version.
    #[error("invalid downgrade; server version is lower than determined cluster version")]
    ServerTooOld {
        /// Version of this binary.
        server: Version,
        /// Version of the cluster.
        cluster: Version,
    },
    /// Attributes were published for a member that never existed.
    #[error("failed to update; member unknown")]
    MemberUnknown(u64),
    /// A cluster version cannot be parsed.
    #[error("cluster version {0:?} in the log is not a valid version")]
    BadVersion(String),
    /// A record in the backend cannot be parsed.
    #[error("bucket {bucket}, key {key:?}: {cause}")]
    BadRecord {
        /// Name of the bucket.
        bucket: &'static str,
        /// The key, converted lossily to a string.
        key: String,
        /// The parse error.
        cause: String,
    },
    /// Reading the backend failed.
    #[error("failed to read membership from backend: {0}")]
    Read(String),
}
