//! Whether the other side speaks HTTP/2 at all.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::liveness::Liveness;

/// Length and kind of a frame.
const ENOUGH: usize = 4;
const SETTINGS: u8 = 4;

/// Passes everything through and tells when the server's first frame has begun. Before that a connection is not
/// ready: a request sent over it could not be tried again. Also records each read for the liveness monitor.
pub(crate) struct Preface<IO> {
    io: IO,
    liveness: Arc<Liveness>,
    start: Vec<u8>,
    told: Option<oneshot::Sender<Result<(), String>>>,
}

impl<IO> Preface<IO> {
    pub(crate) fn new(
        io: IO,
        liveness: Arc<Liveness>,
    ) -> (Self, oneshot::Receiver<Result<(), String>>) {
        let (told, arrived) = oneshot::channel();
        let preface = Self {
            io,
            liveness,
            start: Vec::with_capacity(ENOUGH),
            told: Some(told),
        };
        (preface, arrived)
    }

    fn look_at(&mut self, new: &[u8]) {
        let missing = ENOUGH - self.start.len();
        self.start.extend(&new[..missing.min(new.len())]);
        let verdict = match *self.start {
            _ if new.is_empty() => Err("error reading server preface: EOF".to_owned()),
            [.., SETTINGS] if self.start.len() == ENOUGH => Ok(()),
            [..] if self.start.len() < ENOUGH => return,
            _ if self.start.starts_with(b"HTTP") => Err(
                "error reading server preface: http2: failed reading the frame payload: http2: frame too large, \
                 note that the frame header looked like an HTTP/1.1 header"
                    .to_owned(),
            ),
            _ => Err("error reading server preface: http2: frame too large".to_owned()),
        };
        self.tell(verdict);
    }

    fn tell(&mut self, verdict: Result<(), String>) {
        if let Some(told) = self.told.take() {
            // Nobody waits for a connection that was given up.
            let _ = told.send(verdict);
        }
    }
}

impl<IO: AsyncRead + Unpin> AsyncRead for Preface<IO> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = Pin::new(&mut self.io).poll_read(context, buffer);
        if buffer.filled().len() > before {
            self.liveness.record_read();
        }
        match &result {
            Poll::Ready(Ok(())) if self.told.is_some() => {
                self.look_at(&buffer.filled()[before..]);
            }
            Poll::Ready(Err(error)) => self.tell(Err(format!(
                "error reading server preface: {}",
                gotext::os_error(error)
            ))),
            _ => {}
        }
        result
    }
}

impl<IO: AsyncWrite + Unpin> AsyncWrite for Preface<IO> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }
}
