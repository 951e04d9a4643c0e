//! The state machine and the handlers for each request type.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::raftpb::ConfChange;
use auth::AuthStore;
use backend::Position;
use bytes::Bytes;
use lease::Lessor;
use membership::{Change, Membership, Persist, Version};
use mvcc::Deferral;
use pb::alarm_request::AlarmAction;
use primitives::{Mutex, RwLock};

use crate::alarm::{AlarmView, Alarms};
use crate::digests::{DigestRecorder, Digests};
use crate::quota::Quota;
use crate::request::{Op, Request};
use crate::{Fingerprints, Partial, Response, Rules, kv, txn};

/// The components of a [`StateMachine`].
pub struct StateMachineParts {
    /// This member's ID, for the alarms that it raises.
    pub member_id: u64,
    /// Write side of the database.
    pub db: backend::Writer,
    /// Read side of the database.
    pub backend: Arc<backend::Backend>,
    /// Write side of the key-value store.
    pub kv: mvcc::Writer,
    /// Leases, shared with the tasks that renew and expire them.
    pub lessor: Arc<Mutex<Lessor>>,
    /// Members and versions, shared with readers.
    pub membership: Arc<RwLock<Membership>>,
    /// The view through which other threads read the alarms.
    pub alarm_view: Arc<AlarmView>,
    /// Users and roles.
    pub auth: AuthStore,
}

/// One member's replicated state: keys, leases, alarms, users and membership.
pub struct StateMachine {
    member_id: u64,
    db: backend::Writer,
    backend: Arc<backend::Backend>,
    kv: mvcc::Writer,
    lessor: Arc<Mutex<Lessor>>,
    membership: Arc<RwLock<Membership>>,
    alarms: Alarms,
    alarm_view: Arc<AlarmView>,
    auth: AuthStore,
    /// The rules of the current cluster version.
    rules: Rules,
    /// The consistent index and its term. Entries up to this position are already in the database
    /// and must not change it again.
    consistent: Position,
    digest_recorder: DigestRecorder,
    fingerprints: Arc<Fingerprints>,
    /// The lease that the current entry has revoked, and its keys.
    revoked: Option<(i64, Vec<Bytes>)>,
}

/// The outcome of applying one entry.
#[derive(Debug)]
pub struct Applied {
    /// The result for the waiter, or `None` if the database already contained the entry.
    pub result: Option<Result<Response, api::Error>>,
    /// Follow-up work for the member.
    pub effect: Option<Effect>,
}

/// A side effect of an entry, which the member must carry out.
#[derive(Debug)]
pub enum Effect {
    /// The database exceeds its quota and no NOSPACE alarm is active: propose one for this member.
    RaiseNoSpace,
    /// The entry has activated NOSPACE, which no member had before.
    NoSpaceBegan,
    /// The cluster version was set. Lowering it requires an immediate disk snapshot.
    ClusterVersion(membership::VersionChange),
}

/// The outcome of validating and applying a conf change.
#[derive(Debug)]
pub struct ConfChangeOutcome {
    /// The change to pass to Raft, with node ID 0 if it was rejected. `None` if Raft already has
    /// it.
    pub for_raft: Option<ConfChange>,
    /// The update for the peer transport, or the reason for the rejection.
    pub result: Result<membership::Effect, api::Error>,
    /// Whether this member itself was removed.
    pub removed_self: bool,
    /// Whether the change has removed a member that had published its client URLs.
    pub removed_published: bool,
}

/// An entry that this member cannot apply, or a database failure. The member must stop.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// A membership or version change cannot be applied.
    #[error(transparent)]
    Cluster(#[from] membership::FatalError),
    /// The entry is not a valid request.
    #[error(transparent)]
    Decode(#[from] crate::DecodeError),
    /// A read failed in the middle of a transaction.
    #[error("unexpected error during txn with writes: {0}")]
    Store(api::Error),
    /// The entry needs a corrupt record. Unlike the other errors, this one has no side effects, so
    /// the caller may apply the entry again after a repair.
    #[error("unexpected error during txn with writes: {}", api::Error::Corrupt)]
    CorruptRecord,
    /// The database could not be committed.
    #[error("failed to commit the database: {0}")]
    Commit(backend::Error),
    /// An entry of a kind that etcd never writes.
    #[error("unknown entry type; must be either EntryNormal or EntryConfChange: {0}")]
    UnknownEntryType(i32),
    /// A database received from the leader cannot be used.
    #[error("failed to recover from a received snapshot: {0}")]
    Restore(String),
    /// Raft could not apply a conf change that the membership accepted.
    #[error("failed to apply a configuration change: {0}")]
    ConfChange(String),
}

impl StateMachine {
    /// Creates a state machine from its components and loads the alarms from the database.
    pub fn new(parts: StateMachineParts) -> Result<Self, backend::Error> {
        let alarms = Alarms::load(&parts.backend)?;
        let consistent = parts.backend.position().unwrap_or_default();
        let mut machine = Self {
            member_id: parts.member_id,
            db: parts.db,
            backend: parts.backend,
            kv: parts.kv,
            lessor: parts.lessor,
            membership: parts.membership,
            alarms,
            alarm_view: parts.alarm_view,
            auth: parts.auth,
            rules: Rules::CURRENT,
            consistent,
            digest_recorder: DigestRecorder::new(consistent.index),
            fingerprints: Arc::default(),
            revoked: None,
        };
        machine.publish_alarms();
        machine.adopt_stored_version();
        Ok(machine)
    }

    /// Adapts to the cluster version of a database that was just opened, received or repaired.
    pub fn adopt_stored_version(&mut self) {
        let version = self.update_rules();
        // A release before 3.5 may have used the database last. It advances the consistent index
        // and leaves any stored term as it is.
        if version.is_some_and(|version| version < Version::V3_5) {
            self.consistent.term = 0;
        }
        self.fingerprints.reset(self.consistent, &self.kv);
    }

    /// Declares the alarms, by type and member ID, that a release before 3.5 may have stored ahead
    /// of the consistent index. Each suspends permission checks only after the given index.
    pub fn set_early_alarms(&mut self, alarms: BTreeMap<(i32, u64), u64>) {
        self.alarms.set_early(alarms);
    }

    /// Selects the rules of the cluster version, and returns that version.
    fn update_rules(&mut self) -> Option<Version> {
        let membership = self.membership.read();
        self.rules = Rules::of(&membership);
        self.auth.set_rules(self.rules.auth());
        membership.version()
    }

    fn publish_alarms(&self) {
        self.alarm_view.set(&self.alarms);
        self.kv.maintenance().set_alarm(self.alarm_view.no_space());
    }

    /// Returns the position of the last entry written to the backend, which may not be committed
    /// yet.
    pub fn position(&self) -> Position {
        self.consistent
    }

    /// Returns the digests of the applied entries, for comparison with other members.
    pub fn digests(&self) -> &Arc<Digests> {
        &self.digest_recorder.digests
    }

    /// Returns the fingerprints after the recent entries, for comparison with other members.
    pub fn fingerprints(&self) -> &Arc<Fingerprints> {
        &self.fingerprints
    }

    /// Sets how many entries one digest covers. All members of a cluster must use the same number; only the simulator changes
    /// the default, [`crate::DIGEST_SPAN`].
    pub fn set_digest_span(&mut self, entries: u64) {
        self.digest_recorder.span = entries;
    }

    /// Returns the cumulative counts of key operations since startup.
    pub fn op_counts(&self) -> mvcc::OpCounts {
        self.kv.op_counts()
    }

    /// Returns the write side of the database, for commits.
    pub fn db(&mut self) -> &mut backend::Writer {
        &mut self.db
    }

    /// Applies an empty entry: a new leader's first entry, or Raft's replacement for a rejected
    /// conf change.
    pub fn apply_empty(&mut self, at: Position) {
        failpoint::pass!(beforeApplyOneEntryNormal);
        if at.index > self.consistent.index {
            self.end_entry(at);
        }
    }

    /// Applies a decoded request. `has_waiter` is true if a local client is waiting for the
    /// response. `now` is the current time on the lease clock.
    pub fn apply(
        &mut self,
        at: Position,
        request: Request,
        has_waiter: bool,
        now: Duration,
    ) -> Result<Applied, Fatal> {
        failpoint::pass!(beforeApplyOneEntryNormal);
        let is_new = at.index > self.consistent.index;
        let revision = cfg!(debug_assertions).then(|| self.kv.store().current_revision());
        let applied = match request.op {
            Op::ClusterVersionSet(_)
            | Op::ClusterMemberAttrSet(_)
            | Op::DowngradeInfoSet(_)
            | Op::DowngradeVersionTest => {
                let applied = self.apply_cluster(request.op, is_new)?;
                self.update_rules();
                applied
            }
            _ if !is_new => Applied {
                result: None,
                effect: None,
            },
            Op::Auth(_) => self.apply_auth(at, request, has_waiter, now),
            _ => self.apply_checked(at, request, has_waiter, now)?,
        };
        if is_new {
            self.end_entry(at);
        }
        if let Some(before) = revision {
            let added = self.kv.store().current_revision().wrapping_sub(before);
            // A replayed entry changes no key, and a new one is a single transaction.
            debug_assert!(
                added == 0 || added == 1 && is_new,
                "entry {} adds {added} revisions",
                at.index
            );
        }
        Ok(applied)
    }

    /// Finishes an entry that needs a corrupt record without applying it, which only a member
    /// without peers may do. The outcome is durable on return: if the entry succeeded in a replay,
    /// every response since would be wrong.
    pub fn fail_entry(&mut self, at: Position) -> Result<(), Fatal> {
        self.end_entry(at);
        let committed = self.db.commit().wait();
        committed.map_err(|_| Fatal::Store(api::Error::Corrupt))
    }

    fn end_entry(&mut self, at: Position) {
        debug_assert!(
            at.index > self.consistent.index,
            "the consistent index must rise"
        );
        self.consistent = at;
        self.db.end_entry(at);
        // Detach only now that the entry is complete. Otherwise the list of corrupt records could
        // be saved without a key's lease, and a replayed revocation would miss that key.
        if let Some((id, keys)) = self.revoked.take() {
            kv::lock(&self.lessor).detach_revoked(id, &keys);
        }
        self.digest_recorder.end_entry(at.index, &mut self.kv);
        self.fingerprints.record(at, &self.kv);
    }

    /// Returns whether old members apply the entry at `at` without any permission check. Stele never
    /// proposes a request that would profit from this.
    fn skips_permissions(&self, at: Position) -> bool {
        let is_active = |kind| self.alarms.precedes(at.index, kind);
        self.rules.skips_permissions(is_active)
    }

    /// Applies an auth request. Neither alarms nor the quota reject these.
    fn apply_auth(
        &mut self,
        at: Position,
        request: Request,
        has_waiter: bool,
        now: Duration,
    ) -> Applied {
        let entry = auth::Entry {
            caller: auth::Caller {
                username: &request.username,
                revision: request.auth_revision,
            },
            previous_index: self.consistent.index,
            now,
        };
        let result = match request.op {
            // A read changes no state and is served only to a local client, so it is always checked.
            Op::Auth(op) if !op.is_read_only() && self.skips_permissions(at) => self
                .auth
                .apply_unchecked(&mut self.db, op, &entry)
                .map(Response::Auth),
            Op::Auth(op) if has_waiter || !op.is_read_only() => self
                .auth
                .apply(&mut self.db, op, &entry)
                .map(Response::Auth),
            _ => Ok(Response::Done),
        };
        Applied {
            result: Some(result),
            effect: None,
        }
    }

    /// Checks that the entry's user has the permissions that the request needs.
    fn check_permission(&self, request: &Request) -> Result<(), api::Error> {
        let permissions = self.auth.permissions();
        if !permissions.enabled() {
            return Ok(());
        }
        let mut caller = request.caller();
        // etcd 3.0 logs a user without an auth revision.
        let may_be_3_0 = || self.membership.read().agreed_version().is_none();
        if caller.revision == 0 && !caller.username.is_empty() && may_be_3_0() {
            caller.revision = permissions.revision();
        }
        let lessor = self.lessor.lock();
        let keys = |lease| lessor.keys(lease).into_iter().flatten();
        self.rules
            .check_permission(permissions, caller, &request.op, &keys)
    }

    /// Checks alarms and permissions, executes the request, and then enforces the quota.
    fn apply_checked(
        &mut self,
        at: Position,
        request: Request,
        has_waiter: bool,
        now: Duration,
    ) -> Result<Applied, Fatal> {
        let checked = match self.rejected_by_alarm(&request.op) {
            Some(error) => Err(error),
            None if self.skips_permissions(at) => Ok(()),
            None => self.check_permission(&request),
        };
        if let Err(error) = checked {
            return Ok(Applied {
                result: Some(Err(error)),
                effect: None,
            });
        }
        let op = request.op;
        // File sizes differ between members, so exceeding the quota must not prevent the change. It
        // only turns the response into an error.
        let cost = Quota::cost(&op);
        let available = self.kv.store().admits(&self.backend, cost);
        let was_full = self.alarms.any(pb::AlarmType::Nospace);
        let mut result = self.dispatch(op, has_waiter, now);
        match result {
            Err(error @ api::Error::Other { .. }) => return Err(Fatal::Store(error)),
            Err(api::Error::Corrupt) => return Err(Fatal::CorruptRecord),
            _ => {}
        }
        if !available && result.is_ok() {
            result = Err(api::Error::NoSpace);
        }
        let effect = if self.alarms.any(pb::AlarmType::Nospace) {
            (!was_full).then_some(Effect::NoSpaceBegan)
        } else {
            matches!(result, Err(api::Error::NoSpace)).then_some(Effect::RaiseNoSpace)
        };
        Ok(Applied {
            result: Some(result),
            effect,
        })
    }

    fn rejected_by_alarm(&self, op: &Op) -> Option<api::Error> {
        if self.alarms.any(pb::AlarmType::Corrupt) && self.rules.needs_integrity(op) {
            return Some(api::Error::Corrupt);
        }
        let is_full = self.alarms.any(pb::AlarmType::Nospace);
        (is_full && self.rules.needs_space(op)).then_some(api::Error::NoSpace)
    }

    fn dispatch(
        &mut self,
        op: Op,
        has_waiter: bool,
        now: Duration,
    ) -> Result<Response, api::Error> {
        let mut deferral = has_waiter.then(Deferral::default);
        match op {
            Op::Put(request) => self.put(request, has_waiter).map(Response::Put),
            Op::DeleteRange(request) => self
                .delete_range(&request, deferral.as_mut())
                .map(|it| Response::from_partial(it.map(Response::DeleteRange))),
            Op::Txn(mut request) => {
                self.rules.rewrite_compares(&mut request);
                self.txn(request, deferral.as_mut())
                    .map(|it| Response::from_partial(it.map(Response::Txn)))
            }
            Op::Range(request) => {
                if !has_waiter {
                    return Ok(Response::Done);
                }
                let txn = self.kv.begin(&mut self.db);
                txn.range(
                    &request.key,
                    &request.range_end,
                    &kv::range_options(txn.store(), &request),
                )
                .map(|result| Response::Range(kv::range_response(result).response))
                .map_err(kv::store_error)
            }
            Op::Compaction(request) => self.compact(&request).map(Response::Compaction),
            Op::LeaseGrant(request) => self.lease_grant(&request, now).map(Response::LeaseGrant),
            Op::LeaseRevoke(request) => self.lease_revoke(request).map(Response::LeaseRevoke),
            Op::LeaseCheckpoint(request) => {
                self.lease_checkpoint(&request, now);
                Ok(Response::Done)
            }
            Op::Alarm(request) => Ok(Response::Alarm(self.alarm(&request))),
            Op::ClusterVersionSet(_)
            | Op::ClusterMemberAttrSet(_)
            | Op::DowngradeInfoSet(_)
            | Op::DowngradeVersionTest
            | Op::Auth(_)
            | Op::Skipped { .. } => Ok(Response::Done),
        }
    }

    fn put(
        &mut self,
        request: pb::PutRequest,
        has_waiter: bool,
    ) -> Result<pb::PutResponse, api::Error> {
        let mut txn = self.kv.begin(&mut self.db);
        kv::check_put(&txn, &self.lessor, &request)?;
        let mut one_pair = has_waiter.then(Deferral::never);
        let response = kv::put(&mut txn, request, one_pair.as_mut())?.response;
        kv::finish(txn, &self.lessor);
        Ok(response)
    }

    fn delete_range(
        &mut self,
        request: &pb::DeleteRangeRequest,
        deferral: Option<&mut Deferral>,
    ) -> Result<Partial<pb::DeleteRangeResponse>, api::Error> {
        let mut txn = self.kv.begin(&mut self.db);
        let response = kv::delete_range(&mut txn, request, deferral)?;
        kv::finish(txn, &self.lessor);
        Ok(response)
    }

    fn txn(
        &mut self,
        request: pb::TxnRequest,
        deferral: Option<&mut Deferral>,
    ) -> Result<Partial<pb::TxnResponse>, api::Error> {
        let compacted = self.kv.store().compact_revision();
        let mut txn = self.kv.begin(&mut self.db);
        let response = txn::apply(&mut txn, &self.lessor, request, deferral, compacted)?;
        kv::finish(txn, &self.lessor);
        Ok(response)
    }

    /// Schedules a compaction. The store deletes the records in the background.
    fn compact(
        &mut self,
        request: &pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse, api::Error> {
        self.kv
            .compact(&mut self.db, request.revision)
            .map_err(kv::store_error)?;
        Ok(pb::CompactionResponse {
            header: kv::header(self.kv.store().current_revision()),
        })
    }

    fn lease_grant(
        &mut self,
        request: &pb::LeaseGrantRequest,
        now: Duration,
    ) -> Result<pb::LeaseGrantResponse, api::Error> {
        let mut lessor = self.lessor.lock();
        let ttl = lessor
            .grant(&mut self.db, request.id, request.ttl, now)
            .map_err(lease_error)?;
        Ok(pb::LeaseGrantResponse {
            header: kv::header(self.kv.store().current_revision()),
            id: request.id,
            ttl,
            error: String::new(),
        })
    }

    /// Deletes the lease, and its keys in bytewise order and in one revision.
    fn lease_revoke(
        &mut self,
        request: pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, api::Error> {
        let mut lessor = kv::lock(&self.lessor);
        let keys = lessor
            .revoke(&mut self.db, request.id)
            .map_err(lease_error)?;
        let _held = (keys.len() <= kv::MAX_CHANGES_UNDER_LESSOR_LOCK).then_some(lessor);
        let mut txn = self.kv.begin(&mut self.db);
        txn.delete_keys(&keys);
        txn.finish();
        self.revoked = Some((request.id, keys));
        Ok(pb::LeaseRevokeResponse {
            header: kv::header(self.kv.store().current_revision()),
        })
    }

    fn lease_checkpoint(&mut self, request: &pb::LeaseCheckpointRequest, now: Duration) {
        let version = self.membership.read().version();
        let persist = version.is_some_and(|version| version >= Version::V3_6);
        let mut lessor = self.lessor.lock();
        for checkpoint in &request.checkpoints {
            lessor.checkpoint(
                &mut self.db,
                checkpoint.id,
                checkpoint.remaining_ttl,
                persist,
                now,
            );
        }
    }

    fn alarm(&mut self, request: &pb::AlarmRequest) -> pb::AlarmResponse {
        let alarm = pb::AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        let alarms = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => self.alarms.get(request.alarm),
            Ok(AlarmAction::Activate) if request.alarm == pb::AlarmType::None as i32 => Vec::new(),
            Ok(AlarmAction::Activate) => {
                if self.alarms.raise(&mut self.db, &alarm) {
                    tracing::warn!(
                        "member-id" = %format_args!("{:x}", alarm.member_id),
                        alarm = alarm.alarm().as_str_name(),
                        "alarm raised"
                    );
                }
                vec![alarm]
            }
            Ok(AlarmAction::Deactivate) => {
                if self.alarms.disarm(&mut self.db, &alarm) {
                    // The operator may have compacted, after which writes need not grow the file.
                    self.backend.accept_size();
                    vec![alarm]
                } else {
                    Vec::new()
                }
            }
            Err(_) => Vec::new(),
        };
        self.publish_alarms();
        pb::AlarmResponse {
            header: kv::header(self.kv.store().current_revision()),
            alarms,
        }
    }

    /// Applies version, attribute and downgrade requests. They update the in-memory state even if
    /// the database already contains the entry.
    fn apply_cluster(&mut self, op: Op, is_new: bool) -> Result<Applied, Fatal> {
        let mut membership = self.membership.write();
        let persist = if is_new {
            Persist::Backend(&mut self.db)
        } else {
            Persist::MemoryOnly
        };
        let effect = match op {
            Op::ClusterVersionSet(request) => {
                let had_stale_conf_state = membership.predates(Version::V3_5);
                let change = membership.set_version(&request.ver, persist)?;
                // Releases before 3.5 do not maintain the stored conf state. Later ones rely on it.
                if is_new && had_stale_conf_state && change.to >= Version::V3_5 {
                    let json = membership::conf_state_json(&membership.conf_state());
                    self.db.set_conf_state(json.into());
                }
                // Versions seen during replay are outdated and need no follow-up.
                is_new.then_some(Effect::ClusterVersion(change))
            }
            Op::ClusterMemberAttrSet(request) => {
                let attributes = request.member_attributes.unwrap_or_default();
                let name = &attributes.name;
                let urls = &attributes.client_urls;
                let set = membership.set_attributes(request.member_id, name, urls, persist);
                if is_new {
                    set?;
                }
                // Errors are ignored during replay: old etcd releases may have removed the member
                // without leaving a record.
                None
            }
            Op::DowngradeInfoSet(request) => {
                membership.set_downgrade(request.enabled, &request.ver, persist)?;
                None
            }
            _ => None,
        };
        Ok(Applied {
            result: Some(Ok(Response::Done)),
            effect,
        })
    }

    /// Validates and applies a conf change. The caller then passes [`ConfChangeOutcome::for_raft`]
    /// to Raft, and the resulting conf state to [`StateMachine::end_conf_change`].
    pub fn apply_conf_change(
        &mut self,
        at: Position,
        change: &ConfChange,
    ) -> Result<ConfChangeOutcome, Fatal> {
        failpoint::pass!(beforeApplyOneConfChange);
        let is_new = at.index > self.consistent.index;
        let decoded = Change::decode(change)?;
        let mut membership = self.membership.write();
        if is_new && let Err(error) = membership.validate(&decoded) {
            tracing::error!(%error, "Validation on configuration change failed");
            let rejected = ConfChange {
                node_id: 0,
                ..change.clone()
            };
            return Ok(ConfChangeOutcome {
                for_raft: Some(rejected),
                result: Err(error.into()),
                removed_self: false,
                removed_published: false,
            });
        }
        let persist = if is_new {
            Persist::Backend(&mut self.db)
        } else {
            Persist::MemoryOnly
        };
        let is_published = |id| {
            membership
                .member(id)
                .is_some_and(|it| !it.client_urls.is_empty())
        };
        let removed_published = matches!(decoded, Change::Remove(id) if is_published(id));
        let effect = membership.apply(&decoded, persist);
        // A replayed removal may originally have been rejected, so check the stored membership.
        let removed_self = matches!(decoded, Change::Remove(id) if id == self.member_id && membership.is_removed(id));
        Ok(ConfChangeOutcome {
            for_raft: is_new.then(|| change.clone()),
            result: Ok(effect),
            removed_self,
            removed_published,
        })
    }

    /// Finishes a conf change entry and stores the conf state that Raft returned for it.
    pub fn end_conf_change(&mut self, at: Position, conf_state: Option<Bytes>) {
        if at.index <= self.consistent.index {
            return;
        }
        if let Some(json) = conf_state {
            self.db.set_conf_state(json);
        }
        self.end_entry(at);
    }

    /// Replaces the database with a snapshot from the leader and reloads all state, as if all
    /// entries up to the snapshot's position had been applied. After an error the member must stop.
    pub fn restore(&mut self, database: &Path, corrupt: &mvcc::CorruptList) -> Result<(), Fatal> {
        self.kv.suspend();
        let announce = || self.auth.view().begin_replacement();
        let replaced = self.backend.replace_announced(database, announce);
        let (position, replacement) = replaced.map_err(|e| Fatal::Restore(e.to_string()))?;
        self.reload(position, corrupt)?;
        replacement.finish();
        Ok(())
    }

    /// Loads all state from a new database. Clients read nothing meanwhile, so no order of the steps
    /// can pair keys with the wrong permissions.
    fn reload(
        &mut self,
        position: Option<Position>,
        corrupt: &mvcc::CorruptList,
    ) -> Result<(), Fatal> {
        let failed = |error: &dyn std::fmt::Display| Fatal::Restore(error.to_string());
        let settings = self.membership.read().settings();
        let membership =
            Membership::load(settings, self.backend.as_ref()).map_err(|e| failed(&e))?;
        // Building the index can take seconds, so other threads must not wait for the lessor
        // meanwhile. They see the leases from before the snapshot, as on any lagging member.
        let attached = self.kv.restore_with(Arc::clone(&self.backend), corrupt);
        let attached = attached.map_err(|e| failed(&e))?;
        failpoint::pass!(applyAfterRestoreKeys);
        {
            let mut lessor = kv::lock(&self.lessor);
            lessor.recover(&self.backend).map_err(|e| failed(&e))?;
            for (id, key) in attached {
                if lessor.attach(id, key).is_err() {
                    tracing::error!("lease-id" = %format_args!("{id:016x}"), "failed to attach a lease");
                }
            }
        }
        self.alarms = Alarms::load(&self.backend).map_err(|e| failed(&e))?;
        self.publish_alarms();
        let source = self.backend.as_ref();
        self.auth.recover(source).map_err(|e| failed(&e))?;
        *self.membership.write() = membership;
        self.consistent = position.unwrap_or_default();
        self.adopt_stored_version();
        self.digest_recorder.restored(self.consistent.index);
        Ok(())
    }
}

fn lease_error(error: lease::Error) -> api::Error {
    match error {
        lease::Error::NotFound => api::Error::LeaseNotFound,
        lease::Error::Exists => api::Error::LeaseExist,
        lease::Error::TtlTooLarge => api::Error::LeaseTtlTooLarge,
        lease::Error::NotPrimary => api::Error::NotPrimaryLessor,
    }
}
