//! The Maintenance service.

use std::future::Future;
use std::io;
use std::time::Instant;

use api::Error;
use api::etcdserverpb as pb;

/// A point-in-time image of the database.
pub trait Image: std::fmt::Debug + Send + Sync {
    /// Reads bytes at `offset`; returns 0 at the end. May block on the disk, or sleep for
    /// throttling.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize>;

    /// Verifies the checksums of all records, and stops early once `is_wanted` returns false. Must
    /// run on a dedicated thread.
    fn check(&self, is_wanted: &dyn Fn() -> bool) -> Result<(), Error>;
}

/// A database snapshot for a client.
#[derive(Debug)]
pub struct Snapshot {
    /// Length of the whole image in bytes.
    pub length: u64,
    /// The storage version, such as `3.7.0`; empty if unknown.
    pub version: String,
    /// The image. Drop it promptly, because its pages cannot be reused while it exists.
    pub image: Box<dyn Image>,
}

/// The Maintenance service, except for [`Downgrade`].
pub trait Maintenance {
    /// Lists, raises or disarms alarms.
    fn alarm(
        &self,
        request: pb::AlarmRequest,
    ) -> impl Future<Output = Result<pb::AlarmResponse, Error>> + Send;

    /// Returns the active alarms, as known to this member.
    fn alarms(&self) -> Vec<pb::AlarmMember>;

    /// Returns this member's status. Needs no quorum.
    fn status(&self) -> pb::StatusResponse;

    /// Rewrites the database file without its free pages. Throttling is reduced to meet the
    /// client's `deadline`.
    fn defragment(
        &self,
        deadline: Option<Instant>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Returns the hash of the whole database.
    fn hash(&self) -> impl Future<Output = Result<u32, Error>> + Send;

    /// Returns the hash of the history up to a revision; 0 means the current one.
    fn hash_kv(
        &self,
        revision: i64,
    ) -> impl Future<Output = Result<pb::HashKvResponse, Error>> + Send;

    /// Takes a consistent snapshot of the database. Throttling is reduced to meet the client's
    /// `deadline`.
    fn snapshot(
        &self,
        deadline: Option<Instant>,
    ) -> impl Future<Output = Result<Snapshot, Error>> + Send;

    /// Transfers leadership to another voter.
    fn move_leader(&self, target: u64) -> impl Future<Output = Result<(), Error>> + Send;
}

/// The Downgrade method of the Maintenance service.
pub trait Downgrade {
    /// Validates, enables or cancels a downgrade to the previous minor release.
    fn downgrade(
        &self,
        request: pb::DowngradeRequest,
    ) -> impl Future<Output = Result<pb::DowngradeResponse, Error>> + Send;
}
