//! Detects that the cores were saturated, in which case timing proves nothing.

use std::cell::RefCell;
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A sample is saturated if the cores were at least this busy.
const SATURATED_SHARE: f64 = 0.9;
/// A run is saturated if more than this share of its samples is. A few are the bursts of the
/// scenario itself, such as the catch-up after a fault.
const MAX_SATURATED_SAMPLES: f64 = 0.1;

/// Measures how busy the cores that this process may use are.
pub struct Meter {
    allowed: Vec<String>,
    /// Whether this process, and so the members, have a raised `nice` value.
    is_nice: bool,
    ticks: [f64; 2],
}

impl Meter {
    /// Begins the first interval.
    pub fn start() -> Self {
        let allowed = allowed_cores(&read("/proc/self/status"));
        let is_nice = rustix::process::getpriority_process(None).is_ok_and(|nice| nice > 0);
        let ticks = ticks(&read("/proc/stat"), &allowed, is_nice);
        Self {
            allowed,
            is_nice,
            ticks,
        }
    }

    /// Returns the number of cores.
    pub fn cores(&self) -> usize {
        self.allowed.len().max(1)
    }

    /// Returns the share of the time since the last call in which the cores were busy.
    pub fn busy_share(&mut self) -> f64 {
        let now = ticks(&read("/proc/stat"), &self.allowed, self.is_nice);
        let [busy, all] = [0, 1].map(|it| now[it] - self.ticks[it]);
        self.ticks = now;
        // Without counters, nothing shows that the cores were free.
        if all > 0.0 { busy / all } else { 1.0 }
    }
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// How busy the cores were in each second of a run.
#[derive(Default)]
pub struct Cores(RefCell<Vec<f64>>);

impl Cores {
    /// Takes samples. Never returns.
    pub async fn run(&self) {
        let mut meter = Meter::start();
        loop {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            self.0.borrow_mut().push(meter.busy_share());
        }
    }

    /// Returns whether the run was saturated.
    pub fn is_saturated(&self) -> bool {
        let samples = self.0.borrow();
        let saturated = samples.iter().filter(|it| **it >= SATURATED_SHARE);
        saturated.count() as f64 > MAX_SATURATED_SAMPLES * samples.len() as f64
    }

    /// Returns the average share of the time in which the cores were busy.
    pub fn average(&self) -> f64 {
        let samples = self.0.borrow();
        samples.iter().fold(0.0, |sum, it| sum + it) / samples.len().max(1) as f64
    }
}

/// Returns the names that `/proc/stat` has for the cores that this process may use.
fn allowed_cores(status: &str) -> Vec<String> {
    let list = status
        .lines()
        .find_map(|it| it.strip_prefix("Cpus_allowed_list:"));
    let ranges = list
        .unwrap_or_default()
        .trim()
        .split(',')
        .filter_map(|range| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
        });
    ranges.flatten().map(|core| format!("cpu{core}")).collect()
}

/// Returns the busy and the total ticks of some cores. Time that the hypervisor stole is busy. The
/// time of processes with a lower priority is not, because they yield to the members, unless those
/// are among them.
fn ticks(stat: &str, cores: &[String], counts_nice: bool) -> [f64; 2] {
    let mut busy = 0.0;
    let mut all = 0.0;
    for line in stat.lines() {
        let mut words = line.split_whitespace();
        let is_allowed = words
            .next()
            .is_some_and(|it| cores.iter().any(|core| core == it));
        let counters: Vec<f64> = words.filter_map(|it| it.parse().ok()).collect();
        if let (true, [user, nice, system, idle, iowait, irq, softirq, steal, ..]) =
            (is_allowed, &counters[..])
        {
            let used = user + system + irq + softirq + steal;
            busy += used + f64::from(counts_nice) * nice;
            all += used + nice + idle + iowait;
        }
    }
    [busy, all]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_allowed_cores_count() {
        let cores = allowed_cores("Name:\tbench\nCpus_allowed_list:\t0,2-3\n");
        assert_eq!(cores, ["cpu0", "cpu2", "cpu3"]);
        let stat =
            "cpu  9 9 9 9 9 9 9 9 0 0\ncpu0 1 2 4 8 16 32 64 128 0 0\ncpu1 9 9 9 9 9 9 9 9 0 0\n";
        let count = |counts_nice| ticks(stat, &cores, counts_nice).map(|it| it as u32);
        assert_eq!([count(false), count(true)], [[229, 255], [231, 255]]);
    }

    #[test]
    fn short_burst_does_not_saturate_a_run() {
        let run = |full: usize| {
            Cores(RefCell::new(
                [vec![1.0; full], vec![0.5; 40 - full]].concat(),
            ))
        };
        assert!(!run(4).is_saturated());
        assert!(run(5).is_saturated());
    }
}
