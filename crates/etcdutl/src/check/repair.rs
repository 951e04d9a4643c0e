//! Repairs that cannot lose acknowledged writes or votes.

use std::path::PathBuf;
use std::sync::Arc;

use api::etcdserverpb::Metadata;
use api::raftpb::HardState;
use data_dir::{Kept, Replacement, chown_like};
use disk::Fs;
use prost::Message as _;
use wal::WalSnapshot;

use super::{Findings, Repair};
use crate::Error;
use crate::legacy::{create_empty_wal as write_log, save_snapshot};

/// Applies a repair. Returns a description of what was done and where the old files are kept.
pub(super) fn apply(
    repair: Repair,
    findings: &Findings,
    fs: &Arc<dyn Fs>,
    options: &wal::Options,
) -> Result<String, Error> {
    match repair {
        Repair::TruncateWal => {
            wal::repair(fs.as_ref(), &findings.dirs.wal)?;
            Ok(
                "truncated the WAL after its last complete record; the old segment is kept as *.wal.broken, as far as the disk has room"
                    .to_owned(),
            )
        }
        Repair::NewWal => {
            let kept = replace_wal(fs, findings, options)?;
            Ok(format!(
                "started a new WAL at entry {}; the old one is kept as {}",
                findings.content.position.index,
                kept.display()
            ))
        }
    }
}

/// Replaces the WAL with one that starts at the database's consistent index. Returns the new path
/// of the old WAL.
fn replace_wal(
    fs: &Arc<dyn Fs>,
    findings: &Findings,
    options: &wal::Options,
) -> Result<PathBuf, Error> {
    let (log, position) = (&findings.log, findings.content.position);
    let dirs = &findings.dirs;
    let snapshot = WalSnapshot {
        index: position.index,
        term: position.term,
        conf_state: Some(findings.cluster.conf_state()),
    };
    let metadata = Metadata {
        node_id: log.member_id,
        cluster_id: log.cluster_id,
    };
    let replacement = Replacement::begin(fs.as_ref(), dirs, Kept::OldLog)?;
    let new = &replacement.staged().wal;
    save_snapshot(fs, &dirs.snap, &findings.cluster, &snapshot)?;
    let state = HardState {
        term: log.term,
        vote: log.vote,
        commit: log.commit,
    };
    let metadata = metadata.encode_to_vec();
    write_log(fs, new, &metadata, &snapshot, &state, options.clone())?;
    chown_like(new, &dirs.wal)?;
    chown_like(&dirs.snap, &dirs.snap)?;
    Ok(replacement.finish()?.pop().unwrap_or_default())
}
