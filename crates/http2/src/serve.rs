//! A connection on its socket.

use std::cell::RefCell;
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake as _, Waker, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::Service;
use crate::connection::{Connection, TURNS, WARNING};
use crate::options::Options;
use crate::output::PIECES;
use crate::trace::Trace;
use crate::wake::Alarm;

/// Bytes that are read at once.
const READ: usize = 64 * 1024;
/// How long what a client has sent already is read, after it was told to go: were it left unread, the kernel would
/// break the connection before the client knows why.
const FAREWELL: Duration = Duration::from_secs(1);

thread_local! {
    /// What is read is taken apart at once, so one buffer serves all connections of a thread.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ]);
}

/// Serves a connection until the client or `stop` ends it; then calls that were begun are answered first.
///
/// `received` is what was read of the connection already, beginning with [`crate::PREFACE`].
///
/// # Errors
/// The connection broke, or its client broke the protocol.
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
    let mut connection = Connection::new(service, *options, trace);
    let preface = crate::PREFACE.as_slice();
    let mut rest = preface.len();
    match received.strip_prefix(preface) {
        Some(received) => {
            rest = 0;
            connection.receive(received);
        }
        None if preface.starts_with(received) => rest -= received.len(),
        None => return Err(io::Error::new(io::ErrorKind::InvalidData, "no HTTP/2")),
    }
    // No stream has this place.
    let clock = Alarm::new(connection.ready(), usize::MAX);
    clock.wake_by_ref();
    let serving = Serving {
        io,
        connection,
        clock: Waker::from(Arc::clone(&clock)),
        rung: clock,
        preface: rest,
        stop: Some(Box::pin(stop.cancelled_owned())),
        warning: None,
        keepalive: options.keepalive.map(|(interval, timeout)| Keepalive {
            timer: Box::pin(sleep(interval)),
            interval,
            timeout,
            heard: Instant::now(),
            asked: None,
        }),
        unflushed: false,
        farewell: None,
        shut: false,
    };
    serving.await
}

/// Finds out whether a silent client is there.
struct Keepalive {
    timer: Pin<Box<Sleep>>,
    interval: Duration,
    timeout: Duration,
    /// When something came.
    heard: Instant,
    /// When the client was asked, if it has not answered.
    asked: Option<Instant>,
}

struct Serving<I, S: Service> {
    io: I,
    connection: Connection<S>,
    /// Wakes this task when one of the timers has something to say, which are looked at only then.
    clock: Waker,
    rung: Arc<Alarm>,
    /// Bytes of the preface that have not come.
    preface: usize,
    /// Until it is over.
    stop: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    /// Set while a client that was told of the end has not answered.
    warning: Option<Pin<Box<Sleep>>>,
    keepalive: Option<Keepalive>,
    /// Something was written that TLS may keep back.
    unflushed: bool,
    /// Everything is said, or nothing counts any more; the client's words are read and forgotten until the time is over.
    farewell: Option<Pin<Box<Sleep>>>,
    /// The sending side is closed.
    shut: bool,
}

impl<I: AsyncRead + AsyncWrite + Unpin, S: Service + Unpin> Future for Serving<I, S> {
    type Output = io::Result<()>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.farewell.is_some() {
            return this.farewell(cx);
        }
        this.connection.ready().set_task(cx.waker());
        this.connection.begin_turn();
        if this.rung.reset() {
            this.timers()?;
        }
        // Answers that were woken meanwhile wait for the next time, so that long ones do not hold up other connections.
        let (mut woken, mut turns) = (true, TURNS);
        loop {
            let more = this.connection.run(woken, &mut turns);
            let written = this.write(cx)?;
            this.connection.had_turn(written);
            let said = this.connection.sender.output.is_empty();
            if this.connection.is_broken() || (this.connection.is_over() && said) {
                this.farewell = Some(Box::pin(sleep(FAREWELL)));
                return this.farewell(cx);
            }
            let is_spent = more || this.connection.has_read_enough();
            let read = !this.connection.is_over()
                && !this.connection.sender.is_full()
                && !this.connection.has_read_enough()
                && (!more || this.connection.is_streaming());
            match this.read(cx, read)? {
                Poll::Ready(0) => return Poll::Ready(Ok(())),
                // Others on this thread have work, too. A timer that rang while streams were woken has not woken this task.
                _ if is_spent || this.rung.has_rung() => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Poll::Ready(_) => woken = true,
                // What was written may have made room for more.
                Poll::Pending if written => woken = false,
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}

impl<I: AsyncRead + AsyncWrite + Unpin, S: Service + Unpin> Serving<I, S> {
    /// Writes what waits, as far as it can be written. Whether anything was.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let mut any = false;
        while !self.connection.sender.output.is_empty() {
            let mut slices = [IoSlice::new(&[]); PIECES];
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
                    any = true;
                }
                Poll::Ready(Err(error)) => return Err(error),
                Poll::Pending => return Ok(any),
            }
        }
        if self.unflushed {
            self.unflushed = Pin::new(&mut self.io).poll_flush(cx)?.is_pending();
        }
        Ok(any)
    }

    /// Reads once, if wanted.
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
                        keepalive.heard = now;
                    }
                    if self.preface > 0 {
                        bytes = self.preface(bytes)?;
                    }
                    self.connection.receive(bytes);
                    Ok(Poll::Ready(count))
                }
            }
        })
    }

    /// Takes the rest of the preface away.
    fn preface<'a>(&mut self, bytes: &'a [u8]) -> io::Result<&'a [u8]> {
        let expected = &crate::PREFACE[crate::PREFACE.len() - self.preface..];
        let (now, rest) = bytes.split_at(bytes.len().min(expected.len()));
        if !expected.starts_with(now) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "no HTTP/2"));
        }
        self.preface -= now.len();
        Ok(rest)
    }

    fn timers(&mut self) -> io::Result<()> {
        let cx = &mut Context::from_waker(&self.clock);
        if let Some(stop) = &mut self.stop
            && stop.as_mut().poll(cx).is_ready()
        {
            self.stop = None;
            self.connection.drain();
            self.warning = Some(Box::pin(sleep(WARNING)));
        }
        if let Some(warning) = &mut self.warning
            && warning.as_mut().poll(cx).is_ready()
        {
            self.warning = None;
            self.connection.leave_now();
        }
        let Some(keepalive) = &mut self.keepalive else {
            return Ok(());
        };
        while keepalive.timer.as_mut().poll(cx).is_ready() {
            if keepalive.asked.is_some_and(|asked| keepalive.heard < asked) {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the client does not answer pings",
                ));
            }
            let now = Instant::now();
            let mut next = keepalive.heard + keepalive.interval;
            keepalive.asked = None;
            if next <= now {
                self.connection.probe();
                keepalive.asked = Some(now);
                next = now + keepalive.timeout;
            }
            keepalive.timer.as_mut().reset(next);
        }
        Ok(())
    }

    /// Says what is left to say, ends the sending side and waits until the client has ended its own.
    fn farewell(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(limit) = &mut self.farewell
            && limit.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Ok(()));
        }
        self.write(cx)?;
        if !self.shut && self.connection.sender.output.is_empty() {
            self.shut = Pin::new(&mut self.io).poll_shutdown(cx)?.is_ready();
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
