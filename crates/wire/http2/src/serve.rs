//! Connection I/O loop.

use std::cell::RefCell;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake as _, Waker, ready};
use std::time::Duration;

use threads::InlinePhase;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::Service;
use crate::bandwidth_probe::MAX_ACK_DELAY;
use crate::connection::{Connection, DRAIN_ACK_TIMEOUT, POLL_BUDGET, STALL_CHECK_INTERVAL};
use crate::link_speed::LinkSpeed;
use crate::options::Options;
use crate::output::MAX_IO_SLICES;
use crate::trace::Trace;
use crate::wake::SlotWaker;

/// Size of the read buffer.
const READ_BUFFER_BYTES: usize = 64 * 1024;
/// How long incoming data is discarded after the final GOAWAY. Closing with unread data would make
/// the kernel reset the connection before the client has read the reason.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

thread_local! {
    /// Received data is parsed immediately, so all connections of a thread share one buffer.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BUFFER_BYTES]);
}

/// Access to the send queues of a transport.
#[derive(Debug)]
pub struct SendQueues<I> {
    /// Fits the queues to the link. Called at the start, and whenever the speed of the link changes.
    pub resize: fn(&mut I, LinkSpeed),
    /// Samples their progress. Called only for a client that has been silent.
    pub progress: fn(&I) -> SendProgress,
}

/// A sample of a transport's progress in sending.
#[derive(Clone, Copy, Debug, Default)]
pub struct SendProgress {
    /// Whether data is waiting to be transmitted.
    pub has_backlog: bool,
    /// Number of packets that the client's host has acknowledged. It wraps around.
    pub delivered_packets: u32,
}

/// Serves a connection until the client closes it or `stop` is canceled. On `stop`, calls in
/// progress finish first.
///
/// `received` holds the bytes already read from the connection, starting with [`crate::PREFACE`].
///
/// # Errors
/// The connection failed, or the client violated the protocol.
pub async fn serve<I, S>(
    io: I,
    received: &[u8],
    service: S,
    options: &Options,
    trace: Trace,
    stop: CancellationToken,
) -> io::Result<()>
where
    I: AsyncRead + AsyncWrite + Unpin,
    S: Service + Unpin,
{
    let queues = SendQueues {
        resize: |_, _| (),
        progress: |_| SendProgress::default(),
    };
    serve_with_queues(io, queues, received, service, options, trace, stop).await
}

/// Like [`serve`], for a transport that has send queues of its own.
///
/// # Errors
/// The connection failed, or the client violated the protocol.
pub async fn serve_with_queues<I, S>(
    mut io: I,
    queues: SendQueues<I>,
    received: &[u8],
    service: S,
    options: &Options,
    trace: Trace,
    stop: CancellationToken,
) -> io::Result<()>
where
    I: AsyncRead + AsyncWrite + Unpin,
    S: Service + Unpin,
{
    (queues.resize)(&mut io, LinkSpeed::Unknown);
    let mut connection = Connection::new(service, *options, trace);
    let preface = crate::PREFACE.as_slice();
    let mut rest = preface.len();
    match received.strip_prefix(preface) {
        Some(received) => {
            rest = 0;
            connection.receive(received);
        }
        None if preface.starts_with(received) => rest -= received.len(),
        None => {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "invalid HTTP/2 preface",
            ));
        }
    }
    // The timers use a slot index that no stream has.
    let timer_waker = SlotWaker::new(connection.ready(), usize::MAX);
    timer_waker.wake_by_ref();
    let mut serving = ConnectionFuture {
        io,
        queues,
        connection,
        timer_waker: Waker::from(Arc::clone(&timer_waker)),
        timer_signal: timer_waker,
        preface: rest,
        stop: Some(Box::pin(stop.cancelled_owned())),
        drain_timer: None,
        probe_timer: None,
        stall_timer: None,
        keepalive: options.keepalive.map(|(interval, timeout)| Keepalive {
            timer: Box::pin(sleep(interval)),
            interval,
            timeout,
            last_read: Instant::now(),
            ping_sent: None,
            progress: SendProgress::default(),
        }),
        unflushed: false,
        linger: None,
        write_closed: false,
        inline_error: None,
    };
    serving.start_probe_timer();
    serving.await
}

/// Keep-alive state, which detects an unresponsive client.
struct Keepalive {
    timer: Pin<Box<Sleep>>,
    interval: Duration,
    timeout: Duration,
    /// When data was last received.
    last_read: Instant,
    /// When the outstanding ping was sent, if there is one.
    ping_sent: Option<Instant>,
    /// The progress of the transport when the timeout last started.
    progress: SendProgress,
}

struct ConnectionFuture<I, S: Service> {
    io: I,
    queues: SendQueues<I>,
    connection: Connection<S>,
    /// The waker of the timers, which are polled only after it has fired.
    timer_waker: Waker,
    timer_signal: Arc<SlotWaker>,
    /// Number of preface bytes that have yet to arrive.
    preface: usize,
    /// The shutdown signal, until it fires.
    stop: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    /// The timeout for the client's acknowledgement of the first GOAWAY.
    drain_timer: Option<Pin<Box<Sleep>>>,
    /// Bounds the delay of the acknowledgement of a bandwidth probe.
    probe_timer: Option<Pin<Box<Sleep>>>,
    /// Runs while the connection has unsent data.
    stall_timer: Option<Pin<Box<Sleep>>>,
    keepalive: Option<Keepalive>,
    /// Whether written data may still be buffered by TLS.
    unflushed: bool,
    /// Set once the connection is closing. Incoming data is discarded until this timer expires.
    linger: Option<Pin<Box<Sleep>>>,
    /// Whether the write half is shut down.
    write_closed: bool,
    /// The error of an inline write. The connection's own thread closes it and drops its calls.
    inline_error: Option<io::Error>,
}

impl<I: AsyncRead + AsyncWrite + Unpin, S: Service + Unpin> Future for ConnectionFuture<I, S> {
    type Output = io::Result<()>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if InlinePhase::current() == InlinePhase::Polling {
            this.poll_inline(cx);
            return Poll::Pending;
        }
        if let Some(error) = this.inline_error.take() {
            return Poll::Ready(Err(error));
        }
        if this.linger.is_some() {
            return this.poll_linger(cx);
        }
        this.connection.ready().set_task(cx.waker());
        this.connection.reset_budget();
        if this.timer_signal.reset() {
            this.poll_timers()?;
        }
        // Streams woken during this poll wait for the next one, so that long responses do not
        // starve other connections.
        let mut woken = true;
        let mut budget = POLL_BUDGET;
        loop {
            let more = this.connection.run(woken, &mut budget);
            let written = this.write(cx)?;
            this.connection.after_write(written);
            let flushed = this.connection.sender.output.is_empty();
            if this.connection.has_failed() || (this.connection.is_finished() && flushed) {
                this.linger = Some(Box::pin(sleep(LINGER_TIMEOUT)));
                return this.poll_linger(cx);
            }
            this.start_stall_timer();
            let is_spent = more || this.connection.is_read_budget_spent();
            let read = !this.connection.is_finished()
                && !this.connection.sender.is_full()
                && !this.connection.is_read_budget_spent()
                && (!more || this.connection.is_streaming());
            match this.read(cx, read)? {
                Poll::Ready(0) => return Poll::Ready(Ok(())),
                // Yield to the other tasks on this thread. A timer that fired while streams were
                // already queued has not woken this task.
                _ if is_spent || this.timer_signal.is_woken() => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Ready(_) => woken = true,
                // The write may have freed space for more output.
                Poll::Pending if written => woken = false,
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin, S: Service + Unpin> ConnectionFuture<I, S> {
    /// Sends the responses that another thread has just produced, on that thread. It reads nothing,
    /// and wakes the connection's own thread for any other work.
    fn poll_inline(&mut self, cx: &mut Context<'_>) {
        let is_open = self.linger.is_none() && self.inline_error.is_none();
        let is_done = is_open && self.connection.run_inline();
        if is_done {
            self.inline_error = self.write(cx).err();
        }
        if !is_done || self.inline_error.is_some() || self.connection.has_unsent() {
            cx.waker().wake_by_ref();
        }
    }

    /// Writes as much queued output as the socket accepts. Returns whether anything was written.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        self.connection.piggyback_credit();
        let mut total = 0;
        while !self.connection.sender.output.is_empty() {
            let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
            let count = self.connection.sender.output.slices(&mut slices);
            let io = Pin::new(&mut self.io);
            let written = if count == 1 {
                io.poll_write(cx, &slices[0])
            } else {
                io.poll_write_vectored(cx, &slices[..count])
            };
            match written {
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(count)) => {
                    self.connection.sender.output.advance(count);
                    self.unflushed = true;
                    total += count;
                }
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => break,
            }
        }
        let sender = &mut self.connection.sender;
        if self.unflushed && sender.output.is_empty() {
            self.unflushed = Pin::new(&mut self.io).poll_flush(cx)?.is_pending();
        }
        let is_blocked = self.unflushed || !sender.output.is_empty();
        let clock = std::time::Instant::now;
        if let Some(speed) = sender.link.record(total, is_blocked, clock) {
            (self.queues.resize)(&mut self.io, speed);
        }
        Ok(total > 0)
    }

    /// Reads from the socket once if `wanted` is set.
    fn read(&mut self, cx: &mut Context<'_>, wanted: bool) -> io::Result<Poll<usize>> {
        if !wanted {
            return Ok(Poll::Pending);
        }
        BUFFER.with_borrow_mut(|buffer| {
            let mut buffer = ReadBuf::new(buffer);
            match Pin::new(&mut self.io).poll_read(cx, &mut buffer) {
                Poll::Pending => Ok(Poll::Pending),
                Poll::Ready(Err(error)) => Err(error),
                Poll::Ready(Ok(())) => {
                    let mut bytes = buffer.filled();
                    let count = bytes.len();
                    let now = Instant::now();
                    self.connection.read_at = now.into_std();
                    if let Some(keepalive) = &mut self.keepalive {
                        keepalive.last_read = now;
                    }
                    if self.preface > 0 {
                        bytes = self.strip_preface(bytes)?;
                    }
                    self.connection.receive(bytes);
                    self.start_probe_timer();
                    Ok(Poll::Ready(count))
                }
            }
        })
    }

    /// Starts the timer for a waiting bandwidth probe. A timer that is running already only makes
    /// the acknowledgement earlier.
    fn start_probe_timer(&mut self) {
        if self.probe_timer.is_none() && self.connection.sender.probe.is_waiting() {
            self.probe_timer = Some(Box::pin(sleep(MAX_ACK_DELAY)));
            self.timer_waker.wake_by_ref();
        }
    }

    fn start_stall_timer(&mut self) {
        if self.stall_timer.is_none() && self.connection.has_unsent() {
            self.stall_timer = Some(Box::pin(sleep(STALL_CHECK_INTERVAL)));
            self.timer_waker.wake_by_ref();
        }
    }

    /// Verifies and strips the remaining bytes of the preface.
    fn strip_preface<'a>(&mut self, bytes: &'a [u8]) -> io::Result<&'a [u8]> {
        let expected = &crate::PREFACE[crate::PREFACE.len() - self.preface..];
        let (now, rest) = bytes.split_at(bytes.len().min(expected.len()));
        if !expected.starts_with(now) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "invalid HTTP/2 preface",
            ));
        }
        self.preface -= now.len();
        Ok(rest)
    }

    fn poll_timers(&mut self) -> io::Result<()> {
        let cx = &mut Context::from_waker(&self.timer_waker);
        if let Some(stop) = &mut self.stop
            && stop.as_mut().poll(cx).is_ready()
        {
            self.stop = None;
            self.connection.drain();
            self.drain_timer = Some(Box::pin(sleep(DRAIN_ACK_TIMEOUT)));
        }
        if let Some(drain_timer) = &mut self.drain_timer
            && drain_timer.as_mut().poll(cx).is_ready()
        {
            self.drain_timer = None;
            self.connection.finish_drain();
        }
        if let Some(probe_timer) = &mut self.probe_timer
            && probe_timer.as_mut().poll(cx).is_ready()
        {
            self.probe_timer = None;
            self.connection.sender.acknowledge_probe();
        }
        if let Some(stall_timer) = &mut self.stall_timer
            && stall_timer.as_mut().poll(cx).is_ready()
        {
            self.stall_timer = None;
            self.connection.evict_stalled();
        }
        let Some(keepalive) = &mut self.keepalive else {
            return Ok(());
        };
        while keepalive.timer.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            if keepalive
                .ping_sent
                .is_some_and(|sent| keepalive.last_read < sent)
            {
                // On a slow link, the ping waits behind responses. Their delivery shows that the client is alive.
                let progress = (self.queues.progress)(&self.io);
                let before = std::mem::replace(&mut keepalive.progress, progress);
                if before.has_backlog && before.delivered_packets != progress.delivered_packets {
                    keepalive.timer.as_mut().reset(now + keepalive.timeout);
                    continue;
                }
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "keep-alive ping timed out",
                ));
            }
            let mut next = keepalive.last_read + keepalive.interval;
            keepalive.ping_sent = None;
            if next <= now {
                self.connection.send_keepalive();
                keepalive.ping_sent = Some(now);
                keepalive.progress = (self.queues.progress)(&self.io);
                next = now + keepalive.timeout;
            }
            keepalive.timer.as_mut().reset(next);
        }
        Ok(())
    }

    /// Flushes the remaining output, shuts down the write half and waits for the client to close.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(limit) = &mut self.linger
            && limit.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Ok(()));
        }
        self.write(cx)?;
        if !self.write_closed && self.connection.sender.output.is_empty() {
            self.write_closed = Pin::new(&mut self.io).poll_shutdown(cx)?.is_ready();
        }
        BUFFER.with_borrow_mut(|buffer| {
            loop {
                let mut buffer = ReadBuf::new(buffer);
                ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer))?;
                if buffer.filled().is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
        })
    }
}
