//! Fuzz target for the values that Kubernetes stores.
#![no_main]

#[path = "../bodies/objects.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| body::run(input));
