//! Users and roles.

use std::future::Future;

use api::Error;
use api::etcdserverpb as pb;
use auth::{AuthOp, AuthResponse};

use super::{Caller, Need};

/// The Auth service, and whether somebody may do what the others ask for.
pub trait Auth {
    /// Whether somebody may do what the member does not check by itself: everything that takes no [`Caller`].
    fn permit(
        &self,
        caller: &Caller,
        need: Need<'_>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Replaces a token by the user it identifies, for a call that waits longer than the token may
    /// live. Permissions are still checked on each request. Any other caller is returned unchanged.
    fn pin_identity(&self, caller: &Caller) -> impl Future<Output = Caller> + Send {
        std::future::ready(caller.clone())
    }

    /// Reads or changes users and roles; passwords are plain in `op`.
    fn auth(
        &self,
        caller: &Caller,
        op: AuthOp,
    ) -> impl Future<Output = Result<AuthResponse, Error>> + Send;

    /// Trades a password for a token.
    fn authenticate(
        &self,
        request: pb::AuthenticateRequest,
    ) -> impl Future<Output = Result<String, Error>> + Send;
}
