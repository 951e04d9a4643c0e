//! `etcd grpc-proxy`: serves the client API by forwarding calls to members.

mod cache;
mod calls;
mod deep_txn;
mod flags;
mod http;
mod kv;
mod lease;
mod leasing;
mod registry;
mod service;
mod start;

pub(crate) use cache::{Cache, Span};
pub use flags::command;
pub(crate) use kv::decode;
