//! The memory of a request message, from its first bytes until its call no longer needs it.
//!
//! A large message is read only once the server's pool for requests has room for all of it. Until
//! then, flow control holds back the rest.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use api::Error;
use in_flight::{Charge, Demand, InFlight, Reservation};
use net::Incoming;
use tonic::Status;

use super::stall::StallCheck;

/// Messages up to this size never wait. It is one HTTP/2 frame.
pub(crate) const SMALL_BYTES: usize = 16 * 1024;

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

impl Upload {
    /// Sets the client on whose behalf the call waits.
    pub const fn set_client(&mut self, client: Option<SocketAddr>) {
        self.client = client;
    }

    /// Returns the client on whose behalf the call waits.
    pub const fn client(&self) -> Option<SocketAddr> {
        self.client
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
    ///
    /// The source of the error is [`in_flight::Rejected`].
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
        let room = held
            .reservation
            .get_or_insert_with(|| pool.enqueue(client, needed));
        ready!(room.poll_granted(cx)).map_err(|rejected| {
            let mut status = Status::from(Error::TooManyRequests);
            status.set_source(Arc::new(rejected));
            status
        })?;
        held.charge.set(0);
        held.is_granted = true;
        held.stall_check = None;
        Poll::Ready(Ok(true))
    }

    /// Watches a client that owes the rest of a message, of which `buffered` bytes have arrived.
    /// Returns the call's final status once the client stalls while others need the memory.
    pub fn poll_stall(
        &mut self,
        cx: &mut Context<'_>,
        buffered: usize,
        body: Option<&Incoming>,
    ) -> Poll<Status> {
        if buffered == 0 {
            return Poll::Pending;
        }
        let is_shared = self.client.is_none();
        let body = body.and_then(Incoming::as_http2);
        let held = self.held();
        match &mut held.reservation {
            Some(room) => room.set_depends_on_client(true),
            None => held.charge.set(buffered),
        }
        let demand = || match held.reservation.as_ref().map(Reservation::demand) {
            Some(Demand::OwnClient) if is_shared => Demand::Others,
            Some(demand) => demand,
            None if held.charge.pool().is_overdrawn() => Demand::Others,
            None => Demand::None,
        };
        let check = held
            .stall_check
            .get_or_insert_with(|| StallCheck::new(buffered, body));
        ready!(check.poll(cx, buffered, body, demand));
        held.charge.pool().record_eviction();
        self.release();
        Poll::Ready(Status::unavailable(
            "etcdserver: request stalled while the member is short of memory",
        ))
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
