//! Scenarios: fixed steps that lead to a safeguard which random faults rarely reach.

use crate::script::Script;

/// A script whose steps are the same for every seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// The only member with the whole log has a corrupt record, and the quorum needs a member that lags.
    CorruptLeader,
    /// The leader of two members is asked to remove both at once. Each removal alone is valid.
    ConcurrentRemovals,
}

impl Scenario {
    /// Returns the script for `seed`, which determines the flags and the timing.
    pub fn script(self, seed: u64) -> Script {
        let text = match self {
            Self::CorruptLeader => {
                let put = |number| format!("{} put 0 {} 0", 1000 + 8 * number, number % 5);
                let puts: Vec<String> = (0..150).map(put).collect();
                let puts = puts.join("\n");
                format!(
                    "seed {seed} founders 3 broken nothing
                    600 isolate 2 2200 0
                    900 transfer 1 0 0
                    {puts}
                    2400 isolate 1 7000 0
                    2500 damage 0 10 1
                    8000 put 0 0 0
                    8200 recall 2 3 0
                    8300 kill 2 0 0
                    9000 recall 2 3 0"
                )
            }
            Self::ConcurrentRemovals => format!(
                "seed {seed} founders 2 broken nothing
                700 transfer 1 0 0
                1500 remove 0 1 0
                1500 remove 0 0 0
                2500 put 0 0 0"
            ),
        };
        text.parse().expect("a scenario is a valid script")
    }
}
