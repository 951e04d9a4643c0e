//! Process-level support for a server or proxy: release version, signals, file and memory limits,
//! systemd and exit codes.
//!
//! Architecture invariant: nothing here depends on the services.

mod blocking;
mod descriptors;
mod error;
mod event;
mod memory;
mod notify;
mod release;
mod signals;

pub use blocking::blocking;
pub use descriptors::{RESERVED_FILES, connection_limit, raise_limit};
pub use error::StartError;
pub use event::Event;
pub use memory::MemoryBudget;
pub use notify::ready as notify_ready;
pub use release::{SERVER_VERSION, select_release};
pub use signals::{SignalWatch, exit_on_signals, reraise_signal};
