//! gRPC response reader: messages, status and trailers.

use api::Code;
use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use http_body::Body as _;
use hyper::body::Incoming;
use tokio::time::Instant;

use crate::Status;
use crate::transport::connection::{transport_status, was_not_processed};
use crate::transport::frame::Deframer;

/// Reads the messages of a response body.
pub(crate) struct ResponseReader {
    body: Incoming,
    deframer: Deframer,
    final_status: Option<Result<(), Status>>,
    was_refused: bool,
}

impl ResponseReader {
    pub(crate) fn new(response: Response<Incoming>, limit: usize) -> Self {
        let (head, body) = response.into_parts();
        Self {
            body,
            deframer: Deframer::new(limit),
            final_status: check_head(head.status, &head.headers),
            was_refused: false,
        }
    }

    /// Sets whether a large message is returned in parts.
    pub(crate) fn in_parts(mut self, in_parts: bool) -> Self {
        self.deframer.in_parts = in_parts;
        self
    }

    /// Whether the server has ended the call as unprocessed.
    pub(crate) const fn was_refused(&self) -> bool {
        self.was_refused
    }

    /// Returns the next message, or `None` after the last one. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.deframer.next()? {
                return Ok(Some(message));
            }
            if let Some(end) = &self.final_status {
                return end.clone().map(|()| None);
            }
            let frame = std::future::poll_fn(|context| {
                std::pin::Pin::new(&mut self.body).poll_frame(context)
            });
            match frame.await {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.deframer.push(data),
                    Err(frame) => {
                        let trailers = frame.into_trailers().unwrap_or_default();
                        self.final_status =
                            Some(grpc_status(&trailers).unwrap_or_else(|| Err(no_trailers())));
                    }
                },
                Some(Err(error)) => {
                    self.was_refused = was_not_processed(&error);
                    self.final_status = Some(Err(transport_status(&error)));
                }
                None => self.final_status = Some(Err(no_trailers())),
            }
            if self.final_status == Some(Ok(())) && !self.deframer.is_empty() {
                // A successful status after a truncated message is an error.
                self.final_status = match self.deframer.next() {
                    Ok(None) => Some(Err(Status::new(Code::Internal, "unexpected EOF"))),
                    _ => self.final_status.take(),
                };
            }
        }
    }

    /// Returns the single message of a unary response.
    pub(crate) async fn single_message(mut self) -> Result<Bytes, Status> {
        let Some(message) = self.next().await? else {
            return Err(Status::new(
                Code::Internal,
                "cardinality violation: received no response message from non-server-streaming RPC",
            ));
        };
        match self.next().await? {
            None => Ok(message),
            Some(_) => Err(Status::new(
                Code::Internal,
                "cardinality violation: expected <EOF> for non server-streaming RPCs, but received another message",
            )),
        }
    }
}

fn no_trailers() -> Status {
    Status::new(
        Code::Internal,
        "server closed the stream without sending trailers",
    )
}

/// Returns the gRPC status in headers or trailers, if there is one.
fn grpc_status(headers: &HeaderMap) -> Option<Result<(), Status>> {
    // tonic panics on a `grpc-status-details-bin` that is not base64, so it gets only these two.
    let mut known = HeaderMap::new();
    for name in ["grpc-status", "grpc-message"] {
        if let Some(value) = headers.get(name) {
            known.insert(name, value.clone());
        }
    }
    let status = api::Status::from_header_map(&known)?;
    Some(match status.code() {
        Code::Ok => Ok(()),
        code => Err(Status::new(code, status.message())),
    })
}

/// Checks the response headers. Returns the final status for a trailers-only response, or Go's
/// error if the peer is not a gRPC server.
fn check_head(status: StatusCode, headers: &HeaderMap) -> Option<Result<(), Status>> {
    let kind = headers
        .get(http::header::CONTENT_TYPE)
        .map(|kind| String::from_utf8_lossy(kind.as_bytes()));
    let is_grpc = kind
        .as_deref()
        .is_some_and(|kind| kind.to_ascii_lowercase().starts_with("application/grpc"));
    if is_grpc && status == StatusCode::OK {
        return grpc_status(headers);
    }
    if is_grpc && let Some(outcome) = grpc_status(headers) {
        return Some(outcome);
    }
    let mut errors = Vec::new();
    let mut code = Code::Unknown;
    if status != StatusCode::OK {
        code = match status.as_u16() {
            400 => Code::Internal,
            401 => Code::Unauthenticated,
            403 => Code::PermissionDenied,
            404 => Code::Unimplemented,
            429 | 502..=504 => Code::Unavailable,
            _ => Code::Unknown,
        };
        errors.push(format!(
            "unexpected HTTP status code received from server: {} ({})",
            status.as_u16(),
            status.canonical_reason().unwrap_or_default()
        ));
    }
    match kind {
        _ if is_grpc => {}
        Some(kind) => errors.push(format!(
            "transport: received unexpected content-type {}",
            go_compat::quote(&kind)
        )),
        None => errors.push("malformed header: missing HTTP content-type".to_owned()),
    }
    Some(Err(Status::new(code, errors.join("; "))))
}

/// Runs `call` until the optional deadline.
pub(crate) async fn with_deadline<T>(
    deadline: Option<Instant>,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match deadline {
        None => call.await,
        Some(deadline) => tokio::time::timeout_at(deadline, call)
            .await
            .unwrap_or_else(|_| Err(Status::deadline())),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn malformed_status_headers_are_errors_and_never_panic() {
        for name in ["grpc-status", "grpc-message", "grpc-status-details-bin"] {
            for value in [
                &b""[..],
                b"!!!",
                b"%",
                b"%ff%",
                b"\xff",
                b"-1",
                b"99999999999999999999",
            ] {
                let mut headers = HeaderMap::new();
                headers.insert("content-type", HeaderValue::from_static("application/grpc"));
                headers.insert("grpc-status", HeaderValue::from_static("9"));
                headers.insert(name, HeaderValue::from_bytes(value).unwrap());
                let outcome = check_head(StatusCode::OK, &headers);
                assert!(matches!(outcome, Some(Err(_))), "{name}: {value:?}");
            }
        }
    }
}
