//! A short run of fuzz target `config`, the same every time (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../fuzz/bodies/config.rs"]
mod body;
#[path = "../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn nothing_near_the_seeds_breaks_anything() {
    mutate::play("config", 5000, body::run);
}
