//! The replicated state machine, which applies committed log entries.
//!
//! [`StateMachine`] owns all state that a log entry may change (keys, leases, alarms, users,
//! membership) and changes it in one deterministic step per entry, so two members with the same log
//! hold the same data.
//!
//! Every entry advances the consistent index. Some cannot be applied, such as a cluster version
//! above the member's own. The member then stops before the index advances, so that another binary
//! can resume at that entry. After a restart, Raft redelivers entries at or below the consistent
//! index, and they change nothing.
//!
//! A request passes these steps in order:
//!
//! 1. A CORRUPT alarm for any member rejects key-value requests, lease grants and revocations.
//! 2. A NOSPACE alarm rejects puts, lease grants, and transactions with a put in either branch.
//! 3. The user in the entry's header must hold the required permissions now.
//! 4. The request is executed.
//! 5. If it did not fit the quota beforehand, the response becomes an error and the member proposes
//!    the NOSPACE alarm. The change stays, because file sizes differ between members.
//!
//! Architecture invariant: this crate does not read clocks, draw random numbers, wait, or depend on
//! the network or threads. Follow-up work for the member is returned as an [`Effect`].

mod alarm;
mod digests;
mod fingerprints;
mod footprint;
mod host;
mod invalid_utf8;
mod kv;
mod machine;
mod partial;
mod quota;
mod request;
mod rules;
mod snapshot_plan;
mod txn;
mod unknown_fields;

pub use alarm::{AlarmView, Alarms};
pub use digests::{DIGEST_SPAN, Digest, Digests};
pub use fingerprints::{Fingerprint, Fingerprints};
pub use footprint::Footprint;
pub use host::ApplyHost;
pub use kv::{is_rebuilding, range_options, range_response, store_error};
pub use machine::{Applied, ConfChangeOutcome, Effect, Fatal, StateMachine, StateMachineParts};
pub use partial::{Partial, Rest};
pub use quota::{Quota, put_cost, txn_cost};
pub use request::{DecodeError, Op, Request, changed_lease, encode};
pub use rules::Rules;
pub use snapshot_plan::SnapshotPlan;
pub use txn::read_only as read_only_txn;

/// The response to an applied request. Headers carry only the revision; the frontend adds the rest.
#[derive(Debug)]
pub enum Response {
    /// Response to a Range that went through the log.
    Range(api::etcdserverpb::RangeResponse),
    /// Response to a Put.
    Put(api::etcdserverpb::PutResponse),
    /// Response to a DeleteRange.
    DeleteRange(api::etcdserverpb::DeleteRangeResponse),
    /// Response to a Txn.
    Txn(api::etcdserverpb::TxnResponse),
    /// Response to a Compaction. The records are deleted in the background.
    Compaction(api::etcdserverpb::CompactionResponse),
    /// Response to a LeaseGrant.
    LeaseGrant(api::etcdserverpb::LeaseGrantResponse),
    /// Response to a LeaseRevoke.
    LeaseRevoke(api::etcdserverpb::LeaseRevokeResponse),
    /// Response to an Alarm request.
    Alarm(api::etcdserverpb::AlarmResponse),
    /// Response to an auth request.
    Auth(auth::AuthResponse),
    /// The request has no response payload (attributes, versions, checkpoints).
    Done,
    /// A response that lacks these pairs.
    Partial(Box<Self>, Rest),
}

impl Response {
    /// Separates the response from its deferred pairs.
    pub fn into_partial(self) -> Partial<Self> {
        match self {
            Self::Partial(response, rest) => Partial {
                response: *response,
                rest,
            },
            response => response.into(),
        }
    }

    /// The reverse of [`Self::into_partial`].
    fn from_partial(Partial { response, rest }: Partial<Self>) -> Self {
        match rest {
            Rest::None => response,
            rest => Self::Partial(Box::new(response), rest),
        }
    }
}
