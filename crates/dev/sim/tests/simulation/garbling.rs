//! A short, deterministic run of the fuzz target `peer_routes`.

#![allow(clippy::disallowed_methods)] // Tests read files directly.

#[path = "../../../../../fuzz/mutate.rs"]
mod mutate;

use sim::garbling::simulate_garbled;

/// A seed that no longer matches a message would leave the fuzzer without a lead.
#[test]
fn every_seed_edits_a_message() {
    let dir = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../fuzz/seeds/peer_routes"
    );
    let seeds = std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
    let idle: Vec<_> = seeds
        .filter(|seed| !simulate_garbled(&std::fs::read(seed).unwrap()))
        .collect();
    assert!(idle.is_empty(), "{idle:#?}");
}

#[test]
fn members_survive_garbled_messages() {
    mutate::play("peer_routes", 30, |input| {
        simulate_garbled(input);
    });
}
