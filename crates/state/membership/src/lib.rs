//! Cluster membership and versions.
//!
//! The log alone determines this state, through conf changes, member attributes, the cluster
//! version and downgrade jobs. The types are plain values: the apply thread owns the [`Membership`]
//! and gives readers copies.
//!
//! Architecture invariant: no network, clock, threads or gRPC. Records are written through the
//! [`backend::Records`] trait, and host names are resolved by a function that the caller passes in.
//!
//! `docs/internals/data-formats.md` specifies the IDs and the records.

mod change;
mod conf_state;
mod downgrade;
mod error;
mod id;
mod initial;
mod json;
mod legacy;
mod member;
mod membership;
mod records;
mod release;
mod repair;
mod replay;
#[cfg(test)]
mod requests;
mod storage;
mod strict;
mod version;

pub use change::{Change, ConfChangeContext, Effect};
pub use conf_state::conf_state_json;
pub use downgrade::{Downgrade, DowngradeError, check_downgrade_target, downgrade_finished};
pub use error::{Error, FatalError};
pub use id::{cluster_id, is_valid_member_id, member_id};
pub use initial::{InitialCluster, InitialClusterError, SameUrls, adopt_existing};
pub use legacy::{LegacyRequest, is_legacy_entry};
pub use member::{Member, attributes_json, raft_attributes_json};
pub use membership::{AttributesOutcome, Membership, Settings, VersionChange};
pub use records::Persist;
pub use release::select_release;
pub use repair::{Corrections, Evidence, Review, SnapshotMembers, StoredMembers};
pub use replay::{MemberLog, Replay, is_read_at_startup};
pub use storage::{
    MetaChange, StorageVersionError, check_storage_version, detect_storage_version,
    plan_storage_migration, wal_version,
};
pub use strict::{
    Link, Reconfiguration, Voter, check_promotable, check_quorum, check_strict, is_learner_ready,
};
pub use version::{
    Version, VersionDecision, VersionError, compatible_with_cluster, decide_cluster_version,
    min_member_version,
};
