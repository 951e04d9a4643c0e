//! The times at which the writes and reads of a run are due.

use std::time::Duration;

use super::objects::KINDS;

/// Consistent reads per second for each node.
const READS_PER_NODE: f64 = 0.1;

/// A request of the open loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// A write of the kind with this index.
    Write(usize),
    /// A consistent read.
    Read,
}

/// Yields each request with its time since the start, in ascending order and without an end.
///
/// Writes are evenly spaced. Reads arrive at random times, because evenly spaced ones would keep a
/// fixed phase to the writes.
pub struct Schedule {
    rates: [f64; KINDS.len()],
    /// How far each kind is behind its share of the writes.
    credits: [f64; KINDS.len()],
    read_rate: f64,
    next_write: f64,
    next_read: f64,
}

impl Schedule {
    /// Creates the schedule for a cluster.
    pub fn new(nodes: u32) -> Self {
        Self {
            rates: KINDS.map(|kind| kind.rate(nodes)),
            credits: Default::default(),
            read_rate: READS_PER_NODE * f64::from(nodes),
            next_write: 0.0,
            next_read: 0.0,
        }
    }

    fn next_kind(&mut self, total_rate: f64) -> usize {
        let mut kind = 0;
        for (at, rate) in self.rates.iter().enumerate() {
            self.credits[at] += rate;
            if self.credits[at] > self.credits[kind] {
                kind = at;
            }
        }
        self.credits[kind] -= total_rate;
        kind
    }
}

impl Iterator for Schedule {
    type Item = (Duration, Request);

    fn next(&mut self) -> Option<Self::Item> {
        let due = Duration::from_secs_f64(self.next_write.min(self.next_read));
        if self.next_read < self.next_write {
            self.next_read -= (1.0 - fastrand::f64()).ln() / self.read_rate;
            return Some((due, Request::Read));
        }
        let total_rate: f64 = self.rates.iter().sum();
        self.next_write += 1.0 / total_rate;
        Some((due, Request::Write(self.next_kind(total_rate))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thirty_thousand_nodes_send_the_documented_rates() {
        fastrand::seed(1);
        let due = Schedule::new(30_000).take_while(|(due, _)| due.as_secs() < 10);
        let requests: Vec<Request> = due.map(|(_, request)| request).collect();
        let per_second = |wanted| requests.iter().filter(|it| **it == wanted).count() / 10;
        for (kind, rate) in [3000, 100, 1000, 1000].into_iter().enumerate() {
            assert!(per_second(Request::Write(kind)).abs_diff(rate) <= 1);
        }
        assert!(per_second(Request::Read).abs_diff(3000) < 100);
    }
}
