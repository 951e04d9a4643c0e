//! Host clocks, with drift, jumps and suspension.

use std::time::Duration;

/// The approximate wall-clock time at the start of a run, in Unix seconds (a day in 2026).
const START_UNIX_SECS: u64 = 1_780_000_000;

/// The monotonic clock and wall clock of a host.
///
/// All `now` arguments are true simulated time, in microseconds since the start of the run, and
/// must not decrease.
#[derive(Debug)]
pub struct Clocks {
    /// How much faster than true time the clocks run, in parts per million.
    drift_ppm: i64,
    /// The monotonic time at which the process started.
    epoch: Duration,
    /// The start and end of the latest suspension.
    suspension: (u64, u64),
    /// The total length of earlier suspensions.
    suspended_before: u64,
    /// The offset of the wall clock, in microseconds.
    wall_offset: i64,
    /// The sum of all shifts of the wall clock, in either direction.
    pub wall_shifts: Duration,
}

impl Clocks {
    /// Creates the clocks of a host that has been up since the start of the run.
    pub fn new(drift_ppm: i64) -> Self {
        Self {
            drift_ppm,
            epoch: Duration::ZERO,
            suspension: (0, 0),
            suspended_before: 0,
            wall_offset: 0,
            wall_shifts: Duration::ZERO,
        }
    }

    /// Speeds the clocks up by `ppm` parts per million.
    pub fn add_drift(&mut self, ppm: i64) {
        self.drift_ppm += ppm;
    }

    /// Moves the wall clock forward, or back if `micros` is negative.
    pub fn shift_wall_clock(&mut self, micros: i64) {
        self.wall_offset += micros;
        self.wall_shifts += Duration::from_micros(micros.unsigned_abs());
    }

    /// Suspends the host until `until`. The monotonic clock stops too, as in a virtual machine or
    /// laptop.
    pub fn suspend(&mut self, now: u64, until: u64) {
        let (from, end) = self.suspension;
        if now < end {
            self.suspension.1 = end.max(until);
        } else {
            self.suspended_before += end - from;
            self.suspension = (now, until);
        }
    }

    /// Records the start of a process.
    pub fn start(&mut self, now: u64) {
        self.epoch = self.monotonic(now);
    }

    /// Returns the process's uptime by its own monotonic clock.
    pub fn since_start(&self, now: u64) -> Duration {
        self.monotonic(now).saturating_sub(self.epoch)
    }

    /// Returns the wall-clock time since the Unix epoch.
    pub fn unix_time(&self, now: u64) -> Duration {
        let shown = START_UNIX_SECS * 1_000_000 + self.drifted(now);
        Duration::from_micros(shown.saturating_add_signed(self.wall_offset))
    }

    fn monotonic(&self, now: u64) -> Duration {
        let (from, until) = self.suspension;
        let suspended = self.suspended_before + now.min(until).saturating_sub(from);
        Duration::from_micros(self.drifted(now - suspended))
    }

    fn drifted(&self, time: u64) -> u64 {
        time.saturating_add_signed(time as i64 * self.drift_ppm / 1_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monotonic_clock_stops_during_suspension() {
        let mut clocks = Clocks::new(0);
        clocks.start(100);
        let shows = |clocks: &Clocks, now, shown| {
            assert_eq!(
                clocks.since_start(now),
                Duration::from_micros(shown),
                "{now}"
            );
        };
        shows(&clocks, 150, 50);
        clocks.suspend(200, 500);
        shows(&clocks, 250, 100);
        clocks.suspend(300, 700);
        shows(&clocks, 650, 100);
        shows(&clocks, 750, 150);
        clocks.suspend(800, 900);
        shows(&clocks, 1000, 300);
    }

    #[test]
    fn only_the_wall_clock_can_be_set() {
        let mut clocks = Clocks::new(0);
        clocks.shift_wall_clock(-5_000_000);
        let now = 3_000_000;
        assert_eq!(clocks.since_start(now), Duration::from_secs(3));
        assert_eq!(
            clocks.unix_time(now),
            Duration::from_secs(START_UNIX_SECS - 2)
        );
    }
}
