//! The data and the users that the loads need.

use api::etcdserverpb as pb;
use bytes::Bytes;
use primitives::Rng;
use tokio::task::JoinSet;
use tonic::Status;

use super::{Load, Target};
use crate::grpc::{Clients, Credentials};

/// The prefix of the keys that the loads read.
pub(super) const DATA_PREFIX: &str = "data/";
/// The prefix that some loads delete.
pub(super) const DELETED_PREFIX: &str = "deleted/";
pub(super) const DELETED_KEYS: usize = 2000;
pub(super) const VALUE_BYTES: usize = 10_000;
/// Number of keys that one revision creates. Those under [`DATA_PREFIX`] come first.
pub(super) const KEYS_PER_REVISION: usize = 8;
/// The name and password of the user that sends all requests.
pub(super) const ROOT: &str = "root";
/// The name and password of a user that has not logged in, so that no cache knows the password.
pub(super) const NEW_USER: &str = "new";
/// Number of transactions in flight while the keys are stored.
const FILL_CONCURRENCY: usize = 16;

/// Prepares a new member for `loads`. Also returns the number of keys stored.
pub(super) async fn prepare(
    endpoint: String,
    pid: u32,
    loads: &[Load],
) -> Result<(Target, usize), Status> {
    let mut target = Target {
        endpoint,
        pid,
        token: None,
    };
    let mut clients = target.clients();
    let mut keys = loads.iter().map(|load| load.keys()).max().unwrap_or(0);
    fill(&clients, DATA_PREFIX, keys).await?;
    if loads.iter().any(|load| load.deletes()) {
        fill(&clients, DELETED_PREFIX, DELETED_KEYS).await?;
        keys += DELETED_KEYS;
    }
    if loads.iter().any(|load| load.needs_auth()) {
        enable_auth(&mut clients).await?;
        target.token = Some(log_in(&mut clients, ROOT).await?);
    }
    Ok((target, keys))
}

impl Target {
    /// Returns authenticated clients on a new connection.
    pub(super) fn clients(&self) -> Clients {
        let credentials = self.token.as_deref().map(Credentials::token);
        Clients::new(&format!("http://{}", self.endpoint)).with(credentials.unwrap_or_default())
    }

    /// Returns the header line that authenticates an HTTP/1 request, or an empty string.
    pub(super) fn authorization(&self) -> String {
        let line = |token| format!("Authorization: {token}\r\n");
        self.token.as_ref().map_or_default(line)
    }
}

pub(super) fn key(prefix: &str, number: usize) -> Bytes {
    format!("{prefix}{number:08}").into()
}

/// Builds a put of an incompressible value.
pub(super) fn put(key: &'static str, bytes: usize) -> pb::PutRequest {
    let mut rng = Rng::new(1);
    let mut value = Vec::with_capacity(bytes + 8);
    while value.len() < bytes {
        value.extend_from_slice(&rng.bits().to_le_bytes());
    }
    value.truncate(bytes);
    pb::PutRequest {
        key: key.into(),
        value: value.into(),
        ..Default::default()
    }
}

pub(super) async fn log_in(clients: &mut Clients, user: &str) -> Result<String, Status> {
    let name = user.into();
    let password = user.into();
    let request = pb::AuthenticateRequest { name, password };
    Ok(clients.auth.authenticate(request).await?.into_inner().token)
}

pub(super) async fn fill(clients: &Clients, prefix: &str, count: usize) -> Result<(), Status> {
    let template = put("", VALUE_BYTES);
    let put = |number| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
            key: key(prefix, number),
            ..template.clone()
        })),
    };
    let mut running = JoinSet::new();
    for first in (0..count).step_by(KEYS_PER_REVISION) {
        let txn = pb::TxnRequest {
            success: (first..count).take(KEYS_PER_REVISION).map(put).collect(),
            ..Default::default()
        };
        let mut kv = clients.kv.clone();
        running.spawn(async move { kv.txn(txn).await.map(drop) });
        if running.len() == FILL_CONCURRENCY
            && let Some(result) = running.join_next().await
        {
            result.expect("a transaction does not panic")?;
        }
    }
    running.join_all().await.into_iter().collect()
}

async fn enable_auth(clients: &mut Clients) -> Result<(), Status> {
    for name in [ROOT, NEW_USER] {
        let user = pb::AuthUserAddRequest {
            name: name.into(),
            password: name.into(),
            ..Default::default()
        };
        clients.auth.user_add(user).await?;
    }
    let user = ROOT.into();
    let role = ROOT.into();
    let grant = pb::AuthUserGrantRoleRequest { user, role };
    clients.auth.user_grant_role(grant).await?;
    clients.auth.auth_enable(pb::AuthEnableRequest {}).await?;
    Ok(())
}
