//! One member and its files.

use std::future::Future;
use std::io;
use std::time::Instant;

use api::Error;
use api::etcdserverpb as pb;

/// A database as it was at one moment.
pub trait Image: std::fmt::Debug + Send + Sync {
    /// Reads bytes from `offset` on; 0 means the end. It may wait for the disk, and rest for the sake of others.
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize>;

    /// Fails if a record is not what was written. Reads them all, on a thread that has nothing else to do, as long as the answer
    /// is `wanted`.
    fn check(&self, wanted: &dyn Fn() -> bool) -> Result<(), Error>;
}

/// The image of the database on its way to a client.
#[derive(Debug)]
pub struct Snapshot {
    /// Length of the whole image in bytes.
    pub length: u64,
    /// Version the data are written for, as `3.7.0`; empty while undecided.
    pub version: String,
    /// The image; kept no longer than needed, since pages in it cannot be used again.
    pub image: Box<dyn Image>,
}

/// The Maintenance service, but for [`Downgrade`].
pub trait Maintenance {
    /// Lists, raises or disarms alarms.
    fn alarm(
        &self,
        request: pb::AlarmRequest,
    ) -> impl Future<Output = Result<pb::AlarmResponse, Error>> + Send;

    /// Raised alarms as this member knows them.
    fn alarms(&self) -> Vec<pb::AlarmMember>;

    /// What this member knows about itself; needs no quorum.
    fn status(&self) -> pb::StatusResponse;

    /// Rewrites the database file without its free pages. It hurries for a client that waits until `deadline` only.
    fn defragment(
        &self,
        deadline: Option<Instant>,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Checksum of the whole database.
    fn hash(&self) -> impl Future<Output = Result<u32, Error>> + Send;

    /// Checksum of the history up to a revision; 0 means now.
    fn hash_kv(
        &self,
        revision: i64,
    ) -> impl Future<Output = Result<pb::HashKvResponse, Error>> + Send;

    /// Starts a consistent copy of the database.
    /// `deadline` as for [`Self::defragment`].
    fn snapshot(
        &self,
        deadline: Option<Instant>,
    ) -> impl Future<Output = Result<Snapshot, Error>> + Send;

    /// Moves leadership to another voter.
    fn move_leader(&self, target: u64) -> impl Future<Output = Result<(), Error>> + Send;
}

/// The way to the minor release before, which is part of the Maintenance service.
pub trait Downgrade {
    /// Checks, begins or calls off the way to the minor release before.
    fn downgrade(
        &self,
        request: pb::DowngradeRequest,
    ) -> impl Future<Output = Result<pb::DowngradeResponse, Error>> + Send;
}
