//! The JSON form of the client API: what the requests and answers of a gateway look like.
//!
//! Everything here is about bytes: which method a path names ([`route`]), where a JSON value ends in a stream
//! ([`Splitter`]), a JSON value as an encoded protobuf message ([`Schema::decode`]) and the way back ([`Renderer`]),
//! errors as clients see them ([`error_body`], [`http_status`]). The forms and the texts of errors are those of
//! etcd 3.7; `docs/reference/json-api.md` describes them.
//!
//! Messages go from JSON to their encoded form and back without ever being a Rust value: a table made of the
//! `.proto` files says what the fields are called.
//!
//! **Architecture invariant:** this crate knows no server, no HTTP library and no clock. Whatever bytes it gets,
//! it answers with bytes or an error; depth and size of what it keeps are bounded by its input.

mod base64;
mod decode;
mod errors;
mod number;
mod render;
mod routes;
mod schema;
mod splitter;
mod tokens;

pub use decode::DecodeError;
pub use errors::{
    error_body, http_status, legacy_error_body, legacy_http_status, legacy_stream_error,
    stream_error,
};
pub use render::{Malformed, Renderer};
pub use routes::{ROUTES, Route, route};
pub use schema::{MessageId, Schema};
pub use splitter::{SplitError, Splitter};
