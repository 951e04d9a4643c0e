//! A short deterministic run of the `gateway` fuzz target (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../../fuzz/bodies/gateway.rs"]
mod body;
#[path = "../../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn survives_mutated_seeds() {
    mutate::play("gateway", 40000, body::run);
}
