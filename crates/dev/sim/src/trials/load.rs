//! Client load during a trial, and the measurement of what the cluster makes of it.

use crate::node::ELECTION_TIMEOUT;
use crate::world::{MS, World};

/// The shortest election timeout of any member, in microseconds.
pub(super) const ELECTION: u64 = ELECTION_TIMEOUT.as_micros() as u64;
/// The members' request timeout, in microseconds.
pub(super) const REQUEST_TIMEOUT: u64 = 7 * ELECTION;
/// Number of keys that a load writes.
const KEY_COUNT: u64 = 6;
/// The share of requests that must succeed. A leader change fails those in flight.
const MIN_SERVED_PERCENT: usize = 90;

/// Requests at a fixed rate, however many are in flight.
pub(super) struct Load {
    /// The members that get the requests; if empty, the current leader.
    pub members: Vec<usize>,
    /// Time between two requests, in microseconds.
    pub interval: u64,
    /// Bytes added to each value.
    pub padding: usize,
    /// The share of linearizable reads.
    pub read_percent: usize,
    /// Whether each write has a key of its own.
    pub has_distinct_keys: bool,
}

impl Load {
    /// Returns a few small writes per election timeout, sent to the leader.
    pub fn light() -> Self {
        Self {
            members: Vec::new(),
            interval: 40 * MS,
            padding: 0,
            read_percent: 0,
            has_distinct_keys: false,
        }
    }

    /// Returns writes that fill the in-memory log within a second.
    pub fn heavy() -> Self {
        Self {
            interval: 10 * MS,
            padding: 900,
            ..Self::light()
        }
    }
}

/// The requests and terms since the start of a measurement.
pub(super) struct Meter {
    /// Index of the first operation in the client history.
    first: usize,
    /// Includes the requests for which no member was available.
    pub sent: usize,
    term: u64,
    elections: usize,
}

/// The terms that an election may take. Random timeouts split about one vote in a hundred.
const MAX_TERMS_PER_ELECTION: u64 = 4;

impl Meter {
    pub fn start(world: &World) -> Self {
        Self {
            first: world.clients.history.ops.len(),
            sent: 0,
            term: world.term(),
            elections: world.oracle.elections(),
        }
    }

    /// Sends `load` for `duration` microseconds.
    pub fn drive(&mut self, world: &mut World, load: &Load, duration: u64) {
        self.drive_until(world, load, duration, |_, _| false);
    }

    /// Sends `load` until `done` holds, for at most `timeout` microseconds. Returns whether it
    /// holds.
    pub fn drive_until(
        &mut self,
        world: &mut World,
        load: &Load,
        timeout: u64,
        done: impl Fn(&World, &Self) -> bool,
    ) -> bool {
        let deadline = world.now + timeout;
        while !done(world, self) {
            if world.now >= deadline || !world.oracle.is_clean() {
                return false;
            }
            self.send(world, load);
            world.run_until(world.now + load.interval);
        }
        true
    }

    fn send(&mut self, world: &mut World, load: &Load) {
        self.sent += 1;
        let member = if load.members.is_empty() {
            world.healthy_voter()
        } else {
            Some(world.rng.pick(&load.members))
        };
        let key = if load.has_distinct_keys {
            KEY_COUNT + self.sent as u64
        } else {
            world.rng.below(KEY_COUNT)
        };
        let reads = world.rng.chance(load.read_percent);
        match member {
            Some(member) if reads => world.send_read(member, false, 0),
            Some(member) => world.send_padded_put(member, key, load.padding),
            None => {}
        }
    }

    /// Returns the number of requests that have succeeded so far.
    pub fn served(&self, world: &World) -> usize {
        let ops = world.clients.history.ops[self.first..].iter();
        ops.filter(|op| op.response.is_some()).count()
    }

    /// Waits for the requests in flight, and fails unless nearly all requests have succeeded.
    pub fn require_service(&self, world: &mut World) -> Result<(), String> {
        let deadline = world.now + REQUEST_TIMEOUT;
        while self.served(world) < self.sent && world.now < deadline {
            world.run_until(world.now + ELECTION);
        }
        let served = self.served(world);
        let sent = self.sent;
        tracing::info!(
            served,
            sent,
            terms = self.new_terms(world),
            "measured a trial"
        );
        if served * 100 < sent * MIN_SERVED_PERCENT {
            return Err(format!("only {served} of {sent} requests are served"));
        }
        Ok(())
    }

    pub fn new_terms(&self, world: &World) -> u64 {
        world.term().saturating_sub(self.term)
    }

    /// Fails if more than `max` leaders have been elected, or if their elections took too many terms.
    pub fn limit_elections(&self, world: &World, max: usize) -> Result<(), String> {
        let won = world.oracle.elections() - self.elections;
        let terms = self.new_terms(world);
        if won > max || terms > max as u64 * MAX_TERMS_PER_ELECTION {
            return Err(format!(
                "{won} leaders are elected in {terms} new terms, where {max} are allowed"
            ));
        }
        Ok(())
    }
}

impl World {
    /// Writes until a write succeeds, and fails after `timeout` microseconds.
    pub(super) fn require_write_within(&mut self, load: &Load, timeout: u64) -> Result<(), String> {
        let is_served = |world: &World, meter: &Meter| meter.served(world) > 0;
        if Meter::start(self).drive_until(self, load, timeout, is_served) {
            return Ok(());
        }
        Err(format!("no write succeeds within {} ms", timeout / MS))
    }
}
