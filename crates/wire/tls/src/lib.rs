//! etcd-compatible TLS for a member's listeners, its peer connections and clients.
//!
//! `ServerTls` accepts connections and [`ClientTls`] opens them. Both are built from [`TlsFiles`]
//! (paths and verification rules from the flags) and a [`Protocol`] (versions and cipher suites).
//! The files are checked for changes at every handshake. If a changed file is invalid, that is
//! logged and the previous version stays in use. `docs/reference/tls.md` lists the checks and
//! the differences from etcd.
//!
//! Error messages match Go's, because operators and their scripts search for them.
//!
//! Listeners and self-signed certificates need the feature `server`. The `client` crate re-exports
//! [`ClientTls`] and the types that configure it, so their API is released.

// Certificate validity and handshake timeouts depend on the real clock.
#![allow(clippy::disallowed_methods)]
// The shared modules contain a few checks that only listeners call.
#![cfg_attr(not(feature = "server"), allow(dead_code))]

mod checker;
mod client;
mod error;
mod files;
mod formats;
mod go;
mod https;
pub mod inspect;
mod observer;
mod pair;
mod portability;
mod protocol;
#[cfg(feature = "server")]
mod server;
mod suites;
mod trust_file;
mod verify;
mod watched;

pub use client::{ClientOptions, ClientTls, HandshakeError};
pub use error::Error;
pub use files::TlsFiles;
pub use https::https_config;
pub use observer::{Material, NoObserver, Observer};
pub use pair::common_name;
pub use protocol::Protocol;
#[cfg(feature = "server")]
pub use server::{
    acceptor::{Accepted, ConnAddrs, Endpoint, ServerOptions, ServerTls},
    auto::{AutoTls, self_signed},
    identity::Identity,
    rejection::Rejection,
    resolver::{LookupFuture, Resolver, SystemResolver},
    sniff::looks_like_tls,
};

/// The server side of a TLS connection.
#[cfg(feature = "server")]
pub type ServerStream<IO> = tokio_rustls::server::TlsStream<IO>;
/// The client side of a TLS connection.
pub type ClientStream<IO> = tokio_rustls::client::TlsStream<IO>;

/// Handshake timeout for both servers and clients, as in etcd.
pub const HANDSHAKE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
