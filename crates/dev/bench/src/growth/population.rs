//! The state that a server holds while the growth section measures it.

use std::cell::Cell;

use api::authpb::{Permission, UserAddOptions, permission};
use api::etcdserverpb as pb;
use client::{Client, Watch};
use testkit::Server;

use crate::Error;
use crate::database::{self, concurrently, put_all};

/// Prefix of the keys whose number or history grows.
pub const PREFIX: &str = "data/";
/// A lease that exists in every dimension. In [`Dimension::Leases`] it has as many keys as there are
/// other leases.
pub const LEASE: i64 = 1;
pub const LEASE_TTL_SECONDS: i64 = 3600;
/// Name and password of the user that sends the requests in [`Dimension::Users`].
pub const USER: &str = "load";
const VALUE_BYTES: usize = 100;
/// Number of keys over which the history of [`Dimension::Revisions`] is spread.
const REWRITTEN_KEYS: usize = 100;
pub const REQUESTS_IN_FLIGHT: usize = 200;

/// What there is more of at the larger size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dimension {
    Keys,
    Revisions,
    Leases,
    Watchers,
    Users,
    LockWaiters,
}

impl Dimension {
    pub const ALL: [Self; 6] = [
        Self::Keys,
        Self::Revisions,
        Self::Leases,
        Self::Watchers,
        Self::Users,
        Self::LockWaiters,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Revisions => "revisions",
            Self::Leases => "leases",
            Self::Watchers => "watchers",
            Self::Users => "users",
            Self::LockWaiters => "lock waiters",
        }
    }

    /// Returns N for a number of keys. Clusters have fewer watchers, and far fewer users and
    /// lock waiters.
    pub fn size(self, keys: usize) -> usize {
        match self {
            Self::Keys | Self::Revisions | Self::Leases => keys,
            Self::Watchers => keys / 5,
            Self::Users | Self::LockWaiters => keys / 100,
        }
    }
}

/// Connections to a populated server.
pub struct Population {
    pub client: Client,
    /// Has the root role if authentication is enabled.
    pub admin: Client,
    /// Another client, whose requests a job may stall.
    pub bystander: Client,
    pub endpoint: String,
    pub size: usize,
    /// The revision at which all keys existed and none was rewritten yet.
    pub revision: i64,
    pub watcher: client::Watcher,
    _watches: Vec<Watch>,
    counter: Cell<usize>,
}

impl Population {
    /// Fills an empty server.
    pub async fn create(server: &Server, dimension: Dimension, size: usize) -> Result<Self, Error> {
        let client = database::connect(&server.endpoint()).await?;
        grant(&client, LEASE).await?;
        let watcher = client.watcher();
        let mut watches = Vec::new();
        let value = database::value(1, VALUE_BYTES);
        let put = |i| client::put(database::key(PREFIX, i), value.clone());
        match dimension {
            Dimension::Keys => put_all(&client, size, VALUE_BYTES, put).await?,
            Dimension::Revisions => {
                concurrently(size, REQUESTS_IN_FLIGHT, |i| {
                    client.put(put(i % REWRITTEN_KEYS))
                })
                .await?;
            }
            Dimension::Leases => {
                concurrently(size, REQUESTS_IN_FLIGHT, |i| {
                    grant(&client, LEASE + 1 + i as i64)
                })
                .await?;
                put_all(&client, size, VALUE_BYTES, |i| pb::PutRequest {
                    lease: LEASE,
                    ..put(i)
                })
                .await?;
            }
            Dimension::Watchers => {
                for i in 0..size {
                    watches.push(watcher.watch(watch_request(i)).await?);
                }
            }
            Dimension::Users | Dimension::LockWaiters => {}
        }
        let revision = database::revision_of(&client).await?;
        if dimension == Dimension::Keys {
            put_all(&client, size / 10, VALUE_BYTES, |i| put(10 * i)).await?;
        } else if dimension == Dimension::Users {
            enable_auth(&client, size).await?;
        }
        let connect = |user: &str| {
            let builder = Client::builder([server.endpoint()]);
            match dimension {
                Dimension::Users => builder.credentials(user, user).build(),
                _ => builder.build(),
            }
        };
        Ok(Self {
            client: connect(USER).await?,
            admin: connect("root").await?,
            bystander: connect(USER).await?,
            endpoint: server.endpoint(),
            size,
            revision,
            watcher,
            _watches: watches,
            counter: Cell::new(0),
        })
    }

    /// Returns a number that no earlier call has returned.
    pub fn next_number(&self) -> usize {
        self.counter.replace(self.counter.get() + 1)
    }

    /// Returns one of the keys under [`PREFIX`] that exist, or are watched, at both sizes.
    pub fn next_key(&self) -> String {
        database::key(PREFIX, self.next_number() % REWRITTEN_KEYS)
    }
}

/// Returns the watch of key `i`: on its prefix if `i` is even, and otherwise on the key alone.
pub fn watch_request(i: usize) -> pb::WatchCreateRequest {
    let (key, end) = client::prefix_range(database::key(PREFIX, i));
    let range_end = if i.is_multiple_of(2) {
        end
    } else {
        bytes::Bytes::new()
    };
    pb::WatchCreateRequest {
        key,
        range_end,
        ..Default::default()
    }
}

/// Grants a lease and returns its ID. The server chooses one if `id` is 0.
pub async fn grant(client: &Client, id: i64) -> Result<i64, client::Error> {
    let ttl = LEASE_TTL_SECONDS;
    Ok(client
        .lease_grant(pb::LeaseGrantRequest { ttl, id })
        .await?
        .id)
}

/// Adds a user with a role of the same name that may read and write a prefix. Only users with a
/// password can log in.
pub async fn add_user(
    client: &Client,
    name: &str,
    prefix: &str,
    has_password: bool,
) -> Result<(), client::Error> {
    let (key, range_end) = client::prefix_range(prefix.to_owned());
    let perm_type = permission::Type::Readwrite as i32;
    let perm = Some(Permission {
        perm_type,
        key,
        range_end,
    });
    let user = pb::AuthUserAddRequest {
        name: name.into(),
        password: if has_password {
            name.into()
        } else {
            String::new()
        },
        options: Some(UserAddOptions {
            no_password: !has_password,
        }),
        ..Default::default()
    };
    client.user_add(user).await?;
    client
        .role_add(pb::AuthRoleAddRequest { name: name.into() })
        .await?;
    let grant = pb::AuthRoleGrantPermissionRequest {
        name: name.into(),
        perm,
    };
    client.role_grant_permission(grant).await?;
    let user = name.into();
    let role = name.into();
    client
        .user_grant_role(pb::AuthUserGrantRoleRequest { user, role })
        .await?;
    Ok(())
}

async fn enable_auth(client: &Client, users: usize) -> Result<(), Error> {
    let add = |i| async move {
        let name = format!("user-{i}");
        add_user(client, &name, &name, false).await
    };
    concurrently(users, REQUESTS_IN_FLIGHT / 10, add).await?;
    add_user(client, "root", "", true).await?;
    add_user(client, USER, "", true).await?;
    client.auth_enable(pb::AuthEnableRequest {}).await?;
    Ok(())
}
