//! The list of failpoints.

macro_rules! names {
    ($($(#[$meaning:meta])* $name:ident)*) => {
        /// All failpoints by name. Each one's documentation says where it is evaluated.
        #[allow(non_upper_case_globals)] // the names are etcd's
        pub mod points {
            #[cfg(any(test, feature = "on"))]
            use crate::Point;

            $(
                $(#[$meaning])*
                #[cfg(any(test, feature = "on"))]
                pub static $name: Point = Point::new(stringify!($name));

                $(#[$meaning])*
                #[cfg(not(any(test, feature = "on")))]
                pub const $name: () = ();
            )*

            /// The failpoints that the control endpoint lists.
            #[cfg(any(test, feature = "on"))]
            pub(crate) static LISTED: &[&Point] = &[$(&$name),*];
        }
    };
}

names! {
    /// Leader: before the messages of a Ready are sent.
    raftBeforeLeaderSend
    /// Follower: before messages are sent, once the state that they acknowledge is durable.
    raftBeforeFollowerSend
    /// Before a received Raft snapshot is persisted (file and WAL record).
    raftBeforeSaveSnap
    /// After a received Raft snapshot is persisted.
    raftAfterSaveSnap
    /// Before entries and hard state are appended to the WAL. A sleep also delays the messages of a
    /// Ready that has nothing to append.
    raftBeforeSave
    /// After entries and hard state are synced.
    raftAfterSave
    /// Between writing the `.snap` file and its WAL record. The misspelling is etcd's.
    raftBeforeWALSaveSnaphot
    /// Before each WAL sync.
    walBeforeSync
    /// After each WAL sync.
    walAfterSync
    /// Before a received snapshot becomes the base of the in-memory log.
    raftBeforeApplySnap
    /// After a received snapshot has become the base of the in-memory log.
    raftAfterApplySnap
    /// After a received snapshot has released old WAL segments.
    raftAfterWALRelease
    /// Before Raft is advanced past a Ready.
    raftBeforeAdvance
    /// After a received database is renamed to `.snap.db`, before its directory is synced.
    snapDBRenameBeforeDirSync
    /// Error: the directory of a received database cannot be synced.
    snapDBDirSyncError
    /// Before a received database is opened as the backend.
    applyBeforeOpenSnapshot
    /// After a received database is opened as the backend.
    applyAfterOpenSnapshot
    /// After the index of a received database is built, before its leases and permissions are
    /// loaded. etcd lacks this failpoint.
    applyAfterRestoreKeys
    /// Before a normal entry is applied.
    beforeApplyOneEntryNormal
    /// Before a conf change is applied.
    beforeApplyOneConfChange
    /// Before the backend commits its transaction to the file.
    beforeCommit
    /// After the backend has committed its transaction.
    afterCommit
    /// Before the consistent index and term are written to the transaction.
    commitBeforePreCommitHook
    /// After the consistent index and term are written to the transaction.
    commitAfterPreCommitHook
    /// Before the next write transaction is opened.
    beforeStartDBTxn
    /// After the next write transaction is opened.
    afterStartDBTxn
    /// Before written data becomes visible to readers of the next view.
    beforeWritebackBuf
    /// After written data has become visible to readers of the next view.
    afterWritebackBuf
    /// Before a scheduled compaction is made durable.
    compactBeforeCommitScheduledCompact
    /// After a scheduled compaction is made durable.
    compactAfterCommitScheduledCompact
    /// Before a compaction batch is committed.
    compactBeforeCommitBatch
    /// After a compaction batch is committed.
    compactAfterCommitBatch
    /// When a compaction batch has exclusive access to the database.
    compactAfterAcquiredBatchTxLock
    /// Before a compaction is recorded as finished.
    compactBeforeSetFinishedCompact
    /// After a compaction is recorded as finished.
    compactAfterSetFinishedCompact
    /// Before a defragmentation copies anything.
    defragBeforeCopy
    /// Before the defragmented copy replaces the database.
    defragBeforeRename
    /// Error: the file for the defragmented copy cannot be opened.
    defragOpenFileError
    /// Error: copying fails during defragmentation.
    defragdbFail
    /// Before a response is written to a watch stream.
    beforeSendWatchResponse
    /// Before each chunk of a RangeStream.
    beforeRangeStreamChunk
    /// Before a lease is looked up for a client of the leader.
    beforeLookupWhenLeaseTimeToLive
    /// Before a lease is looked up for another member.
    beforeLookupWhenForwardLeaseTimeToLive
    /// Before a lease is renewed for another member.
    beforeServeHTTPLeaseRenew
    /// During a lease renewal, before the checkpoint is cleared.
    beforeCheckpointInLeaseRenew
    /// Flag: link heartbeats from peers are dropped.
    raftDropHeartbeat
    /// After checking whether a requesting peer is a member.
    afterIsMemberExist
    /// Before a member publishes its attributes.
    beforePublishing
    /// Before the sync of a transaction's pages.
    beforeSyncDataPages
    /// Before the sync of a transaction's meta page.
    beforeSyncMetaPage
    /// Before a key-value pair is put into a bucket.
    beforeBucketPut
    /// Error: the meta page cannot be written.
    beforeWriteMetaError
    /// Error: there is no space for the database to grow.
    lackOfDiskSpace
    /// Error: the database file cannot be extended.
    resizeFileError
    /// Error: the database cannot be mapped.
    mapError
    /// Error: the previous mapping cannot be unmapped.
    unmapError
    /// Error: the database cannot be locked in memory.
    mlockError
    /// Error: the database cannot be unlocked from memory.
    munlockError
}
