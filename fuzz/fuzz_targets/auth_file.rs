//! Fuzz target for auth files.
#![no_main]

#[path = "../bodies/auth_file.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    body::run(input);
});
