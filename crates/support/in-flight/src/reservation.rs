//! Reservations: memory that is allocated only once there is room for it.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::task::{Context, Poll};

use crate::InFlight;
use crate::queue::{Queue, State, Ticket};

/// The waiters buffer too much data, and this one was the last in line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rejected;

impl std::fmt::Display for Rejected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("too many requests wait for memory")
    }
}

impl std::error::Error for Rejected {}

/// The callers that wait for the room of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// No caller waits.
    None,
    /// Only further requests of its own client wait.
    OwnClient,
    /// The pool has no room for a request of another client.
    Others,
}

/// Room in a pool, or a place in its queue. Dropping it releases either.
#[derive(Debug)]
pub struct Reservation {
    pool: InFlight,
    ticket: Ticket,
    bytes: usize,
    is_granted: bool,
    depends_on_client: bool,
}

impl Reservation {
    pub(crate) fn new(
        pool: InFlight,
        client: Option<SocketAddr>,
        bytes: usize,
        may_be_rejected: bool,
    ) -> Self {
        let share = if may_be_rejected {
            pool.0.half()
        } else {
            usize::MAX
        };
        let push = |queue: &mut Queue| queue.push(client, bytes, may_be_rejected, share);
        let ticket = pool.0.update(push);
        if may_be_rejected && pool.is_overdrawn() && pool.0.update(Queue::reject_last) {
            pool.record_eviction();
        }
        Self {
            pool,
            ticket,
            bytes,
            is_granted: false,
            depends_on_client: false,
        }
    }

    /// Polls until there is room.
    ///
    /// # Errors
    /// The pool [is overdrawn](InFlight::is_overdrawn).
    pub fn poll_granted(&mut self, cx: &Context<'_>) -> Poll<Result<(), Rejected>> {
        if self.is_granted {
            return Poll::Ready(Ok(()));
        }
        let result = self.pool.0.update(|queue| {
            let entry = queue.entries.get_mut(&self.ticket).ok_or(Rejected)?;
            match entry.state {
                State::Granted => Poll::Ready(Ok(())),
                State::Rejected => Poll::Ready(Err(Rejected)),
                State::Deferred | State::Waiting(_) => {
                    entry.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        });
        self.is_granted = result == Poll::Ready(Ok(()));
        result
    }

    /// Returns the size of this reservation.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns which callers wait for the room of this reservation.
    pub fn demand(&self) -> Demand {
        self.pool.0.update(|queue| queue.demand(self.ticket))
    }

    /// Changes the size of a granted reservation without waiting. Later reservations wait instead.
    pub fn resize(&mut self, bytes: usize) {
        if self.is_granted && bytes != self.bytes {
            let pool = &self.pool.0;
            let before = std::mem::replace(&mut self.bytes, bytes);
            let reserved = &pool.reserved;
            pool.update(|_| reserved.store(reserved.load(Relaxed) - before + bytes, SeqCst));
        }
    }

    /// Sets whether the holder is waiting for its client. If it is dropped meanwhile, its client has
    /// stalled or left, and the newest waiter gets the room.
    pub const fn set_depends_on_client(&mut self, depends: bool) {
        self.depends_on_client = depends;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let pool = &self.pool.0;
        pool.update(|queue| {
            if queue.remove(self.ticket, self.depends_on_client, pool.half()) {
                pool.reserved.fetch_sub(self.bytes, SeqCst);
            }
        });
    }
}
