//! The integration tests, in one binary to save build time.

#![allow(clippy::duplicate_mod)] // The fuzz target in `seeds` includes `support` too.

mod support;

mod encoding;
mod footprint;
mod permissions;
mod replicas;
mod rules;
mod seeds;
mod txn;
