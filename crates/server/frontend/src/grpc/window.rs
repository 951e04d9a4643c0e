//! A semaphore whose waiters take turns by lane, and whose permits expire.
//!
//! A call is not polled while its client does not read. With an ordinary semaphore, such a call would
//! keep its permit, or be granted one, and block all other clients. Here a separate task takes
//! permits back, so that the queue moves on whatever their holders do.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

/// How often permits are checked for expiry while there are waiters.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(2);

/// A capacity that lanes share.
#[derive(Debug)]
pub(super) struct Window(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    capacity: u32,
    /// Time for which a permit is valid.
    hold_time: Duration,
    used: u32,
    last_id: u64,
    /// The cost and the expiry time of each valid permit.
    held: HashMap<u64, (u32, Instant)>,
    /// The lanes that have waiters.
    lanes: HashMap<usize, VecDeque<Waiter>>,
    /// The order in which those lanes are served.
    turns: VecDeque<usize>,
    has_expiry_task: bool,
}

#[derive(Debug)]
struct Waiter {
    id: u64,
    cost: u32,
    granted: oneshot::Sender<()>,
}

/// A share of a [`Window`], released on drop.
#[derive(Debug)]
pub struct Permit {
    state: Arc<Mutex<State>>,
    id: u64,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        if let Some((cost, _)) = state.held.remove(&self.id) {
            state.used -= cost;
            state.grant();
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Window {
    pub fn new(capacity: u32, hold_time: Duration) -> Self {
        Self(Arc::new(Mutex::new(State {
            capacity,
            hold_time,
            ..State::default()
        })))
    }

    /// Waits for the lane's turn and for room. A cost above the capacity takes the whole window.
    pub async fn acquire(&self, lane: usize, cost: u32) -> Permit {
        let (id, granted) = self.enter(lane, cost);
        let state = Arc::clone(&self.0);
        let permit = Permit { state, id };
        if let Some(granted) = granted {
            // The sender is dropped unused only after this receiver.
            let _ = granted.await;
        }
        permit
    }

    /// Returns the ID of a new permit, and its signal unless it is valid already.
    fn enter(&self, lane: usize, cost: u32) -> (u64, Option<oneshot::Receiver<()>>) {
        let state = &mut *lock(&self.0);
        state.last_id += 1;
        let (id, cost) = (state.last_id, cost.min(state.capacity));
        if state.turns.is_empty() && cost <= state.capacity - state.used {
            state.hold(id, cost);
            return (id, None);
        }
        let (granted, receiver) = oneshot::channel();
        let waiters = state.lanes.entry(lane).or_default();
        if waiters.is_empty() {
            state.turns.push_back(lane);
        }
        waiters.push_back(Waiter { id, cost, granted });
        if !std::mem::replace(&mut state.has_expiry_task, true) {
            tokio::spawn(threads::task(expire(Arc::clone(&self.0))));
        }
        (id, Some(receiver))
    }
}

/// Takes expired permits back until no waiter is left.
async fn expire(state: Arc<Mutex<State>>) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;
        let (mut state, now) = (lock(&state), Instant::now());
        let expired = state.held.extract_if(|_, (_, expiry)| *expiry <= now);
        let freed: u32 = expired.map(|(_, (cost, _))| cost).sum();
        state.used -= freed;
        state.grant();
        if state.turns.is_empty() {
            state.has_expiry_task = false;
            return;
        }
    }
}

impl State {
    fn hold(&mut self, id: u64, cost: u32) {
        self.used += cost;
        self.held
            .insert(id, (cost, Instant::now() + self.hold_time));
    }

    /// Grants permits, one per lane in turn, until the next one does not fit.
    fn grant(&mut self) {
        while let Some(&lane) = self.turns.front() {
            let room = self.capacity - self.used;
            let waiters = self.lanes.entry(lane).or_default();
            let is_due = |next: &mut Waiter| next.cost <= room || next.granted.is_closed();
            let Some(waiter) = waiters.pop_front_if(is_due) else {
                return;
            };
            if waiters.is_empty() {
                self.lanes.remove(&lane);
                self.turns.pop_front();
            } else {
                self.turns.rotate_left(1);
            }
            if waiter.granted.send(()).is_ok() {
                self.hold(waiter.id, waiter.cost);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn calls_that_are_not_polled_do_not_block_other_lanes() {
        let window = Window::new(10, Duration::from_millis(1));
        let _held = window.acquire(1, 10).await;
        let mut stalled = Box::pin(window.acquire(1, 10));
        assert!((&mut stalled).now_or_never().is_none());
        drop(window.acquire(2, 10).await);
        assert_eq!(lock(&window.0).used, 0);
    }

    #[tokio::test]
    async fn canceled_waiters_take_no_room() {
        let window = Window::new(10, Duration::from_millis(1));
        let held = window.acquire(1, 99).await;
        assert!(window.acquire(2, 5).now_or_never().is_none());
        drop(held);
        let state = lock(&window.0);
        assert!(state.used == 0 && state.lanes.is_empty() && state.held.is_empty());
    }
}
