//! `etcdutl check --repair`. A repair keeps the files that it replaces.

use std::sync::Arc;

use data_dir::{Kept, Replacement, chown_like};
use disk::Fs;
use prost::Message as _;
use wal::{Options, WalSnapshot};

use super::Inspection;
use crate::Error;
use crate::legacy::{create_empty_wal, save_snapshot};

/// A repair that cannot lose anything acknowledged to a client or peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Truncate the WAL after its last complete record.
    TruncateWal,
    /// Start a new WAL at the database's consistent index. Only for a single-member cluster.
    NewWal,
}

impl Inspection {
    /// Applies the repairs of the problems, and returns a description of each. A new WAL gets these
    /// `options`.
    pub fn repair(&self, fs: &Arc<dyn Fs>, options: &Options) -> Result<Vec<String>, Error> {
        let apply = |repair| match repair {
            Repair::TruncateWal => {
                wal::repair(fs.as_ref(), &self.dirs.wal)?;
                let text = "truncated the WAL after its last complete record; the old segment is kept as *.wal.broken, as far as the disk has room";
                Ok(text.to_owned())
            }
            Repair::NewWal => self.replace_wal(fs, options.clone()),
        };
        let repairs = self.problems.iter().filter_map(|problem| problem.repair);
        repairs.map(apply).collect()
    }

    /// Returns whether this is the cluster's only member, so that no peer relies on its WAL.
    pub(super) fn is_single_member(&self) -> bool {
        let members = self.cluster().unwrap_or_default().members;
        matches!(&members[..], [only] if only.id == self.log.ids.node_id)
            && self
                .content
                .iter()
                .all(|it| it.review.lost_voters.is_empty())
    }

    /// Replaces the WAL with one that starts at the database's consistent index.
    fn replace_wal(&self, fs: &Arc<dyn Fs>, options: Options) -> Result<String, Error> {
        let dirs = &self.dirs;
        let cluster = self.cluster().unwrap_or_default();
        let index = self.applied();
        let ids = self.log.ids.encode_to_vec();
        let snapshot = WalSnapshot {
            index,
            term: self.content.as_ref().map_or(0, |it| it.position.term),
            conf_state: Some(cluster.conf_state()),
        };
        let replacement = Replacement::begin(fs.as_ref(), dirs, Kept::OldLog)?;
        let new = &replacement.staged().wal;
        save_snapshot(fs, &dirs.snap, &cluster, &snapshot)?;
        create_empty_wal(fs, new, &ids, &snapshot, &self.log.state, options)?;
        chown_like(new, &dirs.wal)?;
        chown_like(&dirs.snap, &dirs.snap)?;
        let kept = replacement.finish()?.pop().unwrap_or_default();
        Ok(format!(
            "started a new WAL at entry {index}; the old one is kept as {}",
            kept.display()
        ))
    }
}
