//! Traits that the member implements for the transport.

use std::error::Error;
use std::time::Duration;

use api::raftpb::Message;
use consensus::StepError;
use membership::Member;

/// Receives input from peers. Called on the transport's and the peer listener's threads, so methods
/// must not block unless documented otherwise.
pub trait Sink: Send + Sync + 'static {
    /// Queues a message for Raft. It is addressed to this member, and its sender was not removed.
    /// Processing may be deferred until [`Sink::flush`], which follows immediately.
    fn step(&self, message: Message) -> Result<(), StepError>;
    /// Ends a batch of messages. They may be processed on the calling thread.
    fn flush(&self) {}
    /// Reports that messages to member `id` are being lost.
    fn report_unreachable(&self, id: u64);
    /// Reports that all streams to and from member `id` have closed, and that it refuses new
    /// connections. Not repeated until a stream has been open again. A member that does not allow
    /// early elections, such as etcd, is reported as unreachable instead.
    fn report_down(&self, _id: u64) {}
    /// Reports the outcome of sending a snapshot to member `id`.
    fn report_snapshot(&self, id: u64, ok: bool);
    /// Returns whether `id` belongs to a removed member.
    fn is_removed(&self, id: u64) -> bool;
    /// Returns the voters, if this member has applied its own publication. The transport then rejects
    /// the leader of a cluster that has never seen the member run. An empty list turns that off.
    fn voters_once_published(&self) -> Vec<Member> {
        Vec::new()
    }
    /// Opens the file for the leader's database at snapshot index `index`. May block.
    fn receive_snapshot(&self, index: u64) -> Result<Box<dyn SnapshotFile>, BoxError>;
    /// Reports that, according to a peer, this member was removed from the cluster and must stop.
    fn removed(&self);
}

/// A boxed error from the member.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// A received database that is being written to disk. Dropping it without [`SnapshotFile::finish`]
/// discards the file. The methods may block.
pub trait SnapshotFile: Send {
    /// Passes on the context of the `MsgSnap`, in which a Stele leader lists the corrupt records of the
    /// database. Does not block.
    fn set_context(&mut self, _context: bytes::Bytes) {}
    /// Appends bytes.
    fn write(&mut self, bytes: &[u8]) -> Result<(), BoxError>;
    /// Makes the file durable and returns its length in bytes.
    fn finish(self: Box<Self>) -> Result<u64, BoxError>;
}

/// Receives the transport's metrics. IDs identify the peer. All methods default to doing nothing.
pub trait Observer: Send + Sync + 'static {
    /// Messages were sent (`peer_sent_bytes_total`).
    fn sent(&self, _to: u64, _bytes: usize) {}
    /// A message was received (`peer_received_bytes_total`). The ID is 0 for link heartbeats.
    fn received(&self, _from: u64, _bytes: usize) {}
    /// A message or snapshot was not sent (`peer_sent_failures_total`).
    fn send_failed(&self, _to: u64) {}
    /// A message was dropped, or a posted one could not be read (`peer_received_failures_total`).
    fn receive_failed(&self, _from: u64) {}
    /// The peer became active or inactive (`active_peers`, `disconnected_peers_total`).
    fn active(&self, _id: u64, _active: bool) {}
    /// The smoothed round-trip time of the probes (`peer_round_trip_time_seconds`).
    fn round_trip(&self, _id: u64, _time: Duration) {}
    /// An outgoing snapshot transfer started (`snapshot_send_inflights_total`).
    fn snapshot_sending(&self, _to: u64) {}
    /// An outgoing snapshot transfer finished (`snapshot_send_success` with its duration, or
    /// `snapshot_send_failures`).
    fn snapshot_sent(&self, _to: u64, _ok: bool, _took: Duration) {}
    /// An incoming snapshot transfer started (`snapshot_receive_inflights_total`).
    fn snapshot_receiving(&self, _from: u64) {}
    /// An incoming snapshot transfer finished (`snapshot_receive_success` with its duration, or
    /// `snapshot_receive_failures`).
    fn snapshot_received(&self, _from: u64, _ok: bool, _took: Duration) {}
    /// A snapshot was rejected before its sender was known
    /// (`snapshot_receive_failures{From="unknown"}`).
    fn snapshot_rejected(&self) {}
}

/// An observer that records nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoObserver;

impl Observer for NoObserver {}
