//! Fuzz target for the marker files of a data directory.
#![no_main]

#[path = "../bodies/markers.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    body::run(input);
});
