//! A short deterministic run of the `entries` fuzz target (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../../../fuzz/bodies/entries.rs"]
mod body;
#[path = "../../../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn survives_mutated_seeds() {
    mutate::play("entries", 100, body::run);
}
