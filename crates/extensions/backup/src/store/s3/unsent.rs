//! A limit on the bytes that wait in a socket.
//!
//! Linux takes megabytes of an upload at once, and asks for more only when a third of them is gone.
//! On a thin link, that hides the progress for minutes. `reqwest` has no option for the limit and
//! does not hand out its sockets, so this module finds a socket by its addresses.

use std::fs;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;

use hyper_util::client::legacy::connect::{Connection, HttpInfo};
use socket2::SockRef;

/// Maximum number of bytes in a socket that have not been sent yet. Bytes in flight do not count.
const MAX_UNSENT_BYTES: u32 = 64 << 10;

/// Sets the limit on a new connection. If that fails, its progress only shows in larger steps.
pub(super) fn limit<C: Connection>(connection: C) -> C {
    let mut extras = http::Extensions::new();
    connection.connected().get_extras(&mut extras);
    if let Some(info) = extras.get::<HttpInfo>() {
        limit_between(info.local_addr(), info.remote_addr());
    }
    connection
}

fn limit_between(local: SocketAddr, remote: SocketAddr) {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten();
    let numbers = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    for number in numbers {
        // SAFETY: Another thread may close the descriptor, but asking for its addresses then only
        // fails or names another socket. Only the one that the caller keeps open is changed.
        let descriptor = unsafe { BorrowedFd::borrow_raw(number) };
        let socket = SockRef::from(&descriptor);
        if socket
            .local_addr()
            .is_ok_and(|it| it.as_socket() == Some(local))
            && socket
                .peer_addr()
                .is_ok_and(|it| it.as_socket() == Some(remote))
        {
            let _ = socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
            return;
        }
    }
}
