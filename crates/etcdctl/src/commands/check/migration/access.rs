//! gRPC and HTTP access to single members, bounded in time and response size.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::{StatusRequest, StatusResponse};
use client::{Client, Config, Endpoint, Error, Tls};

use crate::commands::check::http;
use crate::connect_failures::ConnectFailures;

/// Limit of any one response. A longer HTTP response is truncated.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// The credentials and limits for requests to any member.
pub struct Access {
    client: Client,
    tls: Option<Tls>,
    failures: Arc<ConnectFailures>,
    timeout: Duration,
}

/// A connection to one member.
#[derive(Clone, Debug)]
pub struct Connection {
    pub endpoint: String,
    /// A client for only this endpoint, with a timeout for each request.
    pub client: Client,
    /// The member's response to the first request.
    pub status: StatusResponse,
}

impl Connection {
    /// Returns the IDs of the cluster and the member.
    pub fn ids(&self) -> (u64, u64) {
        let header = self.status.header.unwrap_or_default();
        (header.cluster_id, header.member_id)
    }
}

impl Access {
    /// Logs in if a user is configured. All members accept the token, including learners, which
    /// reject logins.
    pub async fn log_in(
        mut config: Config,
        failures: Arc<ConnectFailures>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        config.observer = failures.clone();
        config.dial_timeout = config
            .dial_timeout
            .max(timeout)
            .max(Duration::from_millis(1));
        config.max_send_bytes = 0;
        config.max_receive_bytes = MAX_RESPONSE_BYTES;
        let endpoints = config.endpoints.clone();
        let tls = config.tls.clone();
        let client = failures.abort(&endpoints, Client::new(config)).await?;
        Ok(Self {
            client: client.with_timeout(timeout),
            tls,
            failures,
            timeout,
        })
    }

    /// Returns the endpoints that the user gave.
    pub fn endpoints(&self) -> Vec<String> {
        self.client.endpoints()
    }

    /// Returns an endpoint with a scheme that shows whether it uses TLS.
    pub fn url(&self, endpoint: &str) -> String {
        with_scheme(endpoint, self.tls.is_some())
    }

    /// Returns a client for only this endpoint.
    pub fn at(&self, endpoint: &str) -> Result<Client, Error> {
        self.client.at(endpoint)
    }

    /// Runs a call to `endpoint` until it completes or the connection fails.
    pub async fn call<T>(
        &self,
        endpoint: &str,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.failures.abort(&[endpoint.to_owned()], call).await
    }

    /// Connects to an endpoint and requests its status.
    pub async fn connect(&self, endpoint: &str) -> Result<Connection, Error> {
        let client = self.at(endpoint)?;
        Ok(Connection {
            status: self.call(endpoint, client.status(StatusRequest {})).await?,
            endpoint: endpoint.to_owned(),
            client,
        })
    }

    /// Sends a GET request, with TLS if gRPC calls to the endpoint use it.
    pub async fn get(&self, endpoint: &str, path: &str) -> Result<http::Response, String> {
        let tls = self.tls.clone().unwrap_or_default();
        self.get_with(endpoint, path, &tls).await
    }

    /// Returns whether a TLS endpoint responds to a client that has no certificate.
    pub async fn admits_anonymous(&self, endpoint: &str) -> bool {
        // The request carries no credentials, so the server need not be verified.
        let tls = Tls {
            insecure_skip_verify: true,
            ..Tls::default()
        };
        let response = self.get_with(endpoint, "/version", &tls).await;
        response.is_ok_and(|response| response.status == 200)
    }

    async fn get_with(
        &self,
        endpoint: &str,
        path: &str,
        tls: &Tls,
    ) -> Result<http::Response, String> {
        let member = Endpoint::parse(endpoint);
        let is_secure = member.wants_tls().unwrap_or(self.tls.is_some());
        let tls = is_secure.then(|| http::client_tls(tls));
        let tls = tls.transpose()?;
        let request = http::get(&member, tls.as_ref(), path, MAX_RESPONSE_BYTES);
        let response = tokio::time::timeout(self.timeout, request).await;
        let response = response.unwrap_or_else(|_| Err(Error::DeadlineExceeded.to_string()));
        response.map_err(|error| format!("GET {path}: {error}"))
    }

    /// Sends a GET request and parses the body of a 200 response.
    pub async fn get_json(&self, endpoint: &str, path: &str) -> Result<serde_json::Value, String> {
        let response = self.get(endpoint, path).await?;
        if response.status != 200 {
            return Err(unexpected(path, &response));
        }
        serde_json::from_str(&response.body).map_err(|error| format!("GET {path}: {error}"))
    }
}

/// Returns an endpoint with the scheme for TLS, if it has TLS only because `has_tls_flags`.
pub fn with_scheme(endpoint: &str, has_tls_flags: bool) -> String {
    if !has_tls_flags || Endpoint::parse(endpoint).wants_tls().is_some() {
        return endpoint.to_owned();
    }
    match endpoint.strip_prefix("unix:") {
        Some(path) => format!("unixs:{path}"),
        None => format!("https://{endpoint}"),
    }
}

/// Describes a response with a status that the caller cannot use.
pub fn unexpected(path: &str, response: &http::Response) -> String {
    match response.status {
        0 => format!("GET {path}: the client URL does not serve HTTP"),
        status => format!("GET {path}: unexpected response with status {status}"),
    }
}

/// Whether a request was rejected for lack of credentials or permissions.
pub fn is_denied(error: &Error) -> bool {
    error.is(&api::Error::UserEmpty) || error.is(&api::Error::PermissionDenied)
}

/// Describes an error, with the remedy if it concerns permissions.
pub fn describe(error: &Error) -> String {
    match error {
        Error::Rpc(status) if is_denied(error) => {
            format!("{} (log in with the root role)", status.message)
        }
        Error::Rpc(status) => status.message.clone(),
        other => other.to_string(),
    }
}
