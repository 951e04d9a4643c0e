//! The marker file `member/auto-join`: whose directory this is, and how far its member has come.

use disk::Fs;
use membership::Member;
use serde::{Deserialize, Serialize};

use crate::markers::to_json;
use crate::{DataDir, Error, Marker, files};

/// How far the member of a data directory has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum JoinStage {
    /// No member has run under the ID.
    Reserved,
    /// The ID is that of an existing record. After a crash, the member must qualify for it again.
    Inherited,
    /// A member may have run under the ID, which therefore must not start again without its WAL.
    Started,
    /// The cluster has removed the ID.
    Removed,
}

/// The content of the marker file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRecord {
    /// The member's name.
    pub name: String,
    /// The member's ID.
    pub id: u64,
    /// How far the member has come.
    pub stage: JoinStage,
    /// The member has reserved its ID itself. Any other learner is an operator's, and stays one.
    pub has_chosen_id: bool,
    /// The initial members, if this is one of them and the cluster was formed with the flag.
    #[serde(with = "member_list")]
    pub initial: Vec<Member>,
    /// The last start had `--force-new-cluster`, and has obeyed or ignored it.
    #[serde(default)]
    pub is_force_spent: bool,
    /// A build of Stele 0.1.0 has forced a cluster without removing any member. Later ones record
    /// that as a [`Fork`](crate::Fork).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_forced_alone: bool,
}

impl JoinRecord {
    /// Creates the record of a member that has never had `--force-new-cluster`.
    pub fn new(name: &str, id: u64, stage: JoinStage) -> Self {
        Self {
            name: name.to_owned(),
            id,
            stage,
            has_chosen_id: stage == JoinStage::Reserved,
            initial: Vec::new(),
            is_force_spent: false,
            was_forced_alone: false,
        }
    }

    /// Returns whether no member has run in the directory.
    pub fn is_unused(&self) -> bool {
        matches!(self.stage, JoinStage::Reserved | JoinStage::Inherited)
    }

    /// Reads the marker. A malformed one counts as missing, which costs at most a reserved ID.
    pub fn read(fs: &dyn Fs, dirs: &DataDir) -> Result<Option<Self>, Error> {
        dirs.read_json(fs, Marker::AutoJoin)
    }

    /// Writes the marker durably.
    pub fn write(&self, fs: &dyn Fs, dirs: &DataDir) -> Result<(), Error> {
        if !fs.exists(&dirs.member) {
            files::create(fs, &dirs.member)?;
        }
        dirs.write(fs, Marker::AutoJoin, &to_json(self))
    }
}

impl DataDir {
    /// Records that the cluster has removed member `id`, so that the next start sets its data aside.
    pub fn mark_removed(&self, fs: &dyn Fs, name: &str, id: u64) -> Result<(), Error> {
        let state = self.local_state(fs);
        let record = JoinRecord {
            is_force_spent: state.is_force_spent(),
            has_chosen_id: state.join.is_some_and(|it| it.id == id && it.has_chosen_id),
            ..JoinRecord::new(name, id, JoinStage::Removed)
        };
        record.write(fs, self)
    }
}

/// Members in etcd's JSON form, for `#[serde(with)]`.
pub mod member_list {
    use membership::Member;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de, ser};
    use serde_json::Value;

    /// Writes a list of members.
    pub fn serialize<S: Serializer>(members: &[Member], out: S) -> Result<S::Ok, S::Error> {
        let list = serde_json::from_str::<Value>(&Member::list_to_json(members));
        list.map_err(ser::Error::custom)?.serialize(out)
    }

    /// Reads a list of members.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Member>, D::Error> {
        let list = Value::deserialize(from)?.to_string();
        Member::list_from_json(list.as_bytes()).map_err(de::Error::custom)
    }
}
