//! The search and the replay: run scenarios, repeat the suspects alone, and report.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use super::judge::{self, Pair, REPETITIONS, SATURATED, Verdict};
use super::scenario::Scenario;
use super::{Lab, file, shrink};
use crate::Error;

/// The number of decided scenarios that a clean search needs.
pub const MIN_DECIDED: usize = 40;
/// The number of pairs after which a suspect becomes a finding, even if too few were decided.
const MAX_PAIRS: usize = 2 * REPETITIONS - 1;

/// The verdicts of a search or a replay.
#[derive(Default)]
pub struct Summary {
    passed: usize,
    /// The scenarios that passed only in a repetition.
    dismissed: Vec<String>,
    /// The number of passed scenarios with each trade-off.
    trade_offs: BTreeMap<&'static str, usize>,
    undecided: Vec<String>,
    findings: Vec<String>,
}

impl Summary {
    fn add(&mut self, scenario: &Scenario, verdict: &Verdict, pairs: usize) {
        let line = format!("{}: {verdict}", scenario.name);
        match verdict {
            Verdict::Passed(trade_offs) => {
                self.passed += 1;
                self.dismissed
                    .extend((pairs > 1).then(|| scenario.name.clone()));
                for name in trade_offs {
                    *self.trade_offs.entry(name).or_default() += 1;
                }
            }
            Verdict::Undecided(_) => self.undecided.push(line),
            Verdict::Worse(_) | Verdict::Broken(_) => self.findings.push(line),
        }
    }

    /// Returns whether a search was clean.
    pub fn is_clean(&self) -> bool {
        self.findings.is_empty() && self.passed >= MIN_DECIDED
    }

    /// Returns whether every scenario of a replay passed.
    pub fn have_all_passed(&self) -> bool {
        self.findings.is_empty() && self.undecided.is_empty()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.findings.iter().chain(&self.undecided) {
            writeln!(f, "{line}")?;
        }
        if !self.dismissed.is_empty() {
            writeln!(
                f,
                "suspects that did not repeat: {}",
                self.dismissed.join(", ")
            )?;
        }
        for (name, count) in &self.trade_offs {
            writeln!(f, "accepted trade-off in {count} of the scenarios: {name}")?;
        }
        let findings = self.findings.len();
        let undecided = self.undecided.len();
        write!(
            f,
            "{} decided, {findings} of them with a finding; {undecided} undecided",
            self.passed + findings
        )
    }
}

/// Judges the pairs of a scenario. Saturated ones cannot pass it, but they count against Stele if
/// there are no others, because Stele may have caused the saturation.
fn judge_strictly(scenario: &Scenario, pairs: &[Pair]) -> Verdict {
    let verdict = judge::judge(scenario, pairs);
    if !matches!(verdict, Verdict::Undecided(_)) {
        return verdict;
    }
    match judge::compare(scenario, pairs, |pair| pair.doubt() == Some(SATURATED)) {
        worse @ Verdict::Worse(_) => worse,
        _ => verdict,
    }
}

/// Returns whether a scenario with these pairs needs another repetition.
fn is_suspect(scenario: &Scenario, pairs: &[Pair]) -> bool {
    matches!(judge_strictly(scenario, pairs), Verdict::Worse(_))
}

/// Repeats a suspect until it is dismissed, or has [`REPETITIONS`] decided pairs or [`MAX_PAIRS`].
fn confirm(scenario: &Scenario, pairs: &mut Vec<Pair>, mut run: impl FnMut() -> Pair) -> Verdict {
    loop {
        pairs.push(run());
        let decided = pairs.iter().filter(|pair| pair.doubt().is_none()).count();
        if decided >= REPETITIONS || pairs.len() >= MAX_PAIRS || !is_suspect(scenario, pairs) {
            return judge_strictly(scenario, pairs);
        }
    }
}

impl Lab {
    /// Runs and judges `scenarios`. Each finding is shrunk for up to `shrink_time`, and saved.
    pub fn examine(
        &self,
        scenarios: impl Iterator<Item = Scenario>,
        shrink_time: Duration,
    ) -> Result<Summary, Error> {
        let mut summary = Summary::default();
        let mut suspects = Vec::new();
        let mut saves = Vec::new();
        self.run_all(scenarios, |_, scenario, pair| {
            let verdict = judge::judge(&scenario, std::slice::from_ref(&pair));
            let is_suspect = is_suspect(&scenario, std::slice::from_ref(&pair));
            let label = if is_suspect { "suspect, " } else { "" };
            self.print(&scenario, &pair, &format!("{label}{verdict}"));
            if is_suspect {
                suspects.push((scenario, vec![pair]));
            } else if matches!(verdict, Verdict::Broken(_)) {
                // Saved at once, so that an interrupted search does not lose it.
                summary.add(&scenario, &verdict, 1);
                saves.push(self.save(&scenario, &verdict, &[pair], Duration::ZERO));
            } else {
                summary.add(&scenario, &verdict, 1);
                self.discard_logs(&scenario);
            }
        });
        saves.into_iter().collect::<Result<(), Error>>()?;
        self.screen(&mut suspects);
        for (scenario, mut pairs) in suspects {
            let mut verdict = judge::judge(&scenario, &pairs);
            if is_suspect(&scenario, &pairs) {
                verdict = confirm(&scenario, &mut pairs, || self.run_pair(&scenario));
                self.print(
                    &scenario,
                    &pairs[pairs.len() - 1],
                    &format!("after {} pairs, {verdict}", pairs.len()),
                );
            }
            summary.add(&scenario, &verdict, pairs.len());
            match verdict {
                Verdict::Worse(_) | Verdict::Broken(_) => {
                    self.save(&scenario, &verdict, &pairs, shrink_time)?;
                }
                _ => self.discard_logs(&scenario),
            }
        }
        Ok(summary)
    }

    /// Repeats the suspects side by side, which dismisses most of them. Only the last repetition, which
    /// runs alone, can make one a finding.
    fn screen(&self, suspects: &mut [(Scenario, Vec<Pair>)]) {
        for _ in 2..REPETITIONS {
            let open = suspects
                .iter_mut()
                .filter(|(it, pairs)| is_suspect(it, pairs));
            let (scenarios, mut pairs): (Vec<_>, Vec<_>) =
                open.map(|(it, pairs)| (it.clone(), pairs)).unzip();
            self.run_all(scenarios, |number, _, pair| pairs[number].push(pair));
        }
    }

    fn print(&self, scenario: &Scenario, pair: &Pair, verdict: &str) {
        eprintln!("{}: {verdict}", scenario.name);
        if self.is_verbose {
            eprintln!(
                "{}ours: {}\netcd: {}\n",
                file::render(scenario),
                pair.ours,
                pair.etcd
            );
        }
    }

    fn discard_logs(&self, scenario: &Scenario) {
        if !self.is_verbose {
            // A run that failed early has none.
            let _ = std::fs::remove_dir_all(self.logs_of(scenario));
        }
    }

    /// Writes the file of a finding, and replaces it if a simpler scenario has the same finding.
    fn save(
        &self,
        scenario: &Scenario,
        verdict: &Verdict,
        pairs: &[Pair],
        shrink_time: Duration,
    ) -> Result<(), Error> {
        let path = self.logs_of(scenario).with_extension("yaml");
        let ours = self.binaries.ours.display();
        let command = format!("just twin-replay {} --ours {ours}", path.display());
        let write = |scenario: &Scenario, verdict: &Verdict, pair: &Pair| {
            let story = format!(
                "{verdict}\nours: {}\netcd: {}\n{command}",
                pair.ours, pair.etcd
            );
            let comment = story.replace('\n', "\n# ");
            std::fs::write(&path, format!("# {comment}\n{}", file::render(scenario)))
        };
        // A harm that counts once may be in any of the pairs.
        let shows_harm = |pair: &&Pair| is_suspect(scenario, std::slice::from_ref(pair));
        let shown = pairs.iter().rfind(shows_harm);
        write(scenario, verdict, shown.unwrap_or(&pairs[pairs.len() - 1]))?;
        // A broken guarantee is usually a rare race, which a simpler scenario would not show again.
        if let Verdict::Worse(excesses) = verdict
            && !shrink_time.is_zero()
            && let Some((simpler, verdict, pair)) = self.shrink(scenario, excesses, shrink_time)
        {
            write(&simpler, &verdict, &pair)?;
        }
        eprintln!("{}: saved; replay it with `{command}`", scenario.name);
        Ok(())
    }

    /// Returns a simpler scenario that has one of the same kinds of excess, and its last runs.
    fn shrink(
        &self,
        scenario: &Scenario,
        excesses: &[judge::Excess],
        time: Duration,
    ) -> Option<(Scenario, Verdict, Pair)> {
        let deadline = Instant::now() + time;
        let is_same = |verdict: &Verdict| {
            let is_known = |new: &judge::Excess| excesses.iter().any(|it| it.harm == new.harm);
            matches!(verdict, Verdict::Worse(new) if new.iter().any(is_known))
        };
        let mut last = None;
        shrink::shrink(scenario, |candidates| {
            if let [candidate] = candidates {
                // One lucky pair of runs must not replace a confirmed finding.
                let pairs = [self.run_pair(candidate), self.run_pair(candidate)];
                let verdict = judge::judge(candidate, &pairs);
                let keeps = is_same(&verdict) && pairs.iter().all(|it| it.doubt().is_none());
                let [_, pair] = pairs;
                last = keeps
                    .then(|| (candidate.clone(), verdict, pair))
                    .or(last.take());
                return Some(vec![keeps]);
            }
            let mut results = vec![false; candidates.len()];
            let in_time = candidates.iter().take_while(|_| Instant::now() < deadline);
            let renamed = in_time.enumerate().map(|(number, it)| Scenario {
                name: format!("{}, step {number}", it.name),
                ..it.clone()
            });
            self.run_all(renamed, |number, candidate, pair| {
                results[number] = is_same(&judge::judge(&candidate, &[pair]));
                self.discard_logs(&candidate);
            });
            Some(results)
        });
        last
    }
}

#[cfg(test)]
mod tests {
    use super::super::judge::Harm;
    use super::super::judge::tests::pair;
    use super::*;

    const CRASH: &str = "[{kind: crash, members: [0]}]";

    /// Returns the verdict on a suspect with these `faults` whose repetitions lose these numbers of
    /// leases, and how many of them ran. `None` is a saturated one.
    fn repeat(faults: &str, lost: &[Option<u32>]) -> (Verdict, usize) {
        let scenarios = file::parse(&format!("- {{faults: {faults}}}")).unwrap();
        let mut pairs = vec![pair(Harm::LostLeases, 5.0, 0.0)];
        let mut lost = lost.iter();
        let verdict = confirm(&scenarios[0], &mut pairs, || {
            let lost = lost.next().unwrap();
            let mut pair = pair(Harm::LostLeases, lost.unwrap_or(0).into(), 0.0);
            pair.ours.is_saturated = lost.is_none();
            pair
        });
        (verdict, pairs.len() - 1)
    }

    #[test]
    fn finding_needs_four_decided_pairs() {
        let repeat = |lost| repeat(CRASH, lost);
        assert!(matches!(repeat(&[Some(3); 5]), (Verdict::Worse(_), 3)));
        assert!(matches!(
            repeat(&[Some(3), None, Some(3), Some(3)]),
            (Verdict::Worse(_), 4)
        ));
        assert!(matches!(
            repeat(&[Some(3), Some(0)]),
            (Verdict::Passed(_), 2)
        ));
    }

    #[test]
    fn suspect_that_no_decided_run_dismisses_is_a_finding() {
        assert!(matches!(repeat(CRASH, &[None; 6]), (Verdict::Worse(_), 6)));
        let mut saturated = pair(Harm::StuckWatches, 1.0, 0.0);
        saturated.ours.is_saturated = true;
        let verdict = confirm(&Scenario::default(), &mut Vec::new(), || saturated.clone());
        assert!(matches!(verdict, Verdict::Worse(_)), "{verdict}");
    }

    #[test]
    fn leases_that_are_lost_twice_without_a_fault_are_a_finding() {
        for faults in ["[]", "[{kind: rolling-restart, members: [0, 1, 2]}]"] {
            let twice = repeat(faults, &[Some(0), Some(0), Some(3)]);
            assert!(matches!(twice, (Verdict::Worse(_), 3)), "{twice:?}");
            let once = repeat(faults, &[Some(0); 3]);
            assert!(matches!(once, (Verdict::Passed(_), 3)), "{once:?}");
        }
    }

    #[test]
    fn saturated_pair_is_repeated_only_if_stele_looks_worse() {
        for (lost, expected) in [(0.0, false), (5.0, true)] {
            let mut runs = pair(Harm::LostLeases, lost, 0.0);
            runs.ours.is_saturated = true;
            assert_eq!(is_suspect(&Scenario::default(), &[runs]), expected);
        }
    }

    #[test]
    fn clean_search_needs_forty_decided_scenarios_and_no_finding() {
        let mut summary = Summary::default();
        let scenario = Scenario::default();
        summary.add(&scenario, &Verdict::Undecided(SATURATED), 1);
        for _ in 0..MIN_DECIDED {
            assert!(!summary.is_clean());
            summary.add(&scenario, &Verdict::Passed(vec!["pause"]), 1);
        }
        assert!(summary.is_clean() && !summary.have_all_passed());
        let end =
            "in 40 of the scenarios: pause\n40 decided, 0 of them with a finding; 1 undecided";
        assert!(summary.to_string().ends_with(end), "{summary}");
        summary.add(&scenario, &Verdict::Broken(vec![String::new()]), 1);
        assert!(!summary.is_clean());
    }
}
