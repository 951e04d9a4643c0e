//! The state of a TCP socket, from Linux's `TCP_INFO`.

use std::os::fd::AsRawFd;

use http2::SendProgress;
use tokio::net::TcpStream;

/// The values of `tcpi_state` after the peer has reset the connection, or closed its side.
const CLOSED_STATES: [u8; 2] = [7, 8];
/// Index of `tcpi_unacked` among the 32-bit words of `struct tcp_info`.
const UNACKED_WORD: usize = 6;
/// Index of `tcpi_notsent_bytes` among the 32-bit words of `struct tcp_info`. Many releases of `libc`
/// declare only the start of that structure.
const NOTSENT_BYTES_WORD: usize = 36;
/// Index of `tcpi_delivered` among the 32-bit words of `struct tcp_info`.
const DELIVERED_WORD: usize = 48;

/// Returns the socket's progress. What the kernel does not report stays zero, which means no progress.
pub(super) fn send_progress(socket: &TcpStream) -> SendProgress {
    let words = read(socket);
    SendProgress {
        has_backlog: words[NOTSENT_BYTES_WORD] > 0,
        delivered_packets: words[DELIVERED_WORD],
    }
}

/// Returns the number of connections that wait to be accepted.
pub(super) fn queued_connections(listener: &std::net::TcpListener) -> u32 {
    read(listener)[UNACKED_WORD]
}

/// Returns whether the peer has closed its side, even if data from before that is still unread.
pub(super) fn is_closed_by_peer(socket: &std::net::TcpStream) -> bool {
    let [state, ..] = read(socket)[0].to_ne_bytes();
    CLOSED_STATES.contains(&state)
}

fn read(socket: &impl AsRawFd) -> [u32; DELIVERED_WORD + 1] {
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
    words
}
