//! Fuzz target for backup manifests and pieces.
#![no_main]

#[path = "../bodies/backups.rs"]
mod body;
#[path = "../bodies/files.rs"]
mod files;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    body::run(input);
});
