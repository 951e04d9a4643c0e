//! A short run of fuzz target `gateway`, the same every time (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../fuzz/bodies/gateway.rs"]
mod body;
#[path = "../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn nothing_near_the_seeds_breaks_anything() {
    mutate::play("gateway", 40000, body::run);
}
