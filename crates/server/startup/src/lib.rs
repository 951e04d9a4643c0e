//! Server startup and shutdown.
//!
//! [`run`] opens the listeners, loads the data directory with [`bootstrap`], starts the [`member`]
//! threads, and serves clients through [`frontend`].

// This crate is the edge of the process, so it uses real clocks and I/O.
#![allow(clippy::disallowed_methods)]

mod default_host;
mod initial_members;
mod local_address;
mod telemetry;
mod peer_tls;
mod ports;
mod main_loop;
mod reload;
mod serving;

pub use default_host::advertise_default_host;
pub use process::SERVER_VERSION;
pub use main_loop::run;
