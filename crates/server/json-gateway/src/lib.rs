//! JSON transcoding for the client API.
//!
//! This crate works only on bytes. It maps paths to methods ([`route`]), splits a stream into JSON
//! values ([`Splitter`]), converts JSON to encoded protobuf ([`Schema::decode`]) and back
//! ([`Renderer`]), and formats errors ([`error_body`], [`http_status`]). Formats and error messages
//! match etcd 3.7, except for JSON syntax errors; `docs/reference/json-api.md` describes them.
//!
//! Messages are converted directly, without building Rust values. A schema derived from the
//! `.proto` files supplies the field names.
//!
//! **Architecture invariant:** this crate is independent of the server, HTTP libraries and clocks.
//! Any input yields either output or an error, and the depth and size of its state are bounded by
//! the input.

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
pub use render::{LengthCounter, Malformed, Renderer};
pub use routes::{ROUTES, Route, route};
pub use schema::{MessageId, Schema};
pub use splitter::{SplitError, Splitter};
