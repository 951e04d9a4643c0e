//! The queue of reservations that wait for room.
//!
//! A waiter's rank is its arrival time plus a delay for the bytes that its client holds and waits
//! for. A client with many large requests therefore waits behind the others, but not forever.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::PoisonError;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Waker;
use std::time::{Duration, Instant};

use crate::Pool;

/// The delay of a rank for each byte of its client: about a second per MiB.
const MICROS_PER_BYTE: u64 = 1;

/// The position of a waiter: its rank, and a number that grows with each arrival.
pub(crate) type Ticket = (Instant, u64);

#[derive(Debug)]
pub(crate) struct Waiter {
    bytes: usize,
    may_be_rejected: bool,
    /// Whether its client wanted more than half of the pool when it arrived.
    is_heavy: bool,
    pub waker: Option<Waker>,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub waiters: BTreeMap<Ticket, Waiter>,
    /// Tickets that were rejected, until their owners drop them.
    pub rejected: HashSet<Ticket>,
    /// The bytes that each client has reserved or waits for.
    clients: HashMap<Option<SocketAddr>, usize>,
    arrivals: u64,
    /// Whether the newest waiter is next. Clients tend to stall together, so after a holder has been
    /// evicted, the older waiters are likely to stall too.
    pub prefers_newest: bool,
    woken: Vec<Waker>,
}

impl Queue {
    /// Adds a waiter for `bytes` to the queue of a pool of `limit` bytes, and returns its ticket.
    pub fn push(
        &mut self,
        client: Option<SocketAddr>,
        bytes: usize,
        may_be_rejected: bool,
        limit: usize,
    ) -> Ticket {
        let total = self.clients.entry(client).or_default();
        let waiter = Waiter {
            bytes,
            may_be_rejected,
            is_heavy: *total > 0 && *total + bytes > limit / 2,
            waker: None,
        };
        *total += bytes;
        self.arrivals += 1;
        let delay = Duration::from_micros((*total as u64).saturating_mul(MICROS_PER_BYTE));
        let ticket = (Instant::now() + delay, self.arrivals);
        self.waiters.insert(ticket, waiter);
        ticket
    }

    /// Takes `bytes` off the total of `client`.
    pub fn credit(&mut self, client: Option<SocketAddr>, bytes: usize) {
        if let Some(total) = self.clients.get_mut(&client) {
            *total -= bytes;
            if *total == 0 {
                self.clients.remove(&client);
            }
        }
    }

    /// Rejects the last waiter, unless it is the only one.
    pub fn reject_last(&mut self) -> bool {
        let mut waiters = self.waiters.iter().skip(1).rev();
        let Some((&ticket, _)) = waiters.find(|(_, waiter)| waiter.may_be_rejected) else {
            return false;
        };
        self.rejected.insert(ticket);
        self.remove_and_wake(ticket);
        true
    }

    fn remove_and_wake(&mut self, ticket: Ticket) {
        let waker = self.waiters.remove(&ticket).and_then(|waiter| waiter.waker);
        self.woken.extend(waker);
    }

    /// Returns the waiter that is next.
    fn next(&self) -> Option<(&Ticket, &Waiter)> {
        let mut waiters = self.waiters.iter();
        if self.prefers_newest {
            waiters.max_by_key(|((_, arrival), _)| *arrival)
        } else {
            waiters.next()
        }
    }
}

impl Pool {
    /// Changes the queue, and then grants reservations until the next one does not fit.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut queue);
        while let Some((&ticket, waiter)) = queue.next()
            && self.has_room(waiter.bytes, waiter.is_heavy)
        {
            self.reserved.fetch_add(waiter.bytes, Relaxed);
            queue.remove_and_wake(ticket);
            queue.prefers_newest = false;
        }
        queue.prefers_newest &= !queue.waiters.is_empty();
        self.waiting.store(queue.waiters.len(), Relaxed);
        let woken = std::mem::take(&mut queue.woken);
        drop(queue);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}
