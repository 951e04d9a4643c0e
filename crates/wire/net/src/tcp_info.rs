//! Send progress of a TCP socket, from Linux's `TCP_INFO`.

use std::os::fd::AsRawFd as _;

use http2::SendProgress;
use tokio::net::TcpStream;

/// Index of `tcpi_notsent_bytes` among the 32-bit words of `struct tcp_info`. Many releases of `libc`
/// declare only the start of that structure.
const NOTSENT_BYTES_WORD: usize = 36;
/// Index of `tcpi_delivered` among the 32-bit words of `struct tcp_info`.
const DELIVERED_WORD: usize = 48;

/// Returns the socket's progress. What the kernel does not report stays zero, which means no progress.
pub(super) fn send_progress(socket: &TcpStream) -> SendProgress {
    let mut words = [0_u32; DELIVERED_WORD + 1];
    let mut length = libc::socklen_t::try_from(size_of_val(&words)).unwrap_or(0);
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes to `words`.
    unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            words.as_mut_ptr().cast(),
            &raw mut length,
        );
    }
    SendProgress {
        has_backlog: words[NOTSENT_BYTES_WORD] > 0,
        delivered_packets: words[DELIVERED_WORD],
    }
}
