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
use in_flight::{Charge, InFlight, Reservation};
use tokio::time::{Sleep, sleep};
use tonic::Status;

/// Messages up to this size never wait. It is one HTTP/2 frame.
pub(crate) const SMALL_BYTES: usize = 16 * 1024;
/// A client has stalled if it sends less than [`SMALL_BYTES`] of an incomplete message in this time.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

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
    /// The next check for a stall, and the bytes that were buffered at the previous one.
    stall_check: Option<(Pin<Box<Sleep>>, usize)>,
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

    /// Polls for room for `needed` bytes, of which `buffered` are in memory already. Returns whether
    /// this call has obtained the room, as opposed to an earlier one.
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
        let held = self.held();
        match &mut held.reservation {
            Some(room) => room.set_depends_on_client(true),
            None => held.charge.set(buffered),
        }
        loop {
            let start = || (Box::pin(sleep(STALL_TIMEOUT)), buffered);
            let (timer, before) = held.stall_check.get_or_insert_with(start);
            ready!(timer.as_mut().poll(cx));
            let pool = held.charge.pool();
            let is_needed = (held.is_granted && pool.usage().waiting > 0) || pool.is_overdrawn();
            if is_needed && buffered < *before + SMALL_BYTES {
                pool.record_eviction();
                self.release();
                return Poll::Ready(Status::unavailable(
                    "etcdserver: request stalled while the member is short of memory",
                ));
            }
            held.stall_check = None;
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
