//! The JSON routes below `/console/api/`.

mod edit;
mod keys;
mod lists;
mod overview;

use api::etcdserverpb::AuthenticateRequest;
use net::Incoming;
use serde::Deserialize;
use serde_json::json;
use service::{Caller, Frontend, Requirement};

pub(crate) use overview::Survey;

use crate::Console;
use crate::wire::{Failure, Response, read};

/// Maximum size of a request without a value.
const MAX_BODY_BYTES: usize = 256 << 10;
/// Maximum size of a request with a value, which is in base64.
const MAX_EDIT_BYTES: usize = 3 << 20;

#[derive(Deserialize)]
struct Login {
    name: String,
    password: String,
}

impl<F: Frontend> Console<F> {
    /// Runs a route. Every route checks the caller's permissions again.
    pub(crate) async fn call(&self, route: &str, caller: &Caller, body: &mut Incoming) -> Response {
        match route {
            "session" => return Ok(self.session(caller).await),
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

    async fn session(&self, caller: &Caller) -> serde_json::Value {
        let is_signed_in = self
            .member
            .authorize(caller, Requirement::User)
            .await
            .is_ok();
        let user = is_signed_in
            .then(|| self.member.user_name(caller))
            .flatten();
        json!({
            "auth_enabled": self.sources.inspector.is_auth_enabled(),
            "is_signed_in": is_signed_in,
            "user": user.as_deref(),
            "is_root": is_signed_in && self.is_root(caller).await,
            "allows_edits": is_signed_in && self.options.allows_edits,
        })
    }

    async fn login(&self, Login { name, password }: Login) -> Response {
        let token = self
            .member
            .authenticate(AuthenticateRequest { name, password })
            .await?;
        Ok(json!({ "token": token }))
    }
}
