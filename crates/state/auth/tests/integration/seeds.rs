//! A short deterministic run of the `tokens` fuzz target (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../../../fuzz/bodies/tokens.rs"]
mod body;
#[path = "../../../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn survives_mutated_seeds() {
    mutate::play("tokens", 20000, body::run);
}
