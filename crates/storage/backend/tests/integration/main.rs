//! The integration tests, in one binary to save build time.

mod common;

mod costs;
mod crash;
mod layers;
mod maintenance;
