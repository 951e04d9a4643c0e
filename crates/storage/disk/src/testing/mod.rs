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

/// A small deterministic generator (splitmix64), so that a seed always means the same image.
#[derive(Clone, Debug)]
pub(crate) struct Chooser(u64);

impl Chooser {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound`; 0 when the bound is 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        if bound == 0 {
            0
        } else {
            (self.next() % bound as u64) as usize
        }
    }

    pub(crate) fn coin(&mut self) -> bool {
        self.next() & 1 == 1
    }
}
