//! A short deterministic run of the `headers` fuzz target (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../fuzz/bodies/headers.rs"]
mod body;
#[path = "../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn survives_mutated_seeds() {
    mutate::play("headers", 2000, body::run);
    body::finish();
}
