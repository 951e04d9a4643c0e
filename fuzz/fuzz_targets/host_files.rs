//! Fuzz target for the host's mount tables and memory limits.
#![no_main]

#[path = "../bodies/host_files.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    body::run(input);
});
