//! Caller credentials and access requirements.

use std::sync::Arc;

/// The credentials presented with a request. They are resolved to a user only while the request is
/// served, because that may have to wait for other members.
#[derive(Clone, Default)]
pub enum Caller {
    /// No credentials.
    #[default]
    Anonymous,
    /// An auth token.
    Token(Arc<str>),
    /// The common name of a client certificate, where that is used as the user name.
    CommonName(Arc<str>),
    /// The member itself, which has all permissions.
    Root,
}

impl std::fmt::Debug for Caller {
    /// Omits the token, which is a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Anonymous => "Anonymous",
            Self::Token(_) => "Token",
            Self::CommonName(_) => "CommonName",
            Self::Root => "Root",
        })
    }
}

/// The access that a request requires while authentication is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement<'a> {
    /// Any authenticated user.
    User,
    /// Any authenticated user, or any caller if the member acts as a release before 3.5. Only for
    /// the status and the lists of members, alarms and leases.
    Overview,
    /// A user with the root role.
    Root,
    /// A user with read permission on a range, given by the key and range end of a watch request.
    Watch(&'a [u8], &'a [u8]),
}
