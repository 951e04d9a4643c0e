//! The client API over gRPC.
//!
//! A request goes through here in etcd's order: size and decoding, refusals that concern any request (`services`),
//! the quota, the fields ([`validate`]), the member behind [`service::Frontend`]. `docs/reference/grpc-api.md` has the
//! order and the texts.
//!
//! The framing is our own and thin (`frame`, `body`): requests are decoded from the transport's buffers without
//! a copy, lists leave piece by piece, and refusals have grpc-go's words, which clients know. HTTP/2 below it is
//! crate `http2`.

mod asleep;
mod auth;
mod body;
mod call;
mod cluster;
mod election;
mod events;
mod flight;
mod frame;
mod health;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod outlet;
mod pieces;
mod range_stream;
mod recipe;
pub mod relay;
mod services;
mod snapshot;
mod status;
mod stream;
mod tally;
mod trace;
mod unfinished;
pub mod validate;
mod watch;

pub use body::ResponseBody;
pub(crate) use frame::{HEADER as FRAME_HEADER, Local, put_header};
pub use services::{Services, Settings};
pub(crate) use status::read as read_status;
pub(crate) use unfinished::Unfinished;

/// An answer to come, see [`net::Answer`].
pub type Answer = net::Answer<ResponseBody>;
