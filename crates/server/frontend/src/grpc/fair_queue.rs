//! Admission of expensive requests, in turns by connection.
//!
//! Each connection may run requests up to a small allowance without waiting. Anything beyond that
//! needs room in a window that all connections share. Connections take turns for it, however many
//! requests they have queued. The window keeps the member's own FIFO queues short, and therefore the
//! latency of other clients low.
//!
//! The queue only delays. It never rejects a request, and never holds one back for long.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use threads::Charge;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::window::{Permit, Window};

/// Number of slots that connections are hashed to. Connections that collide share their turns.
const SLOT_COUNT: usize = 1024;
/// Cost of an empty request. Costs are in bytes.
const BASE_COST: u32 = 256;
/// Cost of one microsecond of execution: about what the write path moves in that time.
const COST_PER_MICROSECOND: u32 = 512;
/// Execution time that the base cost covers.
const FREE_EXECUTION_TIME: Duration = Duration::from_micros(100);
/// Execution cost from which a request counts as slow: 10 ms.
const SLOW_COST: u32 = 10_000 * COST_PER_MICROSECOND;
/// Number of slow requests that a connection runs concurrently.
const MAX_SLOW_REQUESTS: usize = 2;
/// Maximum total size of the waiting requests. Further requests bypass the queue.
const MAX_WAITING_BYTES: usize = 256 << 20;
/// Memory that a waiting call uses apart from its request message.
const CALL_OVERHEAD_BYTES: usize = 4096;

/// The limits of a [`FairQueue`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Total cost of the requests that one connection runs without using the window.
    pub allowance: u32,
    /// Total cost of all other requests that run concurrently.
    pub window: u32,
    /// Time after which a request loses its room in the window. It may be waiting for something else,
    /// such as a distant member or an election, and must not hold up the queue meanwhile.
    pub hold_time: Duration,
    /// Time after which a waiting request runs anyway.
    pub max_wait: Duration,
}

/// The state of the connections that hash to one slot.
#[derive(Debug)]
struct Slot {
    /// The part of the allowance that is in use.
    used: AtomicU32,
    /// The execution costs of the last two requests.
    recent: [AtomicU32; 2],
    /// Limits the slow requests, which outlast their room in the window.
    slow: Semaphore,
}

impl Slot {
    fn new() -> Self {
        Self {
            used: AtomicU32::new(0),
            recent: Default::default(),
            slow: Semaphore::new(MAX_SLOW_REQUESTS),
        }
    }

    /// Estimates the execution cost of the next request. The lower of the recent costs counts, so
    /// that one slow request does not throttle a connection.
    fn execution_cost(&self) -> u32 {
        let [last, previous] = &self.recent;
        last.load(Relaxed).min(previous.load(Relaxed))
    }
}

/// A share of a connection's allowance, released on drop.
struct Allowed<'a>(&'a Slot, u32);

impl Drop for Allowed<'_> {
    fn drop(&mut self) {
        self.0.used.fetch_sub(self.1, Relaxed);
    }
}

/// Limits the concurrency of one kind of work, and shares it between connections.
#[derive(Debug)]
pub(super) struct FairQueue {
    limits: Limits,
    slots: Box<[Slot]>,
    window: Window,
}

impl FairQueue {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            slots: (0..SLOT_COUNT).map(|_| Slot::new()).collect(),
            window: Window::new(limits.window, limits.hold_time),
        }
    }

    /// Runs `work`, for a request of `bytes` from `client`, when it is its turn.
    pub async fn run<T>(
        &self,
        client: Option<SocketAddr>,
        bytes: usize,
        work: Pin<&mut (impl Future<Output = T> + Send)>,
    ) -> T {
        let lane = lane(client);
        let (slot, cost) = (&self.slots[lane], self.cost(lane, bytes));
        let add = |used: u32| {
            used.checked_add(cost)
                .filter(|sum| *sum <= self.limits.allowance)
        };
        if slot.used.fetch_update(Relaxed, Relaxed, add).is_err() {
            // Boxed, to keep the future of every call small.
            return Box::pin(self.run_in_window(lane, bytes, work)).await;
        }
        let _allowed = Allowed(slot, cost);
        work.await
    }

    /// Records how long the member took to execute a request from `client`, without waiting times.
    pub fn record_execution(&self, client: Option<SocketAddr>, took: Duration) {
        let micros = took.saturating_sub(FREE_EXECUTION_TIME).as_micros();
        let cost = u32::try_from(micros * u128::from(COST_PER_MICROSECOND)).unwrap_or(u32::MAX);
        let [last, previous] = &self.slots[lane(client)].recent;
        previous.store(last.load(Relaxed), Relaxed);
        last.store(cost, Relaxed);
    }

    /// Waits for room for `bytes` in the window. Returns `None` after the maximum wait.
    pub async fn reserve(&self, client: Option<SocketAddr>, bytes: usize) -> Option<Permit> {
        let lane = lane(client);
        let permit = self.window.acquire(lane, self.cost(lane, bytes));
        timeout(self.limits.max_wait, permit).await.ok()
    }

    async fn run_in_window<T>(
        &self,
        lane: usize,
        bytes: usize,
        work: Pin<&mut (dyn Future<Output = T> + Send)>,
    ) -> T {
        let mut waiting = Charge::<Self>::default();
        waiting.set(bytes + CALL_OVERHEAD_BYTES);
        let admit = async {
            let slot = &self.slots[lane];
            let slow = match slot.execution_cost() {
                SLOW_COST.. => slot.slow.acquire().await.ok(),
                _ => None,
            };
            // The requests before this one may have turned out to be fast.
            let slow = slow.filter(|_| slot.execution_cost() >= SLOW_COST);
            (
                slow,
                self.window.acquire(lane, self.cost(lane, bytes)).await,
            )
        };
        let _permits = if Charge::<Self>::total() <= MAX_WAITING_BYTES {
            timeout(self.limits.max_wait, admit).await.ok()
        } else {
            None
        };
        drop(waiting);
        // Work that never waits would otherwise finish before any other request is counted, and keep
        // this thread from its other connections.
        tokio::task::yield_now().await;
        work.await
    }

    /// Estimates the cost of a request. Its execution takes at most a quarter of the window, so that a
    /// connection's slow requests leave room for others.
    fn cost(&self, lane: usize, bytes: usize) -> u32 {
        let execution = self.slots[lane].execution_cost();
        let fixed = BASE_COST + execution.min(self.limits.window / 4);
        u32::try_from(bytes).map_or(u32::MAX, |bytes| bytes.saturating_add(fixed))
    }
}

/// Returns the number of a connection's slot. Nearby ports of one host never collide.
fn lane(client: Option<SocketAddr>) -> usize {
    let Some(client) = client else { return 0 };
    let host = match client.ip() {
        IpAddr::V4(host) => host.to_bits(),
        IpAddr::V6(host) => (host.to_bits() ^ (host.to_bits() >> 64)) as u32,
    };
    // Linux prefers even ports for outgoing connections.
    let port = usize::from(client.port());
    let offset = port / 2 + port % 2 * (SLOT_COUNT / 2);
    ((host.wrapping_mul(0x9e37_79b9) >> 16) as usize + offset) % SLOT_COUNT
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::join_all;
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    const LIMITS: Limits = Limits {
        allowance: 4096,
        window: 100_000,
        hold_time: Duration::from_millis(1),
        max_wait: Duration::from_hours(1),
    };
    const LARGE: usize = 90_000;

    fn client(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    /// Sends requests, given by port, number and size, that never finish. Returns the ports of the
    /// first `count` that start, in ascending order.
    async fn first_started(
        queue: &FairQueue,
        sent: &[(u16, usize, usize)],
        count: usize,
    ) -> Vec<u16> {
        let (started, mut starts) = unbounded_channel();
        let request = |(port, bytes)| {
            let started = started.clone();
            async move {
                let work = pin!(async move {
                    started.send(port).unwrap();
                    std::future::pending::<()>().await;
                });
                queue.run(Some(client(port)), bytes, work).await;
            }
        };
        let each = |&(port, number, bytes)| std::iter::repeat_n((port, bytes), number);
        let mut ports = Vec::new();
        let receive = async {
            for _ in 0..count {
                ports.push(starts.recv().await.unwrap());
            }
        };
        tokio::select! {
            _ = join_all(sent.iter().flat_map(each).map(request)) => unreachable!(),
            () = receive => {}
        }
        ports.sort_unstable();
        ports
    }

    #[tokio::test]
    async fn small_requests_pass_a_flood() {
        let hold_time = LIMITS.max_wait;
        let queue = FairQueue::new(Limits {
            hold_time,
            ..LIMITS
        });
        let sent = [(2, 20, LARGE), (4, 3, 100)];
        assert_eq!(first_started(&queue, &sent, 4).await, [2, 4, 4, 4]);
        // Canceled requests release their allowance.
        assert!(queue.slots.iter().all(|slot| slot.used.load(Relaxed) == 0));
    }

    #[tokio::test]
    async fn large_requests_take_turns_even_if_none_finishes() {
        let queue = FairQueue::new(LIMITS);
        let started = first_started(&queue, &[(2, 20, LARGE), (4, 2, LARGE)], 10).await;
        assert_eq!(started, [2, 2, 2, 2, 2, 2, 2, 2, 4, 4]);
    }

    #[tokio::test]
    async fn repeatedly_slow_requests_are_limited_and_leave_room() {
        let queue = FairQueue::new(LIMITS);
        let cost_after = |millis| {
            queue.record_execution(Some(client(2)), Duration::from_millis(millis));
            queue.cost(lane(Some(client(2))), 0)
        };
        assert_eq!(cost_after(50), BASE_COST);
        assert!(cost_after(50) > LIMITS.allowance);
        let started = first_started(&queue, &[(2, 20, 0), (4, 4, LARGE)], 6).await;
        assert_eq!(started, [2, 2, 4, 4, 4, 4]);
        assert_eq!(cost_after(0), BASE_COST);
    }

    #[tokio::test]
    async fn waiting_ends_after_the_maximum() {
        let (max_wait, hold_time) = (LIMITS.hold_time, LIMITS.max_wait);
        let queue = FairQueue::new(Limits {
            hold_time,
            max_wait,
            ..LIMITS
        });
        let held = queue.reserve(Some(client(2)), 10 * LARGE).await;
        assert!(held.is_some());
        assert!(queue.reserve(Some(client(4)), 1).await.is_none());
    }
}
