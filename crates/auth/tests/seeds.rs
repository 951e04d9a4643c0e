//! A short run of fuzz target `tokens`, the same every time (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../fuzz/bodies/tokens.rs"]
mod body;
#[path = "../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn nothing_near_the_seeds_breaks_anything() {
    mutate::play("tokens", 20000, body::run);
}
