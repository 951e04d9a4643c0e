//! Repairs that cannot lose acknowledged writes or votes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::etcdserverpb::Metadata;
use api::raftpb::HardState;
use disk::Fs;
use prost::Message as _;
use wal::WalSnapshot;

use super::{Findings, Repair};
use crate::Error;
use crate::files;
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
            wal::repair(fs.as_ref(), &findings.layout.wal)?;
            Ok(
                "truncated the WAL after its last complete record; the old segment is kept as *.wal.broken"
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
    let dir = &findings.layout.wal;
    let snapshot = WalSnapshot {
        index: position.index,
        term: position.term,
        conf_state: Some(findings.cluster.conf_state()),
    };
    let metadata = Metadata {
        node_id: log.member_id,
        cluster_id: log.cluster_id,
    };
    let new = unused_sibling(fs.as_ref(), dir, "new");
    save_snapshot(fs, &findings.layout.snap, &findings.cluster, &snapshot)?;
    let state = HardState {
        term: log.term,
        vote: log.vote,
        commit: log.commit,
    };
    let metadata = metadata.encode_to_vec();
    write_log(fs, &new, &metadata, &snapshot, &state, options.clone())?;
    files::chown_like(&new, dir)?;
    files::chown_like(&findings.layout.snap, &findings.layout.snap)?;
    let kept = unused_sibling(fs.as_ref(), dir, "old");
    files::replace(fs.as_ref(), &new, dir, &kept)?;
    Ok(kept)
}

/// Returns an unused sibling path of `dir`, of the form `dir.SUFFIX.N`.
fn unused_sibling(fs: &dyn Fs, dir: &Path, suffix: &str) -> PathBuf {
    // Removes a trailing slash.
    let dir: PathBuf = dir.components().collect();
    let name = |n: u32| {
        let mut name = dir.as_os_str().to_owned();
        name.push(format!(".{suffix}.{n}"));
        PathBuf::from(name)
    };
    let mut names = (1..).map(name);
    names
        .find(|name| !fs.exists(name))
        .unwrap_or_else(|| name(0))
}
