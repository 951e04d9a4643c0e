//! The calls of the API, each a method.

use api::etcdserverpb as pb;
use api::{health, v3electionpb as election, v3lockpb as lock};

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

        /// What a repetition of a call would do; one that is not known may change something.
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
    /// Compares, and does one of two lists of operations at once.
    txn(pb::TxnRequest) -> pb::TxnResponse, Unsafe, "/etcdserverpb.KV/Txn";
    /// Forgets the history before a revision.
    compact(pb::CompactionRequest) -> pb::CompactionResponse, Unsafe, "/etcdserverpb.KV/Compact";

    /// Makes a lease. A repetition may leave one more behind, which runs out.
    lease_grant(pb::LeaseGrantRequest) -> pb::LeaseGrantResponse, Safe, "/etcdserverpb.Lease/LeaseGrant";
    /// Ends a lease and deletes its keys.
    lease_revoke(pb::LeaseRevokeRequest) -> pb::LeaseRevokeResponse, Safe, "/etcdserverpb.Lease/LeaseRevoke";
    /// What is left of a lease, and its keys.
    lease_time_to_live(pb::LeaseTimeToLiveRequest) -> pb::LeaseTimeToLiveResponse, Safe,
        "/etcdserverpb.Lease/LeaseTimeToLive";
    /// All leases.
    lease_leases(pb::LeaseLeasesRequest) -> pb::LeaseLeasesResponse, Safe, "/etcdserverpb.Lease/LeaseLeases";

    /// All members.
    member_list(pb::MemberListRequest) -> pb::MemberListResponse, Safe, "/etcdserverpb.Cluster/MemberList";
    /// Adds a member, which can be started then.
    member_add(pb::MemberAddRequest) -> pb::MemberAddResponse, Unsafe, "/etcdserverpb.Cluster/MemberAdd";
    /// Removes a member.
    member_remove(pb::MemberRemoveRequest) -> pb::MemberRemoveResponse, Unsafe,
        "/etcdserverpb.Cluster/MemberRemove";
    /// Changes the peer URLs of a member.
    member_update(pb::MemberUpdateRequest) -> pb::MemberUpdateResponse, Unsafe,
        "/etcdserverpb.Cluster/MemberUpdate";
    /// Makes a learner a voting member.
    member_promote(pb::MemberPromoteRequest) -> pb::MemberPromoteResponse, Unsafe,
        "/etcdserverpb.Cluster/MemberPromote";

    /// Lists, raises or clears alarms.
    alarm(pb::AlarmRequest) -> pb::AlarmResponse, Safe, "/etcdserverpb.Maintenance/Alarm";
    /// How the member is; see [`Client::at`].
    status(pb::StatusRequest) -> pb::StatusResponse, Safe, "/etcdserverpb.Maintenance/Status";
    /// Gives unused space of the member's database back; see [`Client::at`].
    defragment(pb::DefragmentRequest) -> pb::DefragmentResponse, Unsafe, "/etcdserverpb.Maintenance/Defragment";
    /// Checksum of the member's database; see [`Client::at`].
    hash(pb::HashRequest) -> pb::HashResponse, Safe, "/etcdserverpb.Maintenance/Hash";
    /// Checksum of the member's keys up to a revision; see [`Client::at`].
    hash_kv(pb::HashKvRequest) -> pb::HashKvResponse, Safe, "/etcdserverpb.Maintenance/HashKV";
    /// Makes another member the leader. Only the leader can do it; see [`Client::at`].
    move_leader(pb::MoveLeaderRequest) -> pb::MoveLeaderResponse, Safe, "/etcdserverpb.Maintenance/MoveLeader";
    /// Checks, begins or gives up a downgrade of the cluster.
    downgrade(pb::DowngradeRequest) -> pb::DowngradeResponse, Unsafe, "/etcdserverpb.Maintenance/Downgrade";

    /// Demands users from now on.
    auth_enable(pb::AuthEnableRequest) -> pb::AuthEnableResponse, Unsafe, "/etcdserverpb.Auth/AuthEnable";
    /// Demands no users from now on.
    auth_disable(pb::AuthDisableRequest) -> pb::AuthDisableResponse, Unsafe, "/etcdserverpb.Auth/AuthDisable";
    /// Whether users are demanded.
    auth_status(pb::AuthStatusRequest) -> pb::AuthStatusResponse, Unsafe, "/etcdserverpb.Auth/AuthStatus";
    /// Gets a token. The client does this by itself for the user of its [`crate::Config`].
    authenticate(pb::AuthenticateRequest) -> pb::AuthenticateResponse, Login, "/etcdserverpb.Auth/Authenticate";
    /// Adds a user.
    user_add(pb::AuthUserAddRequest) -> pb::AuthUserAddResponse, Unsafe, "/etcdserverpb.Auth/UserAdd";
    /// The roles of a user.
    user_get(pb::AuthUserGetRequest) -> pb::AuthUserGetResponse, Safe, "/etcdserverpb.Auth/UserGet";
    /// All users.
    user_list(pb::AuthUserListRequest) -> pb::AuthUserListResponse, Safe, "/etcdserverpb.Auth/UserList";
    /// Deletes a user.
    user_delete(pb::AuthUserDeleteRequest) -> pb::AuthUserDeleteResponse, Unsafe, "/etcdserverpb.Auth/UserDelete";
    /// Gives a user another password.
    user_change_password(pb::AuthUserChangePasswordRequest) -> pb::AuthUserChangePasswordResponse, Unsafe,
        "/etcdserverpb.Auth/UserChangePassword";
    /// Gives a user a role.
    user_grant_role(pb::AuthUserGrantRoleRequest) -> pb::AuthUserGrantRoleResponse, Unsafe,
        "/etcdserverpb.Auth/UserGrantRole";
    /// Takes a role from a user.
    user_revoke_role(pb::AuthUserRevokeRoleRequest) -> pb::AuthUserRevokeRoleResponse, Unsafe,
        "/etcdserverpb.Auth/UserRevokeRole";
    /// Adds a role.
    role_add(pb::AuthRoleAddRequest) -> pb::AuthRoleAddResponse, Unsafe, "/etcdserverpb.Auth/RoleAdd";
    /// The permissions of a role.
    role_get(pb::AuthRoleGetRequest) -> pb::AuthRoleGetResponse, Safe, "/etcdserverpb.Auth/RoleGet";
    /// All roles.
    role_list(pb::AuthRoleListRequest) -> pb::AuthRoleListResponse, Safe, "/etcdserverpb.Auth/RoleList";
    /// Deletes a role.
    role_delete(pb::AuthRoleDeleteRequest) -> pb::AuthRoleDeleteResponse, Unsafe, "/etcdserverpb.Auth/RoleDelete";
    /// Gives a role a permission.
    role_grant_permission(pb::AuthRoleGrantPermissionRequest) -> pb::AuthRoleGrantPermissionResponse, Unsafe,
        "/etcdserverpb.Auth/RoleGrantPermission";
    /// Takes a permission from a role.
    role_revoke_permission(pb::AuthRoleRevokePermissionRequest) -> pb::AuthRoleRevokePermissionResponse, Unsafe,
        "/etcdserverpb.Auth/RoleRevokePermission";

    /// Has a member wait for a lock. [`crate::Client`]s that lock by themselves notice when their lease is gone.
    lock(lock::LockRequest) -> lock::LockResponse, Unsafe, "/v3lockpb.Lock/Lock";
    /// Gives a lock back.
    unlock(lock::UnlockRequest) -> lock::UnlockResponse, Unsafe, "/v3lockpb.Lock/Unlock";
    /// Has a member wait until this candidate is elected.
    campaign(election::CampaignRequest) -> election::CampaignResponse, Unsafe, "/v3electionpb.Election/Campaign";
    /// Changes what the elected one says.
    proclaim(election::ProclaimRequest) -> election::ProclaimResponse, Unsafe, "/v3electionpb.Election/Proclaim";
    /// Who is elected.
    leader(election::LeaderRequest) -> election::LeaderResponse, Unsafe, "/v3electionpb.Election/Leader";
    /// Gives the office back.
    resign(election::ResignRequest) -> election::ResignResponse, Unsafe, "/v3electionpb.Election/Resign";

    /// Whether a service of the member can be used; the empty name stands for all.
    health_check(health::HealthCheckRequest) -> health::HealthCheckResponse, Safe, "/grpc.health.v1.Health/Check";
    /// All services of the member and whether they can be used.
    health_list(health::HealthListRequest) -> health::HealthListResponse, Safe, "/grpc.health.v1.Health/List";
}

impl Client {
    /// Reads a range of keys in pieces.
    pub async fn range_stream(
        &self,
        request: pb::RangeRequest,
    ) -> Result<Messages<pb::RangeStreamResponse>, Error> {
        self.server_stream("/etcdserverpb.KV/RangeStream", Repeat::Unsafe, &request)
            .await
    }

    /// A copy of the member's database, in pieces, with its checksum at the end; see [`Client::at`].
    pub async fn snapshot(
        &self,
        request: pb::SnapshotRequest,
    ) -> Result<Messages<pb::SnapshotResponse>, Error> {
        self.server_stream("/etcdserverpb.Maintenance/Snapshot", Repeat::Safe, &request)
            .await
    }

    /// Who is elected, now and whenever it changes.
    pub async fn observe(
        &self,
        request: election::LeaderRequest,
    ) -> Result<Messages<election::LeaderResponse>, Error> {
        self.server_stream(OBSERVE, Repeat::Unsafe, &request).await
    }

    /// Whether a service of the member can be used, now and whenever it changes.
    pub async fn health_watch(
        &self,
        request: health::HealthCheckRequest,
    ) -> Result<Messages<health::HealthCheckResponse>, Error> {
        self.server_stream("/grpc.health.v1.Health/Watch", Repeat::Unsafe, &request)
            .await
    }

    /// A stream of watches as the API has it, which fails when its connection is lost or its member stalls.
    pub async fn watch_stream(&self) -> Result<Duplex<pb::WatchRequest, pb::WatchResponse>, Error> {
        self.duplex("/etcdserverpb.Watch/Watch").await
    }

    /// A stream on which leases are renewed, which fails when its connection is lost or its member stalls.
    pub async fn lease_keep_alive_stream(
        &self,
    ) -> Result<Duplex<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse>, Error> {
        self.duplex(LEASE_KEEP_ALIVE).await
    }
}
