//! Heavy-hitters sketch: the Space-Saving algorithm, ranked by time and by bytes at once.

use std::ops::{AddAssign, SubAssign};

/// Length to which names are truncated.
pub(crate) const MAX_NAME_BYTES: usize = 96;

/// The traffic of one name.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Counts {
    pub requests: f64,
    pub nanos: f64,
    pub received: f64,
    pub sent: f64,
    pub watched: f64,
}

impl Counts {
    pub fn bytes(&self) -> f64 {
        self.received + self.sent
    }

    /// Returns the largest of the shares of the requests, the time and the bytes of `total`.
    pub fn share_of(&self, total: &Self) -> f64 {
        let share = |part: f64, whole: f64| part / whole.max(1.0);
        let time = share(self.nanos, total.nanos);
        let bytes = share(self.bytes(), total.bytes());
        time.max(bytes).max(share(self.requests, total.requests))
    }

    fn combine(&mut self, other: Self, op: fn(f64, f64) -> f64) {
        self.requests = op(self.requests, other.requests);
        self.nanos = op(self.nanos, other.nanos);
        self.received = op(self.received, other.received);
        self.sent = op(self.sent, other.sent);
        self.watched = op(self.watched, other.watched);
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.combine(other, |a, b| a + b);
    }
}

impl SubAssign for Counts {
    /// Stops at zero.
    fn sub_assign(&mut self, other: Self) {
        self.combine(other, |a, b| (a - b).max(0.0));
    }
}

#[derive(Clone, Debug)]
struct Slot {
    name: [u8; MAX_NAME_BYTES],
    length: u8,
    /// The traffic since the name took the slot: a lower bound on its true traffic.
    counts: Counts,
    /// The traffic of all names that have had the slot: an upper bound.
    rank: Counts,
}

/// Up to `N` names with their traffic. A new name replaces the one with the least.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sketch<const N: usize> {
    /// The hash of each slot's name, apart from the slots so that a lookup reads few cache lines.
    hashes: Vec<u64>,
    slots: Vec<Slot>,
}

impl<const N: usize> Sketch<N> {
    /// Adds traffic to the name with this hash. `name` is called only if it has no slot yet.
    /// `total` is the traffic of all names.
    pub fn add<B: AsRef<[u8]>>(
        &mut self,
        hash: u64,
        name: impl FnOnce() -> B,
        counts: Counts,
        total: &Counts,
    ) {
        let known = self.hashes.iter().position(|known| *known == hash);
        let at = known.unwrap_or_else(|| self.insert(hash, name().as_ref(), total));
        self.slots[at].counts += counts;
        self.slots[at].rank += counts;
    }

    fn insert(&mut self, hash: u64, name: &[u8], total: &Counts) -> usize {
        let length = name.len().min(MAX_NAME_BYTES);
        let mut slot = Slot {
            name: [0; MAX_NAME_BYTES],
            length: length as u8,
            counts: Counts::default(),
            rank: Counts::default(),
        };
        slot.name[..length].copy_from_slice(&name[..length]);
        if self.slots.len() < N {
            self.hashes.push(hash);
            self.slots.push(slot);
            return self.slots.len() - 1;
        }
        let shares = self.slots.iter().map(|slot| slot.rank.share_of(total));
        let least = shares.enumerate().min_by(|a, b| a.1.total_cmp(&b.1));
        let at = least.map_or(0, |(at, _)| at);
        slot.rank = self.slots[at].rank;
        self.hashes[at] = hash;
        self.slots[at] = slot;
        at
    }

    /// Returns each name with the lower bound on its traffic.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], Counts)> {
        let slots = self.slots.iter();
        slots.map(|slot| (&slot.name[..slot.length.into()], slot.counts))
    }
}
