//! A short, deterministic run of the `config` fuzz target (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../../../fuzz/bodies/config.rs"]
mod body;
#[path = "../../../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn mutated_seeds_do_not_panic() {
    mutate::play("config", 5000, body::run);
}
