//! Detection of the server's HTTP/2 connection preface.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::transport::liveness::Liveness;

/// The length and type fields of an HTTP/2 frame header.
const PREFIX_BYTES: usize = 4;
const SETTINGS_FRAME_TYPE: u8 = 4;

/// An I/O wrapper that signals when the server's first SETTINGS frame starts. Until then the
/// connection is not ready, because a request sent over it could not be retried. Also records each
/// read for the liveness monitor.
pub(crate) struct Preface<IO> {
    io: IO,
    liveness: Arc<Liveness>,
    start: Vec<u8>,
    ready_sender: Option<oneshot::Sender<Result<(), String>>>,
}

impl<IO> Preface<IO> {
    pub(crate) fn new(
        io: IO,
        liveness: Arc<Liveness>,
    ) -> (Self, oneshot::Receiver<Result<(), String>>) {
        let (ready_sender, ready_receiver) = oneshot::channel();
        let preface = Self {
            io,
            liveness,
            start: Vec::with_capacity(PREFIX_BYTES),
            ready_sender: Some(ready_sender),
        };
        (preface, ready_receiver)
    }

    fn inspect(&mut self, new: &[u8]) {
        let missing = PREFIX_BYTES - self.start.len();
        self.start.extend(&new[..missing.min(new.len())]);
        let result = match *self.start {
            _ if new.is_empty() => Err("error reading server preface: EOF".to_owned()),
            [.., SETTINGS_FRAME_TYPE] if self.start.len() == PREFIX_BYTES => Ok(()),
            [..] if self.start.len() < PREFIX_BYTES => return,
            _ if self.start.starts_with(b"HTTP") => Err(
                "error reading server preface: http2: failed reading the frame payload: http2: frame too large, \
                 note that the frame header looked like an HTTP/1.1 header"
                    .to_owned(),
            ),
            _ => Err("error reading server preface: http2: frame too large".to_owned()),
        };
        self.notify(result);
    }

    fn notify(&mut self, result: Result<(), String>) {
        if let Some(ready_sender) = self.ready_sender.take() {
            // The receiver is gone if the connection attempt was abandoned.
            let _ = ready_sender.send(result);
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
            Poll::Ready(Ok(())) if self.ready_sender.is_some() => {
                self.inspect(&buffer.filled()[before..]);
            }
            Poll::Ready(Err(error)) => self.notify(Err(format!(
                "error reading server preface: {}",
                go_compat::os_error(error)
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
