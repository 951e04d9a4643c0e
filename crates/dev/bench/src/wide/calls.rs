//! Making the calls of steps: with encoded messages, with the typed client, or as JSON.

use std::sync::LazyLock;

use api::etcdserverpb::WatchResponse;
use bytes::Bytes;
use client::{Client, Encoded, Messages};
use json_gateway::Schema;
use member_api::method::{Kind, Method};
use prost::Message;
use reqwest::RequestBuilder;

use super::step::{Search, Until, route_of};
use crate::Error;

static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::for_client_api);

/// A call with its encoded request.
pub struct Call {
    method: Method,
    path: &'static str,
    request: Bytes,
    until: Until,
}

impl Call {
    pub fn new(method: Method, json: &str, until: Until) -> Result<Self, Error> {
        let name = request_type(method);
        let message = SCHEMA.message(name);
        let message = message.ok_or_else(|| Error::Wide(format!("unknown message {name}")))?;
        let request = SCHEMA.decode(message, json.as_bytes());
        let request = request.map_err(|error| Error::Wide(format!("{method:?}: {error}")))?;
        Ok(Self {
            method,
            // The client needs a static path, and a worker makes few calls.
            path: format!("/{}", method.full_name()).leak(),
            request: request.into(),
            until,
        })
    }

    /// Makes the call without decoding its responses.
    pub async fn encoded(&self, client: &Client) -> Result<(), Error> {
        let request = self.request.clone();
        let has = |it: &Encoded, text: &str| Search::new(text).finds(&it.0);
        match self.method.info().kind {
            Kind::Unary => Ok(client.relay(self.path, request).await.map(drop)?),
            Kind::ServerStream => {
                let responses = client.relay_answers(self.path, request).await?;
                self.read(responses, has).await
            }
            Kind::BidiStream => {
                let (requests, responses) = client.relay_both(self.path).await?.split();
                requests.send(&Encoded(request)).await?;
                self.read(responses, has).await
            }
        }
    }

    /// Makes the call with the client's method for it.
    pub async fn typed(&self, client: &Client) -> Result<(), Error> {
        macro_rules! dispatch {
            ($($unary:ident $call:ident),*; $($stream:ident $open:ident),*) => {
                match self.method {
                    $(Method::$unary => Ok(Box::pin(client.$call(self.decode()?)).await.map(drop)?),)*
                    $(Method::$stream => self.read(client.$open(self.decode()?).await?, |_, _| false).await,)*
                    Method::LeaseKeepAlive => {
                        let (requests, responses) = client.lease_keep_alive_stream().await?.split();
                        requests.send(&self.decode()?).await?;
                        self.read(responses, |_, _| false).await
                    }
                    Method::Watch => {
                        let (requests, responses) = client.watch_stream().await?.split();
                        requests.send(&self.decode()?).await?;
                        self.read(responses, has_event).await
                    }
                }
            };
        }
        dispatch! {
            Range range, Put put, DeleteRange delete_range, Txn txn, Compact compact,
            LeaseGrant lease_grant, LeaseRevoke lease_revoke, LeaseTimeToLive lease_time_to_live,
            LeaseLeases lease_leases, MemberAdd member_add, MemberRemove member_remove,
            MemberUpdate member_update, MemberPromote member_promote, MemberList member_list,
            Alarm alarm, Status status, Defragment defragment, Hash hash, HashKv hash_kv,
            MoveLeader move_leader, Downgrade downgrade, Authenticate authenticate,
            AuthEnable auth_enable, AuthDisable auth_disable, AuthStatus auth_status,
            UserAdd user_add, UserGet user_get, UserList user_list, UserDelete user_delete,
            UserChangePassword user_change_password, UserGrantRole user_grant_role,
            UserRevokeRole user_revoke_role, RoleAdd role_add, RoleGet role_get, RoleList role_list,
            RoleDelete role_delete, RoleGrantPermission role_grant_permission,
            RoleRevokePermission role_revoke_permission, Lock lock, Unlock unlock,
            Campaign campaign, Proclaim proclaim, Leader leader, Resign resign, Top top,
            Usage usage, StoredRange stored_range, BackupStatus backup_status, BackupNow backup_now,
            HealthCheck health_check, HealthList health_list;
            RangeStream range_stream, Snapshot snapshot, Observe observe, HealthWatch health_watch
        }
    }

    fn decode<T: Message + Default>(&self) -> Result<T, Error> {
        T::decode(self.request.clone()).map_err(|error| Error::Wide(error.to_string()))
    }

    /// Reads a stream up to the response that `has` the step's text, or else up to its end. Of an
    /// endless stream, it then reads one response.
    async fn read<T: Message + Default>(
        &self,
        mut responses: Messages<T>,
        has: impl Fn(&T, &str) -> bool,
    ) -> Result<(), Error> {
        let mut is_complete = false;
        while let Some(response) = responses.message().await? {
            match &self.until {
                Until::Output(text) if has(&response, text) => return Ok(()),
                Until::Output(_) => {}
                _ if is_endless(self.method) => return Ok(()),
                _ => is_complete = true,
            }
        }
        is_complete.ok_or_else(ended_early)
    }
}

fn has_event(response: &WatchResponse, key: &str) -> bool {
    let mut pairs = response.events.iter().filter_map(|event| event.kv.as_ref());
    pairs.any(|pair| pair.key_slice() == key.as_bytes())
}

fn is_endless(method: Method) -> bool {
    method.info().kind != Kind::Unary && !matches!(method, Method::RangeStream | Method::Snapshot)
}

fn ended_early() -> Error {
    Error::Wide("the stream ended before the expected response".to_owned())
}

/// Returns the full name of a method's request message.
fn request_type(method: Method) -> &'static str {
    match method {
        Method::RangeStream | Method::StoredRange => "etcdserverpb.RangeRequest",
        Method::Top => "stelepb.TopRequest",
        Method::Usage => "stelepb.UsageRequest",
        Method::BackupStatus => "stelepb.BackupStatusRequest",
        Method::BackupNow => "stelepb.BackupNowRequest",
        Method::HealthCheck | Method::HealthWatch => "grpc.health.v1.HealthCheckRequest",
        Method::HealthList => "grpc.health.v1.HealthListRequest",
        _ => route_of(method).map_or("", |route| route.request),
    }
}

/// A request over HTTP/1.1.
pub struct Http {
    /// The body of a POST. Without one, the request is a GET.
    body: Option<Bytes>,
    url: String,
    until: Until,
}

impl Http {
    pub fn get(url: String) -> Self {
        Self {
            body: None,
            url,
            until: Until::Finished,
        }
    }

    /// Creates a call of the JSON API.
    pub fn post(address: &str, method: Method, json: String, until: Until) -> Result<Self, Error> {
        let route = route_of(method);
        let route = route.ok_or_else(|| Error::Wide(format!("{method:?} has no JSON route")))?;
        let until = match until {
            // Each response of a stream ends with a newline.
            Until::Finished if is_endless(method) => Until::Output("}\n".to_owned()),
            other => other,
        };
        Ok(Self {
            body: Some(json.into()),
            url: format!("http://{address}/v3/{}", route.path),
            until,
        })
    }

    fn request(&self, client: &reqwest::Client) -> RequestBuilder {
        match &self.body {
            Some(body) => client.post(&self.url).body(body.clone()),
            None => client.get(&self.url),
        }
    }

    pub async fn send(&self, client: &reqwest::Client) -> Result<(), Error> {
        let mut response = self.request(client).send().await?;
        if !response.status().is_success() {
            return Err(Error::Wide(response.text().await?));
        }
        // A stream reports its errors in the body, after the status 200.
        let mut failure = Search::new(r#"{"error":"#);
        let mut end = match &self.until {
            Until::Output(text) => Some(Search::new(text)),
            _ => None,
        };
        while let Some(chunk) = response.chunk().await? {
            if failure.finds(&chunk) {
                return Err(Error::Wide("the stream ended with an error".to_owned()));
            }
            if end.as_mut().is_some_and(|end| end.finds(&chunk)) {
                return Ok(());
            }
        }
        end.is_none().ok_or_else(ended_early)
    }
}
