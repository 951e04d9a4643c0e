//! The integration tests, in one binary to save build time.

mod database;
mod lessor;
mod model;
mod renewals;
