//! Client events, for logging.

use std::fmt;

/// Receives client events. Implementations must return quickly.
pub trait Observer: fmt::Debug + Send + Sync {
    /// Handles an event.
    fn observe(&self, event: &Event<'_>);
}

/// An observer that ignores all events.
#[derive(Debug)]
pub(crate) struct NoopObserver;

impl Observer for NoopObserver {
    fn observe(&self, _: &Event<'_>) {}
}

/// An event inside the client. Statuses display in full: `rpc error: code = … desc = …`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    /// An attempt of a unary call starts. This includes the first attempt.
    Attempt {
        /// The client's target: `etcd-endpoints://0x…/<first endpoint>`.
        target: &'a str,
        /// The gRPC method, such as `/etcdserverpb.KV/Range`.
        method: &'a str,
        /// The attempt number, starting at 0.
        attempt: u32,
    },
    /// An attempt of a unary call has chosen its connection. The calling task reports this.
    Routed {
        /// The endpoint as configured.
        endpoint: &'a str,
    },
    /// An attempt of a unary call failed. The call may still be retried.
    AttemptFailed {
        /// The client's target.
        target: &'a str,
        /// The connection that was used.
        peer: &'a Peer,
        /// The gRPC method.
        method: &'a str,
        /// The attempt number, starting at 0.
        attempt: u32,
        /// The status of the attempt.
        error: &'a crate::Status,
    },
    /// A connection was established.
    Connected {
        /// The endpoint as configured.
        endpoint: &'a str,
        /// The addresses of the connection.
        peer: &'a Peer,
    },
    /// A connection was lost. The client reconnects as long as the endpoint is in use.
    Disconnected {
        /// The endpoint as configured.
        endpoint: &'a str,
    },
    /// A connection attempt failed. It is retried with exponential backoff.
    ConnectFailed {
        /// The endpoint as configured.
        endpoint: &'a str,
        /// The error, with Go's wording.
        error: &'a str,
    },
    /// The token was rejected, and the login for a new one failed.
    TokenFailed {
        /// The client's target.
        target: &'a str,
        /// The status of the login.
        error: &'a crate::Status,
    },
    /// A stream could not be opened.
    StreamFailed {
        /// The gRPC method.
        method: &'a str,
        /// The cause.
        error: &'a crate::Status,
    },
}

/// The addresses of a connection. `Display` matches grpc-go's format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Address of the server; `None` while there is no connection.
    pub address: Option<String>,
    /// The client's own address.
    pub local_address: Option<String>,
    /// `insecure` or `tls`.
    pub security: Option<&'static str>,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: Option<&str>| {
            text.map_or_else(|| "<nil>".to_owned(), |text| format!("'{text}'"))
        };
        write!(
            f,
            "Peer{{Addr: {}, LocalAddr: {}, AuthInfo: {}}}",
            quoted(self.address.as_deref()),
            quoted(self.local_address.as_deref()),
            quoted(self.security)
        )
    }
}
