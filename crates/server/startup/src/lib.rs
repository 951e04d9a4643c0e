//! Server startup and shutdown.
//!
//! [`run`] opens the listeners, loads the data directory with [`bootstrap`], starts the [`member`]
//! threads, and serves clients through [`frontend`].

// This crate is the edge of the process, so it uses real clocks and I/O.
#![allow(clippy::disallowed_methods)]

mod default_host;
mod initial_members;
mod local_address;
mod main_loop;
mod peer_tls;
mod ports;
mod reload;
mod serving;
mod telemetry;

pub use default_host::advertise_default_host;
pub use main_loop::run;
pub use process::SERVER_VERSION;
