//! The operating system's view of a process: signals, limits on cores, files and memory, and systemd.

mod cores;
mod descriptors;
mod memory;
mod notify;
mod signals;

pub use cores::cores;
pub use descriptors::{FileLimitTooLow, RESERVED_FILES, connection_limit, raise_limit};
pub use memory::{MemoryBudget, memory_limit};
pub use notify::ready as notify_ready;
pub use signals::{SignalWatch, exit_on_signals, reraise_signal};
