//! Generated gRPC clients that share one connection.
//!
//! Tests use these instead of the `client` crate, unless they test that crate. It does not send
//! invalid requests, and it retries, fails over and refreshes tokens. Tests need each request to go
//! to one member exactly once and unchanged. Separate clients also keep a bug that the library and
//! the server share from going unnoticed.

use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::stelepb::inspect_client::InspectClient;
use api::v3electionpb::election_client::ElectionClient;
use api::v3lockpb::lock_client::LockClient;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// A channel that adds credentials to each request.
type Service = InterceptedService<Channel, Credentials>;

/// An optional metadata entry that authenticates each request.
#[derive(Clone, Debug, Default)]
pub struct Credentials(Option<(&'static str, AsciiMetadataValue)>);

impl Credentials {
    /// Sends the token in the `token` entry, as gRPC clients do.
    ///
    /// # Panics
    /// If the token is not a valid header value.
    pub fn token(token: &str) -> Self {
        Self(Some((
            "token",
            token.parse().expect("a valid header value"),
        )))
    }

    /// Sends the token as `authorization: Bearer …`, as JSON gateway clients do.
    ///
    /// # Panics
    /// If the token is not a valid header value.
    pub fn bearer(token: &str) -> Self {
        let value = format!("Bearer {token}");
        Self(Some((
            "authorization",
            value.parse().expect("a valid header value"),
        )))
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some((name, value)) = &self.0 {
            request.metadata_mut().insert(*name, value.clone());
        }
        Ok(request)
    }
}

/// Clients for all services of one server.
#[derive(Clone, Debug)]
pub struct Clients {
    channel: Channel,
    /// The KV service.
    pub kv: KvClient<Service>,
    /// The Watch service.
    pub watch: WatchClient<Service>,
    /// The Lease service.
    pub lease: LeaseClient<Service>,
    /// The Cluster service.
    pub cluster: ClusterClient<Service>,
    /// The Maintenance service.
    pub maintenance: MaintenanceClient<Service>,
    /// The Auth service.
    pub auth: AuthClient<Service>,
    /// The Lock service.
    pub locks: LockClient<Service>,
    /// The Election service.
    pub elections: ElectionClient<Service>,
}

/// Responses may exceed tonic's default limit of 4 MiB.
const MAX_RESPONSE_BYTES: usize = 1 << 30;

impl Clients {
    /// Connects lazily to a client URL such as `http://127.0.0.1:2379`, and reconnects
    /// automatically.
    ///
    /// # Panics
    /// If the URL is invalid, or there is no tokio runtime.
    pub fn new(url: &str) -> Self {
        let channel = Endpoint::from_shared(url.to_owned())
            .expect("a URL")
            .connect_lazy();
        Self::from_channel(channel, Credentials::default())
    }

    /// Like [`Clients::new`], but with flow-control windows of `bytes` for the connection and for
    /// each stream.
    ///
    /// # Panics
    /// If the URL is invalid, or there is no tokio runtime.
    pub fn with_window(url: &str, bytes: u32) -> Self {
        let channel = Endpoint::from_shared(url.to_owned())
            .expect("a URL")
            .initial_connection_window_size(bytes)
            .initial_stream_window_size(bytes)
            .connect_lazy();
        Self::from_channel(channel, Credentials::default())
    }

    /// Returns clients that use the same connection with other credentials.
    #[must_use]
    pub fn with(&self, credentials: Credentials) -> Self {
        Self::from_channel(self.channel.clone(), credentials)
    }

    /// Returns a client of the Inspect service on the same connection, without credentials.
    pub(crate) fn inspect(&self) -> InspectClient<Channel> {
        InspectClient::new(self.channel.clone())
    }

    fn from_channel(channel: Channel, credentials: Credentials) -> Self {
        let service = InterceptedService::new(channel.clone(), credentials);
        Self {
            channel,
            kv: KvClient::new(service.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES),
            watch: WatchClient::new(service.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES),
            lease: LeaseClient::new(service.clone()),
            cluster: ClusterClient::new(service.clone()),
            maintenance: MaintenanceClient::new(service.clone()),
            auth: AuthClient::new(service.clone()),
            locks: LockClient::new(service.clone()),
            elections: ElectionClient::new(service),
        }
    }
}
