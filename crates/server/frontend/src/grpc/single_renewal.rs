//! Fast path for keep-alive streams that carry one renewal.
//!
//! The Go client's `KeepAliveOnce` opens a stream for every renewal and closes it after the
//! response. Setting up a long-lived stream would cost more than the renewal, so that is deferred
//! until the stream turns out to need it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use member_api::Frontend;
use prost::Message as _;
use tokio::time::{Sleep, sleep_until};

use super::body::{Prelude, PreludeStep, ResponseBody};
use super::call::Call;
use super::frame;
use super::stream::OpenStream;

/// Time after which an idle stream starts to watch for shutdown, quarantine, leader loss and its
/// deadline.
const SETUP_DELAY: Duration = Duration::from_millis(50);

/// A keep-alive stream whose first renewal has been served.
pub(super) struct SingleRenewal<F> {
    opened: OpenStream<F>,
    call: Box<Call>,
    response: Option<Bytes>,
    setup_timer: Pin<Box<Sleep>>,
}

impl<F: Frontend> SingleRenewal<F> {
    /// Returns the body of a keep-alive stream.
    pub fn body(opened: OpenStream<F>, mut call: Box<Call>) -> ResponseBody {
        let Some(response) = renew_now(&opened, &mut call) else {
            return opened.keep_alive_body(call);
        };
        let setup_at = opened.tally.started() + SETUP_DELAY;
        ResponseBody::with_prelude(Box::new(Self {
            opened,
            call,
            response: Some(response),
            setup_timer: Box::pin(sleep_until(setup_at.into())),
        }))
    }
}

/// Serves the first request if it has arrived and no other member has to be contacted. Returns the
/// framed response.
fn renew_now<F: Frontend>(opened: &OpenStream<F>, call: &mut Call) -> Option<Bytes> {
    let services = &opened.services;
    let tally = &opened.tally;
    let has_short_deadline = call.timeout.is_some_and(|timeout| timeout <= SETUP_DELAY);
    if has_short_deadline {
        return None;
    }
    let message = frame::first_complete_message(call.messages.peek())?;
    let id = pb::LeaseKeepAliveRequest::decode(message).ok()?.id;
    let received = message.len();
    // The header reflects the state before the renewal.
    let header = Some(services.member.header());
    let ttl = services.member.lease_renew_now(id, tally.started())?;
    call.messages.skip(frame::HEADER_BYTES + received);
    let response = frame::encode(&pb::LeaseKeepAliveResponse { header, id, ttl });
    let sent = response.len() - frame::HEADER_BYTES;
    services.count_renewal(
        tally,
        &services.origin(call),
        tally.started(),
        received,
        sent,
    );
    Some(response)
}

impl<F: Frontend> Prelude for SingleRenewal<F> {
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<PreludeStep> {
        if let Some(response) = self.response.take() {
            return Poll::Ready(PreludeStep::Message(response));
        }
        self.poll_end(cx).map(|()| PreludeStep::End)
    }

    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.call.messages.poll_input(cx).is_pending() {
            ready!(self.setup_timer.as_mut().poll(cx));
        }
        Poll::Ready(())
    }

    fn into_rest(self: Box<Self>) -> ResponseBody {
        let Self {
            mut opened, call, ..
        } = *self;
        if call.messages.is_finished() {
            opened.tally.end(None);
            return ResponseBody::ok();
        }
        opened.deduct_elapsed_time();
        opened.keep_alive_body(call)
    }
}
