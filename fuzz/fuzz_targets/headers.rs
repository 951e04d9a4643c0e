//! Fuzz target for the headers of client requests.
#![no_main]

#[path = "../bodies/headers.rs"]
mod body;

/// Rust's `main` ignores SIGPIPE, and the server relies on that. libFuzzer's `main` does not.
fn survive_sigpipe() {
    signal_hook::flag::register(signal_hook::consts::SIGPIPE, std::sync::Arc::default()).unwrap();
}

libfuzzer_sys::fuzz_target!(init: survive_sigpipe(), |input: &[u8]| body::run(input));
