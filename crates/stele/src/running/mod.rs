//! The running server: its ports, threads, member and extensions.
//!
//! [`RunningServer::start`] opens the listeners, loads the data directory with [`bootstrap`] and starts
//! the [`member`]. The server then serves clients through [`frontend`]. The supervisor drives these
//! steps.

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
