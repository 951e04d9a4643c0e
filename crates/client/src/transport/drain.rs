//! Detection of an upload's progress.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::dial::BoxIo;
use crate::transport::liveness::Liveness;

/// A socket that records when its full send buffer has room again. Other writes prove nothing, because
/// the kernel accepts them even if the member is dead. It must lie below TLS, which has its own buffer.
pub(super) struct DrainTracker {
    io: BoxIo,
    liveness: Arc<Liveness>,
    is_blocked: bool,
}

impl DrainTracker {
    pub(super) fn new(io: BoxIo, liveness: Arc<Liveness>) -> Self {
        Self {
            io,
            liveness,
            is_blocked: false,
        }
    }

    fn track<T>(&mut self, written: Poll<T>) -> Poll<T> {
        if self.is_blocked && written.is_ready() {
            self.liveness.record_drain();
        }
        self.is_blocked = written.is_pending();
        written
    }
}

impl AsyncRead for DrainTracker {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for DrainTracker {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(context, bytes);
        self.track(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(context, slices);
        self.track(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
