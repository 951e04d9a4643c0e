//! Admission of expensive requests, in turns by connection.
//!
//! Each connection may run requests up to a small allowance without waiting. Anything beyond that
//! needs room in a window that all connections share. Only one request per connection waits for the
//! window at a time, so connections take turns however many requests they have queued. The window
//! keeps the member's own FIFO queues short, and therefore the latency of other clients low.
//!
//! The queue only delays. It never rejects a request, and never holds one back for long.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use threads::Charge;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};

/// Number of slots that connections are hashed to. Connections that collide share their turns.
const SLOT_COUNT: usize = 1024;
/// Cost of an empty request. Costs are in bytes.
const BASE_COST: u32 = 256;
/// Cost of one microsecond of execution: about what the write path moves in that time.
const COST_PER_MICROSECOND: u32 = 512;
/// Execution time that the base cost covers.
const FREE_EXECUTION_TIME: Duration = Duration::from_micros(100);
/// Minimum time for which a request keeps its share of the window.
const MIN_HOLD_TIME: Duration = Duration::from_millis(20);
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
    /// Time after which a waiting request runs anyway.
    pub max_wait: Duration,
}

/// The state of the connections that hash to one slot.
#[derive(Debug, Default)]
struct Slot {
    /// The part of the allowance that is in use.
    used: AtomicU32,
    /// The execution costs of the last two requests.
    recent: [AtomicU32; 2],
    /// Held by the request that waits for the window.
    turn: Mutex<()>,
}

impl Slot {
    /// Estimates the cost of a request. The lower of the recent execution costs counts, so that one
    /// slow request does not throttle a connection.
    fn cost(&self, bytes: usize) -> u32 {
        let execution = self.recent[0]
            .load(Relaxed)
            .min(self.recent[1].load(Relaxed));
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        bytes.saturating_add(BASE_COST).saturating_add(execution)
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
    window: Arc<Semaphore>,
}

impl FairQueue {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            slots: (0..SLOT_COUNT).map(|_| Slot::default()).collect(),
            window: Arc::new(Semaphore::new(limits.window as usize)),
        }
    }

    /// Runs `work`, for a request of `bytes` from `client`, when it is its turn.
    pub async fn run<T>(
        &self,
        client: Option<SocketAddr>,
        bytes: usize,
        work: Pin<&mut (impl Future<Output = T> + Send)>,
    ) -> T {
        let slot = self.slot(client);
        let cost = slot.cost(bytes);
        let add = |used: u32| {
            used.checked_add(cost)
                .filter(|sum| *sum <= self.limits.allowance)
        };
        if slot.used.fetch_update(Relaxed, Relaxed, add).is_err() {
            // Boxed, to keep the future of every call small.
            return Box::pin(self.run_in_window(slot, bytes, work)).await;
        }
        let _allowed = Allowed(slot, cost);
        work.await
    }

    /// Records how long the member took to execute a request from `client`, without waiting times.
    pub fn record_execution(&self, client: Option<SocketAddr>, took: Duration) {
        let micros = took.saturating_sub(FREE_EXECUTION_TIME).as_micros();
        let cost = u32::try_from(micros * u128::from(COST_PER_MICROSECOND)).unwrap_or(u32::MAX);
        let [last, previous] = &self.slot(client).recent;
        previous.store(last.load(Relaxed), Relaxed);
        last.store(cost, Relaxed);
    }

    /// Waits for room for `bytes` in the window. Returns `None` after the maximum wait.
    pub async fn reserve(
        &self,
        client: Option<SocketAddr>,
        bytes: usize,
    ) -> Option<OwnedSemaphorePermit> {
        let (permit, _) = self.wait(self.slot(client), bytes).await?;
        Some(permit)
    }

    async fn run_in_window<T>(
        &self,
        slot: &Slot,
        bytes: usize,
        mut work: Pin<&mut (dyn Future<Output = T> + Send)>,
    ) -> T {
        let mut waiting = Charge::<Self>::default();
        waiting.set(bytes + CALL_OVERHEAD_BYTES);
        let admitted = if Charge::<Self>::total() <= MAX_WAITING_BYTES {
            self.wait(slot, bytes).await
        } else {
            None
        };
        drop(waiting);
        if let Some((_permit, cost)) = admitted {
            // Work that never waits would otherwise finish before any other request is counted, and
            // keep this thread from its other connections.
            tokio::task::yield_now().await;
            // A request that takes ten times its estimate is waiting for something else, such as a
            // distant member or an election. It must not hold up the queue meanwhile.
            let estimate = Duration::from_micros((cost / COST_PER_MICROSECOND).into());
            let hold = MIN_HOLD_TIME.max(10 * estimate);
            if let Ok(result) = tokio::time::timeout(hold, &mut work).await {
                return result;
            }
        }
        work.await
    }

    /// Waits for the connection's turn and then for room. Returns the permit and the cost.
    async fn wait(&self, slot: &Slot, bytes: usize) -> Option<(OwnedSemaphorePermit, u32)> {
        let acquire = async {
            let _turn = slot.turn.lock().await;
            let cost = slot.cost(bytes);
            let window = Arc::clone(&self.window);
            let permit = window.acquire_many_owned(cost.min(self.limits.window));
            Some((permit.await.ok()?, cost))
        };
        tokio::time::timeout(self.limits.max_wait, acquire)
            .await
            .ok()?
    }

    /// Returns a connection's slot. Nearby ports of one host never collide.
    fn slot(&self, client: Option<SocketAddr>) -> &Slot {
        let number = client.map_or(0, |client| {
            let host = match client.ip() {
                IpAddr::V4(host) => host.to_bits(),
                IpAddr::V6(host) => (host.to_bits() ^ host.to_bits() >> 64) as u32,
            };
            // Linux hands out even ports to outgoing connections.
            let port = u32::from(client.port().rotate_right(1));
            (host.wrapping_mul(0x9e37_79b9) >> 16) + port + (port >> 6 & 512)
        });
        &self.slots[number as usize % SLOT_COUNT]
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::future::join_all;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;

    const LIMITS: Limits = Limits {
        allowance: 4096,
        window: 100_000,
        max_wait: Duration::from_hours(1),
    };
    const LARGE: usize = 90_000;

    fn client(port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], port))
    }

    /// Sends `count` concurrent requests that report their start and never finish.
    async fn send(
        queue: &FairQueue,
        port: u16,
        count: usize,
        bytes: usize,
        started: &UnboundedSender<u16>,
    ) {
        let request = || async move {
            let work = pin!(async {
                started.send(port).unwrap();
                std::future::pending::<()>().await;
            });
            queue.run(Some(client(port)), bytes, work).await;
        };
        join_all((0..count).map(|_| request())).await;
    }

    #[tokio::test]
    async fn small_requests_pass_a_flood_and_large_ones_take_turns() {
        let queue = FairQueue::new(LIMITS);
        let (started, mut starts) = unbounded_channel();
        let requests = join_all([
            send(&queue, 2, 20, LARGE, &started),
            send(&queue, 4, 3, 100, &started),
            send(&queue, 6, 1, LARGE, &started),
        ]);
        // The queue moves on although no request finishes.
        let mut order = Vec::new();
        let first_seven = async {
            while order.len() < 7 {
                order.push(starts.recv().await.unwrap());
            }
        };
        tokio::select! {
            _ = requests => unreachable!(),
            () = first_seven => {}
        }
        assert_eq!(order, [4, 4, 4, 2, 2, 6, 2]);
        // Canceled requests release everything.
        assert_eq!(queue.window.available_permits(), LIMITS.window as usize);
        assert!(queue.slots.iter().all(|slot| slot.used.load(Relaxed) == 0));
    }

    #[test]
    fn only_repeatedly_slow_requests_raise_the_cost() {
        let queue = FairQueue::new(LIMITS);
        let cost_after = |millis| {
            queue.record_execution(Some(client(2)), Duration::from_millis(millis));
            queue.slot(Some(client(2))).cost(0)
        };
        assert_eq!(cost_after(10), BASE_COST);
        assert!(cost_after(10) > LIMITS.window);
        assert_eq!(queue.slot(Some(client(4))).cost(0), BASE_COST);
        assert_eq!(cost_after(0), BASE_COST);
    }

    #[tokio::test]
    async fn waiting_ends_after_the_maximum() {
        let max_wait = Duration::from_millis(1);
        let queue = FairQueue::new(Limits { max_wait, ..LIMITS });
        let held = queue.reserve(Some(client(2)), 10 * LARGE).await;
        assert!(held.is_some());
        assert!(queue.reserve(Some(client(4)), 1).await.is_none());
    }
}
