//! One [`Client`] method per RPC.

use api::etcdserverpb as pb;
use api::{health, stelepb, v3electionpb as election, v3lockpb as lock};

use crate::retry::Repeat;
use crate::{Client, Duplex, Error, Messages};

pub(crate) const OBSERVE: &str = "/v3electionpb.Election/Observe";
pub(crate) const LEASE_KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident($request:ty) -> $answer:ty, $repeat:ident, $method:literal;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, request: $request) -> Result<$answer, Error> {
                    self.unary($method, Repeat::$repeat, &request).await
                }
            )*
        }

        /// Returns whether a method is safe to repeat. Unknown methods are treated as unsafe.
        pub(crate) fn repeat_of(method: &str) -> Repeat {
            match method {
                $($method => Repeat::$repeat,)*
                "/etcdserverpb.Maintenance/Snapshot" => Repeat::Safe,
                _ => Repeat::Unsafe,
            }
        }
    };
}

calls! {
    /// Reads a key or a range of keys.
    range(pb::RangeRequest) -> pb::RangeResponse, Safe, "/etcdserverpb.KV/Range";
    /// Writes a key.
    put(pb::PutRequest) -> pb::PutResponse, Unsafe, "/etcdserverpb.KV/Put";
    /// Deletes a key or a range of keys.
    delete_range(pb::DeleteRangeRequest) -> pb::DeleteRangeResponse, Unsafe, "/etcdserverpb.KV/DeleteRange";
    /// Evaluates the comparisons and atomically runs one of two lists of operations.
    txn(pb::TxnRequest) -> pb::TxnResponse, Unsafe, "/etcdserverpb.KV/Txn";
    /// Compacts the history before a revision.
    compact(pb::CompactionRequest) -> pb::CompactionResponse, Unsafe, "/etcdserverpb.KV/Compact";

    /// Grants a lease. A retry may leave an extra lease behind, which expires.
    lease_grant(pb::LeaseGrantRequest) -> pb::LeaseGrantResponse, Safe, "/etcdserverpb.Lease/LeaseGrant";
    /// Revokes a lease and deletes its keys.
    lease_revoke(pb::LeaseRevokeRequest) -> pb::LeaseRevokeResponse, Safe, "/etcdserverpb.Lease/LeaseRevoke";
    /// Returns the remaining TTL of a lease and, optionally, its keys.
    lease_time_to_live(pb::LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse, Safe,
        "/etcdserverpb.Lease/LeaseTimeToLive";
    /// Lists all leases.
    lease_leases(pb::LeaseLeasesRequest) -> pb::LeaseLeasesResponse, Safe, "/etcdserverpb.Lease/LeaseLeases";

    /// Lists all members.
    member_list(pb::MemberListRequest) -> pb::MemberListResponse, Safe, "/etcdserverpb.Cluster/MemberList";
    /// Adds a member, which can then be started.
    member_add(pb::MemberAddRequest) -> pb::MemberAddResponse, Unsafe, "/etcdserverpb.Cluster/MemberAdd";
    /// Removes a member.
    member_remove(pb::MemberRemoveRequest) -> pb::MemberRemoveResponse, Unsafe,
        "/etcdserverpb.Cluster/MemberRemove";
    /// Changes the peer URLs of a member.
    member_update(pb::MemberUpdateRequest) -> pb::MemberUpdateResponse, Unsafe,
        "/etcdserverpb.Cluster/MemberUpdate";
    /// Promotes a learner to a voting member.
    member_promote(pb::MemberPromoteRequest) -> pb::MemberPromoteResponse, Unsafe,
        "/etcdserverpb.Cluster/MemberPromote";

    /// Lists, raises or clears alarms.
    alarm(pb::AlarmRequest) -> pb::AlarmResponse, Safe, "/etcdserverpb.Maintenance/Alarm";
    /// Returns the status of a member; see [`Client::at`].
    status(pb::StatusRequest) -> pb::StatusResponse, Safe, "/etcdserverpb.Maintenance/Status";
    /// Defragments a member's database; see [`Client::at`].
    defragment(pb::DefragmentRequest) -> pb::DefragmentResponse, Unsafe, "/etcdserverpb.Maintenance/Defragment";
    /// Returns the hash of a member's whole database; see [`Client::at`].
    hash(pb::HashRequest) -> pb::HashResponse, Safe, "/etcdserverpb.Maintenance/Hash";
    /// Returns the hash of a member's key history up to a revision; see [`Client::at`].
    hash_kv(pb::HashKvRequest) -> pb::HashKvResponse, Safe, "/etcdserverpb.Maintenance/HashKV";
    /// Transfers leadership to another member. Must be sent to the leader; see [`Client::at`].
    move_leader(pb::MoveLeaderRequest) -> pb::MoveLeaderResponse, Safe, "/etcdserverpb.Maintenance/MoveLeader";
    /// Validates, enables or cancels a cluster downgrade.
    downgrade(pb::DowngradeRequest) -> pb::DowngradeResponse, Unsafe, "/etcdserverpb.Maintenance/Downgrade";

    /// Returns the state of the cluster's backups. etcd does not have this method.
    backup_status(stelepb::BackupStatusRequest) -> stelepb::BackupStatusResponse, Safe, "/stelepb.Backup/Status";
    /// Waits until all earlier writes are in the backup. etcd does not have this method.
    backup_now(stelepb::BackupNowRequest) -> stelepb::BackupStatusResponse, Safe, "/stelepb.Backup/Now";

    /// Enables authentication.
    auth_enable(pb::AuthEnableRequest) -> pb::AuthEnableResponse, Unsafe, "/etcdserverpb.Auth/AuthEnable";
    /// Disables authentication.
    auth_disable(pb::AuthDisableRequest) -> pb::AuthDisableResponse, Unsafe, "/etcdserverpb.Auth/AuthDisable";
    /// Returns whether authentication is enabled.
    auth_status(pb::AuthStatusRequest) -> pb::AuthStatusResponse, Unsafe, "/etcdserverpb.Auth/AuthStatus";
    /// Logs in and returns a token. The client does this automatically for the user in its
    /// [`crate::Config`].
    authenticate(pb::AuthenticateRequest) -> pb::AuthenticateResponse, Login, "/etcdserverpb.Auth/Authenticate";
    /// Adds a user.
    user_add(pb::AuthUserAddRequest) -> pb::AuthUserAddResponse, Unsafe, "/etcdserverpb.Auth/UserAdd";
    /// Returns the roles of a user.
    user_get(pb::AuthUserGetRequest) -> pb::AuthUserGetResponse, Safe, "/etcdserverpb.Auth/UserGet";
    /// Lists all users.
    user_list(pb::AuthUserListRequest) -> pb::AuthUserListResponse, Safe, "/etcdserverpb.Auth/UserList";
    /// Deletes a user.
    user_delete(pb::AuthUserDeleteRequest) -> pb::AuthUserDeleteResponse, Unsafe, "/etcdserverpb.Auth/UserDelete";
    /// Changes a user's password.
    user_change_password(pb::AuthUserChangePasswordRequest) -> pb::AuthUserChangePasswordResponse, Unsafe,
        "/etcdserverpb.Auth/UserChangePassword";
    /// Grants a role to a user.
    user_grant_role(pb::AuthUserGrantRoleRequest) -> pb::AuthUserGrantRoleResponse, Unsafe,
        "/etcdserverpb.Auth/UserGrantRole";
    /// Revokes a role from a user.
    user_revoke_role(pb::AuthUserRevokeRoleRequest) -> pb::AuthUserRevokeRoleResponse, Unsafe,
        "/etcdserverpb.Auth/UserRevokeRole";
    /// Adds a role.
    role_add(pb::AuthRoleAddRequest) -> pb::AuthRoleAddResponse, Unsafe, "/etcdserverpb.Auth/RoleAdd";
    /// Returns the permissions of a role.
    role_get(pb::AuthRoleGetRequest) -> pb::AuthRoleGetResponse, Safe, "/etcdserverpb.Auth/RoleGet";
    /// Lists all roles.
    role_list(pb::AuthRoleListRequest) -> pb::AuthRoleListResponse, Safe, "/etcdserverpb.Auth/RoleList";
    /// Deletes a role.
    role_delete(pb::AuthRoleDeleteRequest) -> pb::AuthRoleDeleteResponse, Unsafe, "/etcdserverpb.Auth/RoleDelete";
    /// Grants a permission to a role.
    role_grant_permission(pb::AuthRoleGrantPermissionRequest) -> pb::AuthRoleGrantPermissionResponse, Unsafe,
        "/etcdserverpb.Auth/RoleGrantPermission";
    /// Revokes a permission from a role.
    role_revoke_permission(pb::AuthRoleRevokePermissionRequest) -> pb::AuthRoleRevokePermissionResponse, Unsafe,
        "/etcdserverpb.Auth/RoleRevokePermission";

    /// Acquires a lock through the Lock service. Unlike [`crate::Session::lock`], it does not
    /// notice a lost lease.
    lock(lock::LockRequest) -> lock::LockResponse, Unsafe, "/v3lockpb.Lock/Lock";
    /// Releases a lock through the Lock service.
    unlock(lock::UnlockRequest) -> lock::UnlockResponse, Unsafe, "/v3lockpb.Lock/Unlock";
    /// Waits until the candidate is elected, through the Election service.
    campaign(election::CampaignRequest) -> election::CampaignResponse, Unsafe, "/v3electionpb.Election/Campaign";
    /// Updates the value of an election's leader.
    proclaim(election::ProclaimRequest) -> election::ProclaimResponse, Unsafe, "/v3electionpb.Election/Proclaim";
    /// Returns the leader of an election.
    leader(election::LeaderRequest) -> election::LeaderResponse, Unsafe, "/v3electionpb.Election/Leader";
    /// Gives up the leadership of an election.
    resign(election::ResignRequest) -> election::ResignResponse, Unsafe, "/v3electionpb.Election/Resign";

    /// Returns what a member has recently been busy with; see [`Client::at`]. etcd does not have this
    /// method.
    top(stelepb::TopRequest) -> stelepb::TopResponse, Safe, "/stelepb.Inspect/Top";
    /// Returns the keys and bytes under each child of a prefix. etcd does not have this method.
    usage(stelepb::UsageRequest) -> stelepb::UsageResponse, Safe, "/stelepb.Inspect/Usage";
    /// Like [`Client::range`], but needs the root role, and also reads a member that has withdrawn; see
    /// [`Client::at`]. etcd does not have this method.
    stored_range(pb::RangeRequest) -> pb::RangeResponse, Safe, "/stelepb.Inspect/StoredRange";

    /// Returns the serving status of a service. The empty name means the whole server.
    health_check(health::HealthCheckRequest) -> health::HealthCheckResponse, Safe, "/grpc.health.v1.Health/Check";
    /// Lists all services of a member with their serving status.
    health_list(health::HealthListRequest) -> health::HealthListResponse, Safe, "/grpc.health.v1.Health/List";
}

impl Client {
    /// Reads a range of keys as a stream of chunks.
    pub async fn range_stream(
        &self,
        request: pb::RangeRequest,
    ) -> Result<Messages<pb::RangeStreamResponse>, Error> {
        self.server_stream("/etcdserverpb.KV/RangeStream", Repeat::Safe, &request)
            .await
    }

    /// Streams a snapshot of a member's database, followed by its checksum; see [`Client::at`].
    pub async fn snapshot(
        &self,
        request: pb::SnapshotRequest,
    ) -> Result<Messages<pb::SnapshotResponse>, Error> {
        self.server_stream("/etcdserverpb.Maintenance/Snapshot", Repeat::Safe, &request)
            .await
    }

    /// Streams the current leader of an election and every change.
    pub async fn observe(
        &self,
        request: election::LeaderRequest,
    ) -> Result<Messages<election::LeaderResponse>, Error> {
        self.server_stream(OBSERVE, Repeat::Unsafe, &request).await
    }

    /// Streams the current serving status of a service and every change.
    pub async fn health_watch(
        &self,
        request: health::HealthCheckRequest,
    ) -> Result<Messages<health::HealthCheckResponse>, Error> {
        self.server_stream("/grpc.health.v1.Health/Watch", Repeat::Unsafe, &request)
            .await
    }

    /// Opens a raw watch stream, which fails when its connection is lost or its member stalls.
    pub async fn watch_stream(&self) -> Result<Duplex<pb::WatchRequest, pb::WatchResponse>, Error> {
        self.duplex("/etcdserverpb.Watch/Watch").await
    }

    /// Opens a raw keep-alive stream, which fails when its connection is lost or its member stalls.
    pub async fn lease_keep_alive_stream(
        &self,
    ) -> Result<Duplex<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse>, Error> {
        self.duplex(LEASE_KEEP_ALIVE).await
    }
}
