//! The holders of each role: the users to whom it is granted.

use std::collections::{BTreeMap, BTreeSet};

use api::authpb::User;
use bytes::Bytes;

/// An index from roles to their holders, so that a change of a role need not visit all users.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Holders(BTreeMap<Bytes, BTreeSet<Bytes>>);

impl Holders {
    /// Adds a user to the holders of all its roles.
    pub(crate) fn add(&mut self, user: &User) {
        for role in &user.roles {
            let holders = self.0.entry(role.clone().into()).or_default();
            holders.insert(user.name.clone());
        }
    }

    /// Undoes [`Self::add`].
    pub(crate) fn remove(&mut self, user: &User) {
        for role in &user.roles {
            let Some(holders) = self.0.get_mut(role.as_bytes()) else {
                continue;
            };
            holders.remove(&user.name);
            if holders.is_empty() {
                self.0.remove(role.as_bytes());
            }
        }
    }

    /// Returns the names of a role's holders, in ascending order.
    pub(crate) fn of(&self, role: &[u8]) -> Vec<Bytes> {
        let holders = self.0.get(role);
        holders.into_iter().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_is_forgotten_with_its_last_holder() {
        let user = |name: &'static str, roles: &[&str]| User {
            name: name.into(),
            roles: roles.iter().map(|role| (*role).to_owned()).collect(),
            ..Default::default()
        };
        let bob = user("bob", &["read", "read", "write"]);
        let alice = user("alice", &["read"]);
        let mut holders = Holders::default();
        holders.add(&bob);
        holders.add(&alice);
        assert_eq!(holders.of(b"read"), ["alice", "bob"]);
        holders.remove(&bob);
        assert_eq!(holders.of(b"read"), ["alice"]);
        assert!(holders.of(b"write").is_empty());
        holders.remove(&alice);
        assert_eq!(holders, Holders::default());
    }
}
