//! The proxy's connections to the members.
//!
//! Unary calls share one connection per member, and their responses are always read at once. Streams are read at the pace
//! of a client, so they use a separate pool of connections ([`member`]).

mod member;
mod monitor;
mod stream;

use primitives::{Mutex, MutexGuard};
use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use client::{Client, Config, Event, Observer};
use http::{HeaderMap, header};
use member_api::method::{Info, Method};
use tokio::sync::Notify;
use tonic::Status;

use member::Member;
pub(crate) use stream::MemberStream;

/// Largest metadata that is forwarded. A member may close the connection over large headers, which would fail the calls of
/// other clients.
const MAX_METADATA_BYTES: usize = 15 << 10;
/// What HTTP/2 adds to the size of each header field.
const FIELD_OVERHEAD_BYTES: usize = 32;

/// How long a short unary call may still take after its member was found unresponsive.
const STRANDED_TIMEOUT: Duration = Duration::from_secs(2);

tokio::task_local! {
    /// The endpoint that has the current unary call.
    static ROUTE: RefCell<Option<String>>;
}

/// The cluster behind the proxy.
pub(crate) struct Upstream {
    /// Balances unary calls over the responsive members.
    client: Client,
    members: Mutex<Vec<Arc<Member>>>,
    /// Signaled when a frozen member is taken out of rotation.
    member_lost: Notify,
    /// Whether one of several members has passed the last probe.
    has_serving_member: AtomicBool,
}

impl Upstream {
    /// Must be called on the runtime that is to drive the connections for unary calls.
    pub async fn new(mut config: Config) -> Result<Arc<Self>, String> {
        config.observer = Arc::new(CallObserver);
        // The monitor owns the endpoint list, so the client must not update it.
        let sync_interval = std::mem::take(&mut config.sync_interval);
        let client = Client::new(config).await;
        let upstream = Arc::new(Self {
            client: client.map_err(|error| error.to_string())?,
            members: Mutex::default(),
            member_lost: Notify::new(),
            has_serving_member: AtomicBool::new(false),
        });
        let endpoints = upstream.client.endpoints();
        let members = upstream.set_members(&endpoints);
        members.map_err(|error| error.to_string())?;
        tokio::spawn(Arc::clone(&upstream).probe_members());
        if !sync_interval.is_zero() {
            tokio::spawn(Arc::clone(&upstream).sync_members(sync_interval));
        }
        Ok(upstream)
    }

    fn members(&self) -> MutexGuard<'_, Vec<Arc<Member>>> {
        self.members.lock()
    }

    /// Returns the number of known members, responsive or not.
    pub fn member_count(&self) -> usize {
        self.members().len()
    }

    /// Replaces the members. Those that stay keep their connections.
    fn set_members(&self, endpoints: &[String]) -> Result<(), client::Error> {
        let mut members = self.members();
        let member = |endpoint: &String| match members.iter().find(|m| m.endpoint == *endpoint) {
            Some(known) => Ok(Arc::clone(known)),
            None => Member::new(&self.client, endpoint).map(Arc::new),
        };
        *members = endpoints.iter().map(member).collect::<Result<_, _>>()?;
        drop(members);
        self.update_balancer();
        Ok(())
    }

    fn responsive_members(&self) -> Vec<Arc<Member>> {
        let mut members = self.members().clone();
        if members.iter().any(|member| member.is_responsive()) {
            members.retain(|member| member.is_responsive());
        }
        members
    }

    fn update_balancer(&self) {
        let members = self.responsive_members();
        let endpoints: Vec<String> = members.iter().map(|m| m.endpoint.clone()).collect();
        if endpoints != self.client.endpoints() {
            self.client.set_endpoints(endpoints);
        }
    }

    /// Returns whether the current call is at an unresponsive member, while another one serves. If
    /// none does, the call more likely waits for a quorum, and its client has no alternative.
    fn is_stranded(&self) -> bool {
        let Some(route) = ROUTE.with(|route| route.borrow().clone()) else {
            return false;
        };
        let members = self.members();
        // A single member is not probed.
        (self.has_serving_member.load(Ordering::Relaxed) || members.len() < 2)
            && !members
                .iter()
                .any(|member| member.endpoint == route && member.is_responsive())
    }

    /// Makes a unary call with the metadata in `headers`.
    pub async fn unary(
        &self,
        method: Method,
        headers: &HeaderMap,
        timeout: Option<Duration>,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        let mut client = self.client.with_headers(metadata(headers)?);
        if let Some(timeout) = timeout {
            client = client.with_timeout(timeout);
        }
        let member_lost = self.member_lost.notified();
        let stranded = async {
            member_lost.await;
            loop {
                let was_stranded = self.is_stranded();
                tokio::time::sleep(STRANDED_TIMEOUT).await;
                if was_stranded && self.is_stranded() {
                    break;
                }
            }
        };
        let call = async {
            tokio::select! {
                biased;
                response = client.relay(path(method), message) => Ok(response?),
                // The client's own connection is healthy, so it would wait forever for a frozen member.
                () = stranded, if is_short(method) => Err(unresponsive()),
            }
        };
        ROUTE.scope(RefCell::default(), call).await
    }
}

/// Returns whether a healthy member responds promptly to this unary method.
fn is_short(method: Method) -> bool {
    !matches!(
        method,
        Method::Lock | Method::Campaign | Method::Compact | Method::BackupNow
    ) && method.info().service != "etcdserverpb.Maintenance"
}

fn unresponsive() -> Status {
    Status::unavailable("grpcproxy: member is unresponsive")
}

/// Records the routes of calls, and logs connection failures, which the proxy hides from its clients.
#[derive(Debug)]
struct CallObserver;

impl Observer for CallObserver {
    fn observe(&self, event: &Event<'_>) {
        match *event {
            // Endpoint sync has no route to record.
            Event::Routed { endpoint } => {
                let _ = ROUTE.try_with(|route| route.replace(Some(endpoint.to_owned())));
            }
            Event::ConnectFailed { endpoint, error } => {
                tracing::debug!(endpoint, error, "a member cannot be reached");
            }
            _ => {}
        }
    }
}

/// Returns the request path of a method.
fn path(method: Method) -> &'static str {
    static PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
        let path = |method: &Method| {
            let Info { service, name, .. } = method.info();
            format!("/{service}/{name}")
        };
        Method::ALL.iter().map(path).collect()
    });
    &PATHS[method as usize]
}

/// Returns the client headers that are forwarded to the member.
fn metadata(headers: &HeaderMap) -> Result<HeaderMap, Status> {
    let forwarded = headers.iter().filter(|(name, _)| {
        !matches!(
            **name,
            header::CONTENT_TYPE
                | header::CONTENT_LENGTH
                | header::USER_AGENT
                | header::TE
                | header::HOST
                | header::CONNECTION
        ) && !name.as_str().starts_with("grpc-")
    });
    let mut metadata = HeaderMap::new();
    let mut size = 0;
    for (name, value) in forwarded {
        size += name.as_str().len() + value.len() + FIELD_OVERHEAD_BYTES;
        if size > MAX_METADATA_BYTES {
            let text = format!("grpcproxy: metadata larger than max ({MAX_METADATA_BYTES})");
            return Err(Status::resource_exhausted(text));
        }
        metadata.append(name.clone(), value.clone());
    }
    Ok(metadata)
}
