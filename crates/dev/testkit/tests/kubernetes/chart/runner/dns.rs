//! A stand-in for cluster DNS: a hosts file that lags behind the pods, as a cache does.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::time::{Duration, Instant};

use testkit::certs;

/// The factor by which the lag, and the pods' readiness and shutdown delays, are shortened.
pub const SPEEDUP: u32 = 10;
/// How long a real cluster caches a record, or the lack of one.
const CACHE_TIME: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Dns {
    /// Addresses by name.
    records: BTreeMap<String, String>,
    /// Changes to `records`, each with the time at which it is due.
    pending: VecDeque<(Instant, String, Option<String>)>,
}

impl Dns {
    /// Schedules a new address for `name`, or its removal.
    pub fn set(&mut self, name: &str, address: Option<&str>) {
        let due = Instant::now() + CACHE_TIME / SPEEDUP;
        self.pending
            .push_back((due, name.to_owned(), address.map(str::to_owned)));
    }

    /// Writes the changes that are due to the hosts file.
    pub fn publish(&mut self, hosts: &Path) {
        let now = Instant::now();
        let count = self.pending.partition_point(|(due, ..)| *due <= now);
        if count == 0 {
            return;
        }
        for (_, name, address) in self.pending.drain(..count) {
            match address {
                Some(address) => self.records.insert(name, address),
                None => self.records.remove(&name),
            };
        }
        let line = |(name, address)| format!("{address} {name}\n");
        let lines: Vec<String> = self.records.iter().map(line).collect();
        certs::write_atomically(hosts, lines.concat().as_bytes());
    }
}
