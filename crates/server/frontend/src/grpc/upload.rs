//! The memory of a request message, from its first bytes until its call no longer needs it.
//!
//! A large message is read only once the server's pool for requests has room for all of it. Until
//! then, flow control holds back the rest.

use std::future::Future as _;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::Error;
use in_flight::{Charge, Demand, InFlight, Reservation};
use tokio::time::{Sleep, sleep};
use tonic::Status;

/// Messages up to this size never wait. It is one HTTP/2 frame.
pub(crate) const SMALL_BYTES: usize = 16 * 1024;
/// The interval at which an incomplete message is checked for [`SMALL_BYTES`] of progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of checks without progress after which a client is evicted for others. After a single
/// one, its data may be in the socket because this thread has paused.
const MAX_IDLE_CHECKS: u32 = 2;
/// Like [`MAX_IDLE_CHECKS`], if only its own requests wait. They may be sharing a thin link.
const MAX_IDLE_CHECKS_ALONE: u32 = 6;

/// One call's share of the pool for requests. It is empty while messages are small and complete.
#[derive(Debug, Default)]
pub(crate) struct Upload {
    client: Option<SocketAddr>,
    held: Option<Box<Held>>,
}

#[derive(Debug)]
struct Held {
    /// The memory that no granted reservation covers.
    charge: Charge,
    reservation: Option<Reservation>,
    is_granted: bool,
    stall_check: Option<StallCheck>,
}

#[derive(Debug)]
struct StallCheck {
    timer: Pin<Box<Sleep>>,
    /// The bytes that were buffered when the client last made progress, and the checks since then.
    buffered: usize,
    idle_checks: u32,
}

impl Upload {
    /// Sets the client on whose behalf the call waits.
    pub const fn set_client(&mut self, client: Option<SocketAddr>) {
        self.client = client;
    }

    fn held(&mut self) -> &mut Held {
        self.held.get_or_insert_with(|| {
            Box::new(Held {
                charge: InFlight::requests().charge(0),
                reservation: None,
                is_granted: false,
                stall_check: None,
            })
        })
    }

    /// Polls for room for `needed` bytes, and counts `buffered` bytes meanwhile. Returns whether this
    /// call has obtained the room, as opposed to an earlier one.
    pub fn poll_room(
        &mut self,
        cx: &Context<'_>,
        needed: usize,
        buffered: usize,
    ) -> Poll<Result<bool, Status>> {
        if needed <= SMALL_BYTES {
            return Poll::Ready(Ok(false));
        }
        let client = self.client;
        let held = self.held();
        // Holders that waited for more without releasing their room could block each other.
        held.reservation.take_if(|room| room.bytes() < needed);
        held.is_granted &= held.reservation.is_some();
        if held.is_granted {
            return Poll::Ready(Ok(false));
        }
        held.charge.set(buffered);
        let pool = held.charge.pool();
        let room = (held.reservation).get_or_insert_with(|| pool.enqueue(client, needed));
        ready!(room.poll_granted(cx)).map_err(|_| Error::TooManyRequests)?;
        held.charge.set(0);
        (held.is_granted, held.stall_check) = (true, None);
        Poll::Ready(Ok(true))
    }

    /// Watches a client that owes the rest of a message, of which `buffered` bytes have arrived.
    /// Returns the call's final status once the client stalls while others need the memory.
    pub fn poll_stall(&mut self, cx: &mut Context<'_>, buffered: usize) -> Poll<Status> {
        if buffered == 0 {
            return Poll::Pending;
        }
        let is_shared = self.client.is_none();
        let held = self.held();
        match &mut held.reservation {
            Some(room) => room.set_depends_on_client(true),
            None => held.charge.set(buffered),
        }
        let check = held.stall_check.get_or_insert_with(|| StallCheck {
            timer: Box::pin(sleep(CHECK_INTERVAL)),
            buffered,
            idle_checks: 0,
        });
        loop {
            ready!(check.timer.as_mut().poll(cx));
            check.timer.set(sleep(CHECK_INTERVAL));
            check.idle_checks = check.idle_checks.saturating_add(1);
            if buffered >= check.buffered + SMALL_BYTES {
                (check.buffered, check.idle_checks) = (buffered, 0);
            }
            let limit = match held.reservation.as_ref().map(Reservation::demand) {
                _ if held.charge.pool().is_overdrawn() => MAX_IDLE_CHECKS,
                Some(Demand::Others) => MAX_IDLE_CHECKS,
                Some(Demand::OwnClient) if is_shared => MAX_IDLE_CHECKS,
                Some(Demand::OwnClient) => MAX_IDLE_CHECKS_ALONE,
                Some(Demand::None) | None => continue,
            };
            if check.idle_checks >= limit {
                held.charge.pool().record_eviction();
                self.release();
                return Poll::Ready(Status::unavailable(
                    "etcdserver: request stalled while the member is short of memory",
                ));
            }
        }
    }

    /// Records that the message is complete, and that its call needs `bytes` from now on.
    pub fn complete(&mut self, bytes: usize) {
        if let Some(held) = &mut self.held
            && let Some(room) = &mut held.reservation
        {
            room.set_depends_on_client(false);
            room.resize(bytes);
            held.stall_check = None;
        } else {
            self.release();
        }
    }

    /// Keeps counting the memory of a call that may wait indefinitely, but frees its reservation,
    /// which would block other requests for as long.
    ///
    /// # Errors
    /// `TooManyRequests` if such calls hold too much.
    pub fn keep_indefinitely(&mut self) -> Result<(), Status> {
        if let Some(held) = &mut self.held
            && let Some(room) = held.reservation.take()
        {
            held.charge.set(room.bytes());
            if held.charge.pool().is_overdrawn() {
                return Err(Error::TooManyRequests.into());
            }
        }
        Ok(())
    }

    /// Releases everything.
    pub fn release(&mut self) {
        self.held = None;
    }
}
