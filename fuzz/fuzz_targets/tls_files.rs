//! Fuzz target for certificate, key, CA and CRL files.
#![no_main]

#[path = "../bodies/tls_files.rs"]
mod body;
#[path = "../bodies/files.rs"]
mod files;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    body::run(input);
});
