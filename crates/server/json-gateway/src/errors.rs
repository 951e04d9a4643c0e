//! JSON error bodies and HTTP statuses.

use std::fmt::Write as _;

use crate::render::push_string;

/// Returns the HTTP status for a gRPC code.
pub const fn http_status(code: i32) -> u16 {
    match code {
        0 => 200,
        1 => 499,
        3 | 9 | 11 => 400,
        4 => 504,
        5 => 404,
        6 | 10 => 409,
        7 => 403,
        8 => 429,
        12 => 501,
        14 => 503,
        16 => 401,
        _ => 500,
    }
}

/// Returns the body of an error response: `{"code":5,"message":"…"}`.
pub fn error_body(code: i32, message: &str) -> String {
    let mut out = String::from("{");
    if code != 0 {
        // Writing to a string does not fail.
        let _ = write!(out, "\"code\":{code}");
    }
    if !message.is_empty() {
        out.push_str(if code == 0 {
            "\"message\":"
        } else {
            ",\"message\":"
        });
        push_string(message, &mut out);
    }
    out.push('}');
    out
}

/// Returns an error line of a stream, without the newline: `{"error":{"code":14,"message":"…"}}`.
pub fn stream_error(code: i32, message: &str) -> String {
    format!("{{\"error\":{}}}", error_body(code, message))
}

/// Like [`http_status`], for gateways before etcd 3.6.
pub const fn legacy_http_status(code: i32) -> u16 {
    match code {
        1 => 408,
        other => http_status(other),
    }
}

/// Like [`error_body`], in the format from before etcd 3.6.
pub fn legacy_error_body(code: i32, message: &str) -> String {
    let mut text = String::new();
    push_string(message, &mut text);
    format!("{{\"error\":{text},\"code\":{code},\"message\":{text}}}")
}

/// Like [`stream_error`], in the format from before etcd 3.6. `reason` is the HTTP reason phrase.
pub fn legacy_stream_error(code: i32, message: &str, reason: &str) -> String {
    let mut text = String::new();
    push_string(message, &mut text);
    let status = legacy_http_status(code);
    let mut out = String::from("{\"error\":{");
    // Writing to a string does not fail.
    let _ = write!(
        out,
        "\"grpc_code\":{code},\"http_code\":{status},\"message\":{text},\"http_status\":\"{reason}\"}}}}"
    );
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_current_and_legacy_errors() {
        assert_eq!(
            error_body(3, "a \"b\""),
            r#"{"code":3,"message":"a \"b\""}"#
        );
        assert_eq!(error_body(2, ""), r#"{"code":2}"#);
        assert_eq!(
            stream_error(14, "x"),
            r#"{"error":{"code":14,"message":"x"}}"#
        );
        assert_eq!(
            legacy_error_body(3, "x"),
            r#"{"error":"x","code":3,"message":"x"}"#
        );
        assert_eq!(
            legacy_stream_error(3, "x", "Bad Request"),
            r#"{"error":{"grpc_code":3,"http_code":400,"message":"x","http_status":"Bad Request"}}"#
        );
    }
}
