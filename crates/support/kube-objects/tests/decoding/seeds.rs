//! A short, deterministic run of the `objects` fuzz target (docs/internals/testing.md).

#[path = "../../../../../fuzz/bodies/objects.rs"]
mod body;
#[path = "../../../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn mutated_seeds_do_not_panic() {
    mutate::play("objects", 8_000, body::run);
}
