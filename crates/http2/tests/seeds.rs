//! A short run of fuzz target `http2`, the same every time (docs/internals/testing.md).

#![allow(clippy::disallowed_methods)]

#[path = "../../../fuzz/bodies/http2.rs"]
mod body;
#[path = "../../../fuzz/mutate.rs"]
mod mutate;

#[test]
fn nothing_near_the_seeds_breaks_anything() {
    mutate::play("http2", 200000, body::run);
}
