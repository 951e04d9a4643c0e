//! Protobuf messages, gRPC clients, and the table of errors that clients recognise by their
//! message.
//!
//! The client API's messages are generated from this crate's `.proto` files. Those of Raft, the WAL
//! and snapshot files are defined directly in [`raftpb`], [`walpb`] and [`snappb`], because etcd
//! releases differ in which zero-valued fields they write, and a `.proto` file cannot express that.
//!
//! The types differ from plain `prost` output in three ways:
//!
//! * A key-value pair inside a message is a [`RawKv`]: the encoded record, which is shared and
//!   never parsed between the store and the client. [`mvccpb::KeyValue`] is the parsed form.
//! * All `bytes` fields are [`bytes::Bytes`].
//! * The fields `peerURLs` and `clientURLs` are named `peer_urls` and `client_urls` in Rust.
//!
//! **Architecture invariant:** this crate depends on no other crate of the workspace.

// Optimized tests: one checks how much stack the optimized decoder needs.

// Shared by the store, watches and the frontend; not part of the released API.
#[doc(hidden)]
pub mod chunks;
mod deep_txn;
mod error;
mod fast_encode;
mod key_range;
mod kv;
mod limits;
// Shared by the client and the proxy; not part of the released API.
#[doc(hidden)]
pub mod namespace;
mod raft;
mod raw_kv;
mod request_id;
// Shared by etcdctl and the console; not part of the released API.
#[doc(hidden)]
pub mod top;
mod wal;

pub use deep_txn::{TXN_LEVELS, TxnError, decode_internal, decode_txn};
pub use error::Error;
pub use fast_encode::{Headers, put_event};
pub use key_range::{KeyRange, KeySet, RangeEnd};
pub use raw_kv::RawKv;
pub use request_id::raft_request_id;
pub use tonic::{Code, Status};

/// The etcd release that all binaries emulate.
pub const RELEASE: &str = "3.7.5";

/// The `.proto` files as an encoded `google.protobuf.FileDescriptorSet`, for code that transcodes
/// between protobuf and other formats.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Declares a module with the generated code of one protobuf package.
macro_rules! package {
    ($(#[$doc:meta])* $module:ident, $file:literal $(, $($more:tt)*)?) => {
        $(#[$doc])*
        #[allow(missing_docs, clippy::pedantic, clippy::all)]
        pub mod $module {
            $($($more)*)?
            include!(concat!(env!("OUT_DIR"), "/", $file));
        }
    };
}

package!(
    /// The client API (KV, Watch, Lease, Cluster, Maintenance, Auth), and the requests in the Raft
    /// log.
    etcdserverpb,
    "etcdserverpb.rs",
    pub use crate::wal::Metadata;
);
package!(
    /// Key-value pairs and events.
    mvccpb,
    "mvccpb.rs",
    pub use crate::kv::KeyValue;
);
package!(
    /// Records of users and roles.
    authpb,
    "authpb.rs"
);
package!(
    /// Membership requests in the Raft log, since etcd 3.5.
    membershippb,
    "membershippb.rs"
);
package!(
    /// Lease records, and the lease requests that members send to each other.
    leasepb,
    "leasepb.rs"
);
package!(
    /// The Lock service.
    v3lockpb,
    "v3lockpb.rs"
);
package!(
    /// The Election service.
    v3electionpb,
    "v3electionpb.rs"
);
package!(
    /// The standard gRPC health service, `grpc.health.v1`.
    health,
    "grpc.health.v1.rs"
);
package!(
    /// The services that etcd does not have.
    stelepb,
    "stelepb.rs"
);

/// Raft's log entries and messages, with Go's field numbers and enum values.
pub mod raftpb {
    pub use crate::raft::{
        ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2,
        ConfState, Entry, EntryType, HardState, Message, MessageType, Snapshot, SnapshotMetadata,
    };
}

/// Records of WAL segments.
pub mod walpb {
    pub use crate::wal::{Record, Snapshot};
}

/// Contents of `.snap` files.
pub mod snappb {
    pub use crate::wal::SnapFile as Snapshot;
}
