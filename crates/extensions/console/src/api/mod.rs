//! The JSON routes below `/console/api/`.

mod audit;
mod edit;
mod keys;
mod leases;
mod listings;
mod lists;
mod overview;
mod route;
mod session;
mod top;
mod value;

use member_api::{Caller, Frontend, Requirement};
use net::Incoming;
use serde_json::json;

pub(crate) use audit::Audit;
pub(crate) use overview::Survey;
pub(crate) use route::Route;

use self::audit::{key, prefix, user};
use self::edit::{Delete, Put};
use self::keys::{Changes, History, Listing};
use self::session::Login;
use self::value::Lookup;
use crate::Console;
use crate::wire::{Failure, Response, read};

/// Maximum size of a request without a value.
const MAX_BODY_BYTES: usize = 256 << 10;
/// Maximum size of a request with a value, which is in base64.
const MAX_EDIT_BYTES: usize = 3 << 20;

impl<F: Frontend> Console<F> {
    /// Runs a route. Every route checks the caller's permissions again. `etcdctl console` forwards
    /// only the routes that it lists.
    pub(crate) async fn call(
        &self,
        route: Route,
        caller: &Caller,
        certificate: Option<&str>,
        body: &mut Incoming,
        audit: &Audit,
    ) -> Response {
        match route {
            Route::Session => return self.session(caller, certificate).await,
            // Anyone can learn this from `/health`, and the sign-in page needs it.
            Route::Quorum => return Ok(json!({ "has_leader": self.leader().await != 0 })),
            Route::Login => {
                let request = audit.read(body, MAX_BODY_BYTES, |r: &Login| user(&r.name));
                return self.login(request.await?).await;
            }
            Route::Top | Route::Access => self.member.authorize(caller, Requirement::Root).await?,
            _ => self.member.authorize(caller, Requirement::User).await?,
        }
        match route {
            Route::Overview => self.overview(caller).await,
            Route::Children => {
                let request = audit.read(body, MAX_BODY_BYTES, |r: &Listing| prefix(&r.prefix));
                self.children(caller, request.await?).await
            }
            Route::Search => {
                let request = audit.read(body, MAX_BODY_BYTES, |r: &Listing| prefix(&r.prefix));
                self.search(caller, request.await?).await
            }
            Route::Value => {
                let request = audit.read(body, MAX_BODY_BYTES, |r: &Lookup| key(&r.key));
                self.value(caller, request.await?).await
            }
            Route::History => {
                let request = audit.read(body, MAX_BODY_BYTES, |r: &History| key(&r.key));
                self.history(caller, request.await?).await
            }
            Route::Changes => {
                let request = audit.read(body, MAX_BODY_BYTES, |r: &Changes| prefix(&r.prefix));
                self.changes(caller, request.await?).await
            }
            Route::Put => {
                let request = audit.read(body, MAX_EDIT_BYTES, |r: &Put| key(&r.key));
                self.put(caller, request.await?).await
            }
            Route::Delete => {
                let request = audit.read(body, MAX_BODY_BYTES, |r: &Delete| key(&r.key));
                self.delete(caller, request.await?).await
            }
            Route::Lease => self.lease(caller, read(body, MAX_BODY_BYTES).await?).await,
            Route::Leases => self.leases(caller, read(body, MAX_BODY_BYTES).await?).await,
            Route::Watchers => self.watchers(caller).await,
            Route::Top => self.top(caller, read(body, MAX_BODY_BYTES).await?).await,
            Route::Access => self.access(caller).await,
            _ => Err(Failure::not_found()),
        }
    }

    /// Returns whether the caller has the root role, as everyone does without authentication.
    async fn is_root(&self, caller: &Caller) -> bool {
        self.member
            .authorize(caller, Requirement::Root)
            .await
            .is_ok()
    }
}
