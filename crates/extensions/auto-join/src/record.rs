//! The marker file `member/auto-join`: whose directory this is, and how far its member has come.

use std::io;

use bootstrap::{DataDir, Marker};
use disk::Fs;
use membership::Member;
use serde::{Deserialize, Serialize};

use crate::protocol::{encode, member_list};

/// How far the member of a data directory has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Stage {
    /// No member has run under the ID.
    Reserved,
    /// The ID is that of an existing record. After a crash, the member must qualify for it again.
    Inherited,
    /// A member may have run under the ID, which therefore must not start again without its WAL.
    Started,
    /// The cluster has removed the ID.
    Removed,
}

/// How the current process has started its member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// On an empty directory.
    #[default]
    Empty,
    /// From its data.
    Restart,
    /// From its data, as a new cluster.
    Forced,
}

/// The content of the marker file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub(crate) name: String,
    pub(crate) id: u64,
    pub(crate) stage: Stage,
    /// The member has reserved its ID itself. Any other learner is an operator's, and stays one.
    pub(crate) has_chosen_id: bool,
    /// The initial members, if this is one of them and the cluster was formed with the flag.
    #[serde(with = "member_list")]
    pub(crate) initial: Vec<Member>,
    /// The last start had `--force-new-cluster`, and has obeyed or ignored it.
    #[serde(default)]
    pub(crate) is_force_spent: bool,
    /// A start has forced a cluster without removing any member, so the membership cannot tell the
    /// peers of the old cluster from those of the new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_forced_alone: bool,
    #[serde(skip)]
    pub(crate) origin: Origin,
}

impl Record {
    pub(crate) fn new(name: &str, id: u64, stage: Stage) -> Self {
        Self {
            name: name.to_owned(),
            id,
            stage,
            has_chosen_id: stage == Stage::Reserved,
            initial: Vec::new(),
            is_force_spent: false,
            was_forced_alone: false,
            origin: Origin::default(),
        }
    }

    /// Returns whether no member has run in the directory.
    pub(crate) fn is_unused(&self) -> bool {
        matches!(self.stage, Stage::Reserved | Stage::Inherited)
    }

    /// Reads the marker. A malformed one counts as missing, which costs at most a reserved ID.
    pub(crate) fn read(fs: &dyn Fs, dirs: &DataDir) -> io::Result<Option<Self>> {
        let content = dirs.read_marker(fs, Marker::AutoJoin)?;
        Ok(content.and_then(|content| serde_json::from_slice(&content).ok()))
    }

    /// Writes the marker durably.
    pub(crate) fn write(&self, fs: &dyn Fs, dirs: &DataDir) -> io::Result<()> {
        if !fs.exists(&dirs.member) {
            disk::create_dir_durably(fs, &dirs.member, 0o700)?;
        }
        dirs.write_marker(fs, Marker::AutoJoin, encode(self).as_bytes())
    }
}

/// Records that the cluster has removed member `id`, so that the next start sets its data aside.
pub fn mark_removed(fs: &dyn Fs, dirs: &DataDir, name: &str, id: u64) -> io::Result<()> {
    let stored = Record::read(fs, dirs).ok().flatten();
    let record = Record {
        is_force_spent: stored.is_some_and(|it| it.is_force_spent),
        ..Record::new(name, id, Stage::Removed)
    };
    record.write(fs, dirs)
}
