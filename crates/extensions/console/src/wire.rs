//! The encoding of requests, responses and errors.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use frontend::http::reply::{self, Reply};
use http::StatusCode;
use net::Incoming;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::json;
use tonic::Code;

/// The result of an API route.
pub(crate) type Response = Result<serde_json::Value, Failure>;

/// A request's failure.
#[derive(Debug)]
pub(crate) struct Failure {
    status: StatusCode,
    message: String,
    /// The reason in the audit log, which must not quote the request.
    reason: api::Error,
}

impl Failure {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let code = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Code::PermissionDenied,
            status if status.is_client_error() => Code::FailedPrecondition,
            _ => Code::Unknown,
        };
        let message = message.into();
        Self {
            status,
            reason: api::Error::other(code, message.clone()),
            message,
        }
    }

    /// Only the client gets the parser's message, which may quote a password or a value.
    fn malformed(error: &serde_json::Error) -> Self {
        const REASON: &str = "invalid request";
        Self {
            message: format!("{REASON}: {error}"),
            ..Self::new(StatusCode::BAD_REQUEST, REASON)
        }
    }

    pub fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "page not found")
    }

    pub fn internal(error: impl std::fmt::Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    }

    /// Returns the failure for the audit log.
    pub fn redacted(&self) -> api::Status {
        self.reason.clone().into()
    }

    pub fn into_reply(self) -> Reply {
        let mut reply = reply::json(json!({ "error": self.message }).to_string());
        *reply.status_mut() = self.status;
        reply
    }
}

impl From<api::Error> for Failure {
    fn from(error: api::Error) -> Self {
        use api::Error::{AuthFailed, AuthOldRevision, UserEmpty};
        let status = match (&error, error.code()) {
            (AuthFailed | AuthOldRevision | UserEmpty, _) | (_, Code::Unauthenticated) => {
                StatusCode::UNAUTHORIZED
            }
            (_, Code::PermissionDenied) => StatusCode::FORBIDDEN,
            (_, Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange) => {
                StatusCode::BAD_REQUEST
            }
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self {
            status,
            message: error.text().to_owned(),
            reason: error,
        }
    }
}

/// Bytes, which JSON carries in base64.
#[derive(Debug, Default)]
pub(crate) struct Binary(pub Bytes);

impl<'de> Deserialize<'de> for Binary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?);
        Ok(Self(bytes.map_err(D::Error::custom)?.into()))
    }
}

pub(crate) fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Encodes a key for a list that nothing is opened from, so that its start is enough.
pub(crate) fn base64_start(key: &[u8]) -> String {
    const MAX_BYTES: usize = 1024;
    base64(&key[..key.len().min(MAX_BYTES)])
}

/// Reads a JSON body of at most `limit` bytes. An empty body stands for `{}`.
pub(crate) async fn read<T: DeserializeOwned>(
    body: &mut Incoming,
    limit: usize,
) -> Result<T, Failure> {
    let collected = frontend::http::collect(body, limit).await;
    let collected = collected
        .map_err(|status| Failure::new(StatusCode::SERVICE_UNAVAILABLE, status.message()))?;
    let Some(text) = collected else {
        let message = format!("the request is incomplete or larger than {limit} bytes");
        return Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, message));
    };
    serde_json::from_slice(if text.is_empty() { b"{}" } else { &text })
        .map_err(|error| Failure::malformed(&error))
}
