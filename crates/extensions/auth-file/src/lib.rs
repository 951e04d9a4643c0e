//! The auth file: users and roles as YAML (docs/operating/auth-file.md).
//!
//! [`AuthFile::plan`] turns the difference between a file and a cluster's [`Accounts`] into ordinary
//! auth requests. The server and `etcdctl` send them; this crate calls no cluster.

mod access;
mod field;
mod graph;
mod order;
mod parse;
mod plan;
mod print;

use std::collections::{BTreeMap, BTreeSet};

use api::authpb::{Permission, permission::Type};
use bytes::Bytes;

pub use order::order;
pub use parse::{AuthFile, Error};
pub use plan::Change;

/// The name of the superuser, and of its built-in role.
pub const ROOT: &str = "root";
/// The user, without a password or roles, that exists while a cluster is being seeded.
pub const SEEDING_USER: &str = "stele-initial-auth";
/// The smallest key, and the range end that means no upper bound.
const ZERO_KEY: Bytes = Bytes::from_static(b"\0");

/// The users and roles of a file or a cluster. It displays as a file without secrets.
#[derive(Default)]
pub struct Accounts {
    /// The users by name.
    pub users: BTreeMap<String, User>,
    /// The permissions of each role except [`ROOT`].
    pub roles: BTreeMap<String, Vec<Permission>>,
}

/// A user.
pub struct User {
    /// How the user logs in.
    pub login: Login,
    /// The names of the user's roles.
    pub roles: BTreeSet<String>,
}

/// What is known about a user's password. It has no `Debug`, so that it cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    /// The file does not say, or the cluster cannot check it.
    Unknown,
    /// The user needs a certificate.
    NoPassword,
    /// The user has this password.
    Password(String),
    /// The cluster has rejected the password that was tried.
    OtherPassword,
}

/// Returns the access to each range. A stored role can list a range twice, and the entries add up.
fn access_by_range(permissions: &[Permission]) -> BTreeMap<(&Bytes, &Bytes), Type> {
    let mut ranges = BTreeMap::new();
    for it in permissions {
        // Old releases have stored permissions that grant nothing.
        let has_keys = !it.key.is_empty() && !auth::is_empty_range(&it.key, &it.range_end);
        if let (true, Ok(access)) = (has_keys, Type::try_from(it.perm_type)) {
            let known = ranges.entry((&it.key, &it.range_end)).or_insert(access);
            if *known != access {
                *known = Type::Readwrite;
            }
        }
    }
    ranges
}
