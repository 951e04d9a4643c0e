//! Connection options.

use std::time::Duration;

/// Settings of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Maximum number of open streams; `None` means that there is no limit, and that none is announced.
    pub max_concurrent_streams: Option<u32>,
    /// Bytes that a client may send ahead of the reader of one request, unless the reader
    /// [expects](crate::Body::expect) more. A small memory budget lowers it.
    pub stream_window: u32,
    /// Whether pings size the connection's receive window to the link. Otherwise it is about 1 MiB.
    pub adaptive_window: bool,
    /// Maximum size of a request's header list, counting 32 bytes of overhead per field.
    pub max_header_list: usize,
    /// A header whose value differs between otherwise identical calls. It is passed to the service
    /// separately from the cached result of parsing the others. With `None`, the headers of every
    /// call are parsed.
    pub varying: Option<&'static str>,
    /// Minimum interval between client pings while a call is open; `None` disables the check. As in
    /// gRPC, clients that ping more often are disconnected.
    pub ping_interval: Option<Duration>,
    /// The idle time after which the server pings the client, and the timeout for the
    /// acknowledgement.
    pub keepalive: Option<(Duration, Duration)>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_concurrent_streams: None,
            stream_window: 128 << 10,
            adaptive_window: true,
            max_header_list: 16 << 20,
            varying: None,
            ping_interval: None,
            keepalive: None,
        }
    }
}
