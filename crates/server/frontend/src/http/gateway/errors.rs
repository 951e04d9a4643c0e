//! Error responses of the JSON gateway.

use http::{HeaderValue, StatusCode, header};
use tonic::{Code, Status};

use super::super::reply::{self, Reply};

/// The error format that a client expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorStyle {
    /// The format of etcd 3.6 and later.
    Current,
    /// The format of etcd 3.4 and 3.5.
    Legacy,
    /// The format of etcd 3.3 and earlier, which has status 412 for a failed precondition.
    Oldest,
}

impl ErrorStyle {
    /// Returns the HTTP status for a gRPC status.
    pub fn http_status(self, status: &Status) -> StatusCode {
        let code = status.code() as i32;
        let number = match self {
            Self::Current => ::json_gateway::http_status(code),
            Self::Oldest if status.code() == Code::FailedPrecondition => 412,
            Self::Legacy | Self::Oldest => ::json_gateway::legacy_http_status(code),
        };
        StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Returns the response for an unknown path.
    pub fn not_found(self) -> Reply {
        match self {
            Self::Current => self.error_response(&Status::new(Code::NotFound, "Not Found")),
            Self::Legacy | Self::Oldest => reply::error(StatusCode::NOT_FOUND, "Not Found"),
        }
    }

    /// Returns the response for a method other than POST.
    pub fn wrong_method(self) -> Reply {
        let text = "Method Not Allowed";
        match self {
            Self::Current => self.error_response(&Status::new(Code::Unimplemented, text)),
            Self::Legacy | Self::Oldest => reply::error(StatusCode::METHOD_NOT_ALLOWED, text),
        }
    }

    /// Returns a response that consists of an error.
    pub fn error_response(self, status: &Status) -> Reply {
        let code = status.code() as i32;
        let body = match self {
            Self::Current => ::json_gateway::error_body(code, status.message()),
            Self::Legacy | Self::Oldest => {
                ::json_gateway::legacy_error_body(code, status.message())
            }
        };
        let mut reply = reply::json(body);
        *reply.status_mut() = self.http_status(status);
        if status.code() == Code::Unauthenticated
            && let Ok(message) = HeaderValue::from_str(status.message())
        {
            reply
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, message);
        }
        reply
    }

    /// Formats an error as a line of a stream.
    pub fn stream_line(self, status: &Status) -> String {
        let code = status.code() as i32;
        match self {
            Self::Current => {
                let mut line = ::json_gateway::stream_error(code, status.message());
                line.push('\n');
                line
            }
            // Old releases wrote no newline after the last line.
            Self::Legacy | Self::Oldest => {
                let reason = Self::Legacy
                    .http_status(status)
                    .canonical_reason()
                    .unwrap_or_default();
                ::json_gateway::legacy_stream_error(code, status.message(), reason)
            }
        }
    }
}
