//! Checks that run before a proposal while the baseline is old. The current release makes them when
//! it applies an entry, but old members lack some and would apply what Stele rejects.

use api::etcdserverpb as pb;
use apply::{Op, Rules};
use auth::{AuthInfo, AuthOp};
use member_api::Caller;
use membership::Version;

use crate::Member;

/// Identifies the caller, and rejects the operation if the current rules would.
///
/// If permissions change between this check and apply, the auth revision rises and the entry is
/// rejected as outdated, unless it [may go unchecked](may_go_unchecked).
pub(crate) async fn check_before_proposing(
    member: &Member,
    caller: &Caller,
    op: &Op,
) -> Result<Option<AuthInfo>, api::Error> {
    if !may_go_unchecked(member, caller, op) {
        let info = member.identify(caller).await?;
        let is_behind = |info: &AuthInfo| info.revision > member.auth.revision();
        if !info.as_ref().is_some_and(is_behind) && check_now(member, &info, op).is_ok() {
            return Ok(info);
        }
    }
    // This member may not have applied a change that the client already knows of.
    member.linearizable().await?;
    let info = member.identify(caller).await?;
    // etcd checks the size before it proposes, and everything else when it applies.
    member.log.check_size(op)?;
    check_now(member, &info, op)?;
    Ok(info)
}

/// Returns whether a client's operation may be applied without any permission check. Up to 3.4,
/// that happens to nested transactions, and to everything that an active alarm does not reject.
/// A lagging member may not even know of the alarm, or that authentication is enabled.
fn may_go_unchecked(member: &Member, caller: &Caller, op: &Op) -> bool {
    if !member.log.baseline().has_unchecked_entries() || matches!(caller, Caller::Root) {
        return false;
    }
    match op {
        Op::DeleteRange(_) | Op::LeaseRevoke(_) => true,
        Op::Txn(_) => !Rules::of_release(Version::V3_4).needs_space(op),
        Op::Auth(op) => !op.is_read_only(),
        _ => false,
    }
}

/// Rejects an operation that an alarm forbids. Up to 3.5, members stop enforcing one type of
/// alarm when the other is raised or disarmed.
fn check_alarms(member: &Member, op: &Op) -> Result<(), api::Error> {
    let rules = Rules::of_release(member.log.baseline().get());
    if member.alarms.corrupt() && rules.needs_integrity(op) {
        return Err(api::Error::Corrupt);
    }
    if member.alarms.no_space() && Rules::CURRENT.needs_space(op) {
        return Err(api::Error::NoSpace);
    }
    Ok(())
}

#[allow(clippy::ref_option)] // `auth::Caller` converts from this form
fn check_now(member: &Member, info: &Option<AuthInfo>, op: &Op) -> Result<(), api::Error> {
    check_alarms(member, op)?;
    let permissions = member.auth.permissions();
    let Op::Auth(op) = op else {
        let keys = &member.leases;
        if let Op::LeaseRevoke(revoke) = op
            && member.log.baseline().get() < Version::V3_6
        {
            // Up to 3.5.9, even root needs a current auth revision.
            let rules = auth::Rules::of_minor(Version::V3_4.minor);
            return rules.check_lease_revoke(&permissions, info.into(), revoke.id, keys);
        }
        return Rules::CURRENT.check_permission(&permissions, info.into(), op, keys);
    };
    if op.needs_root() {
        permissions.is_admin(info.into())?;
    }
    if permissions.enabled() && op.removes_root() {
        return Err(api::Error::InvalidAuthMgmt);
    }
    op.validate()
}

/// Returns the status of authentication without a proposal if old members do not know that
/// request. Returns `None` for any other request.
pub(crate) async fn local_auth_status(
    member: &Member,
    op: &AuthOp,
) -> Result<Option<auth::AuthResponse>, api::Error> {
    if !matches!(op, AuthOp::Status(_)) || member.log.baseline().get() >= Version::V3_5 {
        return Ok(None);
    }
    member.linearizable().await?;
    let permissions = member.auth.permissions();
    let status = pb::AuthStatusResponse {
        header: None,
        enabled: permissions.enabled(),
        auth_revision: permissions.revision(),
    };
    Ok(Some(auth::AuthResponse::Status(status)))
}

/// Waits until everything that was committed before the call is applied locally, by proposing a
/// read. etcd 3.0 has no ReadIndex, so it reads this way too.
pub(crate) async fn read_through_log(member: &Member) -> Result<(), api::Error> {
    let read = pb::RangeRequest {
        key: "\0".into(),
        count_only: true,
        ..Default::default()
    };
    match member.propose(Op::Range(read)).await {
        // The read has no user, but it was applied all the same.
        Ok(_) | Err(api::Error::UserEmpty) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits until the member has applied everything that is committed, without writing to the log.
pub(crate) async fn catch_up_without_proposing(member: &Member) -> Result<(), api::Error> {
    if member.log.baseline().has_read_index() {
        return member.linearizable().await;
    }
    // A linearizable read would propose an entry.
    if member.log.leader() == 0 {
        return Err(api::Error::NoLeader);
    }
    member
        .log
        .wait_applied_committed(member.intervals.peer_request)
        .await
}

/// Rejects a new learner that old members would not accept.
pub(crate) async fn check_new_learner(member: &Member) -> Result<(), api::Error> {
    member
        .log
        .baseline()
        .require(Version::V3_4, "learner", &*member.runtime)
        .await?;
    // Apply checks this too, but etcd 3.6 members go by `--max-learners` instead.
    let membership = member.membership();
    if membership.predates(Version::V3_6) && membership.members().any(|m| m.is_learner) {
        return Err(membership::Error::TooManyLearners.into());
    }
    Ok(())
}
