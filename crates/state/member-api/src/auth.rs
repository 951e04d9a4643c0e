//! The Auth service.

use std::future::Future;
use std::net::SocketAddr;

use api::Error;
use api::etcdserverpb as pb;
use auth::{AuthOp, AuthResponse};

use super::{Caller, Requirement};

/// The Auth service, and authorization for the other services.
pub trait Auth: Sync {
    /// Checks a caller's permission for a request that the member does not check itself, that is,
    /// any method without a [`Caller`] parameter. A request whose response reveals keys or their
    /// names must use [`Auth::read_as`] instead.
    fn authorize(
        &self,
        caller: &Caller,
        requirement: Requirement<'_>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Runs `read`, and returns its result only if the caller meets `requirement` in the state that
    /// was read. Waits while the member installs a snapshot.
    fn read_as<T, R>(
        &self,
        caller: &Caller,
        requirement: Requirement<'_>,
        read: impl FnOnce() -> R + Send,
    ) -> impl Future<Output = Result<T, Error>> + Send
    where
        T: Send,
        R: Future<Output = Result<T, Error>> + Send;

    /// Replaces a token by the user it identifies, for a call that waits longer than the token may
    /// live. Permissions are still checked on each request. Any other caller is returned unchanged.
    fn pin_identity(&self, caller: &Caller) -> impl Future<Output = Caller> + Send {
        std::future::ready(caller.clone())
    }

    /// Reads or changes users and roles. Passwords in `op` are in plain text.
    fn auth(
        &self,
        caller: &Caller,
        op: AuthOp,
    ) -> impl Future<Output = Result<AuthResponse, Error>> + Send;

    /// Exchanges a password for a token. The password checks of different clients take turns.
    fn authenticate(
        &self,
        client: Option<SocketAddr>,
        request: pb::AuthenticateRequest,
    ) -> impl Future<Output = Result<String, Error>> + Send;
}
