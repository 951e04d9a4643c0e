//! Migration hash: shows whether `migrate-v2` gave several members the same state.

use std::path::Path;

use api::leasepb::Lease;
use backend::Bucket;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::files::{self, Database};
use crate::{Error, Interrupt, hashkv};

/// Hashes the key history, the leases, the members and the log position of a database.
///
/// The hash leaves out what differs between healthy members of old releases: the progress of a compaction, lease
/// checkpoints, and the salted passwords of users.
pub(super) fn state_hash(
    path: &Path,
    cluster: &v2store::Cluster,
    interrupt: &Interrupt,
) -> Result<String, Error> {
    let keys = hashkv::hash_kv(path, 0, None, interrupt)?;
    let database = Database::open(files::real(), path, None)?;
    let position = backend::read_position(&database.tx)?.unwrap_or_default();
    let mut hash = Sha256::new();
    hash.update(position.index.to_be_bytes());
    hash.update(position.term.to_be_bytes());
    hash.update(keys.hash.to_be_bytes());
    hash.update(keys.current_revision.to_be_bytes());
    hash.update(keys.compact_revision.to_be_bytes());
    for member in &cluster.members {
        hash.update(member.id.to_be_bytes());
        hash.update(membership::raft_attributes_json(member));
    }
    database.visit(Bucket::Lease, &mut |_, record| {
        let lease = Lease::decode(record)
            .map_err(|error| Error::Other(format!("a lease record is corrupt: {error}")))?;
        hash.update(lease.id.to_be_bytes());
        hash.update(lease.ttl.to_be_bytes());
        Ok(())
    })?;
    let digest = hash.finalize();
    let prefix = digest.iter().take(size_of::<u64>());
    let prefix = prefix.fold(0, |number, byte| number << 8 | u64::from(*byte));
    Ok(format!("{prefix:016x}"))
}
