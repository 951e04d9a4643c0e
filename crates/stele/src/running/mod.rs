//! The running server: its ports, threads, member and extensions.
//!
//! [`RunningServer::start`] opens the listeners, loads the data directory with [`bootstrap`] and starts
//! the [`member`]. The server then serves clients through [`frontend`]. The supervisor drives these
//! steps.
//!
//! The listeners come first, so that a port conflict shows before the data is touched. Until the
//! member's threads run, SIGTERM and SIGINT end the `etcd` binary at once, so every step before
//! that must be crash-safe.
//!
//! The client ports are served only after the member has published itself through Raft, because
//! that entry follows all earlier auth changes. Before it, the auth store may be empty or outdated,
//! and could give every caller root's permissions. Queued connections that their clients have
//! closed are dropped then, so that an abandoned write does not apply late.
//!
//! A graceful stop finishes the requests in flight, transfers the leadership, and then stops Raft,
//! the transport, apply and the database. An abort or a fatal error closes the client connections
//! at once, and transfers nothing.

// This module is the edge of the server, so it uses real clocks and I/O.
#![allow(clippy::disallowed_methods)]

mod addresses;
mod auto_join;
mod check;
mod clients;
mod default_host;
mod initial_members;
mod local_address;
mod log;
mod maintenance;
mod options;
mod peer_tls;
mod port_zero;
mod ports;
mod prepare;
mod ready_file;
mod reload;
mod seed;
mod server;
mod stand_in;
mod telemetry;

pub use addresses::Addresses;
pub use auto_join::Removal;
pub use check::check_config;
pub use default_host::advertise_default_host;
pub use options::Options;
pub use server::RunningServer;
