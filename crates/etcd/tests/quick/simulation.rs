//! Simulated clusters under random faults. The simulator's own tests run many more seeds than these.

use sim::generate;
use sim::shrink::simulate_catching_panics;

#[test]
fn simulated_clusters_survive_random_faults() {
    for seed in 200_000..200_020 {
        let violations = simulate_catching_panics(&generate::script(seed)).violations;
        assert!(
            violations.is_empty(),
            "seed {seed} fails; `just sim 1 {seed}` shrinks it: {violations:#?}"
        );
    }
}
