//! Fuzz target for certificate chains.
#![no_main]

#[path = "../bodies/certificates.rs"]
mod body;
#[path = "../bodies/files.rs"]
mod files;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    body::run(input);
});
