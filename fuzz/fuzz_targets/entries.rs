//! Fuzz target for applying log entries to the state machine.
#![no_main]

#[path = "../bodies/entries.rs"]
mod body;

libfuzzer_sys::fuzz_target!(|input: &[u8]| body::run(input));
