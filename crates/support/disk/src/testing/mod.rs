//! Recording file system for crash and fault injection tests.
//!
//! [`RecordingFs`] works on a real directory, so locks and mappings behave as in production. It
//! records every change in order, and can:
//!
//! * write the directory as a power loss after any number of operations could have left it
//!   ([`RecordingFs::crash_image`]);
//! * make the n-th operation of a kind fail ([`RecordingFs::fail`]).
//!
//! It outlives the code under test. [`RecordingFs::kill_at`] simulates killing the process, and the
//! next run sees everything in the page cache, whether synced or not.
//!
//! A typical crash test runs the code under test and notes [`RecordingFs::op_count`] at each
//! acknowledgement. Then, for every `n` and a few seeds, it builds the image, opens it, and
//! compares it with what had been acknowledged by operation `n`.

mod faults;
mod image;
mod recorder;
#[cfg(test)]
mod tests;

pub use faults::{Fault, OpKind};
pub use recorder::RecordingFs;
