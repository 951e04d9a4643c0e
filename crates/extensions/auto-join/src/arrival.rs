//! The end of a start with `--auto-join`: the checks of the files that bootstrap has opened.

use bootstrap::{Boot, DataDir, Placement, StartError};
use config::Config;
use go_compat::quote;
use membership::Member;

use crate::forcing::Force;
use crate::record::{Origin, Record, Stage};

/// The result of [`crate::arrive`].
pub struct Arrival {
    /// The place of a member without data.
    pub placement: Option<Placement>,
    pub(crate) force: Force,
    pub(crate) name: String,
    pub(crate) record: Option<Record>,
    /// The leaders that peers of the same cluster have reported.
    pub(crate) leaders: Vec<u64>,
}

/// Fails if a data directory belongs to a member with another name.
pub(crate) fn check_owner(dirs: &DataDir, owner: &str, name: &str) -> Result<(), StartError> {
    if owner.is_empty() || owner == name {
        return Ok(());
    }
    let (dir, owner, name) = (dirs.root.display(), quote(owner), quote(name));
    Err(StartError::Fatal {
        message: "the data directory belongs to another member",
        error: format!(
            "{dir} is that of member {owner}, not {name}; attach the right volume, or an empty one"
        ),
    })
}

impl Arrival {
    /// Clears `--force-new-cluster` unless this start obeys it. Must precede the bootstrap.
    pub fn adjust(&self, config: &mut Config) {
        config.force_new_cluster = self.force == Force::Armed;
    }

    /// Returns the initial members with which a restart finishes an interrupted bootstrap, or `None`
    /// if the member has not chosen its ID.
    pub fn initial_members(&self) -> Option<Vec<Member>> {
        let record = self.record.as_ref().filter(|record| record.has_chosen_id);
        record.map(|record| record.initial.clone())
    }

    /// Checks that the opened files are this member's, and records that its ID is in use.
    pub fn confirm(self, boot: &mut Boot) -> Result<Record, StartError> {
        let owner = boot.membership.local().map_or("", |own| &own.name);
        check_owner(&boot.dirs, owner, &self.name)?;
        // A sole voter would elect itself before any heartbeat could reveal an old copy.
        let is_other = |id: &u64| *id != boot.member_id && !boot.membership.is_removed(*id);
        if boot.is_sole_voter && boot.start.may_be_old_copy && self.leaders.iter().any(is_other) {
            tracing::warn!(
                "the data directory is an old copy from when this member was the only voter; catching up without voting"
            );
            boot.mark_log_incomplete()?;
        }
        let stored = self.record.filter(|record| record.id == boot.member_id);
        let is_first_start = stored.as_ref().is_some_and(Record::is_unused);
        let mut record =
            stored.unwrap_or_else(|| Record::new(&self.name, boot.member_id, Stage::Started));
        record.stage = Stage::Started;
        record.is_force_spent = self.force != Force::Unset;
        let fs = boot.fs.as_ref();
        let is_stored = Record::read(fs, &boot.dirs).ok().flatten().as_ref() == Some(&record);
        if self.force == Force::Armed {
            record.origin = Origin::Forced;
        } else if self.placement.is_none() {
            record.origin = Origin::Restart;
        }
        if is_stored {
            return Ok(record);
        }
        match record.write(fs, &boot.dirs) {
            Ok(()) => {}
            Err(error) if is_first_start || self.force == Force::Armed => {
                return Err(StartError::Failed(format!(
                    "cannot write the auto-join marker: {error}"
                )));
            }
            // No reserved ID is at stake, and a full disk must not keep a voter down.
            Err(error) => tracing::warn!(%error, "failed to write the auto-join marker"),
        }
        Ok(record)
    }
}
