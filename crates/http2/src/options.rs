//! How connections are treated.

use std::time::Duration;

/// Settings of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Calls that may be open at a time; `None` means no limit.
    pub max_concurrent_streams: Option<u32>,
    /// Bytes a client may send ahead of the reader of one request.
    pub stream_window: u32,
    /// Bytes a client may have in flight on the connection. The window is returned on receipt.
    pub connection_window: u32,
    /// Bytes of a request's headers, each with 32 bytes more than its name and value have.
    pub max_header_list: usize,
    /// A header whose value differs between calls that are alike otherwise. It is given to the service beside what is made
    /// of the others. `None`: headers are read anew for each call.
    pub varying: Option<&'static str>,
    /// The least time between pings while a call is open; `None` does not count them. Clients that ping more often are
    /// sent away as gRPC does it.
    pub ping_interval: Option<Duration>,
    /// After so much silence the client is asked whether it is there, and how long the answer may take.
    pub keepalive: Option<(Duration, Duration)>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_concurrent_streams: None,
            stream_window: 1 << 20,
            connection_window: 4 << 20,
            max_header_list: 16 << 20,
            varying: None,
            ping_interval: None,
            keepalive: None,
        }
    }
}
