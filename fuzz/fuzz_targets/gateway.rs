//! Fuzz target for JSON gateway requests.
#![no_main]

#[path = "../bodies/gateway.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| body::run(input));
