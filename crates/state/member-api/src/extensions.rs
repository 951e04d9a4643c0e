//! The client services that extensions provide, and the member does not.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::{Duration, Instant};

use api::Error;
use api::stelepb::{BackupStatusResponse, TopRequest, TopResponse};

/// The pending response of the Backup service.
pub type BackupFuture<'a> =
    Pin<Box<dyn Future<Output = Result<BackupStatusResponse, Error>> + Send + 'a>>;

/// The Backup service.
pub trait Backup: Debug + Send + Sync {
    /// Returns the state of the cluster's backups.
    fn status(&self) -> BackupFuture<'_>;

    /// Waits until all earlier writes are in the backup, and if `full`, for a new full copy.
    fn back_up(&self, full: bool) -> BackupFuture<'_>;
}

/// A finished call, a keep-alive or a watch response.
#[derive(Clone, Copy, Debug)]
pub struct FinishedRequest<'a> {
    /// The method's name, without its service.
    pub method: &'static str,
    /// The first key; empty if there is none.
    pub key: &'a [u8],
    /// The caller's user, if any.
    pub user: Option<&'a str>,
    /// The client's address, if known.
    pub client: Option<SocketAddr>,
    /// When it finished.
    pub finished: Instant,
    /// How long it took; zero if that says nothing about the member.
    pub took: Duration,
    /// Size of the request in bytes.
    pub received: usize,
    /// Size of the response in bytes.
    pub sent: usize,
    /// Whether it is a watch response.
    pub is_watch: bool,
}

/// Records client activity, and reports it to the Top call.
pub trait ActivityRecorder: Debug + Send + Sync {
    /// Returns the weight of a request if it is to be recorded. Every request calls this, so it
    /// must not allocate, lock or read a clock.
    fn sample(&self, now: Instant, bytes: usize, took: Duration) -> Option<f64>;

    /// Returns whether another slow request may be recorded.
    fn admit_slow(&self) -> bool;

    /// Records a request that [`Self::sample`] has selected with this weight.
    fn record(&self, request: &FinishedRequest<'_>, weight: f64);

    /// Records a request that [`Self::admit_slow`] has admitted. `phases` are its queue, Raft, sync
    /// and apply times.
    fn record_slow(&self, request: &FinishedRequest<'_>, phases: [Duration; 4]);

    /// Returns the length of the lists in the response to `request`.
    fn limit(&self, request: &TopRequest) -> usize;

    /// Reports the recent activity, without a header and without slow watchers.
    fn report(&self, now: Instant, request: &TopRequest) -> TopResponse;
}
