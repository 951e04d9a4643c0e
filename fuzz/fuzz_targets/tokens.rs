//! Fuzz target for client tokens and token options.
#![no_main]

#[path = "../bodies/tokens.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| body::run(input));
