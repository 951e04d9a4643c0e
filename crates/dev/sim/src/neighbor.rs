//! A second cluster with `--auto-join`, to which a stale address can lead.
//!
//! It is a world of its own, with one member that has the name of this cluster's first. The two
//! worlds exchange only the requests that need no cluster ID, because the transport rejects the rest.
//! The trial of a split has a second world too, whose cluster ID is the same.

use std::mem;

use crate::node::{Outgoing, Request};
use crate::script::{InjectedBug, Script};
use crate::world::{Event, MS, World};

/// The member number that stands for any process of the other world.
pub(crate) const FOREIGN: usize = usize::MAX;
/// The peer URL of the second cluster's member. Nothing connects to it.
const URL: &str = "http://127.0.0.1:59000";
/// Interval between two exchanges, in microseconds.
const EXCHANGE_INTERVAL: u64 = 5 * MS;
/// How long the second cluster runs after the last address was corrected, in microseconds.
const LINGER_TIME: u64 = 300 * MS;

impl World {
    /// Lets new requests to a member's address reach the second cluster, until `until`.
    pub fn misdirect(&mut self, member: usize, until: u64) {
        self.report.faults += 1;
        self.hosts[member].misdirected_until = until;
        if self.neighbor.is_none() {
            self.neighbor = Some(Box::new(self.start_neighbor()));
            self.schedule(self.now, Event::Exchange);
        }
    }

    fn start_neighbor(&mut self) -> Self {
        let script = Script {
            seed: self.rng.bits(),
            initial_members: 1,
            injected_bug: InjectedBug::Nothing,
            steps: vec![crate::generate::auto_join_step(1)],
        };
        let mut neighbor = self.second_world(&script);
        URL.clone_into(&mut neighbor.hosts[0].url);
        neighbor.run(&script);
        neighbor.wait_until("the cluster has formed", Self::has_converged);
        neighbor
    }

    /// Creates the world of a second cluster, whose members have not started yet.
    pub fn second_world(&self, script: &Script) -> Self {
        let dir = self.dir.join(format!("neighbor{}", script.seed));
        std::fs::create_dir(&dir).expect("a directory for the second cluster");
        Self::new(script, &dir)
    }

    /// Ends the run of a second cluster, and adopts its violations.
    pub fn end_second_world(&self, other: Self) {
        for violation in other.report().violations {
            self.oracle
                .report_violation(format!("in the second cluster: {violation}"));
        }
    }

    /// Runs both worlds for `duration` microseconds. Each serves the other's requests by their URLs.
    pub fn run_beside(&mut self, other: &mut Self, duration: u64) {
        for _ in 0..duration / EXCHANGE_INTERVAL {
            for item in mem::take(&mut self.exports) {
                other.import(item, None);
            }
            other.run_until(other.now + EXCHANGE_INTERVAL);
            for item in mem::take(&mut other.exports) {
                self.import(item, None);
            }
            self.run_until(self.now + EXCHANGE_INTERVAL);
        }
    }

    /// Sends a request out of this world.
    pub fn export(&mut self, request: Request) {
        if request.is_for_any_cluster || self.is_split {
            self.exports.push(Outgoing::Request(request));
        }
    }

    /// Runs the second cluster for a moment, and checks that it has admitted no member.
    pub fn exchange(&mut self) {
        let Some(mut neighbor) = self.neighbor.take() else {
            return;
        };
        for item in mem::take(&mut self.exports) {
            self.report.misdirected += 1;
            neighbor.import(item, Some(0));
        }
        neighbor.run_until(neighbor.now + EXCHANGE_INTERVAL);
        for item in mem::take(&mut neighbor.exports) {
            self.import(item, None);
        }
        if neighbor.oracle.additions().0 > 0 {
            self.oracle
                .report_violation("a member has joined a foreign cluster".to_owned());
        }
        let is_needed = self
            .hosts
            .iter()
            .any(|host| self.now < host.misdirected_until + LINGER_TIME);
        if is_needed && neighbor.oracle.is_clean() {
            self.neighbor = Some(neighbor);
            return self.schedule(self.now + EXCHANGE_INTERVAL, Event::Exchange);
        }
        self.end_second_world(*neighbor);
    }

    /// Delivers an item from the other world. A request goes to `target`, or else by its URL.
    fn import(&mut self, item: Outgoing, target: Option<usize>) {
        match item {
            Outgoing::Request(request) => {
                if let Some(to) = target.or_else(|| self.host_at(&request.url)) {
                    self.serve(FOREIGN, to, request);
                }
            }
            Outgoing::Response(_, respond) => {
                respond();
                (0..self.hosts.len()).for_each(|member| self.settle(member));
            }
            Outgoing::Message(_) | Outgoing::Snapshot(_) => {
                unreachable!("Raft stays in its cluster")
            }
        }
    }
}
