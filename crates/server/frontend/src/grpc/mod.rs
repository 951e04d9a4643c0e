//! The gRPC client API.
//!
//! A request is processed in etcd's order: size check and decoding, the checks common to all
//! methods (`services`), the quota, field validation ([`validate`]), and then the member behind
//! [`member_api::Frontend`].
//!
//! The framing (`frame`, `body`) is a thin custom layer over the `http2` crate. It decodes requests
//! from the transport's buffers without copying, sends large lists in chunks, and rejects requests
//! with the grpc-go messages that clients expect.
//!
//! Clients depend on how messages are framed. As in etcd, a stream sends its headers with its first
//! message or its status, and each message starts a new DATA frame.
//!
//! The member checks permissions. For an operation that takes no caller, such as a compaction, the
//! frontend calls `Auth::authorize` first, or `Auth::read_as` if the response reveals keys or their
//! names. Put, Txn and Watch calls can resume inside the Ready loop, and must not block there.

mod admission;
mod auth;
mod backup;
mod body;
mod call;
mod chunks;
mod cluster;
mod content_type;
mod cost;
mod decoded_size;
mod election;
mod events;
mod frame;
mod health;
mod inspect;
mod keep_alive;
mod kv;
mod layout;
mod lease;
mod lock;
mod maintenance;
mod outbox;
mod quarantine;
mod range_stream;
mod recipe;
mod recording;
pub mod relay;
mod services;
mod single_renewal;
mod snapshot;
mod stall;
mod status;
mod stream;
mod tally;
mod trace;
mod upload;
pub mod validate;
mod wake_gated;
mod watch;

pub use body::ResponseBody;
pub(crate) use body::{Piece, Preview};
pub(crate) use frame::{HEADER_BYTES as FRAME_HEADER, LocalMessages, put_header};
pub use services::{Services, Settings};
pub(crate) use status::read as read_status;
pub(crate) use upload::{SMALL_BYTES, Upload};

/// A pending response; see [`net::ResponseFuture`].
pub type ResponseFuture = net::ResponseFuture<ResponseBody>;
