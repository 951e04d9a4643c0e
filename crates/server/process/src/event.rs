//! Events for the main thread.

use super::StartError;

/// An event that the main thread handles.
#[derive(Debug)]
pub enum Event {
    /// The member's name and URLs are in the log, so it can serve clients.
    Published,
    /// No leader was found in time, so the member serves the requests that need none.
    Leaderless,
    /// SIGTERM or SIGINT arrived; holds the signal number.
    Signal(i32),
    /// This member was removed from the cluster.
    Removed,
    /// An unrecoverable error, which is logged before the process exits.
    Fatal(StartError),
}
