//! Peer transport: the client and server sides of etcd's peer protocol.
//!
//! * [`Transport`] tracks the other members and sends Raft messages to them, over the streams they
//!   opened or by `POST` if there is none. It also opens streams to them and passes incoming
//!   messages to a [`Sink`].
//! * [`PeerServer`] serves the peer port. It handles the Raft paths itself and delegates the others
//!   to [`PeerApi`].
//! * [`PeerClient`] sends those non-Raft requests to other members.
//! * [`routes`] lets the caller add routes of its own.
//! * [`Dialer`] and [`Acceptor`] open and accept connections, and are where TLS is added.
//! * [`codec`] implements the wire format.
//!
//! `docs/internals/peer-protocol.md` describes the protocol.
//!
//! Architecture invariant: the contents of entries and databases are opaque. Sending never blocks
//! the caller's thread, every queue is bounded, and no network input, including length fields, can
//! cause a panic.

// Connection deadlines and clock comparisons need real time. None of it reaches the state machine.
#![allow(clippy::disallowed_methods)]

pub mod codec;
pub mod routes;

mod activity;
mod body;
mod client;
mod config;
mod headers;
mod io;
mod kind;
mod lease_batch;
mod link;
mod outbox;
mod peer;
mod peer_api;
mod picker;
mod pipeline;
mod posts;
mod probe;
mod reader;
mod runtime;
mod server;
mod shared;
mod sink;
mod snapshot;
mod streams;
mod suspicion;
mod transport;
mod url;
mod vetting;
mod writer;

/// Send queues, channel selection and peer activity. These use neither connections nor a clock, so
/// the simulator can drive them.
pub mod queues {
    pub use crate::activity::Activity;
    pub use crate::kind::StreamKind;
    pub use crate::outbox::{Outbox, Pushed, Taken};
    pub use crate::picker::Picker;
    pub use crate::posts::{Posted, Posts};
    pub use crate::streams::{Sent, Streams};
}

pub use body::Body;
pub use client::{ClientError, ForwardError, PeerClient, RemoteCluster};
pub use config::Config;
pub use io::{Accepted, Acceptor, BoxFuture, BoxIo, Dialer, Io, PlainAcceptor, PlainDialer};
pub use peer_api::{HashKv, HashKvError, LeaseError, LeaseLookup, PeerApi, PromoteError, Versions};
pub use runtime::PeerRuntime;
pub use server::{Listener, ListenerHandle, PeerServer, Reply};
pub use sink::{BoxError, NoObserver, Observer, Sink, SnapshotFile};
pub use snapshot::SnapshotToSend;
pub use transport::Transport;
pub use url::{PeerAddress, PeerUrl};
pub use vetting::Opinion;
