//! HTTP response builders that match Go's `net/http`.

use std::time::SystemTime;

use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};

use crate::grpc::ResponseBody;

/// An HTTP response to a client.
pub type Reply = Response<ResponseBody>;

const TEXT_PLAIN: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Returns a 200 response with plain text.
pub fn text(body: impl Into<bytes::Bytes>) -> Reply {
    with_type(body, TEXT_PLAIN)
}

/// Returns a 200 response with JSON.
pub fn json(body: String) -> Reply {
    with_type(body, HeaderValue::from_static("application/json"))
}

/// Returns a 200 response with the given content type.
pub fn with_type(body: impl Into<bytes::Bytes>, content_type: HeaderValue) -> Reply {
    let mut reply = Response::new(ResponseBody::text(body));
    reply
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    reply
}

/// Returns an empty 200 response.
pub fn empty() -> Reply {
    let mut reply = Response::default();
    let length = HeaderValue::from_static("0");
    reply.headers_mut().insert(header::CONTENT_LENGTH, length);
    reply
}

/// Returns an error response whose body is `message` and a newline.
pub fn error(status: StatusCode, message: &str) -> Reply {
    let mut reply = no_sniff(text(format!("{message}\n")));
    *reply.status_mut() = status;
    reply
}

/// Adds `Date` to the response to an HTTP/2 request. hyper adds it for HTTP/1.
pub(super) fn dated<B>(mut reply: Reply, request: &Request<B>) -> Reply {
    if request.version() == Version::HTTP_2
        && let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()))
    {
        reply.headers_mut().insert(header::DATE, date);
    }
    reply
}

/// Disables content type sniffing in browsers.
pub fn no_sniff(mut reply: Reply) -> Reply {
    let value = HeaderValue::from_static("nosniff");
    reply
        .headers_mut()
        .insert(header::X_CONTENT_TYPE_OPTIONS, value);
    reply
}

/// Returns the 400 response to a malformed request, which also closes the connection.
pub fn malformed(message: &'static str) -> Reply {
    let mut reply = text(message);
    *reply.status_mut() = StatusCode::BAD_REQUEST;
    let close = HeaderValue::from_static("close");
    reply.headers_mut().insert(header::CONNECTION, close);
    reply
}

/// Returns the 404 response for an unknown path.
pub fn not_found() -> Reply {
    error(StatusCode::NOT_FOUND, "404 page not found")
}

/// Returns a 405 response unless the request is a GET.
pub fn unless_get<B>(request: &Request<B>) -> Option<Reply> {
    if request.method() == Method::GET {
        return None;
    }
    let mut reply = error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    reply
        .headers_mut()
        .insert(header::ALLOW, HeaderValue::from_static("GET"));
    Some(reply)
}
