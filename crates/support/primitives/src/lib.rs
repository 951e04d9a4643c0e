//! Locks without poisoning, and a seeded pseudo-random generator.
//!
//! Architecture invariant: this crate has no dependencies, because nearly all others wait for it to
//! compile.

mod locks;
mod rng;

pub use locks::{
    Condvar, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard, StrictMutex,
    WaitTimeoutResult,
};
pub use rng::{Integer, Rng};
