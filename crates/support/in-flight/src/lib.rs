//! Accounting of the memory that requests and responses hold while they are in flight.
//!
//! A server has two pools, [`InFlight::requests`] and [`InFlight::responses`], so that clients that
//! do not read cannot block writes, and the reverse. Both are shares of the memory budget, and belong
//! to the server's [thread group](threads::Group). Memory is counted in one of two ways:
//!
//! * A [`Reservation`] waits for room before the memory is allocated.
//! * A [`Charge`] counts memory that exists already, and never waits.
//!
//! A pool takes nothing back. Each holder watches its own client, and gives up if the client stalls
//! while the pool [is contended](InFlight::is_contended). The crate's README has those rules.
//!
//! Amounts below 16 KiB per call or connection are not counted, so small requests touch no shared
//! state.
//!
//! Architecture invariant: Raft, apply, lease renewals and health checks never wait for a pool.

mod charge;
mod queue;
mod reservation;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, AtomicUsize};
use std::time::Duration;

use primitives::Mutex;

pub use charge::Charge;
pub use reservation::{Demand, Rejected, Reservation};

/// The time for which a client may read nothing of a response while [`InFlight::responses`] is
/// contended.
pub const READER_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The budget of a process that sets none.
const DEFAULT_BUDGET_BYTES: u64 = 1 << 30;

/// The number of this process's pools that are [busy](InFlight::is_busy).
static BUSY_POOLS: AtomicIsize = AtomicIsize::new(0);

/// Returns whether any pool of this process is [busy](InFlight::is_busy). It neither locks nor
/// allocates, so an allocator may call it.
pub fn is_any_pool_busy() -> bool {
    BUSY_POOLS.load(Relaxed) > 0
}

/// A pool of memory. Clones refer to the same pool.
#[derive(Clone, Debug)]
pub struct InFlight(Arc<Pool>);

#[derive(Debug, Default)]
struct Pool {
    limit: AtomicUsize,
    charged: AtomicUsize,
    /// Changes only while `queue` is locked, as do `waiting` and `deferred`.
    reserved: AtomicUsize,
    waiting: AtomicUsize,
    deferred: AtomicUsize,
    evictions: AtomicU64,
    shortages: AtomicU64,
    is_busy: AtomicBool,
    queue: Mutex<queue::Queue>,
}

/// The pools of one server.
struct Pools {
    requests: InFlight,
    responses: InFlight,
}

impl Pools {
    /// Each pool can exceed its limit by what clients send or hold before they are throttled, so the
    /// limits leave a part of the budget free.
    fn set_budget(&self, bytes: u64) {
        let quarter = usize::try_from(bytes / 4).unwrap_or(usize::MAX / 4);
        self.requests.0.limit.store(quarter, Relaxed);
        self.responses.0.limit.store(quarter, Relaxed);
    }
}

impl Default for Pools {
    fn default() -> Self {
        let pools = Self {
            requests: InFlight::new(0),
            responses: InFlight::new(0),
        };
        pools.set_budget(DEFAULT_BUDGET_BYTES);
        pools
    }
}

/// Sizes the pools of the calling thread's server for a memory budget.
pub fn set_budget(bytes: u64) {
    threads::local::<Pools>().set_budget(bytes);
}

/// The state of a pool, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The size of the pool in bytes.
    pub limit: usize,
    /// The bytes that are charged or reserved.
    pub used: usize,
    /// The number of reservations that wait for room.
    pub waiting: usize,
}

impl InFlight {
    /// Creates a pool of `limit` bytes that belongs to no server.
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Pool {
            limit: AtomicUsize::new(limit),
            ..Pool::default()
        }))
    }

    /// Returns the pool for requests of the calling thread's server.
    pub fn requests() -> Self {
        threads::local::<Pools>().requests.clone()
    }

    /// Returns the pool for responses and watch events of the calling thread's server.
    pub fn responses() -> Self {
        threads::local::<Pools>().responses.clone()
    }

    /// Counts `bytes` until the result is dropped.
    pub fn charge(&self, bytes: usize) -> Charge {
        Charge::new(self.clone(), bytes)
    }

    /// Waits for room for `bytes`, outside any client's share. A reservation of any size is granted
    /// once it is the only one.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        let mut reservation = Reservation::new(self.clone(), None, bytes, false);
        // Only the waiters of `enqueue` are ever rejected.
        let _ = std::future::poll_fn(|cx| reservation.poll_granted(cx)).await;
        reservation
    }

    /// Requests room for `bytes` on behalf of `client`, whose data is buffered meanwhile. The caller
    /// must wait for [`Reservation::poll_granted`]. All callers without an address are one client.
    pub fn enqueue(&self, client: Option<SocketAddr>, bytes: usize) -> Reservation {
        Reservation::new(self.clone(), client, bytes, true)
    }

    /// Returns whether more than a quarter of the pool is used. Memory that is kept only for speed
    /// should then not grow.
    pub fn is_busy(&self) -> bool {
        self.0.is_busy.load(Relaxed)
    }

    /// Returns whether the limit is exceeded. Work that can wait should then do so.
    pub fn is_full(&self) -> bool {
        self.0.used() > self.0.limit.load(Relaxed)
    }

    /// Returns whether memory that a stalled client holds is needed by others.
    pub fn is_contended(&self) -> bool {
        self.is_full() || self.usage().waiting > 0
    }

    /// Returns whether the charges alone exceed the limit by half. Waiting no longer bounds the
    /// memory then, and the clients that hold the most must be rejected.
    pub fn is_overdrawn(&self) -> bool {
        self.0.charged.load(Relaxed) > self.0.limit.load(Relaxed) / 2 * 3
    }

    /// Records that a call is held back for lack of memory. A charge that grows in a full pool does
    /// so by itself.
    pub fn record_shortage(&self) {
        self.0.shortages.fetch_add(1, Relaxed);
    }

    /// Returns the number of shortages so far. The calls of a client that pauses cause none, so a
    /// change means that other clients need memory.
    pub fn shortages(&self) -> u64 {
        self.0.shortages.load(Relaxed)
    }

    /// Counts a call or connection that was ended to free memory.
    pub fn record_eviction(&self) {
        self.0.evictions.fetch_add(1, Relaxed);
    }

    /// Returns the number of evictions since the last call.
    pub fn take_evictions(&self) -> u64 {
        self.0.evictions.swap(0, Relaxed)
    }

    /// Returns the state of the pool.
    pub fn usage(&self) -> Usage {
        Usage {
            limit: self.0.limit.load(Relaxed),
            used: self.0.used(),
            waiting: self.0.waiting.load(Relaxed) + self.0.deferred.load(Relaxed),
        }
    }
}

impl Pool {
    fn used(&self) -> usize {
        self.charged.load(SeqCst) + self.reserved.load(SeqCst)
    }

    /// Updates `is_busy` after a change.
    fn track_usage(&self) {
        // Check again after each update, because a concurrent change may have seen the old state.
        // One thread writes a size and reads the flag while another does the reverse. Only `SeqCst`
        // on all four accesses guarantees that one of them sees the other's write.
        while let is_busy = self.used() > self.limit.load(Relaxed) / 4
            && self.is_busy.load(SeqCst) != is_busy
        {
            if self.is_busy.swap(is_busy, SeqCst) != is_busy {
                BUSY_POOLS.fetch_add(if is_busy { 1 } else { -1 }, Relaxed);
            }
        }
    }

    /// Returns whether a reservation of `bytes` can be granted. Half of the pool is available
    /// whatever the charges are, because they include the buffered data of the waiters themselves.
    fn has_room(&self, bytes: usize) -> bool {
        let reserved = self.reserved.load(Relaxed);
        reserved == 0
            || reserved + bytes <= self.half()
            || self.used() + bytes <= self.limit.load(Relaxed)
    }

    fn half(&self) -> usize {
        self.limit.load(Relaxed) / 2
    }
}

#[cfg(test)]
mod tests;
