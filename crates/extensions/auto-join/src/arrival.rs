//! The end of a start with `--auto-join`: the checks of the files that bootstrap has opened.

use bootstrap::{Boot, DataDir, Placement, StartError};
use config::Config;
use data_dir::{JoinRecord, JoinStage, PeerView};
use go_compat::quote;
use membership::Member;

use crate::forcing::Force;

/// The result of [`crate::arrive`].
pub struct Arrival {
    /// The place of a member without data.
    pub placement: Option<Placement>,
    pub(crate) force: Force,
    pub(crate) name: String,
    pub(crate) record: Option<JoinRecord>,
    /// What running peers of the same cluster have reported.
    pub evidence: Vec<PeerView>,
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

/// How the current process has started its member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// On an empty directory.
    Empty,
    /// From its data.
    Restart,
    /// From its data, as a new cluster.
    Forced,
}

/// The result of [`Arrival::confirm`].
pub struct Started {
    pub(crate) record: JoinRecord,
    pub(crate) origin: Origin,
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
    pub fn confirm(self, boot: &Boot) -> Result<Started, StartError> {
        let owner = boot.membership.local().map_or("", |own| &own.name);
        check_owner(&boot.dirs, owner, &self.name)?;
        let stored = self.record.filter(|record| record.id == boot.member_id);
        let is_first_start = stored.as_ref().is_some_and(JoinRecord::is_unused);
        let mut record = stored
            .unwrap_or_else(|| JoinRecord::new(&self.name, boot.member_id, JoinStage::Started));
        if self.force == Force::Armed {
            let members = boot.logged_members();
            record.was_forced_alone |= members.removed().eq(boot.membership.removed());
        }
        record.stage = JoinStage::Started;
        record.is_force_spent = self.force != Force::Unset;
        let fs = boot.fs.as_ref();
        let is_stored = JoinRecord::read(fs, &boot.dirs).ok().flatten().as_ref() == Some(&record);
        let origin = match (self.force, &self.placement) {
            (Force::Armed, _) => Origin::Forced,
            (_, None) => Origin::Restart,
            (_, Some(_)) => Origin::Empty,
        };
        if is_stored {
            return Ok(Started { record, origin });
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
        Ok(Started { record, origin })
    }
}
