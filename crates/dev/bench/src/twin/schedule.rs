//! Runs several scenarios at once. A run mostly waits, but the runs must not saturate the cores.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use super::cores::Meter;
use super::judge::Pair;
use super::members::{needs_client_proxies, needs_peer_proxies};
use super::scenario::{Scenario, Watched, Writer};
use super::{Lab, run};
use crate::pair::Side;

/// At most one run starts in this time, so that the setups do not coincide.
const STEP: Duration = Duration::from_secs(1);
/// The steps until a run has begun its load.
const SETUP_STEPS: usize = 6;
/// The number of waiting runs among which the next one is chosen, so that light ones fill the gaps.
const LOOKAHEAD: usize = 8;
/// How busy the cores may become. The rest is for the bursts of faults and commands.
const TARGET_SHARE: f64 = 0.7;
/// The cores that an idle etcd member needs on a slow machine.
const IDLE_MEMBER_CORES: f64 = 0.022;
/// The least share of their estimates that runs are taken to need, on a fast machine.
const MIN_CORRECTION: f64 = 0.4;

/// One side of a scenario.
struct Run {
    number: usize,
    scenario: Scenario,
    side: Side,
    /// An estimate of the cores that it keeps busy.
    cores: f64,
}

/// Estimates the CPU that a scenario needs on etcd, relative to that of an idle member.
fn cost(it: &Scenario) -> f64 {
    let puts = it.puts_per_s + it.writers.iter().map(|it| it.per_s).sum::<f64>();
    let written_mb = it.writers.iter().map(Writer::peak_rate).sum::<f64>() / 1e6;
    let busy = it.watchers.iter().filter(|it| it.kind == Watched::Busy);
    let copies = it.all_members() as f64 + busy.map(|it| f64::from(it.count)).sum::<f64>() / 4.0;
    let renewals = it
        .leases
        .iter()
        .map(|it| 3.0 * f64::from(it.count) / f64::from(it.ttl_s.max(2)));
    let listed_mb = it.lists_per_s * it.preloaded_bytes() / 1e6;
    let has_proxies = needs_peer_proxies(it) || needs_client_proxies(it);
    let transport = 1.0 + 0.15 * f64::from(it.tls) + 0.25 * f64::from(has_proxies);
    transport
        * (copies * (1.0 + puts / 10.0 + written_mb) + renewals.sum::<f64>() / 20.0 + listed_mb)
}

impl Lab {
    /// Returns the directory for the logs of a scenario's latest pair of runs.
    pub fn logs_of(&self, scenario: &Scenario) -> PathBuf {
        self.out_dir.join(scenario.file_name())
    }

    /// Runs both sides of one scenario, and nothing else.
    pub fn run_pair(&self, scenario: &Scenario) -> Pair {
        let mut result = None;
        self.run_all([scenario.clone()], |_, _, pair| result = Some(pair));
        result.expect("the scenario has run")
    }

    /// Runs `scenarios` in about their order, as many at once as fit. Passes each pair of runs to
    /// `done`, with the number of its scenario.
    pub fn run_all(
        &self,
        scenarios: impl IntoIterator<Item = Scenario>,
        mut done: impl FnMut(usize, Scenario, Pair),
    ) {
        let numbered = scenarios.into_iter().enumerate();
        let mut runs = numbered
            .flat_map(|(number, scenario)| {
                [Side::Go, Side::Ours].map(|side| self.plan(number, &scenario, side))
            })
            .fuse();
        let mut halves = BTreeMap::new();
        let mut room = Room::new(self.jobs);
        std::thread::scope(|scope| {
            let mut waiting = Vec::<Run>::new();
            let mut running = Vec::new();
            loop {
                waiting.extend(runs.by_ref().take(LOOKAHEAD - waiting.len()));
                if let Some(at) = waiting
                    .iter()
                    .position(|run| room.admit(run.cores, running.len()))
                {
                    let run = waiting.remove(at);
                    let logs = self.logs_of(&run.scenario).join(run.side.label());
                    running.push(
                        scope.spawn(move || (run::run(self, &run.scenario, run.side, &logs), run)),
                    );
                }
                if running.is_empty() {
                    return;
                }
                room.wait();
                for finished in running.extract_if(.., |thread| thread.is_finished()) {
                    let (outcome, run) = finished.join().expect("a run catches its panics");
                    room.estimated -= run.cores;
                    let [ours, etcd] = match (halves.remove(&run.number), run.side) {
                        (Some(etcd), Side::Ours) => [outcome, etcd],
                        (Some(ours), Side::Go) => [ours, outcome],
                        (None, _) => {
                            halves.insert(run.number, outcome);
                            continue;
                        }
                    };
                    done(run.number, run.scenario, Pair { ours, etcd });
                }
            }
        });
    }

    fn plan(&self, number: usize, scenario: &Scenario, side: Side) -> Run {
        let members = scenario.all_members();
        let has_stele = side == Side::Ours && !self.is_control();
        let replaced = usize::from(has_stele) * (members - scenario.etcd_members.len());
        // Half of the cost remains with Stele, with that of the clients and the proxies.
        let share = 1.0 - replaced as f64 / members as f64 / 2.0;
        Run {
            number,
            scenario: scenario.clone(),
            side,
            cores: IDLE_MEMBER_CORES * cost(scenario) * share,
        }
    }
}

/// Decides whether another run fits. It measures the runs under way, and estimates the new ones.
struct Room {
    max_runs: usize,
    meter: Meter,
    /// The busy cores in each of the last steps, and the estimate for the run that began then.
    steps: VecDeque<(f64, f64)>,
    /// The sum of the estimates for the runs under way.
    estimated: f64,
    /// The busy and the estimated cores, summed over all steps. Their ratio corrects the estimates.
    totals: (f64, f64),
}

impl Room {
    fn new(max_runs: usize) -> Self {
        let meter = Meter::start();
        let steps = VecDeque::from([(0.0, 0.0)]);
        Self {
            max_runs,
            meter,
            steps,
            estimated: 0.0,
            totals: (1.0, 1.0),
        }
    }

    /// Returns whether a run that needs `cores` may start beside `running` others, and if so counts it.
    fn admit(&mut self, cores: f64, running: usize) -> bool {
        let measured = self.steps.iter().map(|it| it.0).sum::<f64>() / self.steps.len() as f64;
        let starting: f64 = self.steps.iter().map(|it| it.1).sum();
        let correction = (self.totals.0 / self.totals.1).clamp(MIN_CORRECTION, 1.0);
        let fits =
            measured + correction * (starting + cores) <= TARGET_SHARE * self.meter.cores() as f64;
        let is_admitted = running == 0 || (fits && running < self.max_runs);
        if is_admitted {
            self.steps[0].1 = cores;
            self.estimated += cores;
        }
        is_admitted
    }

    /// Waits for one step.
    fn wait(&mut self) {
        std::thread::sleep(STEP);
        let busy = self.meter.busy_share() * self.meter.cores() as f64;
        self.totals = (self.totals.0 + busy, self.totals.1 + self.estimated);
        self.steps.push_front((busy, 0.0));
        self.steps.truncate(SETUP_STEPS);
    }
}
