//! Request credentials and the authenticated user.

use std::sync::Arc;

/// The authenticated user of a request, with the auth revision at authentication. An
/// `Option<AuthInfo>` is `None` if the client presented neither a token nor a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthInfo {
    /// The user's name. The user does not necessarily exist.
    pub username: Arc<str>,
    /// The auth revision at which a JWT was issued, or the current revision for other credentials.
    pub revision: u64,
}

/// A borrowed [`AuthInfo`] for permission checks, as carried in a log entry's header. The default
/// is anonymous.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Caller<'a> {
    /// The user's name.
    pub username: &'a str,
    /// The auth revision at authentication; 0 for an anonymous caller.
    pub revision: u64,
}

impl AuthInfo {
    /// Returns the borrowed form for permission checks.
    pub fn caller(&self) -> Caller<'_> {
        Caller {
            username: &self.username,
            revision: self.revision,
        }
    }
}

impl<'a> From<&'a Option<AuthInfo>> for Caller<'a> {
    fn from(info: &'a Option<AuthInfo>) -> Self {
        info.as_ref().map_or_else(Self::default, AuthInfo::caller)
    }
}

impl<'a> From<Option<&'a AuthInfo>> for Caller<'a> {
    fn from(info: Option<&'a AuthInfo>) -> Self {
        info.map_or_else(Self::default, AuthInfo::caller)
    }
}

impl<'a> From<&'a AuthInfo> for Caller<'a> {
    fn from(info: &'a AuthInfo) -> Self {
        info.caller()
    }
}

/// The credentials that a client presents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credentials<'a> {
    /// No credentials.
    None,
    /// A token.
    Token(&'a str),
    /// The common name of a verified client certificate.
    CommonName(&'a str),
}

/// The metadata key that gRPC clients use for the token.
const TOKEN_HEADER: &str = "token";
/// The metadata key and HTTP header that other clients use for the token.
const AUTHORIZATION_HEADER: &str = "authorization";
/// The header that marks requests from the JSON gateway, whose connection certificate does not
/// identify the client.
const GATEWAY_HEADER: &str = "grpcgateway-accept";

/// Extracts a request's credentials by etcd's rules: the `token` metadata, or else `authorization`,
/// with one case-sensitive `Bearer ` prefix removed. Without either, the certificate is used,
/// unless the request came through the gateway.
///
/// `header` returns the first value of a metadata key. `common_name` is the subject of the verified
/// client certificate, and must be `None` unless `--client-cert-auth` is set.
pub fn credentials<'a>(
    header: impl Fn(&str) -> Option<&'a str>,
    common_name: Option<&'a str>,
) -> Credentials<'a> {
    if let Some(value) = header(TOKEN_HEADER).or_else(|| header(AUTHORIZATION_HEADER)) {
        return Credentials::Token(value.strip_prefix("Bearer ").unwrap_or(value));
    }
    let Some(name) = common_name else {
        return Credentials::None;
    };
    if header(GATEWAY_HEADER).is_some() {
        tracing::warn!(
            "common-name" = name,
            "ignoring common name in gRPC-gateway proxy request"
        );
        return Credentials::None;
    }
    Credentials::CommonName(name)
}
