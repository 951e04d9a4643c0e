//! The gRPC methods of the client API, and their request paths.

/// The streaming type of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One request, one response.
    Unary,
    /// One request, a stream of responses.
    ServerStream,
    /// Streams in both directions.
    BidiStream,
}

impl Kind {
    /// Returns the value of the `grpc_type` metric label.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream => "server_stream",
            Self::BidiStream => "bidi_stream",
        }
    }
}

/// The description of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Info {
    /// The service name, including its package.
    pub service: &'static str,
    /// The method name within the service.
    pub name: &'static str,
    /// Unary or streaming.
    pub kind: Kind,
}

macro_rules! methods {
    ($($variant:ident = $service:literal / $name:literal $kind:ident;)*) => {
        /// A gRPC method that this server implements.
        #[allow(missing_docs)] // the variants are the API's method names
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Method { $($variant,)* }

        impl Method {
            /// All methods, in discriminant order.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the method's service, name and kind.
            pub const fn info(self) -> Info {
                match self {
                    $(Self::$variant => Info { service: $service, name: $name, kind: Kind::$kind },)*
                }
            }

            /// Returns `service/method`.
            pub fn full_name(self) -> String {
                let info = self.info();
                format!("{}/{}", info.service, info.name)
            }

            /// Returns the method for a request path.
            pub fn of(path: &str) -> Option<Self> {
                match path {
                    $(concat!("/", $service, "/", $name) => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

methods! {
    Range = "etcdserverpb.KV" / "Range" Unary;
    RangeStream = "etcdserverpb.KV" / "RangeStream" ServerStream;
    Put = "etcdserverpb.KV" / "Put" Unary;
    DeleteRange = "etcdserverpb.KV" / "DeleteRange" Unary;
    Txn = "etcdserverpb.KV" / "Txn" Unary;
    Compact = "etcdserverpb.KV" / "Compact" Unary;
    Watch = "etcdserverpb.Watch" / "Watch" BidiStream;
    LeaseGrant = "etcdserverpb.Lease" / "LeaseGrant" Unary;
    LeaseRevoke = "etcdserverpb.Lease" / "LeaseRevoke" Unary;
    LeaseKeepAlive = "etcdserverpb.Lease" / "LeaseKeepAlive" BidiStream;
    LeaseTimeToLive = "etcdserverpb.Lease" / "LeaseTimeToLive" Unary;
    LeaseLeases = "etcdserverpb.Lease" / "LeaseLeases" Unary;
    MemberAdd = "etcdserverpb.Cluster" / "MemberAdd" Unary;
    MemberRemove = "etcdserverpb.Cluster" / "MemberRemove" Unary;
    MemberUpdate = "etcdserverpb.Cluster" / "MemberUpdate" Unary;
    MemberPromote = "etcdserverpb.Cluster" / "MemberPromote" Unary;
    MemberList = "etcdserverpb.Cluster" / "MemberList" Unary;
    Alarm = "etcdserverpb.Maintenance" / "Alarm" Unary;
    Status = "etcdserverpb.Maintenance" / "Status" Unary;
    Defragment = "etcdserverpb.Maintenance" / "Defragment" Unary;
    Hash = "etcdserverpb.Maintenance" / "Hash" Unary;
    HashKv = "etcdserverpb.Maintenance" / "HashKV" Unary;
    Snapshot = "etcdserverpb.Maintenance" / "Snapshot" ServerStream;
    MoveLeader = "etcdserverpb.Maintenance" / "MoveLeader" Unary;
    Downgrade = "etcdserverpb.Maintenance" / "Downgrade" Unary;
    Authenticate = "etcdserverpb.Auth" / "Authenticate" Unary;
    AuthEnable = "etcdserverpb.Auth" / "AuthEnable" Unary;
    AuthDisable = "etcdserverpb.Auth" / "AuthDisable" Unary;
    AuthStatus = "etcdserverpb.Auth" / "AuthStatus" Unary;
    UserAdd = "etcdserverpb.Auth" / "UserAdd" Unary;
    UserGet = "etcdserverpb.Auth" / "UserGet" Unary;
    UserList = "etcdserverpb.Auth" / "UserList" Unary;
    UserDelete = "etcdserverpb.Auth" / "UserDelete" Unary;
    UserChangePassword = "etcdserverpb.Auth" / "UserChangePassword" Unary;
    UserGrantRole = "etcdserverpb.Auth" / "UserGrantRole" Unary;
    UserRevokeRole = "etcdserverpb.Auth" / "UserRevokeRole" Unary;
    RoleAdd = "etcdserverpb.Auth" / "RoleAdd" Unary;
    RoleGet = "etcdserverpb.Auth" / "RoleGet" Unary;
    RoleList = "etcdserverpb.Auth" / "RoleList" Unary;
    RoleDelete = "etcdserverpb.Auth" / "RoleDelete" Unary;
    RoleGrantPermission = "etcdserverpb.Auth" / "RoleGrantPermission" Unary;
    RoleRevokePermission = "etcdserverpb.Auth" / "RoleRevokePermission" Unary;
    Lock = "v3lockpb.Lock" / "Lock" Unary;
    Unlock = "v3lockpb.Lock" / "Unlock" Unary;
    Campaign = "v3electionpb.Election" / "Campaign" Unary;
    Proclaim = "v3electionpb.Election" / "Proclaim" Unary;
    Leader = "v3electionpb.Election" / "Leader" Unary;
    Observe = "v3electionpb.Election" / "Observe" ServerStream;
    Resign = "v3electionpb.Election" / "Resign" Unary;
    Top = "stelepb.Inspect" / "Top" Unary;
    Usage = "stelepb.Inspect" / "Usage" Unary;
    StoredRange = "stelepb.Inspect" / "StoredRange" Unary;
    BackupStatus = "stelepb.Backup" / "Status" Unary;
    BackupNow = "stelepb.Backup" / "Now" Unary;
    HealthCheck = "grpc.health.v1.Health" / "Check" Unary;
    HealthList = "grpc.health.v1.Health" / "List" Unary;
    HealthWatch = "grpc.health.v1.Health" / "Watch" ServerStream;
}

impl Method {
    /// Returns whether etcd serves `request`, a message of this method, by proposing it to Raft.
    /// Conf changes do not count, and neither do calls that begin with a linearizable read.
    pub fn proposes(self, request: &dyn std::any::Any) -> bool {
        match self {
            Self::Txn => request
                .downcast_ref()
                .is_some_and(|txn| !crate::is_read_only(txn)),
            Self::Put
            | Self::DeleteRange
            | Self::Compact
            | Self::LeaseGrant
            | Self::LeaseRevoke
            | Self::Alarm
            | Self::Lock
            | Self::Unlock
            | Self::Campaign
            | Self::Proclaim
            | Self::Resign => true,
            Self::Authenticate => false,
            _ => self.info().service == Self::Authenticate.info().service,
        }
    }
}

/// Returns the error message for a path that matches no method.
pub fn unknown(path: &str) -> String {
    let Some((service, method)) = path
        .strip_prefix('/')
        .and_then(|path| path.rsplit_once('/'))
    else {
        return format!("malformed method name: {}", go_compat::quote(path));
    };
    if Method::ALL
        .iter()
        .any(|known| known.info().service == service)
    {
        format!("unknown method {method} for service {service}")
    } else {
        format!("unknown service {service}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_paths_to_methods() {
        for method in Method::ALL {
            let Info { service, name, .. } = method.info();
            assert_eq!(Method::of(&format!("/{service}/{name}")), Some(*method));
        }
        assert_eq!(Method::of("/etcdserverpb.KV/range"), None);
        assert_eq!(
            Method::ALL[Method::HealthWatch as usize],
            Method::HealthWatch
        );
    }

    #[test]
    fn distinguishes_unknown_method_service_and_malformed_path() {
        assert_eq!(
            unknown("/etcdserverpb.KV/Nope"),
            "unknown method Nope for service etcdserverpb.KV"
        );
        assert_eq!(
            unknown("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"),
            "unknown service grpc.reflection.v1.ServerReflection"
        );
        assert_eq!(unknown("/nothing"), "malformed method name: \"/nothing\"");
    }
}
