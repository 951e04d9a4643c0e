//! Fuzz target for the peer routes of auto-join and integrity, on both of their sides.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sim::garbling::simulate_garbled(input);
});
