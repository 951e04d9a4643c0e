//! The integration tests, in one binary to save build time.

// Optimized tests: the model check runs much longer than it compiles.

mod database;
mod lessor;
mod model;
mod renewals;
