//! Fuzz target for HTTP/2 client input.
#![no_main]

#[path = "../bodies/http2.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| body::run(input));
