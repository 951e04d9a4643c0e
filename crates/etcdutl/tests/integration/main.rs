//! The integration tests, in one binary to save build time.
//!
//! `bbolt` and `crash` are separate, because a child process would inherit their file locks.

mod exchange;
mod golden;
mod old_directories;
