//! Draws a scenario from a seed.
//!
//! Each dimension is drawn on its own from the supported conditions, and most often near an ordinary
//! value. The load is then limited to what etcd can be expected to sustain on the drawn disks and links.
//! Some scenarios have a [`Theme`], which combines values that would rarely be drawn together.
//!
//! Faults that need several conditions at once are still rarely drawn, so keep those as saved
//! scenarios. Save a file and not a seed, because any change here gives a seed another scenario.

use super::scenario::{
    Command, Compaction, Fault, FaultKind, Holders, Link, Maintenance, Preload, Scenario, Watched,
    Watchers, Writer,
};

/// The limits of the supported conditions.
const MAX_ROUND_TRIP_MS: f64 = 200.0;
const MIN_MBIT: f64 = 10.0;
/// The share of the thinnest link that the writes may fill, and so may the lists.
const LINK_SHARE: f64 = 0.35;
/// The bytes per second that all members together may write. More would saturate two cores.
const MAX_WRITTEN_PER_S: f64 = 12e6;
/// The rate of a bulk writer's puts over all members, which has the same reason.
const MAX_PUTS_PER_S: f64 = 120.0;
/// The bytes that may be written in the time of one sync. etcd applies at most 1 MiB between two.
const MAX_WRITTEN_PER_SYNC: f64 = 7e5;
/// The shortest interval between compactions, in syncs. Each stops etcd's apply for several syncs.
const MIN_SYNCS_PER_COMPACTION: f64 = 30.0;
/// The largest value, which is below the limit of a request.
const MAX_VALUE_BYTES: f64 = 1e6;
/// The smallest quota. Below it, the steps in which a file grows would decide the outcome.
const MIN_QUOTA_MIB: f64 = 16.0;
const MIB: f64 = (1 << 20) as f64;

/// Returns the scenario of a seed.
pub fn scenario(seed: u64) -> Scenario {
    let mut draw = Draw(fastrand::Rng::with_seed(seed));
    let mut scenario = Scenario {
        name: format!("seed {seed}"),
        ..Scenario::default()
    };
    let theme = match draw.0.u32(..100) {
        0..10 => Theme::DistantMembers,
        10..25 => Theme::NearQuota,
        _ => Theme::None,
    };
    draw.cluster(&mut scenario);
    draw.disks_and_links(&mut scenario);
    if theme == Theme::DistantMembers {
        scenario.peer_links.round_trip_ms = draw.between(30.0, MAX_ROUND_TRIP_MS) as u32;
    }
    if theme == Theme::NearQuota {
        draw.data_near_quota(&mut scenario);
    } else {
        draw.data(&mut scenario);
    }
    draw.streams(&mut scenario);
    draw.maintenance(&mut scenario);
    if theme == Theme::None || (theme == Theme::NearQuota && draw.chance(40)) {
        draw.faults(&mut scenario);
    }
    if theme == Theme::DistantMembers || draw.chance(30) {
        let holder = draw.renewal_loop(&scenario);
        scenario.leases.push(holder);
    }
    scenario
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Theme {
    None,
    /// Long round trips, no fault, and a client that renews in a loop.
    DistantMembers,
    /// A database with mixed record sizes that takes most of its quota from the start.
    NearQuota,
}

struct Draw(fastrand::Rng);

impl Draw {
    fn chance(&mut self, percent: u32) -> bool {
        self.0.u32(..100) < percent
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.0.usize(..choices.len())]
    }

    /// Returns a value that is equally likely in each order of magnitude.
    fn between(&mut self, low: f64, high: f64) -> f64 {
        rounded(low * (high / low).powf(self.0.f64()))
    }

    /// Like [`Draw::between`], but half of the values lie in the quarter next to `ordinary`.
    fn near(&mut self, ordinary: f64, extreme: f64) -> f64 {
        rounded(ordinary * (extreme / ordinary).powf(self.0.f64().powi(2)))
    }

    fn cluster(&mut self, it: &mut Scenario) {
        it.voters = self.pick(&[1, 3, 3, 3, 3, 5]);
        it.learner = self.chance(15);
        it.tls = self.chance(25);
        let members = it.initial_members();
        if members > 1 && self.chance(50) {
            // A migration replaces one member after the other, and any of them may lead.
            let mut order: Vec<usize> = (0..members).collect();
            self.0.shuffle(&mut order);
            it.etcd_members = order.drain(..self.0.usize(1..members)).collect();
        }
        if self.chance(15) {
            let changed = self.pick(&[500, 2000, 5000]);
            let some = (0..members).filter(|_| self.0.bool());
            it.election_ms = some.map(|member| (member, changed)).collect();
        }
        if self.chance(25) {
            it.log_entries = 100;
        }
        if self.chance(70) {
            it.memory_mib = 64;
        }
    }

    fn disks_and_links(&mut self, it: &mut Scenario) {
        let common = self.near(2.0, 200.0);
        for member in 0..it.initial_members() {
            let own = self.chance(25).then(|| self.near(2.0, 200.0));
            it.sync_ms.insert(member, own.unwrap_or(common) as u32);
        }
        let members = it.initial_members();
        if members > 1 && self.chance(50) {
            it.peer_links = self.link();
        }
        for pair in (0..members).flat_map(|one| (0..one).map(move |other| [other, one])) {
            if self.chance(8) {
                it.pair_links.push((pair, self.link()));
            }
        }
        if self.chance(15) {
            it.client_links = self.link();
        }
    }

    fn link(&mut self) -> Link {
        let mbit = self.chance(50).then(|| self.near(1000.0, MIN_MBIT));
        Link {
            round_trip_ms: self.near(2.0, MAX_ROUND_TRIP_MS) as u32,
            mbit: mbit.unwrap_or(0.0) as u32,
        }
    }

    /// Draws the writes, the lists, and a quota that is in proportion to them.
    fn data(&mut self, it: &mut Scenario) {
        it.puts_per_s = self.near(5.0, 50.0).round();
        if self.chance(40) {
            let total = self.between(1e6, 30e6);
            let bytes = self.between(5e3, 500e3);
            it.preload = Preload {
                keys: rounded(total / bytes).min(2000.0) as u32,
                bytes: bytes as u32,
                neighbor_bytes: 0,
            };
            if self.chance(50) {
                let rate = self.near(1e6, 10e6).min(share_of([it.client_links]));
                it.lists_per_s = rounded(rate / it.preloaded_bytes());
            }
        }
        if self.chance(60) {
            it.writers.push(self.writer(it));
        }
        if it.preload.keys > 0 || !it.writers.is_empty() {
            let rate: f64 = it.writers.iter().map(Writer::peak_rate).sum();
            let written = rate * f64::from(it.seconds) * self.between(0.2, 2.0);
            let preloaded = it.preloaded_bytes() * self.between(2.0, 4.0);
            it.quota_mib = rounded((written + preloaded) / MIB).max(MIN_QUOTA_MIB) as u32;
        }
    }

    /// Draws a preload that takes 55 to 80% of the quota. Some records are just above half a page.
    fn data_near_quota(&mut self, it: &mut Scenario) {
        // etcd compacts 1,000 records at a time. With fewer in all, it often fills its quota too.
        let large = self.between(1e4, 3e4);
        let bytes = self.pick(&[2100.0, large, large, large, large, 6.0 * large]);
        let neighbor_bytes = self.pick(&[30, 300, 300, 2100]);
        // Each key's records waste about a page.
        let stored = bytes + 2.0 * f64::from(neighbor_bytes) + 4096.0;
        let total = self.between(15e6, 30e6);
        it.preload = Preload {
            keys: rounded(total / stored) as u32,
            bytes: bytes as u32,
            neighbor_bytes,
        };
        it.quota_mib = (total / self.between(0.68, 0.9) / MIB) as u32;
        it.puts_per_s = 5.0;
        // The batches of a compaction grow with the time of a sync.
        if self.chance(70) {
            let millis = self.between(16.0, 100.0) as u32;
            it.sync_ms.values_mut().for_each(|own| *own = millis);
        }
        if self.chance(40) {
            it.writers.push(Writer {
                per_s: rounded(1e5 / bytes).min(MAX_PUTS_PER_S / it.initial_members() as f64),
                bytes: bytes as u32,
                last_bytes: 0,
                keys: 3,
                burst: 0,
            });
        }
    }

    fn writer(&mut self, it: &Scenario) -> Writer {
        let members = it.initial_members() as f64;
        let links = it.pair_links.iter().map(|(_, link)| *link);
        // A leader receives the proposals of its followers, and they receive every entry.
        let limit = share_of(links.chain([it.peer_links, it.client_links]));
        let limit = limit.min(MAX_WRITTEN_PER_SYNC / slowest_sync_s(it));
        let rate = self.between(2e5, MAX_WRITTEN_PER_S / members).min(limit);
        let bytes = self.between(5e3, MAX_VALUE_BYTES);
        let per_s = rounded((rate / bytes).min(MAX_PUTS_PER_S / members));
        let first = self.chance(20).then(|| self.between(bytes / 100.0, bytes));
        // A burst must pass the thinnest link well within a request's deadline.
        let burst = self.chance(25).then(|| self.between(2.0, 100.0));
        let burst = burst
            .unwrap_or(0.0)
            .min(5.0 * per_s)
            .min(2.0 * limit / bytes);
        let keys = self
            .chance(85)
            .then(|| self.between(1.0, 1.0 + 10.0 * per_s));
        Writer {
            per_s,
            bytes: first.unwrap_or(bytes) as u32,
            last_bytes: first.map_or(0, |_| bytes as u32),
            keys: keys.unwrap_or(0.0) as u32,
            burst: burst as u32,
        }
    }

    /// A stream costs little, and shows only what happens at its own member. Every voter therefore
    /// gets lease holders and a quiet watcher.
    fn streams(&mut self, it: &mut Scenario) {
        it.leases = (0..it.voters)
            .map(|voter| self.holders(it, voter))
            .collect();
        let watchers = |kind, count, behind_s, member| Watchers {
            kind,
            count,
            behind_s,
            member,
        };
        it.watchers
            .push(watchers(Watched::Quiet, it.voters as u32, 0, None));
        if self.chance(50) {
            it.watchers
                .push(watchers(Watched::Quiet, 1, self.0.u32(1..=10), None));
        }
        // A thin link cannot carry the writes once more for each watcher.
        if it.client_links.mbit == 0 && self.chance(40) {
            let count = self.near(1.0, 3.0) as u32;
            let member = self.0.usize(..it.voters);
            it.watchers
                .push(watchers(Watched::Busy, count, 0, Some(member)));
        }
        if it.client_links.mbit == 0 && self.chance(30) {
            it.watchers
                .push(watchers(Watched::Busy, 1, self.0.u32(1..=10), None));
        }
    }

    fn holders(&mut self, it: &Scenario, member: usize) -> Holders {
        let ttl_s = self.pick(&[2, 3, 5, 10, 10, 10, 15, 30]);
        let clients = self.near(1.0, 20.0) as u32;
        // An etcd follower forwards the renewals of a stream one at a time, three times in each TTL.
        let per_client = ttl_s * 1000 / 6 / longest_round_trip_ms(it).max(1);
        // The renewals of all holders must not saturate the cores either.
        let most = (per_client * clients).min(20 * ttl_s);
        Holders {
            count: (self.between(10.0, 300.0) as u32).min(most).max(clients),
            ttl_s,
            clients,
            member: Some(member),
            in_loop: false,
        }
    }

    /// Draws a client that renews its leases in turn, in at most half of their TTL on etcd. If the
    /// leader will not change, it uses only that member, where a renewal needs no peer.
    fn renewal_loop(&mut self, it: &Scenario) -> Holders {
        let keeps_leader = it.faults.is_empty() && !it.rollback;
        let mut renewal_ms = it.client_links.round_trip_ms + 15;
        if !keeps_leader {
            renewal_ms += longest_round_trip_ms(it);
        }
        let ttl_s = self.pick(&[5, 10]);
        Holders {
            count: (self.between(100.0, 300.0) as u32).min(ttl_s * 1000 / 2 / renewal_ms),
            ttl_s,
            clients: 1,
            member: keeps_leader.then_some(0),
            in_loop: true,
        }
    }

    fn maintenance(&mut self, it: &mut Scenario) {
        if self.chance(80) {
            it.compaction = Some(Compaction {
                every_s: self
                    .between(2.0, 15.0)
                    .max(MIN_SYNCS_PER_COMPACTION * slowest_sync_s(it))
                    as u32,
                keeps_history: self.chance(50),
            });
        }
        for kind in [Maintenance::Defrag, Maintenance::Snapshot] {
            if self.chance(25) {
                it.commands.push(Command {
                    kind,
                    member: self.0.usize(..it.voters),
                    at_s: self.0.u32(10..30),
                });
            }
        }
    }

    fn faults(&mut self, it: &mut Scenario) {
        for _ in 0..self.pick(&[0, 0, 0, 1, 1, 1, 1, 2]) {
            it.faults.push(self.fault(it));
        }
        // etcd takes seconds to stop, and Stele does not. A fault during the restarts would therefore
        // meet other members in each run.
        if self.chance(30) && it.faults.is_empty() {
            let mut members: Vec<usize> = (0..it.initial_members()).collect();
            self.0.shuffle(&mut members);
            it.faults.push(Fault {
                kind: FaultKind::RollingRestart,
                members,
                at_s: self.0.u32(8..14),
                for_s: None,
            });
        }
        it.rollback = self.chance(20);
    }

    /// Draws a fault of a majority that is shorter than the advised TTL.
    fn quorum_loss(&mut self, it: &Scenario) -> Fault {
        let mut members: Vec<usize> = (0..it.voters).collect();
        self.0.shuffle(&mut members);
        members.truncate(it.voters / 2 + 1);
        Fault {
            kind: self.pick(&[FaultKind::Isolated, FaultKind::Pause, FaultKind::Crash]),
            members,
            at_s: self.0.u32(10..=14),
            for_s: Some(self.near(7.0, 1.0)),
        }
    }

    /// Draws a fault that leaves time before it to show that etcd sustains the load, and time after
    /// it for the recovery.
    fn fault(&mut self, it: &Scenario) -> Fault {
        if it.voters > 1 && self.chance(15) {
            return self.quorum_loss(it);
        }
        let slow_ms = self.between(100.0, 3000.0) as u32;
        let mut kinds = vec![
            FaultKind::Crash,
            FaultKind::Pause,
            FaultKind::ThrottledCpu,
            FaultKind::HungWal,
            FaultKind::HungDatabase,
            FaultKind::SlowWal(slow_ms),
            FaultKind::SlowDisk(slow_ms),
        ];
        if it.voters > 1 {
            kinds.extend([
                FaultKind::Crash,
                FaultKind::Isolated,
                self.pick(&[FaultKind::CannotSend, FaultKind::CannotReceive]),
                self.pick(&[FaultKind::CannotSendLarge, FaultKind::CannotReceiveLarge]),
                FaultKind::Separated,
                FaultKind::TunnelDown,
            ]);
        }
        let kind = self.pick(&kinds);
        let victim = if self.chance(50) {
            0
        } else {
            self.0.usize(..it.voters)
        };
        let mut members = vec![victim];
        if kind == FaultKind::Separated {
            members.push((victim + self.0.usize(1..it.voters)) % it.voters);
        }
        Fault {
            kind,
            members,
            at_s: self.0.u32(10..=14),
            for_s: Some(self.near(14.0, 0.3)),
        }
    }
}

/// Returns the bytes per second that one kind of traffic may use on the thinnest of `links`.
fn share_of(links: impl IntoIterator<Item = Link>) -> f64 {
    let limited = links.into_iter().map(|it| it.mbit).filter(|mbit| *mbit > 0);
    limited
        .min()
        .map_or(f64::MAX, |mbit| f64::from(mbit) * 125e3 * LINK_SHARE)
}

fn longest_round_trip_ms(scenario: &Scenario) -> u32 {
    let pairs = scenario
        .pair_links
        .iter()
        .map(|(_, link)| link.round_trip_ms);
    pairs.fold(scenario.peer_links.round_trip_ms, u32::max)
}

fn slowest_sync_s(scenario: &Scenario) -> f64 {
    f64::from(scenario.sync_ms.values().copied().max().unwrap_or(1)) / 1000.0
}

/// Rounds to two significant digits, so that a saved scenario is easy to read.
fn rounded(value: f64) -> f64 {
    format!("{value:.1e}").parse().unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<Scenario> {
        (0..2000).map(scenario).collect()
    }

    #[test]
    fn seed_always_gives_the_same_scenario() {
        assert_eq!(scenario(7), scenario(7));
        assert_ne!(scenario(7).sync_ms, scenario(8).sync_ms);
    }

    #[test]
    fn scenarios_stay_inside_the_supported_conditions() {
        for it in sample() {
            assert_eq!(it.problem(), None, "{it:?}");
            assert!(it.endpoints.is_empty() && it.memory_mib >= 64, "{it:?}");
            let links = it.pair_links.iter().map(|(_, link)| *link);
            for link in links.chain([it.peer_links, it.client_links]) {
                assert!(link.round_trip_ms <= 200, "{it:?}");
                assert!(link.mbit == 0 || link.mbit >= 10, "{it:?}");
                let written: f64 = it.writers.iter().map(Writer::peak_rate).sum();
                assert!(written < share_of([link]) * 1.1, "{it:?}");
            }
            let ends = it
                .faults
                .iter()
                .filter_map(|it| Some(f64::from(it.at_s) + it.for_s?));
            assert!(ends.fold(0.0, f64::max) + 10.0 < it.seconds.into());
        }
    }

    #[test]
    fn every_dimension_is_drawn_but_none_always() {
        type Has = fn(&Scenario) -> bool;
        let dimensions: [(&str, Has); 23] = [
            ("renewal loop", |it| it.leases.iter().any(|it| it.in_loop)),
            ("mixed records", |it| it.preload.neighbor_bytes > 0),
            ("lost quorum", |it| {
                let mut outages = it.faults.iter().filter(|it| {
                    matches!(
                        it.kind,
                        FaultKind::Isolated | FaultKind::Pause | FaultKind::Crash
                    )
                });
                outages.any(|fault| fault.members.len() > 1)
            }),
            ("one voter", |it| it.voters == 1),
            ("five voters", |it| it.voters == 5),
            ("learner", |it| it.learner),
            ("etcd leads", |it| it.etcd_members.contains(&0)),
            ("Stele leads etcd", |it| it.etcd_members.first() > Some(&0)),
            ("TLS", |it| it.tls),
            ("unequal timeouts", |it| {
                (1..it.voters).contains(&it.election_ms.len())
            }),
            ("unequal disks", |it| {
                it.sync_ms.values().any(|ms| *ms != it.sync_ms[&0])
            }),
            ("far pair", |it| {
                it.pair_links.iter().any(|it| it.1.round_trip_ms > 20)
            }),
            ("thin peer links", |it| {
                (1..100).contains(&it.peer_links.mbit)
            }),
            ("small budget", |it| it.memory_mib == 64),
            ("writes beyond the quota", |it| {
                let rate: f64 = it.writers.iter().map(Writer::peak_rate).sum();
                rate * f64::from(it.seconds) > f64::from(it.quota_mib) * MIB
            }),
            ("lists", |it| it.lists_per_s > 0.0),
            ("late watchers", |it| {
                it.watchers.iter().any(|it| it.behind_s > 0)
            }),
            ("compaction", |it| it.compaction.is_some()),
            ("commands", |it| it.commands.len() == 2),
            ("no fault", |it| it.faults.is_empty()),
            ("two faults", |it| it.faults.len() == 2),
            ("rolling restart", |it| {
                it.has_fault(|kind| kind == FaultKind::RollingRestart)
            }),
            ("rollback", |it| it.rollback),
        ];
        let sample = sample();
        for (name, has) in dimensions {
            let percent = 100 * sample.iter().filter(|it| has(it)).count() / sample.len();
            assert!((3..=85).contains(&percent), "{name}: {percent}%");
        }
    }

    #[test]
    fn some_scenarios_compact_many_mixed_records_on_slow_disks_without_a_fault() {
        let is_such = |it: &Scenario| {
            let is_mixed =
                (1..1000).contains(&it.preload.neighbor_bytes) && it.preload.bytes > 8000;
            let is_slow = it.sync_ms[&0] >= 16;
            let compacts = it.compaction.is_some() && it.preload.keys > 1000;
            is_mixed && is_slow && compacts && it.faults.is_empty()
        };
        let names: Vec<_> = sample()
            .into_iter()
            .filter(is_such)
            .map(|it| it.name)
            .collect();
        println!("{names:?}");
        assert!(names.len() >= 20);
    }

    #[test]
    fn most_values_are_ordinary_and_some_are_extreme() {
        let mut syncs: Vec<u32> = sample().iter().map(|it| it.sync_ms[&0]).collect();
        syncs.sort_unstable();
        assert!(syncs[syncs.len() / 2] < 10 && syncs[syncs.len() * 95 / 100] > 100);
    }
}
