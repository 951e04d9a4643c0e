//! Requests to the Auth, Cluster, Maintenance, Lock and Election services.

use api::etcdserverpb as pb;
use api::v3electionpb as election;
use api::v3lockpb as lock;
use bytes::Bytes;
use tonic::Status;

use super::clients::Clients;
use super::normalize::{self, RenderedResponse};

/// An administrative request. None of these leaves a single-member cluster unable to serve later
/// requests.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // the variants are named after the API's methods
pub enum Admin {
    AuthEnable,
    AuthDisable,
    AuthStatus,
    UserAdd(pb::AuthUserAddRequest),
    UserGet(&'static str),
    UserList,
    UserDelete(&'static str),
    UserChangePassword {
        name: &'static str,
        password: String,
    },
    UserGrantRole {
        user: &'static str,
        role: &'static str,
    },
    UserRevokeRole {
        name: &'static str,
        role: &'static str,
    },
    RoleAdd(&'static str),
    RoleGet(&'static str),
    RoleList,
    RoleDelete(&'static str),
    RoleGrantPermission(pb::AuthRoleGrantPermissionRequest),
    RoleRevokePermission(pb::AuthRoleRevokePermissionRequest),
    MemberAdd(Vec<String>),
    MemberRemove(u64),
    MemberUpdate(u64, Vec<String>),
    MemberPromote(u64),
    /// An alarm action and an alarm type.
    Alarm(i32, i32),
    /// Deactivates an alarm, given the member ID and the alarm type.
    Disarm(u64, i32),
    /// The hash value is not compared, because it covers password hashes with random salts.
    Hash,
    Defragment,
    MoveLeader(u64),
    /// Reads the whole snapshot, but compares only whether it is non-empty.
    Snapshot,
    Lock {
        name: Bytes,
        lease: i64,
    },
    Unlock(Bytes),
    Campaign {
        name: Bytes,
        lease: i64,
    },
    Leader(Bytes),
    Resign(Bytes),
}

/// Awaits a call and renders its response with a normalised header.
macro_rules! shown {
    ($call:expr) => {{
        let mut response = $call.await?.into_inner();
        normalize::header(&mut response.header);
        RenderedResponse::of(&response)
    }};
}

impl Admin {
    /// Sends the request and waits for the response.
    pub(super) async fn execute(&self, clients: &mut Clients) -> Result<RenderedResponse, Status> {
        match self {
            Self::MemberAdd(_)
            | Self::MemberRemove(_)
            | Self::MemberUpdate(..)
            | Self::MemberPromote(_) => self.members(clients).await,
            Self::Alarm(..)
            | Self::Disarm(..)
            | Self::Hash
            | Self::Defragment
            | Self::MoveLeader(_) => self.maintenance(clients).await,
            Self::Snapshot => snapshot(clients).await,
            Self::Lock { .. }
            | Self::Unlock(_)
            | Self::Campaign { .. }
            | Self::Leader(_)
            | Self::Resign(_) => self.concurrency(clients).await,
            Self::RoleAdd(_)
            | Self::RoleGet(_)
            | Self::RoleList
            | Self::RoleDelete(_)
            | Self::RoleGrantPermission(_)
            | Self::RoleRevokePermission(_) => self.roles(clients).await,
            _ => self.users(clients).await,
        }
    }

    async fn users(&self, clients: &mut Clients) -> Result<RenderedResponse, Status> {
        let auth = &mut clients.auth;
        Ok(match self {
            Self::AuthEnable => shown!(auth.auth_enable(pb::AuthEnableRequest {})),
            Self::AuthDisable => shown!(auth.auth_disable(pb::AuthDisableRequest {})),
            Self::AuthStatus => shown!(auth.auth_status(pb::AuthStatusRequest {})),
            Self::UserAdd(request) => shown!(auth.user_add(request.clone())),
            Self::UserGet(name) => {
                let name = (*name).to_owned();
                shown!(auth.user_get(pb::AuthUserGetRequest { name }))
            }
            Self::UserList => shown!(auth.user_list(pb::AuthUserListRequest {})),
            Self::UserDelete(name) => {
                let name = (*name).to_owned();
                shown!(auth.user_delete(pb::AuthUserDeleteRequest { name }))
            }
            Self::UserChangePassword { name, password } => {
                let request = pb::AuthUserChangePasswordRequest {
                    name: (*name).to_owned(),
                    password: password.clone(),
                    hashed_password: String::new(),
                };
                shown!(auth.user_change_password(request))
            }
            Self::UserGrantRole { user, role } => {
                let user = (*user).to_owned();
                let role = (*role).to_owned();
                shown!(auth.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }))
            }
            Self::UserRevokeRole { name, role } => {
                let name = (*name).to_owned();
                let role = (*role).to_owned();
                shown!(auth.user_revoke_role(pb::AuthUserRevokeRoleRequest { name, role }))
            }
            _ => unreachable!("dispatched by `execute`"),
        })
    }

    async fn roles(&self, clients: &mut Clients) -> Result<RenderedResponse, Status> {
        let auth = &mut clients.auth;
        Ok(match self {
            Self::RoleAdd(name) => {
                let name = (*name).to_owned();
                shown!(auth.role_add(pb::AuthRoleAddRequest { name }))
            }
            Self::RoleGet(role) => {
                let role = (*role).to_owned();
                shown!(auth.role_get(pb::AuthRoleGetRequest { role }))
            }
            Self::RoleList => shown!(auth.role_list(pb::AuthRoleListRequest {})),
            Self::RoleDelete(role) => {
                let role = (*role).to_owned();
                shown!(auth.role_delete(pb::AuthRoleDeleteRequest { role }))
            }
            Self::RoleGrantPermission(request) => {
                shown!(auth.role_grant_permission(request.clone()))
            }
            Self::RoleRevokePermission(request) => {
                shown!(auth.role_revoke_permission(request.clone()))
            }
            _ => unreachable!("dispatched by `execute`"),
        })
    }

    async fn members(&self, clients: &mut Clients) -> Result<RenderedResponse, Status> {
        let cluster = &mut clients.cluster;
        Ok(match self {
            Self::MemberAdd(urls) => shown!(cluster.member_add(pb::MemberAddRequest {
                peer_urls: urls.clone(),
                is_learner: false,
            })),
            Self::MemberRemove(id) => {
                shown!(cluster.member_remove(pb::MemberRemoveRequest { id: *id }))
            }
            Self::MemberUpdate(id, urls) => {
                shown!(cluster.member_update(pb::MemberUpdateRequest {
                    id: *id,
                    peer_urls: urls.clone(),
                }))
            }
            Self::MemberPromote(id) => {
                shown!(cluster.member_promote(pb::MemberPromoteRequest { id: *id }))
            }
            _ => unreachable!("dispatched by `execute`"),
        })
    }

    async fn maintenance(&self, clients: &mut Clients) -> Result<RenderedResponse, Status> {
        let maintenance = &mut clients.maintenance;
        Ok(match self {
            Self::Alarm(action, alarm) => shown!(maintenance.alarm(pb::AlarmRequest {
                action: *action,
                member_id: 0,
                alarm: *alarm,
            })),
            Self::Disarm(member_id, alarm) => shown!(maintenance.alarm(pb::AlarmRequest {
                action: 2,
                member_id: *member_id,
                alarm: *alarm,
            })),
            Self::Hash => {
                let mut response = maintenance.hash(pb::HashRequest {}).await?.into_inner();
                normalize::header(&mut response.header);
                response.hash = 1;
                RenderedResponse::of(&response)
            }
            Self::Defragment => shown!(maintenance.defragment(pb::DefragmentRequest {})),
            Self::MoveLeader(target) => {
                shown!(maintenance.move_leader(pb::MoveLeaderRequest { target_id: *target }))
            }
            _ => unreachable!("dispatched by `execute`"),
        })
    }

    async fn concurrency(&self, clients: &mut Clients) -> Result<RenderedResponse, Status> {
        let locks = &mut clients.locks;
        let elections = &mut clients.elections;
        Ok(match self {
            Self::Lock { name, lease } => shown!(locks.lock(lock::LockRequest {
                name: name.clone(),
                lease: *lease,
            })),
            Self::Unlock(key) => shown!(locks.unlock(lock::UnlockRequest { key: key.clone() })),
            Self::Campaign { name, lease } => {
                shown!(elections.campaign(election::CampaignRequest {
                    name: name.clone(),
                    lease: *lease,
                    value: Bytes::from_static(b"me"),
                }))
            }
            Self::Leader(name) => {
                shown!(elections.leader(election::LeaderRequest { name: name.clone() }))
            }
            Self::Resign(key) => shown!(elections.resign(election::ResignRequest {
                leader: Some(election::LeaderKey {
                    name: Bytes::new(),
                    key: key.clone(),
                    rev: 3,
                    lease: 1,
                }),
            })),
            _ => unreachable!("dispatched by `execute`"),
        })
    }
}

async fn snapshot(clients: &mut Clients) -> Result<RenderedResponse, Status> {
    let request = pb::SnapshotRequest {};
    let mut stream = clients.maintenance.snapshot(request).await?.into_inner();
    let mut bytes = 0;
    while let Some(chunk) = stream.message().await? {
        bytes += chunk.blob.len();
    }
    Ok(RenderedResponse(format!(
        "non-empty snapshot: {}",
        bytes > 0
    )))
}
