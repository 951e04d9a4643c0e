//! Events for the thread that supervises a server.

use bootstrap::StartError;

/// An event that the `server` thread handles.
#[derive(Debug)]
pub enum Event {
    /// The member's name and URLs are in the log, so it can serve clients.
    Published,
    /// The server's owner requests a shutdown.
    Stop,
    /// This member was removed from the cluster.
    Removed,
    /// An unrecoverable error, which stops the server at once.
    Fatal(StartError),
}
