//! The integration tests, in one binary to save build time.
//!
//! `readers` is separate because it inspects the process, and `interop` because its child
//! processes would inherit file locks.

mod exercise;
#[path = "../support/mod.rs"]
mod support;

mod costs;
mod crash;
mod diagnosis;
mod growth;
mod holes;
mod hostile;
mod model;
mod scattered;
mod shapes;
mod sweeps;
