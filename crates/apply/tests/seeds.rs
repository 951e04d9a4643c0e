//! A short run of fuzz target `entries`, the same every time (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../fuzz/bodies/entries.rs"]
mod body;
#[path = "../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn nothing_near_the_seeds_breaks_anything() {
    mutate::play("entries", 100, body::run);
}
