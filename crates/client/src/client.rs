//! The [`Client`] type: construction, endpoints and per-call options.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use primitives::RwLock;
use tokio::time::Instant;

use crate::endpoint::{Endpoint, TlsMode, redact_credentials};
use crate::options::{Options, REQUIRE_LEADER};
use crate::token::Token;
use crate::transport::balancer::Balancer;
use crate::transport::connection::Connector;
use crate::transport::decode::Pairs;
use crate::{Config, Error, Tls};

/// A client for an etcd cluster. Cloning is cheap, and all clones share the connections.
///
/// Each RPC is a method that takes the request message and returns the full response. Call options,
/// such as timeouts and metadata, are set on a clone:
///
/// ```no_run
/// # async fn example(client: stele_client::Client) -> Result<(), stele_client::Error> {
/// use std::time::Duration;
/// use stele_client::api::etcdserverpb::RangeRequest;
///
/// let quick = client.with_timeout(Duration::from_secs(1)).with_leader();
/// quick.range(RangeRequest { key: "name".into(), ..Default::default() }).await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<ClientInner>,
    pub(crate) options: Options,
}

pub(crate) struct ClientInner {
    pub config: Config,
    pub tls: Option<tls::ClientTls>,
    pub balancer: Balancer,
    pub token: Arc<Token>,
    pub endpoints: RwLock<Vec<String>>,
    /// The target name in observer events.
    pub target: String,
}

impl Client {
    /// Validates the configuration, loads the TLS files, and logs in if a user is set. Connections
    /// are opened lazily, so success does not prove that a member is reachable.
    pub async fn new(config: Config) -> Result<Self, Error> {
        config.check()?;
        let token = Arc::new(Token::new(&config)?);
        let tls = config.tls.as_ref().map(Tls::grpc_connector).transpose()?;
        let client = Self::connected_to(config.endpoints.clone(), config, tls, token, None)?;
        let limit = client.shared.config.dial_timeout;
        let deadline = match limit {
            Duration::ZERO => None,
            limit => crate::options::deadline_after(limit),
        };
        client
            .renew_token(client.shared.token.get(), deadline)
            .await?;
        client.spawn_auto_sync();
        Ok(client)
    }

    fn connected_to(
        endpoints: Vec<String>,
        config: Config,
        tls: Option<tls::ClientTls>,
        token: Arc<Token>,
        target: Option<String>,
    ) -> Result<Self, Error> {
        let first = Endpoint::parse(&endpoints[0]);
        let used = match (first.tls, &tls) {
            (TlsMode::Never, _) => None,
            (TlsMode::Always, None) => Some(Tls::default().grpc_connector()?),
            (_, tls) => tls.clone(),
        };
        let target = target.unwrap_or_else(|| {
            let id = Arc::as_ptr(&token);
            format!("etcd-endpoints://{id:p}/{}", first.target())
        });
        let shared = ClientInner {
            balancer: Balancer::new(
                Connector::new(&config, used),
                &endpoints,
                Arc::clone(&config.observer),
            ),
            config,
            tls,
            token,
            endpoints: RwLock::new(endpoints),
            target,
        };
        Ok(Self {
            shared: Arc::new(shared),
            options: Options::default(),
        })
    }

    /// Returns a client for a single endpoint, with the same user and settings. Use it for calls
    /// that address one member, such as [`Client::status`], [`Client::defragment`] and
    /// [`Client::hash_kv`].
    pub fn at(&self, endpoint: &str) -> Result<Self, Error> {
        let shared = &self.shared;
        let mut client = Self::connected_to(
            vec![endpoint.to_owned()],
            shared.config.clone(),
            shared.tls.clone(),
            Arc::clone(&shared.token),
            Some(shared.target.clone()),
        )?;
        client.options = self.options.clone();
        Ok(client)
    }

    /// Returns the current endpoints.
    pub fn endpoints(&self) -> Vec<String> {
        let endpoints = self.shared.endpoints.read();
        endpoints.clone()
    }

    /// Replaces the endpoints, unless the list is empty. In-flight calls are not affected.
    pub fn set_endpoints(&self, endpoints: Vec<String>) {
        if endpoints.is_empty() {
            return;
        }
        self.shared.balancer.set_endpoints(&endpoints);
        let mut current = self.shared.endpoints.write();
        *current = endpoints;
    }

    /// Returns a clone that applies this timeout to each call.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let mut client = self.clone();
        client.options.timeout = Some(timeout);
        client
    }

    /// Returns a clone whose calls must all complete by `deadline`.
    pub fn with_deadline(&self, deadline: std::time::Instant) -> Self {
        let mut client = self.clone();
        client.options.deadline = Some(Instant::from_std(deadline));
        client
    }

    /// Returns a clone without a timeout or deadline.
    pub fn without_deadline(&self) -> Self {
        let mut client = self.clone();
        client.options.timeout = None;
        client.options.deadline = None;
        client
    }

    /// Returns a clone that requires a leader: a member without one rejects its calls and closes
    /// its streams.
    pub fn with_leader(&self) -> Self {
        let name = HeaderName::from_static(REQUIRE_LEADER);
        self.with_metadata(name, HeaderValue::from_static("true"))
    }

    /// Declares that every request may be applied more than once, and retries each until it
    /// succeeds, is rejected or reaches its deadline. Writes are retried like reads, and
    /// [`Config::max_attempts`] does not limit retries during an outage. Watches wait for a leader.
    ///
    /// An abandoned attempt can still be applied later, so guard writes with a comparison.
    pub fn idempotent(&self) -> Self {
        let mut client = self.clone();
        client.options.idempotent = true;
        client
    }

    /// Returns a clone that does not copy the pairs of a response. Any one of them then keeps the
    /// whole response in memory.
    // Shared with `etcdctl`, and no part of the released API.
    #[doc(hidden)]
    pub fn sharing_buffers(&self) -> Self {
        let mut client = self.clone();
        client.options.pairs = Pairs::Shared;
        client
    }

    /// Returns a clone that has this limit in place of [`Config::max_receive_bytes`].
    // Shared with `etcdctl`, and no part of the released API.
    #[doc(hidden)]
    pub fn with_receive_limit(&self, bytes: usize) -> Self {
        let mut client = self.clone();
        client.options.receive_limit = Some(bytes);
        client
    }

    pub(crate) fn receive_limit(&self) -> usize {
        let configured = self.shared.config.receive_limit();
        self.options.receive_limit.unwrap_or(configured)
    }

    /// Returns a clone for long-running work, which leaves a member without a leader and retries.
    pub(crate) fn resilient(&self) -> Self {
        self.with_leader().idempotent()
    }

    /// Returns a clone whose metadata is `headers`. They override the client's own headers of the
    /// same names.
    pub fn with_headers(&self, headers: HeaderMap) -> Self {
        let mut client = self.clone();
        client.options.metadata = headers;
        client
    }

    /// Returns a clone that also sends this header with every call.
    pub fn with_metadata(&self, name: HeaderName, value: HeaderValue) -> Self {
        let mut client = self.clone();
        client.options.metadata.insert(name, value);
        client
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client")
            .field("endpoints", &redact_credentials(&self.endpoints()))
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
