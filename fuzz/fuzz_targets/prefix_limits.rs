//! Fuzz target for `--prefix-limits-file`.
#![no_main]

#[path = "../bodies/prefix_limits.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    body::run(input);
});
