//! The JSON routes below `/console/api/`.

mod edit;
mod keys;
mod largest;
mod lists;
mod overview;
mod session;
mod top;
mod value;

use member_api::{Caller, Frontend, Requirement};
use net::Incoming;
use serde_json::json;

pub(crate) use overview::Survey;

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
        route: &str,
        caller: &Caller,
        certificate: Option<&str>,
        body: &mut Incoming,
    ) -> Response {
        match route {
            "session" => return Ok(self.session(caller, certificate).await),
            // Anyone can learn this from `/health`, and the sign-in page needs it.
            "quorum" => return Ok(json!({ "has_leader": self.leader().await != 0 })),
            "login" => return self.login(read(body, MAX_BODY_BYTES).await?).await,
            "top" | "access" => self.member.authorize(caller, Requirement::Root).await?,
            _ => self.member.authorize(caller, Requirement::User).await?,
        }
        match route {
            "overview" => self.overview(caller).await,
            "children" => {
                self.children(caller, read(body, MAX_BODY_BYTES).await?)
                    .await
            }
            "search" => self.search(caller, read(body, MAX_BODY_BYTES).await?).await,
            "value" => self.value(caller, read(body, MAX_BODY_BYTES).await?).await,
            "history" => {
                self.history(caller, read(body, MAX_BODY_BYTES).await?)
                    .await
            }
            "changes" => {
                self.changes(caller, read(body, MAX_BODY_BYTES).await?)
                    .await
            }
            "put" => self.put(caller, read(body, MAX_EDIT_BYTES).await?).await,
            "delete" => self.delete(caller, read(body, MAX_BODY_BYTES).await?).await,
            "leases" => self.leases(caller, read(body, MAX_BODY_BYTES).await?).await,
            "watchers" => self.watchers(caller).await,
            "top" => self.top(read(body, MAX_BODY_BYTES).await?).await,
            "access" => self.access(caller).await,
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
