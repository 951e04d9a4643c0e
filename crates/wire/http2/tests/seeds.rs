//! A short deterministic run of the `http2` fuzz target (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../../fuzz/bodies/http2.rs"]
mod body;
#[path = "../../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn survives_mutated_seeds() {
    mutate::play("http2", 200000, body::run);
}
