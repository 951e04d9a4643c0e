//! Who the caller is, and signing in.

use api::authpb::permission::Type;
use api::authpb::{Role, User};
use api::etcdserverpb::AuthenticateRequest;
use backend::{Bucket, View};
use member_api::{Caller, Frontend, Requirement};
use serde::Deserialize;
use serde_json::json;

use crate::Console;
use crate::wire::Response;

#[derive(Deserialize)]
pub(super) struct Login {
    pub name: String,
    password: String,
}

impl<F: Frontend> Console<F> {
    /// Describes the caller. `certificate` is the common name of its client certificate, which may
    /// be empty.
    pub(super) async fn session(&self, caller: &Caller, certificate: Option<&str>) -> Response {
        let identified = self.member.authorize(caller, Requirement::User).await;
        let is_signed_in = identified.is_ok();
        let user = self.member.user_name(caller).filter(|_| is_signed_in);
        let is_root = is_signed_in && self.is_root(caller).await;
        let allows_edits = self.options.allows_edits
            && !self.member.is_learner()
            && (is_root || self.may_write_any_key(user.as_deref()).await);
        Ok(json!({
            "auth_enabled": self.sources.inspector.is_auth_enabled(),
            "is_signed_in": is_signed_in,
            "user": user.as_deref(),
            "certificate": certificate,
            "is_root": is_root,
            "allows_edits": allows_edits,
        }))
    }

    async fn may_write_any_key(&self, user: Option<&str>) -> bool {
        let Some(name) = user.map(str::to_owned) else {
            return false;
        };
        let view = self.sources.inspector.store().database();
        let check = move || {
            let user: User = record(&view, Bucket::AuthUsers, &name);
            let roles = user.roles.iter();
            roles
                .flat_map(|role| record::<Role>(&view, Bucket::AuthRoles, role).key_permission)
                .any(|permission| permission.perm_type() != Type::Read)
        };
        self.sources.inspector.inspect(check).await.unwrap_or(false)
    }

    pub(super) async fn login(&self, Login { name, password }: Login) -> Response {
        let token = self
            .member
            .authenticate(None, AuthenticateRequest { name, password })
            .await?;
        Ok(json!({ "token": token }))
    }
}

/// Returns a user or a role; an empty one if it cannot be read.
fn record<M: prost::Message + Default>(view: &View, bucket: Bucket, name: &str) -> M {
    let bytes = view.get(bucket, name.as_bytes()).ok().flatten();
    M::decode(bytes.unwrap_or_default()).unwrap_or_default()
}
