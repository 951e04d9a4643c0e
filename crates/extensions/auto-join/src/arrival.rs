//! The end of a start with `--auto-join`: its record of the member that the bootstrap has opened.

use bootstrap::{Boot, Grounds, Placement, StartError};
use data_dir::{Fork, JoinRecord, JoinStage};
use membership::Member;

use crate::removals::Removals;

/// The result of [`crate::arrive`].
pub struct Arrival {
    /// The inputs with which the plan has decided that the member runs.
    pub grounds: Grounds,
    pub(crate) name: String,
    /// Whether the start has `--force-new-cluster`, obeyed or not.
    pub(crate) has_force_flag: bool,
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
    pub(crate) forks: Vec<Fork>,
    pub(crate) removals: Removals,
    pub(crate) origin: Origin,
}

impl Arrival {
    /// Returns whether the member starts as an initial member of a new cluster.
    pub fn forms_cluster(&self) -> bool {
        matches!(self.grounds.placement, Some(Placement::Initial(_)))
    }

    /// Returns the initial members with which a restart finishes an interrupted bootstrap, or `None`
    /// if the member has not chosen its ID.
    pub fn initial_members(&self) -> Option<Vec<Member>> {
        let record = self.grounds.survey.state.join.as_ref()?;
        record.has_chosen_id.then(|| record.initial.clone())
    }

    /// Records that the ID of the member in `boot` is in use.
    pub fn confirm(self, boot: &Boot) -> Result<Started, StartError> {
        let stored = self
            .grounds
            .survey
            .state
            .join
            .filter(|it| it.id == boot.member_id);
        let is_first_start = stored.as_ref().is_some_and(JoinRecord::is_unused);
        let new = || JoinRecord::new(&self.name, boot.member_id, JoinStage::Started);
        let record = JoinRecord {
            name: self.name.clone(),
            stage: JoinStage::Started,
            is_force_spent: self.has_force_flag,
            ..stored.unwrap_or_else(new)
        };
        let state = boot.dirs.local_state(boot.fs.as_ref());
        if state.join.as_ref() != Some(&record)
            && let Err(error) = record.write(boot.fs.as_ref(), &boot.dirs)
        {
            if is_first_start || boot.is_forced {
                let error = format!("cannot write the auto-join marker: {error}");
                return Err(StartError::Failed(error));
            }
            // No reserved ID is at stake, and a full disk must not keep a voter down.
            tracing::warn!(%error, "failed to write the auto-join marker");
        }
        let origin = match self.grounds.placement {
            _ if boot.is_forced => Origin::Forced,
            None => Origin::Restart,
            Some(_) => Origin::Empty,
        };
        Ok(Started {
            record,
            forks: state.forks,
            removals: Removals::new(boot, state.removals),
            origin,
        })
    }
}
