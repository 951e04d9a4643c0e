//! Route table: maps paths to gRPC methods.

/// A path under `/v3/` and the method that it calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The path without the prefix, such as `kv/range`.
    pub path: &'static str,
    /// The full method name, such as `/etcdserverpb.KV/Range`.
    pub method: &'static str,
    /// The full name of the request message.
    pub request: &'static str,
    /// The full name of the response message.
    pub response: &'static str,
}

macro_rules! routes {
    ($($package:ident . $service:ident { $($path:literal => $method:literal, $request:literal, $response:literal;)* })*) => {
        /// All routes of etcd 3.7; those of 3.5 and 3.6 are the same.
        pub const ROUTES: &[Route] = &[$($(Route {
            path: $path,
            method: concat!("/", stringify!($package), ".", stringify!($service), "/", $method),
            request: concat!(stringify!($package), ".", $request),
            response: concat!(stringify!($package), ".", $response),
        },)*)*];
    };
}

routes! {
    etcdserverpb.KV {
        "kv/range" => "Range", "RangeRequest", "RangeResponse";
        "kv/put" => "Put", "PutRequest", "PutResponse";
        "kv/deleterange" => "DeleteRange", "DeleteRangeRequest", "DeleteRangeResponse";
        "kv/txn" => "Txn", "TxnRequest", "TxnResponse";
        "kv/compaction" => "Compact", "CompactionRequest", "CompactionResponse";
    }
    etcdserverpb.Watch {
        "watch" => "Watch", "WatchRequest", "WatchResponse";
    }
    etcdserverpb.Lease {
        "lease/grant" => "LeaseGrant", "LeaseGrantRequest", "LeaseGrantResponse";
        "lease/revoke" => "LeaseRevoke", "LeaseRevokeRequest", "LeaseRevokeResponse";
        "kv/lease/revoke" => "LeaseRevoke", "LeaseRevokeRequest", "LeaseRevokeResponse";
        "lease/keepalive" => "LeaseKeepAlive", "LeaseKeepAliveRequest", "LeaseKeepAliveResponse";
        "lease/timetolive" => "LeaseTimeToLive", "LeaseTimeToLiveRequest", "LeaseTimeToLiveResponse";
        "kv/lease/timetolive" => "LeaseTimeToLive", "LeaseTimeToLiveRequest", "LeaseTimeToLiveResponse";
        "lease/leases" => "LeaseLeases", "LeaseLeasesRequest", "LeaseLeasesResponse";
        "kv/lease/leases" => "LeaseLeases", "LeaseLeasesRequest", "LeaseLeasesResponse";
    }
    etcdserverpb.Cluster {
        "cluster/member/add" => "MemberAdd", "MemberAddRequest", "MemberAddResponse";
        "cluster/member/remove" => "MemberRemove", "MemberRemoveRequest", "MemberRemoveResponse";
        "cluster/member/update" => "MemberUpdate", "MemberUpdateRequest", "MemberUpdateResponse";
        "cluster/member/list" => "MemberList", "MemberListRequest", "MemberListResponse";
        "cluster/member/promote" => "MemberPromote", "MemberPromoteRequest", "MemberPromoteResponse";
    }
    etcdserverpb.Maintenance {
        "maintenance/alarm" => "Alarm", "AlarmRequest", "AlarmResponse";
        "maintenance/status" => "Status", "StatusRequest", "StatusResponse";
        "maintenance/defragment" => "Defragment", "DefragmentRequest", "DefragmentResponse";
        "maintenance/hash" => "Hash", "HashRequest", "HashResponse";
        "maintenance/hashkv" => "HashKV", "HashKVRequest", "HashKVResponse";
        "maintenance/snapshot" => "Snapshot", "SnapshotRequest", "SnapshotResponse";
        "maintenance/transfer-leadership" => "MoveLeader", "MoveLeaderRequest", "MoveLeaderResponse";
        "maintenance/downgrade" => "Downgrade", "DowngradeRequest", "DowngradeResponse";
    }
    etcdserverpb.Auth {
        "auth/enable" => "AuthEnable", "AuthEnableRequest", "AuthEnableResponse";
        "auth/disable" => "AuthDisable", "AuthDisableRequest", "AuthDisableResponse";
        "auth/status" => "AuthStatus", "AuthStatusRequest", "AuthStatusResponse";
        "auth/authenticate" => "Authenticate", "AuthenticateRequest", "AuthenticateResponse";
        "auth/user/add" => "UserAdd", "AuthUserAddRequest", "AuthUserAddResponse";
        "auth/user/get" => "UserGet", "AuthUserGetRequest", "AuthUserGetResponse";
        "auth/user/list" => "UserList", "AuthUserListRequest", "AuthUserListResponse";
        "auth/user/delete" => "UserDelete", "AuthUserDeleteRequest", "AuthUserDeleteResponse";
        "auth/user/changepw" => "UserChangePassword", "AuthUserChangePasswordRequest", "AuthUserChangePasswordResponse";
        "auth/user/grant" => "UserGrantRole", "AuthUserGrantRoleRequest", "AuthUserGrantRoleResponse";
        "auth/user/revoke" => "UserRevokeRole", "AuthUserRevokeRoleRequest", "AuthUserRevokeRoleResponse";
        "auth/role/add" => "RoleAdd", "AuthRoleAddRequest", "AuthRoleAddResponse";
        "auth/role/get" => "RoleGet", "AuthRoleGetRequest", "AuthRoleGetResponse";
        "auth/role/list" => "RoleList", "AuthRoleListRequest", "AuthRoleListResponse";
        "auth/role/delete" => "RoleDelete", "AuthRoleDeleteRequest", "AuthRoleDeleteResponse";
        "auth/role/grant" => "RoleGrantPermission", "AuthRoleGrantPermissionRequest", "AuthRoleGrantPermissionResponse";
        "auth/role/revoke" => "RoleRevokePermission", "AuthRoleRevokePermissionRequest", "AuthRoleRevokePermissionResponse";
    }
    v3lockpb.Lock {
        "lock/lock" => "Lock", "LockRequest", "LockResponse";
        "lock/unlock" => "Unlock", "UnlockRequest", "UnlockResponse";
    }
    v3electionpb.Election {
        "election/campaign" => "Campaign", "CampaignRequest", "CampaignResponse";
        "election/proclaim" => "Proclaim", "ProclaimRequest", "ProclaimResponse";
        "election/leader" => "Leader", "LeaderRequest", "LeaderResponse";
        "election/observe" => "Observe", "LeaderRequest", "LeaderResponse";
        "election/resign" => "Resign", "ResignRequest", "ResignResponse";
    }
}

/// Returns the route for a path relative to `/v3/`.
pub fn route(path: &str) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schema;

    #[test]
    fn routes_have_known_messages_and_unique_paths() {
        let schema = Schema::for_client_api();
        assert_eq!(ROUTES.len(), 51);
        for known in ROUTES {
            assert!(schema.message(known.request).is_some(), "{}", known.request);
            assert!(
                schema.message(known.response).is_some(),
                "{}",
                known.response
            );
            assert_eq!(route(known.path), Some(known));
        }
        assert_eq!(route("kv/nope"), None);
    }
}
